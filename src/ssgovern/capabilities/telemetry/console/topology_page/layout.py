"""Places a directed graph in columns from left to right (Sugiyama's method). Pure.

Invariants: the result depends on the links and the previous layout, never on rates or on the order
of the input; nodes do not overlap; nodes that stay in a column keep their order.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence
from itertools import pairwise
from statistics import fmean
from typing import NamedTuple

Pair = tuple[str, str]
Point = tuple[float, float]
_Slot = tuple[str, str, int]
"""A place in a column, taken either by a node or by a link that crosses the column.

A node's slot is (name, "", -1). A link's slot, called a passage, is (caller, callee, column).
"""

_SWEEPS = 4
_PASSAGES_MAX = 600
"""The most passages in a layout. A *passage* is the space for a link in a column it crosses.

If the links would need more passages, they get none, because the passages would take up far more
room than the nodes.
"""
_PASSAGE_HEIGHT = 4
_MARGIN_X, _MARGIN_Y = 92, 20
_COLUMNS = 4
"""The least width of the picture, in columns, when unconnected graphs are put side by side."""


class NodeShape(NamedTuple):
    """The size of a node and the space around it."""

    width: int
    height: int
    gap_x: int
    gap_y: int


class GraphLayout(NamedTuple):
    """Positions in a picture."""

    shape: NodeShape
    width: int
    height: int
    nodes: dict[str, Point]
    """Each node's left edge and vertical centre."""
    routes: dict[Pair, list[Point]]
    """Each link's points from left to right, even if the callee is on the left."""


