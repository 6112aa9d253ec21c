"""Drives one rollout: observes, advances the machine, stores the result, and then acts on it.

Invariants: a change is made only for a state that is stored. It is conditional on a version that
was read before that state was last confirmed, so a driver that was replaced or has slept cannot
undo its successor's change.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import NamedTuple, TypeVar

from ssgovern.api.cluster_client import ClusterClient
from ssgovern.capabilities.configuration.item import CONFIG
from ssgovern.capabilities.configuration.sdk.documents import audience_to_wire
from ssgovern.capabilities.configuration.sdk.values import ConfigVersion
from ssgovern.capabilities.rollouts import limits, machine, steering
from ssgovern.capabilities.rollouts.judge import Interval
from ssgovern.capabilities.rollouts.ledger import RolloutLedger
from ssgovern.capabilities.rollouts.model import ALL, Cause, Rollout, Wait
from ssgovern.capabilities.rollouts.observing import Observer
from ssgovern.client.operating.subscribers import Delivery
from ssgovern.client.registry import Registry
from ssgovern.errors import (
    DeadlineExceededError,
    NotFoundError,
    RevisionConflictError,
    SsGovernError,
)
from ssgovern.model import Instance
from ssgovern.wire.codec import key_to_wire
from ssgovern.wire.frames import MessageType
from ssgovern.wire.pb import configuration_pb2 as pb
from ssgovern.wire.pb import native_pb2

_logger = logging.getLogger("ssgovern.rollouts")

T = TypeVar("T")
_Change = Callable[[], Awaitable[None]]
_NAMED_MAX = 3


class _Stored(NamedTuple):
    """What a rollout steers, as one round has read it."""

    instances: Sequence[Instance]
    present: ConfigVersion | None
    """The route document, or the item that is rolled out. None if it does not exist."""
    newest: ConfigVersion | None
    """The same, or its version on trial."""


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
        self._asked_ms = 0
        self._blind = ""
        self._problem = ""

    async def run_round(self) -> None:
        """Make at most one transition, and the changes that follow from the state."""
        try:
            await self._round()
            problem = ""
        except RevisionConflictError:
            # A person's command or another driver came first. The next round reads the result.
            return
        except SsGovernError as error:
            problem = error.message
        if problem and problem != self._problem:
            _logger.warning("the rollout in %s is delayed: %s", self._item, problem)
        self._problem = problem

    async def _round(self) -> None:
        found = await self._ledger.read(self._item)
        if found is None or found.rollout.state == "proposed":
            return
        version, rollout = found
        before = rollout.model_dump_json()
        registry = await self._cluster.registry(rollout.namespace)
        stored = await self._read(registry, rollout)
        is_in_place = not self._changes(rollout.model_copy(deep=True), stored)
        was_decided = rollout.is_decided
        machine.advance(rollout, await self._see(registry, rollout, stored, is_in_place))
        changes = [] if rollout.is_tidy else self._changes(rollout, stored)
        rollout.problem = self._problem
        if rollout.is_over and not changes and not self._losers(rollout, stored):
            rollout.is_tidy = True
        if rollout.model_dump_json() != before:
            version = await self._ledger.write(rollout, version)
        elif changes and await self._ledger.read(self._item) != found:
            return
        if rollout.is_decided and not was_decided:
            self._on_verdict(rollout)
        for change in changes:
            await change()
        if rollout.is_decided and not rollout.is_told:
            await _in_time(self._observer.tell(rollout))
            rollout.is_told = True
            await self._ledger.write(rollout, version)
        if rollout.is_tidy:
            await self._ledger.compact(rollout.key)

    # --- observing -------------------------------------------------------------------------

    async def _read(self, registry: Registry, rollout: Rollout) -> _Stored:
        items, name, group = registry.configuration, _steered_item(rollout), rollout.group
        instances = await registry.get(rollout.service, group=group)
        try:
            # In this order, a version that is published in between fails the condition of a change.
            trial = await items.trial(name, group=group)
            present = await items.get(name, group=group, masked=True)
        except NotFoundError:
            return _Stored(instances, None, None)
        return _Stored(instances, present, trial or present)

    async def _see(
        self, registry: Registry, rollout: Rollout, stored: _Stored, is_in_place: bool
    ) -> machine.Seen:
        behind: tuple[Wait, str] | None = "callers", ""
        counts, veto = None, None
        if is_in_place and machine.needs_acknowledgement(rollout):
            behind = await self._behind(registry, rollout, stored)
        if machine.needs_counts(rollout):
            counts = await self._counts(rollout)
            veto = await self._veto(registry, rollout, stored, asks_alarms=counts is not None)
        new, old = steering.sides_of(rollout, stored.instances)
        return machine.Seen(self._wall_ms(), len(new), len(old), behind, counts, self._blind, veto)

    async def _behind(
        self, registry: Registry, rollout: Rollout, stored: _Stored
    ) -> tuple[Wait, str] | None:
        items, name, group = registry.configuration, _steered_item(rollout), rollout.group
        wait_s = limits.ROLLOUT_ACKNOWLEDGED_MS / 1000
        with suppress(NotFoundError):
            delivery = await items.wait_applied(name, group=group, timeout=wait_s, deleted_too=True)
            if not delivery.complete:
                return "callers", _laggards(delivery)
        if rollout.cohort and stored.newest is not None:
            followers = (await items.followers(name, group=group)).subscribers
            versions = {each.version for each in followers if each.version}
            if versions and stored.newest.version not in versions:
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
        if 0 <= now_ms - self._asked_ms < limits.ROLLOUT_COUNTS_EVERY_MS:
            return None
        self._asked_ms = now_ms
        oldest_ms = now_ms - limits.ROLLOUT_BASELINE_MS - limits.ROLLOUT_LEASE_MS
        since_ms = machine.aligned(min(max(rollout.tally.through_ms, oldest_ms), now_ms - 1))
        try:
            counts = await _in_time(self._observer.counts(rollout, since_ms, now_ms))
        except SsGovernError as error:
            self._blind = error.message
            return None
        self._blind = ""
        return counts

    async def _veto(
        self, registry: Registry, rollout: Rollout, stored: _Stored, *, asks_alarms: bool
    ) -> tuple[Cause, str] | None:
        if name := rollout.plan.config:
            if stored.newest is None or steering.is_foreign(rollout, stored.newest):
                return "item-changed", "" if stored.newest is None else stored.newest.author
            followers = await registry.configuration.followers(name, group=rollout.group)
            # Only name the program: its objection may quote what the rollout's readers may not see.
            if rejecting := [each for each in followers.subscribers if each.rejection]:
                return "rejected", f"{rejecting[0].client_name} at {rejecting[0].address}"
        if (
            asks_alarms
            and rollout.plan.fail_on
            and (firing := await self._observer.firing(rollout))
        ):
            return "alarm", firing[0]
        return None

    # --- acting ----------------------------------------------------------------------------

    def _losers(self, rollout: Rollout, stored: _Stored) -> list[Instance]:
        return steering.losers(rollout, steering.sides_of(rollout, stored.instances))

    def _changes(self, rollout: Rollout, stored: _Stored) -> list[_Change]:
        """Record in the rollout what it is about to mark; return the changes, in order."""
        marks = steering.plan_marks(rollout, stored.instances)
        version = (
            self._trial(rollout, stored) if rollout.plan.config else self._route(rollout, stored)
        )
        changes: list[_Change] = [partial(self._mark, rollout, each) for each in marks]
        if version is not None:
            newest = 0 if stored.newest is None else stored.newest.version
            changes.insert(0, partial(self._publish, rollout, version, newest))
        return changes

    def _route(self, rollout: Rollout, stored: _Stored) -> pb.ConfigVersion | None:
        present = stored.present
        if rollout.is_over:
            # From now on the document is only removed, and only if nobody has taken it over.
            is_own = present is not None and present.author == steering.author_of(rollout)
            is_spent = is_own and not self._losers(rollout, stored)
            return pb.ConfigVersion(deleted=True) if is_spent else None
        content = steering.route_text(rollout).encode()
        if present is not None and present is stored.newest and present.content == content:
            return None
        return pb.ConfigVersion(type="yaml", content=content)

    def _trial(self, rollout: Rollout, stored: _Stored) -> pb.ConfigVersion | None:
        if stored.present is None or stored.newest is None or rollout.is_over:
            return None
        steering.choose_cohort(rollout, stored.instances)
        wanted = steering.plan_trial(rollout, stored.present, stored.newest, stored.instances)
        if wanted is None:
            return None
        audience = None if wanted.audience is None else audience_to_wire(wanted.audience)
        return pb.ConfigVersion(restores=wanted.version, audience=audience)

    async def _publish(self, rollout: Rollout, version: pb.ConfigVersion, newest: int) -> None:
        version.author = steering.author_of(rollout)
        share = "all" if rollout.percent == ALL else f"{rollout.percent:g} %"
        version.comment = f"{rollout.state}, new version: {share}"
        key = rollout.key._replace(service=_steered_item(rollout))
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
        request = native_pb2.UpdateRequest(
            service=key_to_wire(rollout.key),
            instance_id=mark.instance.id,
            any_owner=True,
            if_revision=mark.instance.revision,
            change=change,
        )
        # The instance has left or changed. The next round sees what it needs now.
        with suppress(NotFoundError, RevisionConflictError):
            await self._cluster.call(
                MessageType.UPDATE,
                request,
                native_pb2.UpdateResponse,
                repeatable=False,
                key=rollout.key,
            )


def _steered_item(rollout: Rollout) -> str:
    return rollout.plan.config or steering.route_of(rollout.service).item


def _laggards(delivery: Delivery) -> str:
    callers = (*delivery.rejected, *delivery.lacking)
    names = [f"{each.client_name} at {each.address}" for each in callers]
    return ", ".join([*names, *(f"node {each}" for each in delivery.unanswered)][:_NAMED_MAX])


async def _in_time(call: Awaitable[T]) -> T:
    try:
        async with asyncio.timeout(limits.ROLLOUT_COLLECTOR_MS / 1000):
            return await call
    except TimeoutError:
        raise DeadlineExceededError("the collector does not answer in time") from None
