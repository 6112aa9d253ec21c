"""Finds open entries through which a request reaches what another entry guards. Pure.

It tries one example of each guarded path, so it finds no false case, but may miss a true one:
paths that are regular expressions are not tried.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from functools import cache
from itertools import product

from ssgovern.capabilities.rules.checking.hazards import Hazard
from ssgovern.sdk.configuration.hazards import OPEN_ENTRY
from ssgovern.sdk.configuration.review import INCOMPLETE
from ssgovern.sdk.rules.language import entries as meaning
from ssgovern.sdk.rules.language.matching import WILDCARD, compile_match, split_negated
from ssgovern.sdk.rules.language.model import (
    EntryRule,
    Match,
    captured_path,
    paths_of,
)
from ssgovern.sdk.rules.language.request import PlainRequest

_STEPS_MAX = 2_000_000
"""The most comparisons of a path with an entry, which bounds the time of a check."""
_STEPS_PER_SOURCE = 10
_TOO_MANY = "and later entries were not compared, because there are too many"


def open_entries(entries: Sequence[EntryRule]) -> Iterator[Hazard]:
    """Yield a hazard for each guarded path of one gateway that an open entry exposes."""
    may_fit = {id(entry): _path_test(entry.match) for entry in entries}
    guards = [*filter(meaning.is_barrier, entries)]
    steps = 0

    @cache
    def tried_at(host: str) -> list[EntryRule]:
        return meaning.entries_at(host, entries)

    def first_fitting(host: str, path: str, last: EntryRule | None = None) -> EntryRule | None:
        nonlocal steps
        request = _request_for(path)
        for entry in tried_at(host):
            steps += 1
            if entry is last or (may_fit[id(entry)](request) and _is_unavoidable(entry)):
                return entry
        return None

    guarded: dict[str, list[tuple[EntryRule, str, str]]] = {}
    for guard in guards:
        for example in (
            path for path in _examples(guard) if may_fit[id(guard)](_request_for(path))
        ):
            for branch in guard.branches:
                inner = meaning.forwarded_path(branch, example)
                guarded.setdefault(branch.target, []).append((guard, example, inner))
    unguarded = (entry for entry in entries if not meaning.is_barrier(entry))
    for opened, branch in ((entry, b) for entry in unguarded for b in entry.branches if b.target):
        problems: dict[tuple[Match, str], str] = {}
        for guard, example, inner in guarded.get(branch.target, ()):
            if (steps := steps + _STEPS_PER_SOURCE) > _STEPS_MAX:
                yield Hazard(opened, INCOMPLETE, _TOO_MANY)
                return
            sources = (
                source
                for source in _sources(branch, inner)
                if may_fit[id(opened)](_request_for(source))
            )
            for outer, host in product(sources, opened.hosts or (meaning.ANY_HOST,)):
                # To open some methods of a guarded path is plainly meant.
                is_meant = outer == example and opened.match.method and guard in tried_at(host)
                if not is_meant and first_fitting(host, outer, opened) is opened:
                    url = host.replace("*", "x") + outer if opened.hosts else outer
                    problems.setdefault(
                        (guard.match, branch.target),
                        f"is open, and passes {url} to {branch.target} as {inner}, which "
                        f"{guard.id} guards: narrow its path, or guard it too",
                    )
        for subject, problem in problems.items():
            yield Hazard(opened, OPEN_ENTRY, problem, subject)
    for guard in guards:
        for root, host in product(_roots(guard), guard.hosts or (meaning.ANY_HOST,)):
            if steps > _STEPS_MAX:
                yield Hazard(guard, INCOMPLETE, _TOO_MANY)
                return
            first = first_fitting(host, root) or guard
            # An entry that fits the root but nothing below it was written for the root.
            is_by_chance = may_fit[id(first)](_request_for(f"{root}/x"))
            is_open = is_by_chance and not meaning.is_barrier(first)
            if is_open and (target := _reached_through(first, guard, root)):
                problem = (
                    f"is open, and passes {root} to {target}, while {guard.id} guards only"
                    f" {root}/*: write `path: [{root}, {root}/*]` there"
                )
                yield Hazard(first, OPEN_ENTRY, problem, root)


def _roots(guard: EntryRule) -> list[str]:
    """Return `/admin` for the pattern `/admin/*`."""
    patterns = split_negated(guard.match.path)[0]
    roots = (pattern.removesuffix("/*") for pattern in patterns if pattern.endswith("/*"))
    return [root for root in roots if root.startswith("/") and not WILDCARD.search(root)]


def _reached_through(opened: EntryRule, guard: EntryRule, path: str) -> str:
    """Return the service at which an open entry delivers a path as the guard would, if any."""
    guarded = {
        (entry.target, meaning.forwarded_path(entry, path))
        for entry in guard.branches
        if entry.target
    }
    for branch in (entry for entry in opened.branches if entry.target):
        # A guard that only answers keeps its paths from whichever service comes next.
        if not guarded or (branch.target, meaning.forwarded_path(branch, path)) in guarded:
            return branch.target
    return ""


def _examples(entry: EntryRule) -> Iterator[str]:
    patterns = split_negated(tuple(paths_of(replace(entry, match=meaning.encoded(entry.match)))))[0]
    for pattern in [*patterns, *split_negated(entry.match.rpc)[0]] or ["/*"]:
        if not pattern.startswith("~"):
            yield "/" + WILDCARD.sub("x", pattern).removeprefix("/")


def _sources(entry: EntryRule, inner: str) -> list[str]:
    """Return the outside paths that an entry turns into `inner`."""
    rest = inner.removeprefix(entry.address.base) if entry.address else inner
    found = [rest, entry.strip + rest]
    if entry.rewrite and (source := captured_path(meaning.encoded(entry.match))):
        found.append(meaning.filled(source, WILDCARD.split(entry.rewrite), rest) or rest)
    return [path for path in dict.fromkeys(found) if meaning.forwarded_path(entry, path) == inner]


def _path_test(match: Match) -> Callable[[PlainRequest], bool]:
    """Return whether some request for a path fits a match."""
    return compile_match(meaning.only_paths(meaning.encoded(match)))


def _request_for(path: str) -> PlainRequest:
    return PlainRequest(path=path, rpc=path[1:])


def _is_unavoidable(entry: EntryRule) -> bool:
    """Whether a client cannot get past an entry by leaving out a header, or by waiting."""
    return not (entry.match.headers or entry.match.query or entry.match.cookies or entry.until_s)
