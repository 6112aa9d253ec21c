"""Computes the shapes that draw the service topology, from its layout and metrics. No I/O."""

from __future__ import annotations

import math
from collections.abc import Collection, Mapping
from itertools import pairwise
from typing import NamedTuple

from ssgovern.capabilities.telemetry.answers import CallEdge
from ssgovern.capabilities.telemetry.console.bounds import NamespaceBounds
from ssgovern.capabilities.telemetry.console.topology_page.graph import Condition, condition_of
from ssgovern.capabilities.telemetry.console.topology_page.layout import (
    GraphLayout,
    NodeShape,
    Pair,
    Point,
    lay_out,
)

_ROOMY = NodeShape(width=168, height=68, gap_x=132, gap_y=44)
_DENSE = NodeShape(width=168, height=40, gap_x=96, gap_y=10)
_ROOMY_NODES_MAX, _ROOMY_LINKS_MAX = 16, 24
_LABEL_WIDTH, _LABEL_HEIGHT = 82, 32
_ARROW = 7
_USUAL = NamespaceBounds()


class DrawnEdge(NamedTuple):
    """An edge of the picture.

    `calls` is None if the edge is only a subscription, or has no calls in the chosen lane or
    version.
    """

    pair: Pair
    calls: CallEdge | None
    condition: Condition
    path: str
    width: float
    label: Point
    has_room: bool
    """Whether the label is always shown, rather than only under the pointer."""


class TopologyPicture(NamedTuple):
    """The placed nodes and the edges."""

    layout: GraphLayout
    edges: list[DrawnEdge]
    is_roomy: bool


def layout_of(
    pairs: Collection[Pair], also: Collection[str], previous: GraphLayout | None
) -> GraphLayout:
    """Lay out the services that are named in `pairs` (caller, callee) or in `also`.

    A caller without a name gets no place of its own, because it is drawn only as an arrow.
    """
    names = {name for pair in pairs for name in pair if name} | set(also)
    links = [pair for pair in pairs if pair[0] and pair[0] != pair[1]]
    is_roomy = len(names) <= _ROOMY_NODES_MAX and len(links) <= _ROOMY_LINKS_MAX
    return lay_out(names, links, _ROOMY if is_roomy else _DENSE, previous)


def picture_of(
    pairs: Collection[Pair],
    edges: Mapping[Pair, CallEdge],
    layout: GraphLayout,
    bounds: NamespaceBounds = _USUAL,
) -> TopologyPicture:
    """Draw an arrow for each (caller, callee) pair, with its metrics if `edges` has them."""
    is_roomy = layout.shape == _ROOMY
    most = max((edges[pair].rate for pair in pairs if pair in edges), default=0) or 1
    drawn, labels = [], list[Point]()
    for pair in pairs:
        calls = edges.get(pair)
        condition = "idle" if calls is None else condition_of(calls, bounds.of(pair[1]))
        path, places = _course(pair, layout)
        free = None
        if is_roomy and calls is not None:
            free = next(
                (p for p in places if not any(_collide(p, label) for label in labels)), None
            )
            labels += [free] if free else []
        width = 1.2 + (2.3 if is_roomy else 1.6) * math.sqrt(calls.rate / most if calls else 0)
        label = free or places[0]
        drawn.append(DrawnEdge(pair, calls, condition, path, round(width, 1), label, bool(free)))
    # Edges in trouble are drawn last, on top of the others.
    drawn.sort(key=lambda edge: (edge.condition in ("slow", "failing"), edge.pair))
    return TopologyPicture(layout, drawn, is_roomy)


def _collide(one: Point, other: Point) -> bool:
    return abs(one[0] - other[0]) < _LABEL_WIDTH and abs(one[1] - other[1]) < _LABEL_HEIGHT


def _course(pair: Pair, layout: GraphLayout) -> tuple[str, list[Point]]:
    """Return an edge's SVG path, and the possible positions for its label, best position first."""
    x, y = layout.nodes[pair[1]]
    top = y - layout.shape.height // 2
    if pair[0] == pair[1]:
        x += layout.shape.width - 48
        return f"M{x} {top}c0 -18 26 -22 26 -{_ARROW}", [(x - 44, top - 16)]
    if not pair[0]:
        if any(callee == pair[1] for _, callee in layout.routes):
            return f"M{x + 14} {top - 24}V{top - _ARROW}", [(x + 64, top - 19)]
        return f"M{x - 66} {y}H{x - _ARROW}", [(x - 43, y - 22)]
    points = layout.routes[pair].copy()
    is_backward = layout.nodes[pair[0]][0] > x
    if is_backward:
        points.reverse()
    points[-1] = points[-1][0] + (_ARROW if is_backward else -_ARROW), points[-1][1]
    path, places = "M{} {}".format(*points[0]), list[Point]()
    for (x0, y0), (x1, y1) in pairwise(points):
        middle = round((x0 + x1) / 2)
        path += f"H{x1}" if y0 == y1 else f"C{middle} {y0} {middle} {y1} {x1} {y1}"
        places += [(middle, round(y0 + (y1 - y0) * share)) for share in (0.5, 0.72, 0.28)]
    return path, places