def lay_out(
    names: Collection[str],
    links: Collection[Pair],
    shape: NodeShape,
    previous: GraphLayout | None = None,
) -> GraphLayout:
    """Lay out the nodes. Each link must join two different nodes."""
    wanted = shape, set(names), set(links)
    if previous and (previous.shape, set(previous.nodes), set(previous.routes)) == wanted:
        return previous
    before = {} if previous is None else {(n, "", -1): y for n, (_, y) in previous.nodes.items()}
    parts = [_lay_out_part(*component, shape, before) for component in _connected(names, links)]
    pitch = shape.width + shape.gap_x
    bottoms = [_MARGIN_Y + 16] * max(_COLUMNS, *(part.width // pitch for part in parts), 0)
    whole = GraphLayout(shape, 0, 0, {}, {})
    for part in parts:
        # Place each part in the columns that are least filled so far.
        wide = part.width // pitch
        top, first = min((max(bottoms[n : n + wide]), n) for n in range(len(bottoms) - wide + 1))
        bottoms[first : first + wide] = [top + part.height + shape.gap_y + _MARGIN_Y] * wide
        left = _MARGIN_X + first * pitch
        whole.nodes.update({name: (x + left, y + top) for name, (x, y) in part.nodes.items()})
        for link, points in part.routes.items():
            whole.routes[link] = [(x + left, y + top) for x, y in points]
    right = max((x for x, _ in whole.nodes.values()), default=0) + shape.width
    return whole._replace(width=round(right) + _MARGIN_Y, height=max(bottoms) - shape.gap_y)


def _connected(
    names: Collection[str], links: Collection[Pair]
) -> list[tuple[list[str], list[Pair]]]:
    """Split a graph into its connected parts, the largest first."""
    part_of = {name: [name] for name in names}
    for link in links:
        small, large = sorted((part_of[name] for name in link), key=len)
        if small is not large:
            large += small
            part_of |= dict.fromkeys(small, large)
    parts: dict[str, tuple[list[str], list[Pair]]] = {
        name: (sorted(part), []) for name, part in part_of.items() if name == part[0]
    }
    for link in sorted(links):
        parts[part_of[link[0]][0]][1].append(link)
    return sorted(parts.values(), key=lambda part: (-len(part[0]), part[0]))


def _lay_out_part(
    names: Sequence[str], links: Sequence[Pair], shape: NodeShape, before: Mapping[_Slot, float]
) -> GraphLayout:
    """Lay out a connected graph at the origin. Its width includes the gap after its last column."""
    column_of = _columns(names, links)
    chains = _chains(links, column_of)
    columns: list[list[_Slot]] = [[] for _ in range(max(column_of.values(), default=0) + 1)]
    for name in names:
        columns[column_of[name]].append((name, "", -1))
    neighbours: defaultdict[_Slot, list[_Slot]] = defaultdict(list)
    for chain in chains.values():
        for slot in chain[1:-1]:
            columns[slot[2]].append(slot)
        for left, right in pairwise(chain):
            neighbours[left].append(right)
            neighbours[right].append(left)
    y = _heights(columns, neighbours, shape, before)
    shift = shape.height / 2 - min(y.values(), default=0)
    pitch = shape.width + shape.gap_x
    places = {
        slot: (number * pitch, round(y[slot] + shift))
        for number, column in enumerate(columns)
        for slot in column
    }
    return GraphLayout(
        shape,
        len(columns) * pitch,
        round(max(y.values(), default=0) + shift + shape.height / 2),
        {name: places[name, "", -1] for name in names},
        _routes(chains, places, shape),
    )


def _columns(names: Sequence[str], links: Sequence[Pair]) -> dict[str, int]:
    """Return the column of each node, so that it is to the right of its callers.

    In a cycle of calls, one link has to break this rule.
    """
    callees: dict[str, list[str]] = {name: [] for name in names}
    waiting = dict.fromkeys(names, 0)
    for caller, callee in links:
        callees[caller].append(callee)
        waiting[callee] += 1
    column = dict.fromkeys(names, 0)
    ready = [name for name in names if not waiting[name]]
    sources = ready.copy()
    while waiting:
        name = ready.pop() if ready else _cycle_entry(waiting, column, callees)
        del waiting[name]
        for callee in callees[name]:
            if callee in waiting:
                column[callee] = max(column[callee], column[name] + 1)
                waiting[callee] -= 1
                if not waiting[callee]:
                    ready.append(callee)
    for name in sources:
        column[name] = min((column[callee] for callee in callees[name]), default=1) - 1
    return column


def _cycle_entry(
    waiting: Mapping[str, int], column: Mapping[str, int], callees: Mapping[str, list[str]]
) -> str:
    """Choose the node to place next when every remaining node still has an unplaced caller.

    That happens if the calls form a cycle. Prefer a node that calls others and is called by a node
    that is already placed. Among those, prefer many callees and few unplaced callers.
    """
    return min(waiting, key=lambda n: (not callees[n], not column[n], waiting[n] - len(callees[n])))


def _chains(links: Sequence[Pair], column_of: Mapping[str, int]) -> dict[Pair, list[_Slot]]:
    """Return, for each link, the places that its line passes through, from left to right.

    These slots are the link's two nodes and its passages through the columns between them.
    """
    passages = sum(abs(column_of[a] - column_of[b]) - 1 for a, b in links)
    chains = {}
    for link in links:
        left, right = sorted(link, key=column_of.__getitem__)
        between = range(column_of[left] + 1, column_of[right]) if passages <= _PASSAGES_MAX else ()
        chains[link] = [(left, "", -1), *((*link, rank) for rank in between), (right, "", -1)]
    return chains


def _heights(
    columns: list[list[_Slot]],
    neighbours: Mapping[_Slot, list[_Slot]],
    shape: NodeShape,
    before: Mapping[_Slot, float],
) -> dict[_Slot, float]:
    """Return each slot's vertical position, chosen to be near the slots it is linked to."""
    y: dict[_Slot, float] = {}
    # Reuse the previous order, so that the picture stays stable, unless most nodes are new.
    nodes = [slot for column in columns for slot in column if slot[2] < 0]
    kept = before if 2 * sum(slot in before for slot in nodes) > len(nodes) else {}
    for column in [*columns, *(columns[-2::-1] + columns[1:]) * _SWEEPS]:
        wanted = {
            slot: _mean(
                (y[neighbour] for neighbour in neighbours.get(slot, ()) if neighbour in y),
                y.get(slot, 0),
            )
            for slot in column
        }
        wanted |= {slot: kept[slot] for slot in column if slot in kept}
        column.sort(key=wanted.__getitem__)
        y |= _spread(column, wanted, shape)
    return y


def _mean(values: Iterable[float], default: float) -> float:
    return fmean(list(values) or [default])


def _spread(
    column: Sequence[_Slot], wanted: Mapping[_Slot, float], shape: NodeShape
) -> dict[_Slot, float]:
    """Return y positions that are as near to `wanted` as possible without overlaps.

    Neighbours that would overlap are merged into a block and placed together. This is known as the
    "pool adjacent violators" algorithm.
    """
    offsets, end = [], 0.0
    for slot in column:
        room = shape.height + shape.gap_y if slot[2] < 0 else _PASSAGE_HEIGHT + shape.gap_y / 2
        offsets.append(end + room / 2)
        end += room
    blocks: list[tuple[float, int]] = []
    for slot, offset in zip(column, offsets, strict=True):
        total, count = wanted[slot] - offset, 1
        while blocks and blocks[-1][0] / blocks[-1][1] > total / count:
            above = blocks.pop()
            total, count = total + above[0], count + above[1]
        blocks.append((total, count))
    starts = [total / count for total, count in blocks for _ in range(count)]
    return {slot: start + at for slot, start, at in zip(column, starts, offsets, strict=True)}


def _routes(
    chains: Mapping[Pair, list[_Slot]], places: Mapping[_Slot, Point], shape: NodeShape
) -> dict[Pair, list[Point]]:
    """Return the points that each link's line passes through.

    Links that meet a node on the same side are spread out along that side.
    """
    sides: defaultdict[tuple[_Slot, bool], list[tuple[float, Pair]]] = defaultdict(list)
    for link, chain in chains.items():
        sides[chain[0], True].append((places[chain[1]][1], link))
        sides[chain[-1], False].append((places[chain[-2]][1], link))
    ports: dict[tuple[Pair, bool], Point] = {}
    for (slot, is_right), meeting in sides.items():
        x, y = places[slot]
        step = min(12, (shape.height - 14) / len(meeting))
        for index, (_, link) in enumerate(sorted(meeting)):
            offset = (index - (len(meeting) - 1) / 2) * step
            ports[link, is_right] = x + shape.width * is_right, round(y + offset)
    return {
        link: [
            ports[link, True],
            *((places[s][0] + x, places[s][1]) for s in chain[1:-1] for x in (0, shape.width)),
            ports[link, False],
        ]
        for link, chain in chains.items()
    }
