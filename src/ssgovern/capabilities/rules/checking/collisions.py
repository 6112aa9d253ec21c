"""Finds the entries of one document that would take requests from another document's. Pure.

It compares only hosts, order and the literal start of paths. When in doubt, entries overlap: this
is the opposite of `overlap.py`, because a missed overlap gives one team's requests to another.
Entries that are off or have ended count too, since their owner can turn them on again.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from ssgovern.capabilities.rules.checking.expressions import literal_start
from ssgovern.capabilities.rules.checking.overlap import common_start, covers
from ssgovern.sdk.rules.language.entries import ANY_HOST, closeness, encoded
from ssgovern.sdk.rules.language.matching import WILDCARD, split_negated
from ssgovern.sdk.rules.language.model import EntryRule, Match, RuleDocument

_EVERY_PATH = ("*", "/*", "~.*", "~/.*")


class EntryCollision(NamedTuple):
    """An entry that is tried before another document's entry, for requests that may fit both."""

    entry: EntryRule
    host: str
    path: str
    """A pattern of the other entry."""


class _Paths(NamedTuple):
    """One pattern of an entry's paths."""

    pattern: str
    start: str
    """In lower case, because a guarded entry also refuses its paths in another letter case."""
    is_whole: bool
    excluded: Match | None


def first_collision(
    document: RuleDocument, rival: RuleDocument, stored: Sequence[RuleDocument]
) -> EntryCollision | None:
    """Return the first entry of `document` that takes requests from an entry of `rival`.

    `stored` holds the versions of `document` that are in force. It may keep what these take.
    """
    entries, others = _entries(document), _entries(rival)
    if not (entries and others):
        return None
    own = [(rule, paths) for rule in entries for paths in _paths_of(rule.match)]
    served = [
        (rule, paths)
        for rule in others
        for paths in _paths_of(rule.match)
        if rule.hosts or not _is_catch_all(paths.pattern)
    ]
    # A gateway may have thousands of entries, and most documents' paths begin differently.
    stem = common_start([paths.start for _, paths in own])
    served = [
        route
        for route in served
        if route[1].start.startswith(stem) or stem.startswith(route[1].start)
    ]
    earlier = [rule for version in stored for rule in _entries(version)]
    # A document's entries share its hosts, so most hosts rank the documents in the same way.
    sides = {rule.hosts: rule for rule in (entries[0], others[0], *earlier)}
    hosts = sorted({ANY_HOST, *entries[0].hosts, *others[0].hosts}, reverse=True)
    rankings: dict[tuple[int, ...], str] = {}
    for host in hosts:
        rankings.setdefault(tuple(closeness(host, rule) for rule in sides.values()), host)

    def is_before(entry: EntryRule, other: EntryRule, rank: dict[tuple[str, ...], int]) -> bool:
        # An entry with `odd-paths` gets such paths before all entries without it.
        first = -rank[entry.hosts], entry.order, document.part
        is_earlier = first < (-rank[other.hosts], other.order, rival.part)
        return rank[entry.hosts] > 0 and (is_earlier or entry.odd_paths > other.odd_paths)

    for ranking, host in rankings.items():
        rank = dict(zip(sides, ranking, strict=True))
        if not (rank[entries[0].hosts] and rank[others[0].hosts]):
            continue
        for other, theirs in served:
            for entry in (rule for rule, ours in own if _may_share(ours, theirs)):
                kept = (
                    rule
                    for rule in earlier
                    if is_before(rule, other, rank) and _includes(rule, entry)
                )
                if is_before(entry, other, rank) and not any(kept):
                    return EntryCollision(entry, host, theirs.pattern)
    return None


def _entries(document: RuleDocument) -> list[EntryRule]:
    return [rule for rule in document.rules if isinstance(rule, EntryRule)]


def _includes(stored: EntryRule, entry: EntryRule) -> bool:
    """Whether a stored entry receives every request of a new one, for at least as long."""
    lasts = stored.until_s is None or (entry.until_s or float("inf")) <= stored.until_s
    is_wider = entry.on > stored.on or entry.odd_paths > stored.odd_paths
    return lasts and not is_wider and covers(stored.match, entry.match)


def _is_catch_all(pattern: str) -> bool:
    is_template = pattern.endswith(":path}") and WILDCARD.sub("*", pattern) == "/*"
    return is_template or pattern in _EVERY_PATH


def _paths_of(match: Match) -> Iterator[_Paths]:
    """Yield patterns of which every path that fits the match fits at least one."""
    wanted, unwanted = split_negated(encoded(match).path)
    if match.not_ is not None and match.not_ == Match(path=match.not_.path):
        inner, negated = split_negated(encoded(match.not_).path)
        unwanted += () if negated else inner
    excluded = Match(path=tuple(unwanted)) if unwanted else None
    if not wanted or any(map(_is_catch_all, wanted)):
        if methods := split_negated(match.rpc)[0]:
            wanted = [
                f"~/(?:{method[1:]})" if method[0] == "~" else f"/{method}" for method in methods
            ]
        elif match.any:
            for paths in (paths for alternative in match.any for paths in _paths_of(alternative)):
                yield paths._replace(excluded=paths.excluded or excluded)
            return
    for pattern in wanted or ["/*"]:
        if pattern[0] == "~":
            start, is_whole = literal_start(pattern[1:])
        else:
            start, *wildcards = WILDCARD.split(pattern)
            is_whole = not wildcards
        # Servers read a path with a slash at its end as the same path.
        start = f"{start.rstrip('/')}/" if is_whole else start
        yield _Paths(pattern, start.lower(), is_whole, excluded)


def _may_share(first: _Paths, second: _Paths) -> bool:
    if first.start != second.start and not (
        (not first.is_whole and second.start.startswith(first.start))
        or (not second.is_whole and first.start.startswith(second.start))
    ):
        return False
    return not any(
        paths.excluded is not None and covers(paths.excluded, Match(path=(other.pattern,)))
        for paths, other in ((first, second), (second, first))
    )
