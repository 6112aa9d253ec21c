"""Computes the coordinates of line charts over time, as percentages of the plot area. Pure.

Invariant: a line is interrupted wherever points are missing, and never extended to the present.
"""

from __future__ import annotations

import json
import math
from collections.abc import Callable, Mapping, Sequence
from typing import NamedTuple

from ssgovern.capabilities.telemetry.console.addresses import TimeWindow

LINES_MAX = 6
"""The most lines in one chart; there is one colour for each."""
MARKS_MAX = 20
_TICKS_MAX = 16
"""telemetry.js hides some of the labels if a chart is too narrow for all."""
_LEVELS = (0, 25, 50, 75, 100)
_MARK_WIDTH = 5
_TICKS_S = (10, 30, 60, 120, 300, 600, 1_800, 3_600, 7_200, 21_600, 43_200, 172_800, 604_800)

Points = Sequence[tuple[int, float]]


class ChartUnit(NamedTuple):
    """How a chart shows the values of one unit.

    `write` formats a value. The top of the vertical axis is never below `least`. It is rounded up
    to a small multiple of a power of `base`.
    """

    write: Callable[[float], str]
    least: float
    base: int = 10


class ChartMark(NamedTuple):
    """A change on the time axis."""

    time_ms: int
    kind: str
    text: str
    label: str = ""
    """Stands on the chart in place of the mark's number."""


class MarkLabel(NamedTuple):
    """The number of a mark, or a range such as `2–5` for marks that stand close together."""

    x: float
    numbers: str
    text: str


class ChartLine(NamedTuple):
    """A named line as two SVG paths: one for connected points and one for isolated points."""

    name: str
    path: str
    dots: str


class LineChart(NamedTuple):
    """Everything that the HTML template needs to draw one chart.

    `title` is not the title itself, but its key in the console's texts, without the key's prefix.
    """

    title: str
    lines: list[ChartLine]
    levels: list[tuple[int, str]]
    """The horizontal grid lines, each as its y coordinate and its label."""
    ticks: list[tuple[float, int]]
    """The ticks of the time axis, each as its x coordinate and its time in milliseconds."""
    marks: list[tuple[float, ChartMark]]
    """The marked changes, each with the x coordinate of its line."""
    labels: list[MarkLabel]
    readings: str
    """JSON for the hover tooltip. For each step it holds x, the time, and each line's value as
    text.
    """
    has_days: bool
    window: TimeWindow
    step_ms: float
    threshold: tuple[float, str] | None = None
    """An alarm's threshold, as its y coordinate and its label."""


class TimeAxis(NamedTuple):
    """The time axis that several charts share.

    Two points that are more than `joined_ms` apart are not joined by a line.
    """

    window: TimeWindow
    joined_ms: float
    marks: Sequence[ChartMark] = ()

    def x(self, time_ms: int) -> float:
        """Return the position of a time."""
        since_ms, until_ms = self.window
        return round(min(max(100 * (time_ms - since_ms) / (until_ms - since_ms), 0), 100), 2)

    def chart(
        self,
        title: str,
        unit: ChartUnit,
        series: Mapping[str, Points],
        threshold: float | None = None,
    ) -> LineChart:
        """Draw the first `LINES_MAX` series, whose points are in the order of time."""
        shown = {name: dict(points) for name, points in list(series.items())[:LINES_MAX]}
        most = max((value for points in shown.values() for value in points.values()), default=0)
        top = _round_above(max(most, unit.least, threshold or 0), unit.base)
        level = None
        if threshold is not None and threshold >= 0:
            level = round(100 - 100 * threshold / top, 1), unit.write(threshold)
        since_ms, until_ms = self.window
        range_s = (until_ms - since_ms) / 1000
        tick_ms = 1000 * next((s for s in _TICKS_S if s * _TICKS_MAX >= range_s), _TICKS_S[-1])
        ticks = range(-(-since_ms // tick_ms) * tick_ms, until_ms, tick_ms)
        marks = [(self.x(mark.time_ms), mark) for mark in self.marks]
        readings = [
            [
                self.x(ms),
                ms,
                *(unit.write(series[ms]) if ms in series else "" for series in shown.values()),
            ]
            for ms in sorted({ms for points in shown.values() for ms in points})
        ]
        return LineChart(
            title,
            [self._line(name, points, top) for name, points in shown.items()],
            [(y, unit.write(top * (100 - y) / 100) if y < 100 else "0") for y in _LEVELS],
            [(self.x(ms), ms) for ms in ticks if 4 < self.x(ms) < 96],
            marks,
            _labels(marks),
            json.dumps(readings, separators=(",", ":"), ensure_ascii=False),
            range_s > 86_400,
            self.window,
            self.joined_ms,
            level,
        )

    def _line(self, name: str, points: Mapping[int, float], top: float) -> ChartLine:
        stretches: list[list[str]] = []
        last_ms = -math.inf
        for time_ms, value in points.items():
            if time_ms - last_ms > self.joined_ms:
                stretches.append([])
            stretches[-1].append(f"{self.x(time_ms):g} {100 - 100 * max(value, 0) / top:.1f}")
            last_ms = time_ms
        return ChartLine(
            name,
            "".join(f"M{'L'.join(stretch)}" for stretch in stretches if len(stretch) > 1),
            "".join(f"M{stretch[0]}h0" for stretch in stretches if len(stretch) == 1),
        )


def _labels(marks: Sequence[tuple[float, ChartMark]]) -> list[MarkLabel]:
    """Number the marks, which are in the order of time.

    Close marks share a label, because a label that made room would stand over another's line.
    """
    groups: list[list[int]] = []
    for index, (x, mark) in enumerate(marks):
        is_wide = groups and (len(groups[-1]) > 1 or mark.label)
        if not groups or x - marks[groups[-1][0]][0] >= (2 if is_wide else 1) * _MARK_WIDTH:
            groups.append([])
        groups[-1].append(index)
    return [
        MarkLabel(
            marks[group[0]][0],
            marks[group[0]][1].label
            or "–".join(str(index + 1) for index in sorted({group[0], group[-1]})),
            "\n".join(marks[index][1].text for index in group),
        )
        for group in groups
    ]


def _round_above(value: float, base: int) -> float:
    """Round `value` up to a number that suits the top of a chart's axis.

    The number is chosen so that its quarters, which label the grid lines, have few digits.
    """
    power = float(base ** math.floor(math.log(value, base)))
    return next((n * power for n in (1, 2, 4, 6, 8) if n * power >= value), base * power)
