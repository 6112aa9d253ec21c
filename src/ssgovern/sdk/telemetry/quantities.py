"""Computes the quantities of machines and processes from their samples. Pure.

The console's pages and the alarms both use this module, so they show the same numbers. The metric
names are those of our SDK, of OpenTelemetry's host metrics, and of its Java, Go, Node, .NET and
Python runtimes, in the present and the older conventions. A running total is stored as its growth
per second. Values are in seconds, bytes and shares of 1.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import lru_cache
from typing import NamedTuple

Labels = Mapping[str, str]
Labelled = Sequence[tuple[Labels, float]]
Readings = Mapping[str, Labelled]
"""The samples that one machine or process reported at one time, keyed by metric name."""

STALE_MS = 150_000
"""A sender is stale after this long without a sample. OpenTelemetry sends one a minute."""
VIRTUAL_DISKS = ("loop", "ram", "zram", "dm-", "md")
VIRTUAL_LINKS = ("lo", "veth", "docker", "br-", "cni", "cali", "flannel", "lxc", "virbr", "bond")
"""Devices whose traffic stays in the machine, or is counted again at a physical device."""

_STATES = ("state", "mode", "type", "area")
"""The labels that can give a sample's state, such as `used` or `idle`. The first one counts."""
_IDLE = ("idle", "wait", "iowait")
_PARTITION = re.compile(r"p?[0-9]+$")


class QuantitySource(NamedTuple):
    """Some metrics, and a function that turns the samples of each into values by chart line."""

    names: tuple[str, ...]
    compute: Callable[..., dict[str, float]]

    def lines(self, readings: Readings) -> dict[str, float]:
        """Return the value of each line; nothing if a metric is missing."""
        if self.names[0] not in readings:
            return {}
        samples = [readings.get(name, ()) for name in self.names]
        return self.compute(*samples) if all(samples) else {}


class Quantity(NamedTuple):
    """The sources of one quantity, the preferred first."""

    sources: Sequence[QuantitySource]
    adds_lines: bool = False

    @property
    def names(self) -> list[str]:
        """The names of all samples from which it can be computed."""
        return [name for source in self.sources for name in source.names]

    def source(self, readings: Readings) -> QuantitySource | None:
        """Return the first source for which the readings have samples, or None."""
        return next((source for source in self.sources if source.lines(readings)), None)

    def value(self, readings: Readings) -> float | None:
        """Return the sum or else the maximum of the lines, or None if there are no samples."""
        found = self.named_value(readings)
        return None if found is None else found[1]

    def named_value(self, readings: Readings) -> tuple[str, float] | None:
        """Like `value`, with the name of the first sample that it was computed from."""
        for source in self.sources:
            if values := source.lines(readings).values():
                return source.names[0], sum(values) if self.adds_lines else max(values)
        return None


@lru_cache(1024)
def labels_of(text: str) -> Labels:
    """Parse labels. Keys lose their prefix, so that `disk.io.direction` is `direction`."""
    pairs = (part.partition("=") for part in text.split(","))
    return {key.rpartition(".")[2]: value for key, _, value in pairs}


@lru_cache(1024)
def _keys_in(labels: str) -> str:
    return re.sub("=[^,]*", "", labels)


def readings_of(samples: Iterable[tuple[str, str, float]]) -> Readings:
    """Group samples by metric name. Each sample is given as (name, labels, value).

    Programs in different languages report the same machine under different label names, and an
    agent and Micrometer the same JVM. Only one set of names counts, or the sums would be doubled.
    """
    found: dict[str, dict[str, list[tuple[Labels, float]]]] = defaultdict(dict)
    for name, labels, value in samples:
        keys = _keys_in(labels) if name.startswith(("system.", "jvm.")) else ""
        found[name].setdefault(keys, []).append((labels_of(labels), value))
    return {
        name: some[min(some, key=lambda name: (len(name), name))] for name, some in found.items()
    }


def _state(labels: Labels) -> str:
    return next((labels[key] for key in _STATES if key in labels), "")


def _totals(samples: Iterable[tuple[Labels, float]], by: str = "") -> dict[str, float]:
    found: dict[str, float] = {}
    for labels, value in samples:
        line = labels.get(by, "") if by else ""
        found[line] = found.get(line, 0) + value
    return found


