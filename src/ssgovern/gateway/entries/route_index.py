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
        listed = [routes[at].route for at in sorted({start.position for start in starts})]
        settings = {"@type": f"{_TYPE}config.route.v3.RouteList", "routes": listed}
        return {"action": {"name": "routes", "typed_config": settings}}

    starts = [
        _Start(_LITERAL.findall(path.rstrip("/") if is_loose else path)[0], position, is_loose)
        for position, (_, paths, is_loose) in enumerate(routes)
        for path in split_negated(paths)[0] or [""]
    ]
    lists = dict(_divided("", starts))
    if "" in lists:
        return {"routes": [route.route for route in routes]}
    # The paths of these patterns always have one of the prefixes.
    placed = {
        start
        for prefix, listed in lists.items()
        for start in listed
        if start.text.startswith(prefix) and not start.ignores_case
    }
    tree = {
        "input": {"name": "path", "typed_config": _PATH},
        "prefix_match_map": {
            "map": {prefix: action(indexed_routes) for prefix, indexed_routes in lists.items()}
        },
    }
    return {"matcher": {"matcher_tree": tree, "on_no_match": action({*starts} - placed)}}


def _divided(prefix: str, starts: list[_Start]) -> Iterator[tuple[str, list[_Start]]]:
    """Yield prefixes of which none begins with another, each with the starts that may fit it."""
    at = len(prefix)
    shared = [start for start in starts if len(start.text) <= at]
    longer = [start for start in starts if len(start.text) > at]
    letters = sorted({start.text[at] for start in longer if not start.ignores_case})
    is_useful = len(longer) > LIST_ROUTES_MAX and len(letters) * len(shared) <= 2 * len(longer)
    if not (letters and is_useful) or at == _PREFIX_CHARS_MAX:
        yield prefix, starts
        return
    for letter in letters:
        fitting = [
            start
            for start in longer
            if start.text[at] == letter
            or (start.ignores_case and start.text[at] == letter.swapcase())
        ]
        yield from _divided(prefix + letter, shared + fitting)
