"""A rollout's use of telemetry: the counts of both versions, the alarms, and the receivers."""

from __future__ import annotations

import asyncio
from collections import Counter, defaultdict
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from functools import partial
from typing import Protocol

from ssgovern.bilingual import LANGUAGES, Language, Text, in_both
from ssgovern.capabilities.rollouts import limits, summary, wording
from ssgovern.capabilities.rollouts.caller_counts import CallerCounts
from ssgovern.capabilities.rollouts.count_reader import Counted, CountReader
from ssgovern.capabilities.rollouts.deployments import reported
from ssgovern.capabilities.rollouts.deployments.model import WORSE, Deployment
from ssgovern.capabilities.rollouts.judging.intervals import Interval, RouteCalls
from ssgovern.capabilities.rollouts.judging.tally import Calls, CallSum
from ssgovern.capabilities.rollouts.ledger import item_of
from ssgovern.capabilities.rollouts.model import CriticalAlarm, Rollout
from ssgovern.capabilities.rollouts.states.traffic_plan import takes_part
from ssgovern.capabilities.rollouts.steps import ALL
from ssgovern.capabilities.rollouts.waits import Wait, WaitKind
from ssgovern.capabilities.telemetry.alarms import LEDGER
from ssgovern.capabilities.telemetry.alarms.evidence import doubt_about
from ssgovern.capabilities.telemetry.alarms.items import read_record
from ssgovern.capabilities.telemetry.alarms.ledger import AlarmFacts, AlarmLedger, Notice
from ssgovern.capabilities.telemetry.alarms.operations import AlarmOperations
from ssgovern.capabilities.telemetry.answers import (
    MARKING,
    CallPoint,
    CallsOverTime,
    CallView,
    RouteCount,
    SignCount,
    route_key,
)
from ssgovern.capabilities.telemetry.changes.listing import shared_items
from ssgovern.capabilities.telemetry.console.addresses import records_of
from ssgovern.capabilities.telemetry.queries import CollectorsQuery, TopologyQuery
from ssgovern.capabilities.telemetry.service import TelemetryService
from ssgovern.errors import DeadlineExceededError
from ssgovern.model import Instance, ServiceKey
from ssgovern.sdk.calls.records.counts import CELLS_PER_DOUBLING
from ssgovern.server.api.cluster_client import ClusterClient

_ALARM_STALLS, _CALLER_STALLS = 1_000, -1_000
"""These stalls are numbered apart from the steps, so that each is told."""


class Roster:
    """The instances that take part in a rollout and those that do not, by id and by address.

    Callers name an instance by its id, and its own reports may name it by its address.
    """

    def __init__(self) -> None:
        self.ids: dict[str, str] = {}
        self.versions: dict[str, str] = {}
        self.outsiders: dict[str, None] = {}
        """These include instances that have left, whose calls may still be read."""
        self.copies: set[str] = set()
        """The outsiders from other sites. Unlike a lane's, their calls look like any others."""
        self.markings: dict[str, str] = {}
        """For each version that is known to mark failures, the sign of its settings for that."""

    def update(self, instances: Sequence[Instance]) -> None:
        """Note the instances that are listed now."""
        names = [
            (name, instance) for instance in instances for name in (instance.address, instance.id)
        ]
        self.ids = {name: instance.id for name, instance in names if takes_part(instance)}
        self.versions = {name: instance.version for name, instance in names}
        in_lanes = {name for name, instance in names if instance.metadata.get("lane")}
        self.copies = {name for name, _ in names} - in_lanes - self.ids.keys()
        outsiders = [*self.outsiders, *(name for name, _ in names)]
        kept = [name for name in outsiders if name not in self.ids]
        self.outsiders = dict.fromkeys(kept[-limits.ROLLOUT_OUTSIDERS_MAX :])

    def note_markings(self, signs: Iterable[SignCount]) -> None:
        """Note which failures each version has lately said that it marks."""
        for count in sorted(
            sign_count for sign_count in signs if sign_count.sign.startswith(MARKING)
        ):
            if count.instance not in self.outsiders:
                self.markings[count.version] = count.sign

    def marks_alike(self, rollout: Rollout) -> bool:
        """Whether both sides mark the same failures, without which the marks blame one of them."""
        if rollout.plan.config:
            return len({self.markings.get(self.versions[name]) for name in self.ids}) <= 1
        new = self.markings.get(rollout.plan.to)
        return bool(new) and all(
            self.markings.get(version) == new for version in rollout.fleet.old_versions
        )