def _sum(
    name: str, counts: Callable[[Labels], bool] = lambda _: True, by: str = "", scale: float = 1
) -> QuantitySource:
    """Sum the samples that `counts` accepts, for each value of the label `by`."""
    return QuantitySource(
        (name,), lambda some: _totals(((k, v * scale) for k, v in some if counts(k)), by)
    )


def _sums(*names: str, by: str = "") -> list[QuantitySource]:
    return [_sum(name, by=by) for name in names]


def _is(state: str) -> Callable[[Labels], bool]:
    return lambda labels: _state(labels) in ("", state)


def _pools(name: str, area: str) -> QuantitySource:
    """Split a JVM's memory by `jvm.memory.pool.name`. SkyWalking's agent names no pools."""
    return _sum(name, lambda labels: _state(labels) == area and "name" in labels, by="name")


def _heap_limit(samples: Labelled) -> dict[str, float]:
    """Add up the pools' limits. Both generations of ZGC give that of the whole heap."""
    return {"": sum({value for labels, value in samples if _state(labels) == "heap"})}


def _busy(samples: Labelled) -> dict[str, float]:
    whole = sum(value for _, value in samples)
    if idle := [value for labels, value in samples if _state(labels) in _IDLE]:
        return {"": 1 - sum(idle) / whole} if whole else {}
    processors = {labels.get("cpu") or labels.get("logical_number") for labels, _ in samples}
    return {"": whole / len(processors)}


def _used(samples: Iterable[tuple[Labels, float]], by: str = "") -> dict[str, float]:
    # Slabs are also counted in other states, and `df` leaves out the blocks reserved for root.
    parts = [
        sample
        for sample in samples
        if _state(sample[0]) and not _state(sample[0]).startswith(("slab", "reserv"))
    ]
    used = _totals((part for part in parts if _state(part[0]) == "used"), by)
    rest = _totals((part for part in parts if _state(part[0]) != "used"), by)
    return {k: used[k] / (used[k] + rest[k]) for k in used if k in rest and used[k] + rest[k]}


def _writable(samples: Labelled) -> Labelled:
    """Leave out read-only images, such as snaps, which are always full."""
    return [sample for sample in samples if sample[0].get("mode") != "ro"]


def _space(samples: Labelled) -> dict[str, float]:
    # Here `mode` and `type` describe the file system, and name no state.
    used = (sample for sample in _writable(samples) if sample[0].get("state", "used") == "used")
    return {labels.get("mountpoint", ""): value for labels, value in used}


def _disk_traffic(samples: Labelled) -> dict[str, float]:
    devices = {labels.get("device", "") for labels, _ in samples}
    skipped = {
        device
        for device in devices
        if device.startswith(VIRTUAL_DISKS) or {_PARTITION.sub("", device)} & devices - {device}
    }
    return _totals(
        (sample for sample in samples if sample[0].get("device") not in skipped), "direction"
    )


def _is_physical(labels: Labels) -> bool:
    return not (labels.get("device") or labels.get("name", "")).startswith(VIRTUAL_LINKS)


def _is_pause(labels: Labels) -> bool:
    """ZGC and Shenandoah also report their cycles, during which the program runs."""
    return labels.get("action") != "end of GC cycle"


def _mean_pause(name: str, scale: float = 1) -> QuantitySource:
    def compute(*both: Labelled) -> dict[str, float]:
        total, count = (sum(v for labels, v in some if _is_pause(labels)) for some in both)
        return {"": scale * total / count if count else 0.0}

    return QuantitySource((f"{name}.sum", f"{name}.count"), compute)


