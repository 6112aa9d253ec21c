"""Divides a host's routes into short lists, which Envoy finds by the start of the path. Pure.

Envoy tries the routes of a list one by one. Invariant: a request's list has every route that may
match the request, in the original order. So the index never changes which route wins.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

from ssgovern.gateway.compiling.model import Resource
from ssgovern.sdk.rules.language.matching import split_negated
from ssgovern.sdk.rules.language.model import Patterns

LIST_ROUTES_MAX = 16
"""A longer list is divided, unless most of its routes would then be in every part."""
_PREFIX_CHARS_MAX = 128
_LITERAL = re.compile(r"/[A-Za-z0-9_./-]*|")
"""Apart from their case, these characters have only one spelling in a path that is not refused."""
_TYPE = "type.googleapis.com/envoy."
_PATH = {"@type": f"{_TYPE}type.matcher.v3.HttpRequestHeaderMatchInput", "header_name": ":path"}


class IndexedRoute(NamedTuple):
    """A route, and patterns of which its path must fit one. Without any, all paths may match."""

    route: Resource
    paths: Patterns = ()
    is_lookalike: bool = False
    """Whether it also matches these paths in another case, and without their last slash."""


class _Start(NamedTuple):
    """The text with which the paths of one pattern begin."""

    text: str
    position: int
    ignores_case: bool


def routing_fields(routes: Sequence[IndexedRoute]) -> Resource:
    """Return the field of a virtual host that holds these routes."""

    def action(starts: Iterable[_Start]) -> Resource:
        listed = [routes[at].route for at in sorted({each.position for each in starts})]
        settings = {"@type": f"{_TYPE}config.route.v3.RouteList", "routes": listed}
        return {"action": {"name": "routes", "typed_config": settings}}

    starts = [
        _Start(_LITERAL.findall(path.rstrip("/") if is_loose else path)[0], position, is_loose)
        for position, (_, paths, is_loose) in enumerate(routes)
        for path in split_negated(paths)[0] or [""]
    ]
    lists = dict(_divided("", starts))
    if "" in lists:
        return {"routes": [each.route for each in routes]}
    # The paths of these patterns always have one of the prefixes.
    placed = {
        each
        for prefix, listed in lists.items()
        for each in listed
        if each.text.startswith(prefix) and not each.ignores_case
    }
    tree = {
        "input": {"name": "path", "typed_config": _PATH},
        "prefix_match_map": {"map": {prefix: action(each) for prefix, each in lists.items()}},
    }
    return {"matcher": {"matcher_tree": tree, "on_no_match": action({*starts} - placed)}}


def _divided(prefix: str, starts: list[_Start]) -> Iterator[tuple[str, list[_Start]]]:
    """Yield prefixes of which none begins with another, each with the starts that may fit it."""
    at = len(prefix)
    shared = [each for each in starts if len(each.text) <= at]
    longer = [each for each in starts if len(each.text) > at]
    letters = sorted({each.text[at] for each in longer if not each.ignores_case})
    is_useful = len(longer) > LIST_ROUTES_MAX and len(letters) * len(shared) <= 2 * len(longer)
    if not (letters and is_useful) or at == _PREFIX_CHARS_MAX:
        yield prefix, starts
        return
    for letter in letters:
        fitting = [
            each
            for each in longer
            if each.text[at] == letter or (each.ignores_case and each.text[at] == letter.swapcase())
        ]
        yield from _divided(prefix + letter, shared + fitting)
