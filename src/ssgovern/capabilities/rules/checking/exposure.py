"""Finds open entries through which a request reaches what another entry guards. Pure.

It tries one example of each guarded path, so it finds no false case, but may miss a true one:
paths that are regular expressions are not tried.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from itertools import product

from ssgovern.sdk.rules.language import entries as meaning
from ssgovern.sdk.rules.language.matching import WILDCARD, compile_match, split_negated
from ssgovern.sdk.rules.language.model import (
    EntryRule,
    Match,
    captured_path,
    paths_of,
)
from ssgovern.sdk.rules.language.request import PlainRequest

_STEPS_MAX = 40_000
"""The most comparisons of a path with an entry, which bounds a node's time for warnings."""


def exposures(entries: Sequence[EntryRule]) -> Iterator[tuple[EntryRule, str]]:
    """Yield each open entry of one gateway that exposes a guarded path, with a warning."""
    may_fit = {id(each): _path_test(each.match) for each in entries}
    guarded: dict[str, list[tuple[EntryRule, str, str]]] = {}
    for guard in filter(meaning.is_barrier, entries):
        for example in filter(may_fit[id(guard)], _examples(guard)):
            for branch in guard.branches:
                inner = meaning.forwarded_path(branch, example)
                guarded.setdefault(branch.target, []).append((guard, example, inner))
    steps = 0
    unguarded = (each for each in entries if not meaning.is_barrier(each))
    for opened, branch in ((e, b) for e in unguarded for b in e.branches if b.target):
        warnings: dict[str, str] = {}
        for guard, example, inner in guarded.get(branch.target, ()):
            if (steps := steps + 1) > _STEPS_MAX:
                yield opened, f"{opened.id} and later entries were not compared: there are too many"
                return
            sources = filter(may_fit[id(opened)], _sources(branch, inner))
            for outer, host in product(sources, opened.hosts or (meaning.ANY_HOST,)):
                steps += len(entries)
                tried = meaning.entries_at(host, entries)
                earlier = filter(_is_unavoidable, tried[: tried.index(opened)])
                # To open some methods of a guarded path is plainly meant.
                is_meant = outer == example and opened.match.method and guard in tried
                if not (is_meant or any(may_fit[id(each)](outer) for each in earlier)):
                    url = host.replace("*", "x") * bool(opened.hosts) + outer
                    warnings.setdefault(
                        guard.id,
                        f"{opened.id} is open, and passes {url} to "
                        f"{branch.target} as {inner}, which {guard.id} guards: narrow its path, "
                        "or guard it too",
                    )
        yield from ((opened, each) for each in warnings.values())
    for guard in filter(meaning.is_barrier, entries):
        for root, host in product(_roots(guard), guard.hosts or (meaning.ANY_HOST,)):
            if (steps := steps + len(entries)) > _STEPS_MAX:
                yield guard, f"{guard.id} and later entries were not compared: there are too many"
                return
            tried = meaning.entries_at(host, entries)
            fitting = (each for each in tried if may_fit[id(each)](root) and _is_unavoidable(each))
            first = next(fitting, guard)
            # An entry that fits the root but nothing below it was written for the root.
            is_by_chance = not meaning.is_barrier(first) and may_fit[id(first)](f"{root}/x")
            if is_by_chance and (target := _reached_through(first, guard, root)):
                yield (
                    first,
                    (
                        f"{guard.id} guards {root}/* but not {root} itself, which the open entry "
                        f"{first.id} passes to {target}: write `path: [{root}, {root}/*]`"
                    ),
                )


def _roots(guard: EntryRule) -> list[str]:
    """Return `/admin` for the pattern `/admin/*`."""
    patterns = split_negated(guard.match.path)[0]
    roots = (each.removesuffix("/*") for each in patterns if each.endswith("/*"))
    return [each for each in roots if each.startswith("/") and not WILDCARD.search(each)]


def _reached_through(opened: EntryRule, guard: EntryRule, path: str) -> str:
    """Return the service at which an open entry delivers a path as the guard would, if any."""
    guarded = {(e.target, meaning.forwarded_path(e, path)) for e in guard.branches if e.target}
    for branch in (each for each in opened.branches if each.target):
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
    return [each for each in dict.fromkeys(found) if meaning.forwarded_path(entry, each) == inner]


def _path_test(match: Match) -> Callable[[str], bool]:
    """Return whether some request for a path fits a match."""
    fits = compile_match(meaning.only_paths(meaning.encoded(match)))
    return lambda path: fits(PlainRequest(path=path, rpc=path[1:]))


def _is_unavoidable(entry: EntryRule) -> bool:
    """Whether a client cannot get past an entry by leaving out a header, or by waiting."""
    return not (entry.match.headers or entry.match.query or entry.match.cookies or entry.until_s)
