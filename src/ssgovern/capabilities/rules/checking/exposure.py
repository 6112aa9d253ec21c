"""Finds open entries through which a request reaches what another entry guards. Pure.

It tries one example of each guarded path, so it finds no false case, but may miss a true one:
paths that are regular expressions are not tried.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace

from ssgovern.capabilities.rules.language import entries as meaning
from ssgovern.capabilities.rules.language.matching import WILDCARD, compile_match, split_negated
from ssgovern.capabilities.rules.language.model import (
    EntryRule,
    Match,
    captured_path,
    paths_of,
)
from ssgovern.capabilities.rules.language.request import PlainRequest

_TRIES_MAX = 20_000
"""The most comparisons of two entries, which bounds the time that a node spends on warnings."""


def exposures(entries: Sequence[EntryRule]) -> Iterator[tuple[EntryRule, str]]:
    """Yield each open entry of one gateway that exposes a guarded path, with a warning."""
    guarded: dict[str, list[EntryRule]] = {}
    for entry in filter(meaning.is_barrier, entries):
        guarded.setdefault(entry.forward, []).append(entry)
    tries = 0
    for opened in entries:
        if not opened.forward or meaning.is_barrier(opened):
            continue
        for guard in guarded.get(opened.forward, ()):
            if (tries := tries + len(entries) // 10 + 1) > _TRIES_MAX:
                yield opened, f"{opened.id} and later entries were not compared: there are too many"
                return
            if way := next(_ways(opened, guard, entries), None):
                warning = (
                    f"{opened.id} is open, and passes {way[0]} to {opened.forward} as {way[1]}, "
                    f"which {guard.id} guards: narrow its path, or guard it too"
                )
                yield opened, warning


def _ways(
    opened: EntryRule, guard: EntryRule, entries: Sequence[EntryRule]
) -> Iterator[tuple[str, str]]:
    """Yield requests that get around `guard`, each with the path that the service receives."""
    patterns = split_negated(tuple(paths_of(replace(guard, match=meaning.encoded(guard.match)))))[0]
    patterns += [f"/{each}" for each in split_negated(guard.match.rpc)[0]]
    for pattern in patterns or ["/*"]:
        example = "/" + WILDCARD.sub("x", pattern).removeprefix("/")
        if "~" in pattern[:2] or not _may_fit(guard, example):
            continue
        inner = meaning.forwarded_path(guard, example)
        for outer in _sources(opened, inner):
            if meaning.forwarded_path(opened, outer) != inner:
                continue
            for host in opened.hosts or (meaning.ANY_HOST,):
                tried = meaning.entries_at(host, entries)
                earlier = tried[: tried.index(opened)]
                # To open some methods of a guarded path is plainly meant.
                if _may_fit(opened, outer) and not any(_takes(each, outer) for each in earlier):
                    is_plain = outer == example and guard in tried and opened.match.method
                    if not is_plain:
                        yield f"{host * (host != meaning.ANY_HOST)}{outer}", inner


def _sources(entry: EntryRule, inner: str) -> Iterator[str]:
    """Yield the outside paths that an entry may turn into `inner`."""
    yield from (inner, entry.strip + inner)
    if entry.rewrite and (source := captured_path(meaning.encoded(entry.match))):
        outer = meaning.filled(source, WILDCARD.split(entry.rewrite), inner)
        yield from [outer] if outer else []


def _may_fit(entry: EntryRule, path: str) -> bool:
    def of_path(match: Match) -> Match:
        return Match(path=match.path, rpc=match.rpc, any=tuple(map(of_path, match.any)))

    match = meaning.encoded(entry.match)
    wanted = of_path(match)
    if match.not_ is not None and match.not_ == of_path(match.not_):
        wanted = replace(wanted, not_=match.not_)
    return compile_match(wanted)(PlainRequest(path=path, rpc=path[1:]))


def _takes(entry: EntryRule, path: str) -> bool:
    """Whether a client cannot get past an entry by leaving out a header or a parameter."""
    match = entry.match
    return not (match.headers or match.query or match.cookies) and _may_fit(entry, path)
