"""The console pages that show tables and charts of the metrics of machines and runtimes."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping, Sequence
from itertools import pairwise
from statistics import median_low
from typing import Any, NamedTuple

from ssgovern import limits
from ssgovern.capabilities.telemetry.answers import SampledMachine, SampledRuntime, SampleSeries
from ssgovern.capabilities.telemetry.console.addresses import TimeWindow
from ssgovern.capabilities.telemetry.console.changes import changes_in, marks_of
from ssgovern.capabilities.telemetry.console.charts import (
    LINES_MAX,
    MARKS_MAX,
    ChartMark,
    LineChart,
    Points,
    TimeAxis,
)
from ssgovern.capabilities.telemetry.console.frame import PageVisit
from ssgovern.capabilities.telemetry.console.metric_pages import measures
from ssgovern.capabilities.telemetry.console.metric_pages.measures import Measure
from ssgovern.capabilities.telemetry.queries import MachinesQuery, RuntimesQuery, SampleSeriesQuery
from ssgovern.sdk.telemetry.quantities import STALE_MS, Readings, readings_of

TABLE_RANGES = ("15m", "1h")
"""The time ranges that the user can choose for the tables of machines and runtimes.

The tables show the latest values. A query over a longer range would return averages over several
minutes instead.
"""
_SENDERS_MAX = 500
_SERIES_MAX = 600
_POINTS = 90


class SenderRow(NamedTuple):
    """A machine or a runtime with its latest samples."""

    sender: SampledMachine | SampledRuntime
    readings: Readings
    time_ms: int
    is_stale: bool


async def fill_tables(visit: PageVisit) -> None:
    """Render the table of machines, with the most heavily used first, and the table of runtimes."""
    at, window = visit.address, visit.window()
    wanted: dict[str, Any] = visit.scope(window) | {
        "service": at.text("service"),
        "top": _SENDERS_MAX,
    }
    # Rank all senders by a few samples, and then read the other samples of one page only.
    of_machines, of_runtimes = MachinesQuery(**wanted), RuntimesQuery(**wanted)
    columns, own_columns = measures.MACHINE_COLUMNS, measures.RUNTIME_COLUMNS
    machines = await visit.ask(of_machines.focused(**_ranking(columns[:3])))
    if not machines.machines:
        visit.show("machines", "no_samples")
        return
    first, size = at.number("first", _SENDERS_MAX), limits.CONSOLE_PAGE
    rows = _rows(machines.machines, window, columns[:3])[first : first + size]
    if shown := sorted((row.sender for row in rows), key=lambda sampled: sampled.machine):
        # The ranking has already named the services, and finding them is the costly part.
        plain = of_machines.model_copy(update={"service": ""}).focused(has_placement=False)
        detailed = await visit.ask(plain.focused(machines=[sampled.machine for sampled in shown]))
        more = {machine.machine: {"samples": machine.samples} for machine in detailed.machines}
        rows = _rows(
            [machine.model_copy(update=more.get(machine.machine)) for machine in shown],
            window,
            columns[:3],
        )
    visit.show("machines", "machines", rows, columns, measures.CONTAINER_LIMITS)
    runtimes = await visit.ask(of_runtimes.focused(**_ranking(own_columns[:1])))
    skip = at.number("skip", max(len(runtimes.runtimes) - 1, 0))
    rows = _rows(runtimes.runtimes, window, own_columns[:1])[skip : skip + size]
    if keys := {_key_of(row.sender) for row in rows}:
        on, services, _ = map(list, zip(*keys, strict=True))
        found = await visit.ask(of_runtimes.focused(machines=on, services=services, is_whole=True))
        rows = _rows(
            [runtime for runtime in found.runtimes if _key_of(runtime) in keys],
            window,
            own_columns[:1],
        )
    visit.show("runtimes", "paged_runtimes", rows, own_columns, skip, size, len(runtimes.runtimes))
    visit.show("pager", "sender_pager", first, size, machines, runtimes)


def _ranking(order: Sequence[Measure]) -> dict[str, list[str]]:
    names = [name for measure in order for name in measure.quantity.names]
    return {"ranked_by": [measure.of or measure.key for measure in order], "names": names}


def _key_of(sender: SampledMachine | SampledRuntime) -> tuple[str, str, str]:
    assert isinstance(sender, SampledRuntime), "only the rows of runtimes are passed"
    return sender.machine, sender.service, sender.instance


async def fill_charts(visit: PageVisit) -> None:
    """Render the machine and runtime charts of a service's instances, or of one machine."""
    at, window = visit.address, visit.window()
    wanted = {name: at.text(name) for name in ("machine", "service", "instance")}
    scope = visit.scope(window) | wanted
    runtimes = (await visit.ask(RuntimesQuery(**scope, top=_SENDERS_MAX))).runtimes
    changed = None
    if wanted["service"]:
        changed = await changes_in(visit, window, wanted["service"], MARKS_MAX)
        rows = _rows(runtimes, window, measures.RUNTIME_COLUMNS[:1])
        shown = [
            measure for measure in measures.OF_RUNTIMES if len(rows) == 1 or not measure.has_parts
        ]
        own = measures.RUNTIME_LIMITS if len(rows) == 1 else {}
        charts, is_cut = await _charts(visit, window, scope, rows, shown, marks_of(visit, changed))
    else:
        machines = (await visit.ask(MachinesQuery(**scope, top=1))).machines
        rows = _rows(machines if wanted["machine"] else (), window, ())
        own = measures.CONTAINER_LIMITS
        charts, is_cut = await _charts(visit, window, scope, rows, measures.OF_MACHINES)
    if not charts:
        visit.show("charts", "no_samples")
        return
    is_cut |= len(rows) > 1 and "jvm.memory.used" in rows[0].readings
    visit.show("charts", "sample_charts", charts, is_cut, rows[0].readings, own, changed)
    recent = TimeWindow(window.until_ms - 900_000, window.until_ms)
    latest = await visit.ask(RuntimesQuery(**visit.scope(recent) | wanted, top=_SENDERS_MAX))
    rows = _rows(latest.runtimes, recent, measures.RUNTIME_COLUMNS[:1])[: limits.CONSOLE_PAGE]
    visit.show("runtimes", "runtimes", rows, measures.RUNTIME_COLUMNS)


