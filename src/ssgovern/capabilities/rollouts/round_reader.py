"""Reads what one round of a rollout needs from the registry and from telemetry.

It changes no rollout, and its own state is soft.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress

from ssgovern.capabilities.rollouts import limits
from ssgovern.capabilities.rollouts.count_reader import turn_of
from ssgovern.capabilities.rollouts.dubbo_ports import PortReader, ServicePorts
from ssgovern.capabilities.rollouts.judging import baseline, caller_blame
from ssgovern.capabilities.rollouts.judging.callers import CallerInterval
from ssgovern.capabilities.rollouts.judging.intervals import Interval, aligned
from ssgovern.capabilities.rollouts.judging.resources import VersionProcesses
from ssgovern.capabilities.rollouts.judging.tally import Calls
from ssgovern.capabilities.rollouts.judging.verdict import RoundObservation
from ssgovern.capabilities.rollouts.model import Cause, Rollout
from ssgovern.capabilities.rollouts.observer import Observer, Roster, in_time
from ssgovern.capabilities.rollouts.process_reader import ProcessReader
from ssgovern.capabilities.rollouts.readers import ReaderWatch
from ssgovern.capabilities.rollouts.states import machine, traffic_plan
from ssgovern.capabilities.rollouts.states.round import ItemVersions, RoundInput
from ssgovern.capabilities.rollouts.steps import ALL
from ssgovern.capabilities.rollouts.waits import Wait, WaitKind
from ssgovern.capabilities.rules.lanes import LaneLabels
from ssgovern.capabilities.rules.store import ListedDocument, RuleStore, StoredDocument
from ssgovern.errors import NotFoundError, SsGovernError
from ssgovern.model import ServiceKey
from ssgovern.model.instance import count_processes
from ssgovern.sdk.client.admin.subscribers import NODE_CLIENT_NAME, Delivery
from ssgovern.sdk.client.registry import Registry
from ssgovern.sdk.rules.language.items import DocumentName

_NAMED_MAX = 3

LocalRevision = Callable[[ServiceKey], int | None]
"""Returns a service's revision on this node, or None if the node does not hold its shard."""


