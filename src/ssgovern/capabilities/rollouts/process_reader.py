"""Reads the samples of a service's Java and Python processes, for `judging/resources.py`.

Samples name an instance but no version, so the version comes from the calls that the instance
reports, and from the registry. This state is soft: another driver reads the samples again.
"""

from __future__ import annotations

from collections import Counter, defaultdict, deque
from collections.abc import Sequence

from ssgovern.capabilities.rollouts import limits
from ssgovern.capabilities.rollouts.count_reader import CountReader
from ssgovern.capabilities.rollouts.judging.resources import (
    RESOURCE_SIGNALS,
    ProcessFigures,
    VersionProcesses,
)
from ssgovern.capabilities.rollouts.judging.signals import SignalName
from ssgovern.capabilities.rollouts.model import Rollout
from ssgovern.capabilities.rollouts.observer import Roster
from ssgovern.capabilities.telemetry.answers import SampleSeries
from ssgovern.capabilities.telemetry.changes.instances import query_range
from ssgovern.capabilities.telemetry.queries import SampleSeriesQuery
from ssgovern.sdk.telemetry.quantities import QUANTITIES, Readings, readings_of

_STEP_MS, _POINTS_MAX = 30_000, 60
_KEYS = {
    "heap_limit",
    *(key for signal in RESOURCE_SIGNALS for key in (signal.of_java, signal.of_python)),
}
_NAMES = sorted({name for key in _KEYS for name in QUANTITIES[key].names} - {"jvm.memory.used"})
_MEMORIES = "container.memory", "system.memory"


class ProcessReader:
    """The processes in one rollout or deployment."""

    def __init__(self, reader: CountReader) -> None:
        self._reader = reader
        self._through_ms = 0
        self._series: dict[tuple[str, str], dict[SignalName, deque[tuple[int, float]]]] = {}
        """By process and version."""
        self._limits: dict[str, float] = {}
        self._versions: dict[str, str] = {}
        """The last known version of each instance."""

    async def read(self, rollout: Rollout, roster: Roster, now_ms: int) -> VersionProcesses:
        """Add new samples, and return all. After an error, the next call goes on from there."""
        oldest_ms = now_ms - limits.ROLLOUT_HISTORY_MS
        first_ms = max(rollout.setup.started_ms - limits.ROLLOUT_BASELINE_MS, oldest_ms)
        self._through_ms = max(self._through_ms, first_ms // _STEP_MS * _STEP_MS)
        complete_ms = (now_ms - limits.ROLLOUT_LAG_MS) // _STEP_MS * _STEP_MS
        while self._through_ms < complete_ms:
            until_ms = min(complete_ms, self._through_ms + limits.ROLLOUT_READ_MS)
            await self._add(rollout, roster, until_ms)
            self._through_ms = until_ms
        new, old = [], []
        for (name, version), series in [*self._series.items()]:
            last_ms = max((points[-1][0] for points in series.values()), default=0)
            if last_ms < oldest_ms:
                del self._series[name, version]
                self._limits.pop(name, None)
            # A process of an earlier attempt must not count against this one.
            elif version == rollout.plan.to and last_ms >= rollout.setup.started_ms:
                new.append(ProcessFigures(name, series, self._limits.get(name, 0)))
            elif version in rollout.fleet.old_versions:
                old.append(ProcessFigures(name, series))
        return VersionProcesses(new, old)

    async def _add(self, rollout: Rollout, roster: Roster, until_ms: int) -> None:
        scope = query_range(rollout.namespace, self._through_ms, until_ms)
        query = SampleSeriesQuery(**scope, points=(until_ms - self._through_ms) // _STEP_MS)
        own = query.model_copy(update={"service": rollout.service})
        if not (samples := await self._ask(own.focused(names=_NAMES))):
            return
        calls = await self._reader.series(
            rollout.namespace, rollout.service, self._through_ms, until_ms, side="callee"
        )
        called = {
            (point.time_ms // _STEP_MS * _STEP_MS, line.name): line.version
            for line in calls
            for point in line.points
            if point.calls and line.version
        }
        pythons = {
            sample.instance: sample.machine
            for sample in samples
            if sample.name.startswith("cpython.")
        }
        free = await self._free_bytes(query, Counter(pythons.values())) if pythons else {}
        for (time_ms, name), readings in _readings(samples):
            # The workers of one instance add their process ids to its name.
            instance = name.partition("#")[0]
            if version := called.get((time_ms, instance)):
                self._versions[instance] = version
            version = self._versions.get(instance, roster.versions.get(instance))
            is_java = any("jvm." in reading for reading in readings)
            if version is None or instance in roster.outsiders or not (is_java or name in pythons):
                continue
            series = self._series.setdefault((name, version), {})
            for signal in RESOURCE_SIGNALS:
                value = QUANTITIES[signal.of_java if is_java else signal.of_python].value(readings)
                if value is not None:
                    points = series.setdefault(signal.name, deque(maxlen=_POINTS_MAX))
                    points.append((time_ms, value))
            if limit := QUANTITIES["heap_limit"].value(readings):
                self._limits[name] = limit
            elif pythons.get(name) in free and "memory" in series:
                self._limits[name] = series["memory"][-1][1] + free[pythons[name]]

    async def _free_bytes(
        self, query: SampleSeriesQuery, processes: Counter[str]
    ) -> dict[str, float]:
        """Return for each machine or container how much each of its processes can still grow."""
        names = [f"{kind}.{suffix}" for kind in _MEMORIES for suffix in ("limit", "usage")]
        samples = await self._ask(query.focused(names=names, machines=[*processes]))
        last = {
            (sample.machine, sample.name): sample.points[-1][1]
            for sample in samples
            if not sample.labels
        }
        return {
            machine: (limit - last.get((machine, f"{kind}.usage"), 0)) / count
            for machine, count in processes.items()
            for kind in reversed(_MEMORIES)
            if (limit := last.get((machine, f"{kind}.limit")))
        }

    async def _ask(self, query: SampleSeriesQuery) -> list[SampleSeries]:
        return (await self._reader.ask(query.focused(is_whole=True))).series


def _readings(samples: Sequence[SampleSeries]) -> list[tuple[tuple[int, str], Readings]]:
    """Group samples by time and process, oldest first."""
    groups = defaultdict(list)
    for sample in samples:
        for time_ms, mean, most in sample.points:
            # A mean would show one collection's jump as two rises.
            value = most if ".memory." in sample.name else mean
            groups[time_ms, sample.instance].append((sample.name, sample.labels, value))
    return [(key, readings_of(groups[key])) for key in sorted(groups)]