async def charts_of_quantity(
    visit: PageVisit,
    window: TimeWindow,
    quantity: str,
    service: str,
    machine: str,
    marks: Sequence[ChartMark],
    threshold: float | None,
) -> list[LineChart]:
    """Return the chart of one quantity, of a machine or else of a service's instances."""
    senders: Sequence[SampledMachine | SampledRuntime]
    if machine:
        scope = visit.scope(window) | {"machine": machine}
        senders = (await visit.ask(MachinesQuery(**scope, top=1))).machines
    else:
        scope = visit.scope(window) | {"service": service}
        senders = (await visit.ask(RuntimesQuery(**scope, top=_SENDERS_MAX))).runtimes
    known = measures.OF_MACHINES if machine else measures.OF_RUNTIMES
    shown = [measure for measure in known if (measure.of or measure.key) == quantity]
    rows = _rows(senders, window, shown)
    return (await _charts(visit, window, scope, rows, shown, marks, threshold))[0]


def _rows(
    senders: Sequence[SampledMachine | SampledRuntime],
    window: TimeWindow,
    order: Sequence[Measure],
) -> list[SenderRow]:
    """Return a row for each sender, listing those that still report before the silent ones.

    Each sender's load is taken to be its largest value among the measures in `order`. Within each
    of the two groups, the senders with the highest load come first.
    """
    rows = []
    for sender in senders:
        time_ms = max((sample.time_ms for sample in sender.samples), default=0)
        recent = (sample for sample in sender.samples if time_ms - sample.time_ms < STALE_MS)
        readings = readings_of((sample.name, sample.labels, sample.value) for sample in recent)
        rows.append(SenderRow(sender, readings, time_ms, window.until_ms - time_ms >= STALE_MS))

    def height(row: SenderRow) -> float:
        # Rounded, so that rows do not change places at every update.
        return round(max((measure.value(row.readings) or 0 for measure in order), default=0), 1)

    return sorted(rows, key=lambda row: (row.is_stale, -height(row)))


async def _charts(
    visit: PageVisit,
    window: TimeWindow,
    scope: dict[str, Any],
    rows: Sequence[SenderRow],
    shown: Sequence[Measure],
    marks: Sequence[ChartMark] = (),
    threshold: float | None = None,
) -> tuple[list[LineChart], bool]:
    """Return a chart for each available measure, and whether any lines were omitted."""
    charts, is_cut = [], len(rows) > LINES_MAX
    ranks = {getattr(row.sender, "instance", ""): rank for rank, row in enumerate(rows)}
    for measure in shown:
        # Instances in different languages, or with different agents, have different sources.
        sources = filter(None, (measure.quantity.source(row.readings) for row in rows))
        series, step_ms = list[SampleSeries](), 0
        for name in dict.fromkeys(name for source in sources for name in source.names):
            query = SampleSeriesQuery(**scope, name=name, top=_SERIES_MAX, points=_POINTS)
            found = await visit.ask(query)
            series += [time_series for time_series in found.series if time_series.name == name]
            step_ms, is_cut = found.step_ms, is_cut or found.more
        if step_ms:
            lines = _lines(series, measure, ranks)
            axis = TimeAxis(window, _joined_ms(list(lines.values()), step_ms), marks)
            charts.append(axis.chart(measure.key, measure.unit, lines, threshold))
    return charts, is_cut


def _lines(
    series: Sequence[SampleSeries], measure: Measure, ranks: Mapping[str, int]
) -> dict[str, Points]:
    """Return a chart's lines.

    A chart of instances has one line for each instance, in the same order in all charts. A chart of
    a machine has the lines that its source defines.
    """
    steps: defaultdict[tuple[str, int], list[tuple[str, str, float]]] = defaultdict(list)
    for time_series in series:
        for time_ms, mean, _ in time_series.points:
            steps[time_series.instance, time_ms].append(
                (time_series.name, time_series.labels, mean)
            )
    lines: dict[str, list[tuple[int, float]]] = {}
    for instance, time_ms in sorted(steps, key=lambda step: (ranks.get(step[0], len(ranks)), step)):
        readings = readings_of(steps[instance, time_ms])
        source = measure.quantity.source(readings)
        for line, value in source.lines(readings).items() if source else ():
            name = line if measure.has_parts else instance or line
            lines.setdefault(name, []).append((time_ms, value * measure.scale))
    return dict(lines)


def _joined_ms(lines: Sequence[Points], step_ms: int) -> float:
    """Return the longest time between two points that a chart still joins with a line."""
    distances = [b[0] - a[0] for line in lines for a, b in pairwise(line)]
    return max(step_ms, min(2 * median_low(distances or [0]), STALE_MS))
