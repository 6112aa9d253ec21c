"""Defines the quantities shown for machines and runtimes, and the metrics behind each. Pure.

The metric names are those of our SDK, of OpenTelemetry's host metrics, and of its Java, Go, Node,
.NET and Python runtimes. Each quantity, called a measure, lists several metrics from which it can
be computed. It uses the first one that the sender reports. Metrics based on a container's limits
are listed first, so that they are preferred.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import lru_cache
from typing import NamedTuple

from ssgovern.capabilities.telemetry.console import formats
from ssgovern.capabilities.telemetry.console.charts import ChartUnit

Labelled = Sequence[tuple[Mapping[str, str], float]]
Readings = Mapping[str, Labelled]
"""The samples that one sender reported at one time, keyed by metric name."""

_STATES = ("state", "mode", "type")
"""The labels that can give a sample's state, such as `used` or `idle`.

If a sample has several of these labels, the first one in this tuple counts.
"""


class MeasureSource(NamedTuple):
    """A metric's name, and a function that turns its samples into a value for each chart line."""

    name: str
    lines: Callable[[Labelled], dict[str, float]]


class Measure(NamedTuple):
    """One quantity that is shown as a table column and as a chart.

    `key` is the key of its title in the console's texts. Values of `high` or more are highlighted.
    """

    key: str
    unit: ChartUnit
    sources: Sequence[MeasureSource]
    high: float = float("inf")

    def source(self, readings: Readings) -> MeasureSource | None:
        """Return the first source for which the readings have samples, or None."""
        return next((e for e in self.sources if e.lines(readings.get(e.name, ()))), None)

    def value(self, readings: Readings) -> float | None:
        """Return the single number that the table shows, or None if there are no samples.

        For a throughput it is the sum over all chart lines; for other measures it is their maximum.
        """
        if (source := self.source(readings)) is None:
            return None
        values = source.lines(readings[source.name]).values()
        return sum(values) if self.unit is formats.THROUGHPUTS else max(values)


@lru_cache(1024)
def labels_of(text: str) -> Mapping[str, str]:
    """Parse labels. Keys lose their prefix, so that `disk.io.direction` is `direction`."""
    pairs = (each.partition("=") for each in text.split(","))
    return {key.rpartition(".")[2]: value for key, _, value in pairs}


def readings_of(samples: Iterable[tuple[str, str, float]]) -> Readings:
    """Group samples by metric name. Each sample is given as (name, labels, value)."""
    found: dict[str, list[tuple[Mapping[str, str], float]]] = {}
    for name, labels, value in samples:
        found.setdefault(name, []).append((labels_of(labels), value))
    return found


def _state(labels: Mapping[str, str]) -> str:
    return next((labels[key] for key in _STATES if key in labels), "")


def _sum(name: str, *, by: str = "", state: str = "", scale: float = 1) -> MeasureSource:
    """Return a source that sums the samples of the metric `name` for each value of the label `by`.

    If `state` is given, samples that are labelled with a different state are left out.
    """

    def lines(samples: Labelled) -> dict[str, float]:
        found: dict[str, float] = {}
        for labels, value in samples:
            if not state or _state(labels) in ("", state):
                line = labels.get(by, "")
                found[line] = found.get(line, 0) + value * scale
        return found

    return MeasureSource(name, lines)


def _busy(name: str) -> MeasureSource:
    """Return a source that computes, from the metric `name`, how busy the processors are."""

    def lines(samples: Labelled) -> dict[str, float]:
        whole = sum(value for _, value in samples)
        idle = [value for labels, value in samples if _state(labels) in ("idle", "wait", "iowait")]
        if idle:
            return {"": 1 - sum(idle) / whole} if whole else {}
        processors = {labels.get("cpu") or labels.get("logical_number") for labels, _ in samples}
        return {"": whole / len(processors)} if samples else {}

    return MeasureSource(name, lines)


def _used(name: str, *, by: str = "") -> MeasureSource:
    """Return a source that computes which fraction of the metric `name` is in the state `used`."""

    def lines(samples: Labelled) -> dict[str, float]:
        stated = [each for each in samples if _state(each[0])]
        wholes, used = (
            _sum(name, by=by).lines(stated),
            _sum(name, by=by, state="used").lines(stated),
        )
        return {line: value / wholes[line] for line, value in used.items() if wholes[line]}

    return MeasureSource(name, lines)