_HEAPS = _sums("v8js.memory.heap.used", "process.runtime.go.mem.heap_alloc")
_GC_HISTOGRAMS = (
    *("jvm.gc.duration", "v8js.gc.duration"),
    *("process.runtime.jvm.gc.duration", "jvm.gc.pause"),
)
_SOURCES: dict[str, Sequence[QuantitySource]] = {
    # --- machines: a container's limits are preferred
    "processor": [
        _sum("container.cpu.utilization"),
        QuantitySource(("system.cpu.utilization",), _busy),
        QuantitySource(("system.cpu.time",), _busy),
    ],
    "memory": [
        _sum("container.memory.utilization"),
        _sum("system.memory.utilization", _is("used")),
        QuantitySource(("system.memory.usage",), _used),
    ],
    "disk_space": [
        QuantitySource(("system.filesystem.utilization",), _space),
        QuantitySource(
            ("system.filesystem.usage",), lambda samples: _used(_writable(samples), "mountpoint")
        ),
    ],
    "disk": [QuantitySource(("system.disk.io",), _disk_traffic)],
    "network": [_sum("system.network.io", _is_physical, by="direction")],
    "pressure": _sums("container.pressure", "system.pressure", by="resource"),
    "throttled": _sums("container.cpu.throttled"),
    "load_average": _sums("system.cpu.load_average.1m"),
    "cores": _sums("container.cpu.limit"),
    "bytes": _sums("container.memory.limit"),
    # --- processes
    "core": [
        _sum("process.cpu.time", lambda labels: _state(labels) not in _IDLE),
        *_sums("jvm.cpu.time", "process.runtime.cpython.cpu_time", "dotnet.process.cpu.time"),
        QuantitySource(
            ("jvm.cpu.recent_utilization", "jvm.cpu.count"),
            lambda share, count: {"": share[0][1] * count[0][1]},
        ),
        # Our SDK sends a share of one core. OpenTelemetry divides it by the number of cores, but
        # its senders also send the time.
        _sum("process.cpu.utilization", lambda labels: _state(labels) not in _IDLE),
    ],
    "process_memory": [
        *_sums("process.memory.usage", "jvm.memory.used", "go.memory.used"),
        _sum("process.runtime.cpython.memory", _is("rss")),
        *_HEAPS,
        *_sums("dotnet.process.memory.working_set", "process.runtime.jvm.memory.usage"),
    ],
    "heap": [
        *(
            _sum(name, _is("heap"))
            for name in ("jvm.memory.used", "process.runtime.jvm.memory.usage")
        ),
        *_HEAPS,
    ],
    "heap_limit": [QuantitySource(("jvm.memory.limit",), _heap_limit)],
    "live_heap": [_sum("jvm.memory.used_after_last_gc", _is("heap"))],
    "heap_pools": [_pools("jvm.memory.used", "heap")],
    "live_pools": [_pools("jvm.memory.used_after_last_gc", "heap")],
    "other_pools": [_pools("jvm.memory.used", "non_heap")],
    "gc": [
        *_sums("cpython.gc.pause", "dotnet.gc.pause.time"),
        *(_sum(f"{name}.sum", _is_pause) for name in _GC_HISTOGRAMS),
        _sum("process.runtime.go.gc.pause_total_ns", scale=1e-9),
    ],
    "collections": [
        _sum("cpython.gc.collections"),
        *(_sum(f"{name}.count", _is_pause) for name in _GC_HISTOGRAMS),
        *_sums("process.runtime.go.gc.count", "dotnet.gc.collections"),
    ],
    "longest_pause": [
        _sum("cpython.gc.pause.max"),
        # The maximum of a cumulative histogram covers the process's whole life.
        *map(_mean_pause, _GC_HISTOGRAMS),
        _mean_pause("process.runtime.go.gc.pause_ns", 1e-9),
    ],
    "lag": _sums("cpython.eventloop.lag", "nodejs.eventloop.delay.max"),
    "threads": _sums(
        *("jvm.thread.count", "go.goroutine.count", "process.runtime.go.goroutines"),
        *("process.thread.count", "process.runtime.jvm.threads.count", "jvm.threads.live"),
    ),
    "files": _sums(
        *("process.open_file_descriptor.count", "process.unix.file_descriptor.count"),
        "process.files.open",
    ),
    "in_flight": _sums("process.calls.in_flight"),
    "load": _sums("process.load"),
    "breakers": _sums("process.breakers.open"),
    "ejected": _sums("process.instances.ejected"),
}
QUANTITIES = {
    key: Quantity(sources, key in ("disk", "network")) for key, sources in _SOURCES.items()
}