class RoundReader:
    """Reads for the driver of one item. Methods raise `SsGovernError`s."""

    def __init__(
        self, observer: Observer, wall_ms: Callable[[], int], local_revision: LocalRevision
    ) -> None:
        self._observer, self._wall_ms, self._local_revision = observer, wall_ms, local_revision
        self._unchanged_at: list[int | None] = []
        """The local revisions of the service at which its instances were last found unchanged."""
        self._lanes, self._roster = LaneLabels(), Roster()
        self._ports = PortReader(self._lanes)
        self.ports = ServicePorts()
        """The service's instances, as the last round has read them."""
        self._doubtful: Wait | None = None
        self._history: list[Interval] = []
        self._asked_ms = self._sighted_ms = 0
        self._readers, self._is_followed = ReaderWatch(observer), True
        self._processes: dict[int, ProcessReader] = {}
        """For the number of the running rollout. A driver can outlive a rollout."""
        self._listed: list[ListedDocument] = []
        self._routes: list[StoredDocument] = []
        self._listed_ms = 0
        self._blind = ""

    def forget_processes(self) -> None:
        """Free the samples of the processes, which a decided rollout no longer needs."""
        self._processes.clear()

    async def is_unchanged(self, registry: Registry, key: ServiceKey, has_takeover: bool) -> bool:
        """Whether the service still has the same instances, and its team the same routes."""
        is_due = abs(self._wall_ms() - self._listed_ms) >= limits.ROLLOUT_ROUTES_READ_MS
        if has_takeover and is_due and await self._read_routes(registry, key):
            return False
        # Every service that was ever rolled out has an idle driver, so most rounds send no request.
        revisions = [*map(self._local_revision, self._ports.keys_of(key))]
        if None not in revisions and revisions == self._unchanged_at:
            return True
        is_same = await self._read_ports(registry, key) == self.ports
        self._unchanged_at = revisions if is_same else []
        return is_same

    async def _read_ports(self, registry: Registry, key: ServiceKey) -> ServicePorts:
        await self._ports.maybe_find_groups(key, registry, self._wall_ms())
        return await self._ports.read(key, registry)

    async def read(self, registry: Registry, rollout: Rollout) -> RoundInput:
        """Read the instances and the items that a rollout steers."""

        async def read(name: str) -> ItemVersions:
            try:
                # In this order, a version that is published in between fails a change's condition.
                trial = await registry.configuration.trial(name, group=rollout.group)
                present = await registry.configuration.get(name, group=rollout.group, masked=True)
            except NotFoundError:
                return ItemVersions()
            return ItemVersions(present, trial or present)

        await self._lanes.refresh(registry, self._wall_ms() / 1000)
        self.ports, self._unchanged_at = await self._read_ports(registry, rollout.key), []
        instances = self.ports.with_marked(rollout)
        self._roster.update(instances)
        route = await read(DocumentName.of_rollout(rollout.service).item)
        is_trying = rollout.plan.config and not rollout.only_keeps_out
        config = await read(rollout.plan.config) if is_trying else ItemVersions()
        if rollout.marks.takeover:
            await self._read_routes(registry, rollout.key)
        return RoundInput(instances, route, config, self._routes, self.ports.doubtful_named)

    async def _read_routes(self, registry: Registry, key: ServiceKey) -> bool:
        """Read the team's route documents if they have changed, and return whether they have."""
        store, self._listed_ms = RuleStore(registry, key.group), self._wall_ms()
        listed = await store.listed(key.service)
        listed = [
            document
            for document in listed
            if document.name.kind == "route" and not document.is_of_rollout
        ]
        if listed == self._listed:
            return False
        self._listed, self._routes = listed, await store.read(listed)
        return True

    async def see(
        self, registry: Registry, rollout: Rollout, read: RoundInput, is_applied: bool
    ) -> RoundObservation:
        """Read what the machine asks for. Callers acknowledge only a state that `is_applied`."""
        behind: Wait | None = Wait(WaitKind.CALLERS)
        counts = veto = baselines = critical = None
        if is_applied and machine.needs_acknowledgement(rollout):
            behind = await self._behind(registry, rollout, read)
        if machine.needs_counts(rollout):
            counts = await self._counts(rollout)
            veto = await self._veto(registry, rollout, read, asks_alarms=counts is not None)
        if counts is not None and rollout.setup.readers and rollout.percent == ALL:
            try:
                await in_time(self._readers.read(rollout, self._wall_ms()))
            except SsGovernError as error:
                self._blind = error.message
        before = await self._before(rollout)
        callers, processes, caution = list[CallerInterval](), VersionProcesses(), ""
        try:
            if before is not None and rollout.caller_watch is None:
                baselines, caution = await in_time(self._observer.callers.watch(rollout, before))
            if counts is not None:
                critical = await in_time(self._observer.critical(rollout))
                callers = await self._caller_counts(rollout)
            if counts is not None and rollout.plan.to:
                processes = await in_time(self._read_processes(rollout))
        except SsGovernError as error:
            self._blind = error.message
        count = len if rollout.plan.config else count_processes
        new, old = map(count, traffic_plan.sides_of(rollout, read.instances))
        return RoundObservation(
            self._wall_ms(),
            new,
            old,
            behind,
            counts,
            blind=self._blind,
            veto=veto,
            sighted_ms=self._sighted_ms,
            doubtful=self._doubtful,
            before=before,
            readers=self._readers.of(rollout),
            is_followed=self._is_followed or not rollout.plan.config,
            callers=callers,
            processes=processes,
            caller_baselines=baselines,
            caller_caution=caution,
            critical=critical,
        )

    async def _read_processes(self, rollout: Rollout) -> VersionProcesses:
        if rollout.number not in self._processes:
            self._processes = {rollout.number: ProcessReader(self._observer.reader)}
        return await self._processes[rollout.number].read(rollout, self._roster, self._wall_ms())

    async def _caller_counts(self, rollout: Rollout) -> list[CallerInterval]:
        watch, since_ms = rollout.caller_watch, caller_blame.counted_through_ms(rollout)
        if watch is None or since_ms is None:
            return []
        complete_ms = aligned(self._wall_ms() - limits.ROLLOUT_LAG_MS)
        times = since_ms, min(complete_ms, since_ms + limits.ROLLOUT_READ_MS)
        return await in_time(self._observer.callers.counts(rollout, watch.callers, *times))

    async def _behind(self, registry: Registry, rollout: Rollout, read: RoundInput) -> Wait | None:
        items, name, group = registry.configuration, _steered_item(rollout), rollout.group
        wait_s = limits.ROLLOUT_ACKNOWLEDGED_MS / 1000
        with suppress(NotFoundError):
            delivery = await items.wait_applied(name, group=group, timeout=wait_s, deleted_too=True)
            if not delivery.complete:
                return _laggards(delivery)
        if rollout.marks.cohort and read.config.newest is not None:
            followers = (await items.followers(name, group=group)).subscribers
            versions = {follower.version for follower in followers if follower.version}
            if versions and read.config.newest.version not in versions:
                return Wait(WaitKind.COHORT, ", ".join(rollout.marks.cohort[:_NAMED_MAX]))
        if not rollout.plan.config:
            position = (await registry.subscribers(rollout.service, group=group)).position
            if position is not None:
                service = rollout.service
                marked = await registry.await_applied(
                    service, position, group=group, timeout=wait_s
                )
                return None if marked.complete else _laggards(marked)
        return None

    async def _counts(self, rollout: Rollout) -> list[Interval] | None:
        now_ms = self._wall_ms()
        if turn_of(now_ms) == turn_of(self._asked_ms):
            return None
        self._asked_ms = now_ms
        oldest_ms = now_ms - limits.ROLLOUT_BASELINE_MS - limits.ROLLOUT_LEASE_MS
        through_ms = machine.counted_through_ms(rollout)
        since_ms = aligned(min(max(through_ms, oldest_ms), now_ms - 1))
        until_ms = min(now_ms, since_ms + limits.ROLLOUT_READ_MS)
        try:
            counts = await in_time(self._observer.counts(rollout, self._roster, since_ms, until_ms))
        except SsGovernError as error:
            self._blind, self._sighted_ms = error.message, 0
            return None
        self._blind, self._sighted_ms = "", self._sighted_ms or now_ms
        if until_ms < now_ms and rollout.percent:
            self._asked_ms = 0
        return counts

    async def _before(self, rollout: Rollout) -> list[Interval] | None:
        """Read further back in each round, until the time before the change is known."""
        history = self._history
        if not machine.needs_history(rollout):
            history.clear()
            return None
        if not (rollout.fleet.old_versions or rollout.plan.config):
            return []
        shifted_ms = next(
            (event.time_ms for event in rollout.events if event.percent), self._wall_ms()
        )
        # Only calls of the new version are a reason to search further than the baseline's length.
        is_deployed = any(interval.new.total for interval in history)
        reach_ms = limits.ROLLOUT_HISTORY_MS if is_deployed else limits.ROLLOUT_BASELINE_MS
        is_all = len(history) * limits.ROLLOUT_INTERVAL_MS >= reach_ms
        if (found := baseline.before_change(history, is_all=is_all)) is not None:
            return found
        if self._blind and not rollout.is_alone:
            return None
        until_ms = history[0].start_ms if history else aligned(shifted_ms)
        since_ms = until_ms - limits.ROLLOUT_READ_MS
        try:
            read = await in_time(self._observer.counts(rollout, self._roster, since_ms, until_ms))
        except SsGovernError as error:
            self._blind = error.message
            return None
        if rollout.plan.config:
            # The cohort had the item's old version too.
            read = [interval._replace(new=Calls(), old=interval.of_both()) for interval in read]
        history[:0], self._blind = read, ""
        return None

    async def _veto(
        self, registry: Registry, rollout: Rollout, read: RoundInput, *, asks_alarms: bool
    ) -> tuple[Cause, str] | None:
        if name := rollout.plan.config:
            if (newest := read.config.newest) is None or traffic_plan.is_foreign(rollout, newest):
                return "item-changed", "" if newest is None else newest.author
            followers = await registry.configuration.followers(name, group=rollout.group)
            # A node follows an item for a while after a port's client has merely read it.
            self._is_followed = any(
                subscriber.client_name != NODE_CLIENT_NAME for subscriber in followers.subscribers
            )
            # Only name the program: its objection may quote what the rollout's readers may not see.
            if rejecting := [
                subscriber for subscriber in followers.subscribers if subscriber.rejection
            ]:
                return "rejected", f"{rejecting[0].client_name} at {rejecting[0].address}"
        if not rollout.plan.fail_on:
            self._doubtful = None
        elif asks_alarms:
            # This stands if a request below fails.
            self._doubtful = Wait(WaitKind.ALARM_UNREAD, rollout.plan.fail_on[0])
            # An alarm that fires between the two requests is seen by the second.
            doubtful = await self._observer.doubtful(rollout)
            if firing := await self._observer.firing(rollout):
                return "alarm", firing[0]
            self._doubtful = doubtful
        return None


def _steered_item(rollout: Rollout) -> str:
    return rollout.plan.config or DocumentName.of_rollout(rollout.service).item


def _laggards(delivery: Delivery) -> Wait:
    callers = (*delivery.rejected, *delivery.lacking)
    names = [f"{caller.client_name} at {caller.address}" for caller in callers]
    names += (f"node {node_id}" for node_id in delivery.unanswered)
    return Wait(WaitKind.CALLERS, ", ".join([*names[:_NAMED_MAX], *delivery.explain_doubts()]))