class Observer(Protocol):
    """What the driver needs of telemetry. Methods raise `SsGovernError`s."""

    callers: CallerCounts
    reader: CountReader

    async def critical(self, rollout: Rollout) -> list[CriticalAlarm]:
        """Return the open critical alarms of the service and its callers since the start."""

    async def reported(self) -> list[tuple[ServiceKey, Deployment]]:
        """Return the versions that have lately begun to report calls, in all namespaces."""

    async def counts(
        self, rollout: Rollout, roster: Roster, since_ms: int, until_ms: int
    ) -> list[Interval]:
        """Return every interval that begins in a range, empty ones too."""

    async def began(self, rollout: Rollout) -> list[str]:
        """Return the service's alarms that fire, and did not when the rollout started."""

    async def versions(self, rollout: Rollout) -> list[str]:
        """Return the versions that had calls outside of lanes in the last minutes."""

    async def firing(self, rollout: Rollout) -> list[str]:
        """Return the alarms of `fail_on` that fire."""

    async def doubtful(self, rollout: Rollout) -> Wait | None:
        """Return the wait for an alarm of `fail_on` that is not known to be fine."""

    async def tell(self, rollout: Rollout) -> None:
        """Send the outcome to the receivers. Repeating this sends it once."""

    async def notify_stall(self, rollout: Rollout, now_ms: int) -> None:
        """Send the receivers what the present step waits for. Repeating this sends it once."""

    async def notify_to_stop(self, rollout: Rollout) -> None:
        """Ask the receivers to stop a worker's new instances. Repeating this sends it once."""

    async def notify_yield(self, rollout: Rollout, since_ms: int) -> None:
        """Tell the receivers that the hold has yielded. Repeating this sends it once."""

    async def notify_worse(self, key: ServiceKey, deployment: Deployment, now_ms: int) -> None:
        """Send the receivers a deployment's verdict. Repeating this sends it once."""

    async def readers(self, rollout: Rollout) -> set[str]:
        """Return the registered services whose SDK follows the rollout's item."""