def _space(name: str) -> MeasureSource:
    """Return a source that gives the used fraction of each file system, from the metric `name`.

    In this metric, the labels `mode` and `type` describe the file system. They do not name a state,
    as they do in other metrics.
    """

    def lines(samples: Labelled) -> dict[str, float]:
        return {
            labels.get("mountpoint", ""): value
            for labels, value in samples
            if labels.get("state", "used") == "used"
        }

    return MeasureSource(name, lines)


def _sums(*names: str, by: str = "") -> list[MeasureSource]:
    return [_sum(name, by=by) for name in names]


OF_MACHINES = (
    Measure(
        "processor",
        formats.FULL_SHARES,
        [
            _sum("container.cpu.utilization"),
            _busy("system.cpu.utilization"),
            _busy("system.cpu.time"),
        ],
        high=0.85,
    ),
    Measure(
        "memory",
        formats.FULL_SHARES,
        [
            _sum("container.memory.utilization"),
            _sum("system.memory.utilization", state="used"),
            _used("system.memory.usage"),
        ],
        high=0.9,
    ),
    Measure(
        "disk_space",
        formats.FULL_SHARES,
        [
            _space("system.filesystem.utilization"),
            _used("system.filesystem.usage", by="mountpoint"),
        ],
        high=0.9,
    ),
    Measure("disk", formats.THROUGHPUTS, _sums("system.disk.io", by="direction")),
    Measure("network", formats.THROUGHPUTS, _sums("system.network.io", by="direction")),
    Measure(
        "pressure",
        formats.SHARES,
        _sums("container.pressure", "system.pressure", by="resource"),
        high=0.25,
    ),
    Measure("throttled", formats.SHARES, _sums("container.cpu.throttled")),
    Measure("load_average", formats.COUNTS, _sums("system.cpu.load_average.1m")),
)
CONTAINER_LIMITS = {
    "processor": Measure("cores", formats.COUNTS, _sums("container.cpu.limit")),
    "memory": Measure("bytes", formats.SIZES, _sums("container.memory.limit")),
}
"""A container's resource limits, keyed by the name of the measure that each one limits."""

OF_RUNTIMES = (
    Measure(
        "core",
        formats.SHARES,
        _sums("process.cpu.time", "jvm.cpu.time", "process.cpu.utilization"),
    ),
    Measure(
        "memory",
        formats.SIZES,
        [
            *_sums("process.memory.usage", "jvm.memory.used", "go.memory.used"),
            _sum("process.runtime.cpython.memory", state="rss"),
            *_sums("v8js.memory.heap.used", "process.runtime.go.mem.heap_alloc"),
            _sum("dotnet.process.memory.working_set"),
        ],
    ),
    Measure(
        "gc",
        formats.SHARES,
        [
            *_sums("cpython.gc.pause", "jvm.gc.duration.sum", "v8js.gc.duration.sum"),
            _sum("process.runtime.go.gc.pause_total_ns", scale=1e-9),
            _sum("dotnet.gc.pause.time"),
        ],
        high=0.1,
    ),
    Measure(
        "lag",
        formats.DURATIONS,
        [
            _sum(name, scale=1000)
            for name in ("cpython.eventloop.lag", "nodejs.eventloop.delay.max")
        ],
        high=200,
    ),
    Measure(
        "threads",
        formats.COUNTS,
        _sums(
            *("jvm.thread.count", "go.goroutine.count", "process.runtime.go.goroutines"),
            "process.thread.count",
        ),
    ),
    Measure(
        "heap",
        formats.SIZES,
        [
            _sum("jvm.memory.used", state="heap"),
            *_sums("v8js.memory.heap.used", "process.runtime.go.mem.heap_alloc"),
        ],
    ),
    Measure(
        "collections",
        formats.RATES,
        _sums(
            *("cpython.gc.collections", "jvm.gc.duration.count", "v8js.gc.duration.count"),
            *("process.runtime.go.gc.count", "dotnet.gc.collections"),
        ),
    ),
    Measure("longest_pause", formats.DURATIONS, [_sum("cpython.gc.pause.max", scale=1000)]),
    Measure(
        "files",
        formats.COUNTS,
        _sums("process.open_file_descriptor.count", "process.unix.file_descriptor.count"),
    ),
    Measure("in_flight", formats.COUNTS, _sums("process.calls.in_flight")),
    Measure("load", formats.FULL_SHARES, _sums("process.load")),
    Measure("breakers", formats.COUNTS, _sums("process.breakers.open")),
    Measure("ejected", formats.COUNTS, _sums("process.instances.ejected")),
)
MACHINE_COLUMNS, RUNTIME_COLUMNS = OF_MACHINES[:6], OF_RUNTIMES[:5]
