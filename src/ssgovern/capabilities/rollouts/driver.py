"""Drives one rollout: observes, advances the machine, stores the result, and then acts on it.

Invariants: a change is made only for a state that is stored. It is conditional on a version that
was read before that state was last confirmed, so a driver that was replaced or has slept cannot
undo its successor's change.
"""

from __future__ import annotations

import logging
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import NamedTuple

from ssgovern.capabilities.configuration.item import CONFIG
from ssgovern.capabilities.rollouts import limits
from ssgovern.capabilities.rollouts.count_reader import turn_of
from ssgovern.capabilities.rollouts.dubbo_ports import DubboPorts
from ssgovern.capabilities.rollouts.judging import baseline, caller_blame
from ssgovern.capabilities.rollouts.judging.callers import CallerInterval
from ssgovern.capabilities.rollouts.judging.intervals import Interval, aligned
from ssgovern.capabilities.rollouts.judging.resources import VersionProcesses
from ssgovern.capabilities.rollouts.judging.tally import Calls, Tally
from ssgovern.capabilities.rollouts.judging.verdict import Seen
from ssgovern.capabilities.rollouts.ledger import RolloutLedger
from ssgovern.capabilities.rollouts.model import ALL, Cause, Rollout, Waiting
from ssgovern.capabilities.rollouts.observer import Observer, Roster, in_time, stalled_step
from ssgovern.capabilities.rollouts.preflight import labelled_instances
from ssgovern.capabilities.rollouts.process_reader import ProcessReader
from ssgovern.capabilities.rollouts.readers import ReaderWatch
from ssgovern.capabilities.rollouts.states import machine, steering, takeover
from ssgovern.capabilities.rules.lanes import LaneLabels
from ssgovern.capabilities.rules.store import (
    ROLLOUT_AUTHOR,
    ListedDocument,
    RuleStore,
    StoredDocument,
)
from ssgovern.errors import (
    NotFoundError,
    RevisionConflictError,
    SsGovernError,
)
from ssgovern.model import Instance, ServiceKey
from ssgovern.model.instance import count_processes
from ssgovern.sdk.client.operating.subscribers import NODE_CLIENT_NAME, Delivery
from ssgovern.sdk.client.registry import Registry
from ssgovern.sdk.configuration.documents import audience_to_wire
from ssgovern.sdk.configuration.values import ConfigVersion
from ssgovern.sdk.rules.language.items import DocumentName
from ssgovern.server.api.cluster_client import ClusterClient
from ssgovern.wire.codec import key_to_wire
from ssgovern.wire.frames import MessageType
from ssgovern.wire.pb import configuration_pb2 as pb
from ssgovern.wire.pb import native_pb2

_logger = logging.getLogger("ssgovern.rollouts")

_Change = Callable[[], Awaitable[None]]
_NAMED_MAX = 3


class _Item(NamedTuple):
    """An item's versions, which are None if it does not exist."""

    present: ConfigVersion | None = None
    newest: ConfigVersion | None = None
    """The present version, or the one on trial."""


class _Stored(NamedTuple):
    """What a rollout steers, as one round has read it."""

    instances: Sequence[Instance]
    route: _Item
    config: _Item
    """The item that is rolled out."""


class _Rest(NamedTuple):
    """What a round saw that had nothing to do but keep versions out."""

    revision: int
    key: ServiceKey
    instances: Sequence[Instance]
    since_ms: int
    has_takeover: bool