class TelemetryObserver:
    """Implements `Observer` with the cluster's collectors."""

    def __init__(
        self, telemetry: TelemetryService, cluster: ClusterClient, wall_ms: Callable[[], int]
    ) -> None:
        self.reader = CountReader(telemetry, cluster, wall_ms)
        self._telemetry = telemetry
        self._cluster = cluster
        self.callers = CallerCounts(self.reader)

    async def critical(self, rollout: Rollout) -> list[CriticalAlarm]:
        """Return the open critical alarms of the service and its callers since the start."""
        registry = await self._cluster.registry(LEDGER.namespace)
        alarms = critical_since_start(rollout, await read_record(registry, LEDGER, AlarmLedger))
        if any(alarm.service != rollout.service for alarm in alarms):
            near = {rollout.service, *await self.callers.names(rollout)}
            alarms = [alarm for alarm in alarms if alarm.service in near]
        return alarms[-limits.ROLLOUT_ALARMS_MAX :]

    async def reported(self) -> list[tuple[ServiceKey, Deployment]]:
        """Return the versions that have lately begun to report calls, in all namespaces."""
        started: list[tuple[ServiceKey, Deployment]] = []
        if not any(
            collector.is_available for collector in await self._telemetry.collectors(self._cluster)
        ):
            return started
        status = await in_time(
            self._telemetry.ask(self._cluster, CollectorsQuery(since="1m"), None)
        )
        for namespace in sorted(
            {name for collector in status.collectors for name in collector.namespaces}
        ):
            graph = await in_time(self.reader.ask(reported.versions_query(namespace)))
            started += reported.started(namespace, graph)
        return started

    async def counts(
        self, rollout: Rollout, roster: Roster, since_ms: int, until_ms: int
    ) -> list[Interval]:
        """Return every interval that begins in a range, empty ones too."""
        scope = rollout.namespace, rollout.service, since_ms, until_ms
        counted, own = await self.reader.counts(*scope), None
        if _is_apportioned(rollout) and counted.is_proxied:
            own = await self.reader.series(*scope, side="callee")
        starts_ms = range(since_ms, until_ms, limits.ROLLOUT_INTERVAL_MS)
        found = intervals_of(rollout, roster, starts_ms, counted, own)
        if own is None:
            return found
        together = intervals_of(rollout, roster, starts_ms, counted)
        return [
            interval._replace(whole=both.of_both())
            for interval, both in zip(found, together, strict=True)
        ]

    async def began(self, rollout: Rollout) -> list[str]:
        """Return the service's alarms that fire, and did not when the rollout started."""
        alarms = AlarmOperations(self._telemetry, self._cluster, None)
        own = (
            alarm
            for alarm in await alarms.firing(rollout.namespace)
            if alarm.service == rollout.service
        )
        return [alarm.name for alarm in own if alarm.since_ms >= rollout.setup.started_ms]

    async def versions(self, rollout: Rollout) -> list[str]:
        """Return the versions that had calls outside of lanes in the last minutes."""
        query = TopologyQuery(namespace=rollout.namespace, around=rollout.service, layers=True)
        query = query.focused(services=[rollout.service], is_whole=True)
        edges = (await self._telemetry.ask(self._cluster, query, None)).edges
        layers = (
            layer for edge in edges if edge.callee == rollout.service for layer in edge.layers
        )
        return sorted({layer.version for layer in layers if not layer.lane} - {""})

    async def firing(self, rollout: Rollout) -> list[str]:
        """Return the alarms of `fail_on` that fire."""
        alarms = AlarmOperations(self._telemetry, self._cluster, None)
        found = await alarms.firing(rollout.namespace)
        firing = {(alarm.service, alarm.name) for alarm in found if concerns(rollout, alarm)}
        return [
            alarm
            for alarm in rollout.plan.fail_on
            if not firing.isdisjoint(alarms_named(alarm, rollout.service))
        ]

    async def doubtful(self, rollout: Rollout) -> Wait | None:
        """Return the wait for an alarm of `fail_on` that is not known to be fine."""
        registry = await self._cluster.registry(LEDGER.namespace)
        ledger = await read_record(registry, LEDGER, AlarmLedger)
        collectors = await self._telemetry.collectors(self._cluster)
        if not any(
            collector.id == ledger.evaluator and collector.is_available for collector in collectors
        ):
            ledger = AlarmLedger()
        found: list[Wait] = []
        for alarm in rollout.plan.fail_on:
            meanings = [
                (service, name, rollout.plan.to if service == rollout.service else "")
                for service, name in alarms_named(alarm, rollout.service)
            ]
            if doubt := doubt_about(ledger, rollout.namespace, meanings):
                kind = WaitKind.ALARM_PENDING if doubt == "pending" else WaitKind.ALARM_UNREAD
                found.append(Wait(kind, alarm))
        return min(found, key=lambda wait: wait.kind is not WaitKind.ALARM_PENDING, default=None)

    async def tell(self, rollout: Rollout) -> None:
        """Send the outcome to the receivers. Repeating this sends it once."""
        verdict = rollout.verdict
        assert verdict is not None, "only outcomes are told"
        title, line = partial(wording.change, rollout, verdict), partial(wording.outcome, rollout)
        more = zip(*(summary.notes(rollout, language) for language in LANGUAGES), strict=True)
        await self._notify(rollout, "", verdict.time_ms, title, [in_both(line), *more])

    async def notify_to_stop(self, rollout: Rollout) -> None:
        """Ask the receivers to stop a worker's new instances. Repeating this sends it once."""
        strike = next(event for event in reversed(rollout.events) if event.new is not None)
        lines = [in_both(partial(wording.event, rollout, strike))]
        title = partial(wording.stop_them, rollout)
        await self._notify(rollout, f":strike {rollout.strikes}", strike.time_ms, title, lines)

    async def notify_stall(self, rollout: Rollout, now_ms: int) -> None:
        """Send the receivers what the present step waits for. Repeating this sends it once."""
        title, line = partial(wording.stall, rollout), partial(wording.waiting, rollout)
        await self._notify(rollout, f":{stalled_step(rollout)}", now_ms, title, [in_both(line)])

    async def notify_yield(self, rollout: Rollout, since_ms: int) -> None:
        """Tell the receivers that the hold has yielded. Repeating this sends it once."""
        title = partial(wording.hold, rollout)
        await self._notify(rollout, f":yield {since_ms}", since_ms, title, [])

    async def notify_worse(self, key: ServiceKey, deployment: Deployment, now_ms: int) -> None:
        """Send the receivers a deployment's verdict. Repeating this sends it once."""
        name, version = key.service, deployment.version
        worse = name if deployment.verdict == WORSE else ", ".join(deployment.callers)
        what = version if deployment.verdict == WORSE else f"{name} {version}"
        notice = Notice(
            id=f"deployment:{item_of(key)}:{version}:{deployment.started_ms}:{deployment.verdict}",
            kind="deployments",
            namespace=key.namespace,
            service=name,
            time_ms=now_ms,
            title=Text(f"{worse} is worse since {what} started", f"{worse} 在 {what} 启动后变差了"),
            lines=[deployment.detail],
            path=records_of("changes", key),
        )
        await AlarmOperations(self._telemetry, self._cluster, None).notify(notice)

    async def readers(self, rollout: Rollout) -> set[str]:
        """Return the registered services whose SDK follows the rollout's item."""
        shared = await shared_items(self._cluster, rollout.namespace, [rollout.service])
        return shared.readers.get(rollout.key._replace(service=rollout.plan.config), set())

    async def _notify(
        self,
        rollout: Rollout,
        suffix: str,
        time_ms: int,
        title: Callable[[Language], str],
        lines: Sequence[tuple[str, str]],
    ) -> None:
        notice = Notice(
            id=f"rollout:{item_of(rollout.key)}:{rollout.number}{suffix}",
            kind="rollouts",
            namespace=rollout.namespace,
            service=rollout.service,
            time_ms=time_ms,
            title=in_both(lambda language: f"{rollout.service}: {title(language)}"),
            lines=[*lines],
            path=wording.page_of(rollout.key),
        )
        await AlarmOperations(self._telemetry, self._cluster, None).notify(notice)


