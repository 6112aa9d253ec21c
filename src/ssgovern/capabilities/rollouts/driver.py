"""Drives one rollout: reads, lets a `Round` decide, and carries out its effects in order.

Invariants: a change is made only for a state that is stored. It is conditional on a version that
was read before that state was last confirmed, so a driver that was replaced or has slept cannot
undo its successor's change.
"""

from __future__ import annotations

import logging
from collections.abc import Callable
from contextlib import suppress
from typing import NamedTuple, assert_never

from ssgovern.capabilities.configuration.item import CONFIG
from ssgovern.capabilities.rollouts import limits
from ssgovern.capabilities.rollouts.ledger import RolloutLedger
from ssgovern.capabilities.rollouts.model import Rollout
from ssgovern.capabilities.rollouts.observer import Observer, in_time, stalled_step
from ssgovern.capabilities.rollouts.round_reader import LocalRevision, RoundReader
from ssgovern.capabilities.rollouts.states import machine, traffic_plan
from ssgovern.capabilities.rollouts.states.round import Effect, Publish, Round
from ssgovern.capabilities.rollouts.steps import ALL
from ssgovern.errors import NotFoundError, RevisionConflictError, SsGovernError
from ssgovern.model import ServiceKey
from ssgovern.server.api.cluster_client import ClusterClient
from ssgovern.wire.codec import key_to_wire
from ssgovern.wire.frames import MessageType
from ssgovern.wire.pb import configuration_pb2 as pb
from ssgovern.wire.pb import native_pb2

_logger = logging.getLogger("ssgovern.rollouts")


class _Rest(NamedTuple):
    """What a round saw that had nothing to do but keep versions out."""

    revision: int
    key: ServiceKey
    has_takeover: bool
    since_ms: int


class RolloutDriver:
    """Drives the rollout in one item. All of its own state is soft."""

    def __init__(
        self,
        item: str,
        cluster: ClusterClient,
        observer: Observer,
        wall_ms: Callable[[], int],
        on_verdict: Callable[[Rollout], None],
        local_revision: LocalRevision,
    ) -> None:
        self._item = item
        self._cluster = cluster
        self._ledger = RolloutLedger(cluster)
        self._observer = observer
        self._wall_ms = wall_ms
        self._on_verdict = on_verdict
        self._reader = RoundReader(observer, wall_ms, local_revision)
        self._rest: _Rest | None = None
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
            if await self._reader.is_unchanged(registry, rest.key, rest.has_takeover):
                self._rest = rest
        return self._rest is not None

    async def _round(self, revision: int) -> None:
        if (found := await self._ledger.read(self._item)) is None:
            return
        version, rollout = found
        registry = await self._cluster.registry(rollout.namespace)
        read = await self._reader.read(registry, rollout)
        round_ = Round(rollout, read, self._wall_ms())
        if not round_.is_idle:
            seen = await self._reader.see(registry, rollout, read, round_.is_applied())
            if round_.advance(seen):
                await self._add_details(rollout)
        for effect in round_.finish(self._problem):
            match effect:
                case Effect.STORE:
                    version = await self._ledger.write(rollout, version)
                case Effect.CONFIRM:
                    stored = await self._ledger.read(self._item)
                    if stored is None or stored.version != version:
                        return
                case Effect.AUDIT_VERDICT:
                    self._on_verdict(rollout)
                    self._reader.forget_processes()
                case Publish():
                    await self._publish(rollout, effect)
                case traffic_plan.Mark():
                    await self._mark(rollout, effect)
                case Effect.NOTIFY:
                    await self._tell(rollout, version)
                case Effect.COMPACT:
                    await self._ledger.compact(rollout.key)
                case Effect.REST:
                    watched = rollout.key, bool(rollout.marks.takeover)
                    self._rest = _Rest(revision, *watched, self._wall_ms())
                case _:
                    assert_never(effect)

    async def _tell(self, rollout: Rollout, version: int) -> None:
        now_ms, step, report = self._wall_ms(), stalled_step(rollout), rollout.report
        if rollout.is_decided and not report.is_told:
            await in_time(self._observer.tell(rollout))
            rollout.report = report._replace(is_told=True)
        elif rollout.must_be_stopped and report.told_strikes < rollout.strikes:
            await in_time(self._observer.notify_to_stop(rollout))
            rollout.report = report._replace(told_strikes=rollout.strikes)
        elif (hold := rollout.hold) and hold.yielded_ms and not hold.is_told:
            await in_time(self._observer.notify_yield(rollout, hold.yielded_ms))
            told = hold.model_copy(update={"is_told": True})
            rollout.marks = rollout.marks._replace(takeover=told)
        elif machine.is_stalled(rollout, now_ms) and step not in report.told_steps:
            await in_time(self._observer.notify_stall(rollout, now_ms))
            rollout.report = report._replace(told_steps=[*report.told_steps, step])
        else:
            return
        await self._ledger.write(rollout, version)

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
            alarms = sorted({*rollout.report.alarms, *began})[: limits.ROLLOUT_ALARMS_MAX]
            rollout.report = rollout.report._replace(alarms=alarms)

    async def _publish(self, rollout: Rollout, effect: Publish) -> None:
        item, version, newest = effect
        version.author = traffic_plan.author_of(rollout)
        share = "all" if rollout.percent == ALL else f"{rollout.percent:g} %"
        version.comment = f"{rollout.state}, new version: {share}"
        key = rollout.key._replace(service=item)
        # A rollback must get through whatever rules were published since the start.
        request = pb.PublishConfigRequest(
            item=key_to_wire(key), version=version, if_version=newest, force=True, approved=True
        )
        client = (await self._cluster.registry(rollout.namespace)).capability(CONFIG)
        await client.ask("publish", request, pb.PublishConfigResponse, key=key, repeatable=True)

    async def _mark(self, rollout: Rollout, mark: traffic_plan.Mark) -> None:
        # A mark ends with its instance, so the next process at that address starts clean.
        change = native_pb2.InstanceChange(
            out_of_service=None if mark.enabled is None else not mark.enabled,
            weight=mark.weight,
            mark_kept_ms=0,
        )
        key = self._reader.ports.places.get(mark.instance.id, rollout.key)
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