class RolloutDriver:
    """Drives the rollout in one item. All of its own state is soft."""

    def __init__(
        self,
        item: str,
        cluster: ClusterClient,
        observer: Observer,
        wall_ms: Callable[[], int],
        on_verdict: Callable[[Rollout], None],
    ) -> None:
        self._item = item
        self._cluster = cluster
        self._ledger = RolloutLedger(cluster)
        self._observer = observer
        self._wall_ms = wall_ms
        self._on_verdict = on_verdict
        self._lanes, self._roster = LaneLabels(), Roster()
        self._dubbo = DubboPorts(self._lanes)
        self._doubtful: tuple[str, str] | None = None
        self._rest: _Rest | None = None
        self._history: list[Interval] = []
        self._asked_ms = self._sighted_ms = 0
        self._readers, self._is_followed = ReaderWatch(observer), True
        self._processes: dict[int, ProcessReader] = {}
        """For the number of the running rollout. A driver can outlive a rollout."""
        self._listed: list[ListedDocument] = []
        self._routes: list[StoredDocument] = []
        self._listed_ms = 0
        self._blind = ""
        self._problem = ""

    async def run_round(self, revision: int) -> None:
        """Make at most one transition, and the changes that follow from the state.

        `revision` changes with every write of the rollout's item.
        """
        try:
            if not await self._keep_resting(revision):
                await self._round(revision)
            problem = ""
        except RevisionConflictError:
            # A person's command or another driver came first. The next round reads the result.
            return
        except SsGovernError as error:
            problem = error.message
        if problem and problem != self._problem:
            _logger.warning("the rollout in %s is delayed: %s", self._item, problem)
        self._problem = problem

    async def _keep_resting(self, revision: int) -> bool:
        """End the rest of an idle driver if anything has changed; return whether it rests on."""
        rest, self._rest = self._rest, None
        if rest is None or rest.revision != revision:
            return False
        if 0 <= self._wall_ms() - rest.since_ms < limits.ROLLOUT_REST_MS:
            registry = await self._cluster.registry(rest.key.namespace)
            is_due = abs(self._wall_ms() - self._listed_ms) >= limits.ROLLOUT_ROUTES_READ_MS
            if rest.has_takeover and is_due and await self._read_routes(registry, rest.key):
                return False
            if await self._instances(registry, rest.key) == rest.instances:
                self._rest = rest
        return self._rest is not None

    async def _round(self, revision: int) -> None:
        if (found := await self._ledger.read(self._item)) is None:
            return
        version, rollout = found
        before = rollout.model_dump_json()
        registry = await self._cluster.registry(rollout.namespace)
        stored = await self._read(registry, rollout)
        had_takeover = rollout.takeover is not None
        if had_takeover:
            await self._follow_team(registry, rollout, stored)
        was_decided, was_idle = rollout.is_decided, rollout.only_keeps_out
        if not was_idle:
            # The changes do not depend on the tally, which takes long to copy.
            trial = rollout.model_copy(update={"tally": Tally(), "caller_watch": None})
            trial = trial.model_copy(deep=True)
            is_in_place = not self._changes(trial, stored)
            machine.advance(rollout, await self._see(registry, rollout, stored, is_in_place))
            if rollout.state != trial.state and (
                rollout.events[-1].new or rollout.events[-1].caller
            ):
                await self._add_details(rollout)
        changes = self._changes(rollout, stored)
        rollout.problem = self._problem
        if not changes:
            steering.note_applied(rollout, stored.instances)
        # The rollout keeps its driver until the rule of an ended takeover is gone.
        is_early = was_idle and had_takeover and rollout.takeover is None and bool(changes)
        if is_written := rollout.model_dump_json() != before and not is_early:
            version = await self._ledger.write(rollout, version)
        elif changes and not await self._is_current(version):
            return
        if rollout.is_decided and not was_decided:
            self._on_verdict(rollout)
            self._processes.clear()
        for change in changes:
            await change()
        await self._tell(rollout, version)
        if rollout.is_tidy and (is_written or not was_idle):
            await self._ledger.compact(rollout.key)
        if was_idle and not changes:
            self._rest = _Rest(
                revision, rollout.key, stored.instances, self._wall_ms(), had_takeover
            )

    async def _is_current(self, version: int) -> bool:
        stored = await self._ledger.read(self._item)
        return stored is not None and stored.version == version

    async def _tell(self, rollout: Rollout, version: int) -> None:
        now_ms, step = self._wall_ms(), stalled_step(rollout)
        if rollout.is_decided and not rollout.is_told:
            await in_time(self._observer.tell(rollout))
            rollout.is_told = True
        elif rollout.must_be_stopped and rollout.told_strikes < rollout.strikes:
            await in_time(self._observer.tell_to_stop(rollout))
            rollout.told_strikes = rollout.strikes
        elif (hold := rollout.hold) and hold.yielded_ms and not hold.is_told:
            await in_time(self._observer.tell_yield(rollout, hold.yielded_ms))
            hold.is_told = True
        elif machine.is_stalled(rollout, now_ms) and step not in rollout.told_steps:
            await in_time(self._observer.tell_stall(rollout, now_ms))
            rollout.told_steps.append(step)
        else:
            return
        await self._ledger.write(rollout, version)

    # --- observing -------------------------------------------------------------------------

    async def _instances(self, registry: Registry, key: ServiceKey) -> list[Instance]:
        own = await labelled_instances(key, registry, self._lanes)
        return own + await self._dubbo.beside(own, key, registry, self._wall_ms())

    async def _read(self, registry: Registry, rollout: Rollout) -> _Stored:
        async def read(name: str) -> _Item:
            try:
                # In this order, a version that is published in between fails a change's condition.
                trial = await registry.configuration.trial(name, group=rollout.group)
                present = await registry.configuration.get(name, group=rollout.group, masked=True)
            except NotFoundError:
                return _Item()
            return _Item(present, trial or present)

        await self._lanes.refresh(registry, self._wall_ms() / 1000)
        instances = await self._instances(registry, rollout.key)
        self._roster.update(instances)
        if rollout.is_alone and rollout.state in ("starting", "preparing", "watching"):
            steering.note_old_versions(rollout, instances)
        route = await read(DocumentName.of_rollout(rollout.service).item)
        is_trying = rollout.plan.config and not rollout.only_keeps_out
        return _Stored(instances, route, await read(rollout.plan.config) if is_trying else _Item())

    async def _read_routes(self, registry: Registry, key: ServiceKey) -> bool:
        """Read the team's route documents if they have changed, and return whether they have."""
        store, self._listed_ms = RuleStore(registry, key.group), self._wall_ms()
        listed = await store.listed(key.service)
        listed = [each for each in listed if each.name.kind == "route" and not each.is_of_rollout]
        if listed == self._listed:
            return False
        self._listed, self._routes = listed, await store.read(listed)
        return True

    async def _follow_team(self, registry: Registry, rollout: Rollout, stored: _Stored) -> None:
        await self._read_routes(registry, rollout.key)
        takeover.follow(rollout, takeover.team_route(self._routes, self._wall_ms()))
        takeover.watch_hold(rollout, steering.serving(rollout, stored.instances), self._wall_ms())

    async def _see(
        self, registry: Registry, rollout: Rollout, stored: _Stored, is_in_place: bool
    ) -> Seen:
        behind: Waiting | None = "callers", ""
        counts = veto = baselines = critical = None
        if is_in_place and machine.needs_acknowledgement(rollout):
            behind = await self._behind(registry, rollout, stored)
        if machine.needs_counts(rollout):
            counts = await self._counts(rollout)
            veto = await self._veto(registry, rollout, stored, asks_alarms=counts is not None)
        if counts is not None and rollout.readers and rollout.percent == ALL:
            try:
                await in_time(self._readers.read(rollout, self._wall_ms()))
            except SsGovernError as error:
                self._blind = error.message
        before = await self._before(rollout)
        callers, processes = list[CallerInterval](), VersionProcesses()
        try:
            if before is not None and rollout.caller_watch is None:
                baselines, caution = await in_time(self._observer.callers.watch(rollout, before))
                rollout.cautions |= {caution: ""} if caution else {}
            if counts is not None:
                critical = await in_time(self._observer.critical(rollout))
                callers = await self._caller_counts(rollout)
            if counts is not None and rollout.plan.to:
                processes = await in_time(self._read_processes(rollout))
        except SsGovernError as error:
            self._blind = error.message
        if not all(each.is_counted for each in callers):
            rollout.cautions["no-callers"] = ""
        count = len if rollout.plan.config else count_processes
        new, old = map(count, steering.sides_of(rollout, stored.instances))
        return Seen(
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

    async def _behind(
        self, registry: Registry, rollout: Rollout, stored: _Stored
    ) -> Waiting | None:
        items, name, group = registry.configuration, _steered_item(rollout), rollout.group
        wait_s = limits.ROLLOUT_ACKNOWLEDGED_MS / 1000
        with suppress(NotFoundError):
            delivery = await items.wait_applied(name, group=group, timeout=wait_s, deleted_too=True)
            if not delivery.complete:
                return "callers", _laggards(delivery)
        if rollout.cohort and stored.config.newest is not None:
            followers = (await items.followers(name, group=group)).subscribers
            versions = {each.version for each in followers if each.version}
            if versions and stored.config.newest.version not in versions:
                return "cohort", ", ".join(rollout.cohort[:_NAMED_MAX])
        if not rollout.plan.config:
            position = (await registry.subscribers(rollout.service, group=group)).position
            if position is not None:
                service = rollout.service
                marked = await registry.await_applied(
                    service, position, group=group, timeout=wait_s
                )
                return None if marked.complete else ("callers", _laggards(marked))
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
        for caution in ("collector", "routes"):
            rollout.cautions.pop(caution, None)
        if any(each.new.signs is None for each in counts):
            rollout.cautions["collector"] = ""
        elif any(each.routes is None for each in counts):
            rollout.cautions["routes"] = ""
        if any(each.whole for each in counts):
            rollout.cautions["apportioned"] = ""
        return counts

    async def _before(self, rollout: Rollout) -> list[Interval] | None:
        """Read further back in each round, until the time before the change is known."""
        history = self._history
        if not machine.needs_history(rollout):
            history.clear()
            return None
        if not (rollout.old_versions or rollout.plan.config):
            return []
        shifted_ms = next((e.time_ms for e in rollout.events if e.percent), self._wall_ms())
        # Only calls of the new version are a reason to search further than the baseline's length.
        is_deployed = any(each.new.total for each in history)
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
            read = [each._replace(new=Calls(), old=each.of_both()) for each in read]
        history[:0], self._blind = read, ""
        return None

    async def _add_details(self, rollout: Rollout) -> None:
        """Add the service's alarms, and the route of a caller that the last event names."""
        try:
            if caller := rollout.events[-1].caller:
                caller.route = await in_time(
                    self._observer.callers.route(rollout, caller, self._wall_ms())
                )
            began = await in_time(self._observer.began(rollout))
        except SsGovernError as error:
            # A rollback must not wait for this.
            _logger.warning("the rollout in %s lacks details: %s", self._item, error.message)
        else:
            rollout.alarms = sorted({*rollout.alarms, *began})[: limits.ROLLOUT_ALARMS_MAX]

    async def _veto(
        self, registry: Registry, rollout: Rollout, stored: _Stored, *, asks_alarms: bool
    ) -> tuple[Cause, str] | None:
        if name := rollout.plan.config:
            if (newest := stored.config.newest) is None or steering.is_foreign(rollout, newest):
                return "item-changed", "" if newest is None else newest.author
            followers = await registry.configuration.followers(name, group=rollout.group)
            # A node follows an item for a while after a port's client has merely read it.
            self._is_followed = any(
                e.client_name != NODE_CLIENT_NAME for e in followers.subscribers
            )
            # Only name the program: its objection may quote what the rollout's readers may not see.
            if rejecting := [each for each in followers.subscribers if each.rejection]:
                return "rejected", f"{rejecting[0].client_name} at {rejecting[0].address}"
        if not rollout.plan.fail_on:
            self._doubtful = None
        elif asks_alarms:
            # This stands if a request below fails.
            self._doubtful = "unread", rollout.plan.fail_on[0]
            # An alarm that fires between the two requests is seen by the second.
            doubtful = await self._observer.doubtful(rollout)
            if firing := await self._observer.firing(rollout):
                return "alarm", firing[0]
            self._doubtful = doubtful
        return None

    # --- acting ----------------------------------------------------------------------------

    def _changes(self, rollout: Rollout, stored: _Stored) -> list[_Change]:
        """Record in the rollout what it is about to mark; return the changes, in order."""
        marks = steering.plan_marks(rollout, stored.instances)
        changes: list[_Change] = [partial(self._mark, rollout, each) for each in marks]
        for name, item, version in (
            (
                DocumentName.of_rollout(rollout.service).item,
                stored.route,
                self._route(rollout, stored),
            ),
            (rollout.plan.config, stored.config, self._trial(rollout, stored)),
        ):
            if version is not None:
                newest = 0 if item.newest is None else item.newest.version
                changes.insert(0, partial(self._publish, rollout, name, version, newest))
        return changes

    def _route(self, rollout: Rollout, stored: _Stored) -> pb.ConfigVersion | None:
        present, newest = stored.route
        is_steering = rollout.plan.to and not rollout.is_over
        is_taken_over = present is not None and not present.author.startswith(ROLLOUT_AUTHOR)
        if is_taken_over and (not is_steering or rollout.state == "proposed"):
            return None
        if rollout.state == "proposed":
            if present is None or not (rollout.hold or steering.has_hold(present)):
                return None
            rollout = rollout.model_copy(update={"takeover": rollout.hold})
        has_losers = bool(steering.losers(rollout, steering.sides_of(rollout, stored.instances)))
        if not (content := steering.route_text(rollout, has_losers=has_losers).encode()):
            return None if present is None else pb.ConfigVersion(deleted=True)
        if present is not None and present is newest and present.content == content:
            return None
        return pb.ConfigVersion(type="yaml", content=content)

    def _trial(self, rollout: Rollout, stored: _Stored) -> pb.ConfigVersion | None:
        present, newest = stored.config
        if present is None or newest is None or rollout.is_over:
            return None
        steering.choose_cohort(rollout, stored.instances)
        wanted = steering.plan_trial(rollout, present, newest, stored.instances)
        if wanted is None:
            return None
        audience = None if wanted.audience is None else audience_to_wire(wanted.audience)
        return pb.ConfigVersion(restores=wanted.version, audience=audience)

    async def _publish(
        self, rollout: Rollout, item: str, version: pb.ConfigVersion, newest: int
    ) -> None:
        version.author = steering.author_of(rollout)
        share = "all" if rollout.percent == ALL else f"{rollout.percent:g} %"
        version.comment = f"{rollout.state}, new version: {share}"
        key = rollout.key._replace(service=item)
        # A rollback must get through whatever rules were published since the start.
        request = pb.PublishConfigRequest(
            item=key_to_wire(key), version=version, if_version=newest, force=True, approved=True
        )
        client = (await self._cluster.registry(rollout.namespace)).capability(CONFIG)
        await client.ask("publish", request, pb.PublishConfigResponse, key=key, repeatable=True)

    async def _mark(self, rollout: Rollout, mark: steering.Mark) -> None:
        # A mark ends with its instance, so the next process at that address starts clean.
        change = native_pb2.InstanceChange(
            out_of_service=None if mark.enabled is None else not mark.enabled,
            weight=mark.weight,
            mark_kept_ms=0,
        )
        key = self._dubbo.places.get(mark.instance.id, rollout.key)
        request = native_pb2.UpdateRequest(
            service=key_to_wire(key),
            instance_id=mark.instance.id,
            any_owner=True,
            if_revision=mark.instance.revision,
            change=change,
        )
        # The instance has left or changed. The next round sees what it needs now.
        with suppress(NotFoundError, RevisionConflictError):
            await self._cluster.call(
                MessageType.UPDATE, request, native_pb2.UpdateResponse, repeatable=False, key=key
            )


def _steered_item(rollout: Rollout) -> str:
    return rollout.plan.config or DocumentName.of_rollout(rollout.service).item


def _laggards(delivery: Delivery) -> str:
    callers = (*delivery.rejected, *delivery.lacking)
    names = [f"{each.client_name} at {each.address}" for each in callers]
    return ", ".join([*names, *(f"node {each}" for each in delivery.unanswered)][:_NAMED_MAX])