async def in_time[T](call: Awaitable[T]) -> T:
    """Wait for an `Observer`, but not for long. Raises DeadlineExceededError."""
    try:
        async with asyncio.timeout(limits.ROLLOUT_COLLECTOR_MS / 1000):
            return await call
    except TimeoutError:
        raise DeadlineExceededError("the collector does not answer in time") from None


def stalled_step(rollout: Rollout) -> int:
    """Return the step under which a stall is recorded. Leaving the loser follows the last."""
    if rollout.awaits_alarm:
        return _ALARM_STALLS + rollout.holding_alarms[0].episode
    if rollout.caller_watch and rollout.awaits_callers:
        return _CALLER_STALLS - rollout.caller_watch.withdrawals
    if rollout.baseline and rollout.awaits_recovery:
        # Each such withdrawal is told, whatever was told about its step.
        return -sum(event.is_shared for event in rollout.events)
    return len(rollout.plan.steps) if rollout.is_decided else rollout.step


def critical_since_start(rollout: Rollout, ledger: AlarmLedger) -> list[CriticalAlarm]:
    """Return the namespace's open critical alarms that fired during a rollout, oldest first."""
    # An open alarm's own time changes whenever its data pauses.
    fired_ms = {event.episode: event.fired_ms for event in ledger.events}
    began_ms = next(
        (event.time_ms for event in rollout.events if event.state == "starting"),
        rollout.setup.started_ms,
    )
    return [
        CriticalAlarm(episode=alarm.episode, service=alarm.service, name=alarm.name)
        for alarm in sorted(ledger.alarms, key=lambda alarm: alarm.episode)
        if (alarm.namespace, alarm.level) == (rollout.namespace, "critical")
        and alarm.progress.is_open
        and fired_ms.get(alarm.episode, alarm.since_ms) >= began_ms
        and concerns(rollout, alarm)
    ]


def concerns(rollout: Rollout, alarm: AlarmFacts) -> bool:
    """Whether an alarm can be about a rollout, rather than about a version that takes no part.

    The alarm of a rolled-back version stays open for an hour, and must not block its fix.
    """
    if not rollout.plan.to or (alarm.service, alarm.on) != (rollout.service, "version"):
        return True
    return alarm.subject in (rollout.plan.to, *rollout.fleet.old_versions)


def alarms_named(name: str, service: str) -> list[tuple[str, str]]:
    """Return the (service, alarm) pairs that NAME or SERVICE/NAME can mean."""
    other, _, alarm = name.rpartition("/")
    return [(service, name), *([(other, alarm)] if other else [])]


def _is_apportioned(rollout: Rollout) -> bool:
    """Whether a proxy's statuses and durations cover both versions, and are only divided up."""
    return rollout.percent != ALL if rollout.plan.config else rollout.setup.has_mixed_rule


def intervals_of(
    rollout: Rollout,
    roster: Roster,
    starts_ms: Iterable[int],
    counted: Counted,
    own: Sequence[CallsOverTime] | None = None,
) -> list[Interval]:
    """Divide the counts between the new and the old version.

    `own` is given if a proxy has apportioned its counts. It holds what the instances themselves
    counted. The callers' durations, 3xx and 4xx are then left out.
    """
    in_lanes = {count.instance for count in counted.signs if count.sign == "in-lane"}
    roster.note_markings(counted.signs)
    has_marks = roster.marks_alike(rollout)
    # A baseline that lacked the marks would blame a new version whose first report comes later.
    may_have_marks = not rollout.plan.config and rollout.plan.to not in roster.markings

    def is_new(time_ms: int, instance: str, version: str) -> bool | None:
        """Whether counts are of the new or the old version; None if they are of neither."""
        if instance in roster.outsiders or instance in in_lanes:
            return None
        if not rollout.plan.config:
            return _is_new_version(rollout, version)
        id_ = roster.ids.get(instance)
        if rollout.percent != ALL:
            return None if id_ is None else id_ in rollout.marks.cohort
        is_before = time_ms + limits.ROLLOUT_INTERVAL_MS <= rollout.shifted_ms
        return id_ in rollout.marks.last_cohort if is_before else True

    def by_side(series: Iterable[CallsOverTime]) -> dict[tuple[int, bool | None], list[CallPoint]]:
        found = defaultdict(list)
        for line in series:
            for point in line.points:
                found[point.time_ms, is_new(point.time_ms, line.name, line.version)].append(point)
        return found

    points = by_side(counted.series)
    timed = points if own is None else by_side(own)
    signs: dict[tuple[int, bool | None], Counter[tuple[str, int]]] = defaultdict(Counter)
    for count in counted.signs:
        if own is None or count.view != CallView.CALLER or count.sign not in ("3xx", "4xx"):
            side = is_new(count.time_ms, count.instance, count.version)
            signs[count.time_ms, side][count.sign, count.view] += count.times

    def calls(key: tuple[int, bool]) -> Calls:
        # Several views may have counted the same events, so the highest count stands.
        most = {signal: n for (signal, _), n in reversed(signs[key].most_common())}
        if signs[key]["dependencies", CallView.CALLER]:
            # The SDK's counts are of all calls, and not only of those with spans.
            most.pop("traced", None)
        total, failed = (
            sum(point.calls for point in points[key]),
            sum(point.errors for point in points[key]),
        )
        if has_marks or (may_have_marks and not points[key[0], True]):
            failed = min(total, failed + most.get("marked", 0))
        latencies = _latencies(point.cells or {} for point in timed[key])
        return Calls(total, failed, latencies, most)

    if has_marks and counted.routes:
        marked = {route[:4]: route for route in counted.marked_routes}
        counted = counted._replace(
            routes=[marked.get(route[:4], route) for route in counted.routes]
        )
    routes, is_proxied = _routes(rollout, roster, counted), counted.is_proxied

    def interval(start_ms: int) -> Interval:
        end_ms = start_ms + limits.ROLLOUT_INTERVAL_MS
        ends_ms = (until for since, until in counted.gaps if since < end_ms and until > start_ms)
        sides = calls((start_ms, True)), calls((start_ms, False))
        gap_until_ms = max(ends_ms, default=0)
        return Interval(start_ms, *sides, routes[start_ms], None, gap_until_ms, is_proxied)

    return [*map(interval, starts_ms)]


def _is_new_version(rollout: Rollout, version: str) -> bool | None:
    return version == rollout.plan.to or (False if version in rollout.fleet.old_versions else None)


def _routes(rollout: Rollout, roster: Roster, counted: Counted) -> dict[int, dict[str, RouteCalls]]:
    """Return the calls of each interval by route. They name a version, but no instance."""
    copies = (series for series in counted.series if series.name in roster.copies)
    mixed_ms = {point.time_ms for series in copies for point in series.points}
    # Envoy counts a failed gRPC call only at its instance, and not on its route.
    is_apportioned = rollout.setup.has_mixed_rule or rollout.setup.is_grpc
    rows: dict[tuple[int, str], list[RouteCount]] = defaultdict(list)
    for count in () if rollout.plan.config else counted.routes:
        is_exact = count.time_ms not in mixed_ms and not (count.is_proxied and is_apportioned)
        if count.route and is_exact and _is_new_version(rollout, count.version) is not None:
            key = route_key(count.route)[: limits.ROLLOUT_ROUTE_CHARS_MAX]
            rows[count.time_ms, key].append(count)
    found: dict[int, dict[str, RouteCalls]] = defaultdict(dict)
    for (time_ms, key), some in rows.items():
        new = [count for count in some if count.version == rollout.plan.to]
        old = [count for count in some if count.version != rollout.plan.to]
        name = some[0].route[: limits.ROLLOUT_ROUTE_CHARS_MAX]
        is_guessed = all(count.is_guessed for count in some)
        found[time_ms][key] = RouteCalls(name, _of_route(new), _of_route(old), is_guessed)
    return found


def _of_route(counts: Sequence[RouteCount]) -> Calls:
    some = (
        Calls(
            count.calls,
            count.failed,
            _latencies([count.cells]),
            {"4xx": count.refused, "3xx": count.redirected},
        )
        for count in counts
    )
    return CallSum.of(*some).as_calls()


def _latencies(histograms: Iterable[Mapping[int, int]]) -> Counter[float]:
    latencies: Counter[float] = Counter()
    for cells in histograms:
        for cell, count in cells.items():
            middle_ms = 1000 * 2 ** ((cell + 0.5) / CELLS_PER_DOUBLING)
            latencies[float(f"{middle_ms:.3g}")] += count
    return latencies
