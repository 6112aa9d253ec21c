"""The programs that poll one node. They are soft state: a program's next poll rebuilds its record.

Invariant: waits count a program until it leaves, stays away for `ABSENT_S`, or has been counted at
another node for longer than one round of a wait.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable, Coroutine, Sequence
from hashlib import blake2b
from typing import Any

from ssgovern import limits
from ssgovern.capabilities.polling.capacity import Capacity
from ssgovern.capabilities.polling.items.follower import ItemsFollower
from ssgovern.capabilities.polling.leases import PolledLease, Renewals
from ssgovern.capabilities.polling.polled_topics import PolledTopics
from ssgovern.capabilities.polling.rebalancer import Rebalancer
from ssgovern.capabilities.polling.report_settings import ReportSettings
from ssgovern.capabilities.polling.services.follower import ServicesFollower
from ssgovern.capabilities.polling.stream_leases import StreamLeases
from ssgovern.capabilities.polling.subscriber import PollingSubscriber, Wakeups
from ssgovern.errors import SsGovernError
from ssgovern.model import NodeId, ServiceKey, SessionId
from ssgovern.sdk.client.admin.delivery import CONFIRM_S
from ssgovern.server.api.http.backend import Backend
from ssgovern.server.api.paused_members import PausedMembers
from ssgovern.server.node.lifecycle import RunContext
from ssgovern.server.service.access import Principal
from ssgovern.server.service.receiver import SubscriberIdentity
from ssgovern.server.service.serving_status import ClientEvictions

ABSENT_S = limits.HTTP_FOLLOWED_MS / 1000.0
"""A program that has no poll open for this long counts as gone."""
_MOVED_S = CONFIRM_S + 0.2
_MERGE_S, _OVERLOADED_MERGE_S = 0.8, 15.0
_CALM_AFTER_S = 5.0
_SWEEP_S = 1.0


def session_id_of(caller: str, namespace: str, group: str, program_id: str) -> SessionId:
    """Return a program's id on every node. No other caller can confirm anything in its name."""
    named = "\0".join((caller, namespace, group, program_id)).encode(errors="replace")
    return SessionId(blake2b(named, digest_size=16).digest())


class Program:
    """One polling process. With `pollAll`, it always has `services`, which may be empty."""

    __slots__ = (
        "caller",
        "has_joint_items",
        "id",
        "items",
        "items_problem",
        "lease",
        "serial",
        "services",
    )

    def __init__(self, session_id: SessionId, caller: str) -> None:
        self.id = session_id
        self.caller = caller
        self.services: ServicesFollower | None = None
        self.items: ItemsFollower | None = None
        self.lease: PolledLease | None = None
        self.serial = 0
        """That of the state that `pollAll` has set; 0 if there is none."""
        self.has_joint_items = False
        """Whether `items` belongs to `pollAll`, and not to a `pollItems` of its own."""
        self.items_problem: SsGovernError | None = None

    @property
    def joint_items(self) -> ItemsFollower | None:
        """The items that `pollAll` carries."""
        return self.items if self.has_joint_items else None

    def __repr__(self) -> str:
        return f"<Program serial={self.serial} {self.services!r} {self.items!r}>"


class Programs:
    """The polling programs of one node, and everything that they share."""

    def __init__(
        self,
        context: RunContext[Any, None],
        backend: Backend,
        capacity: Capacity,
        start: Callable[[Coroutine[None, None, None]], asyncio.Task[None]],
    ) -> None:
        self.start = start
        self.node = NodeId(context.config.node.id)
        self.cluster, self.applied = context.cluster, context.applied
        self.copies = PolledTopics(context.topics, backend.registry, self.cluster, start)
        self._hold = context.loads.hold
        self.renewals = Renewals(backend, context.access, start)
        share = context.config.protection.share
        paused = PausedMembers(self.cluster)
        self.streams = StreamLeases(
            self.renewals, self._hold, backend.serving_status, share, paused
        )
        self.reporting = ReportSettings(backend, self.copies)
        self.rebalancer = Rebalancer(context.loads, self.cluster, start)
        self.evictions = ClientEvictions(backend.serving_status)
        self.rights_revision = 0
        """Grows with every change of anybody's rights."""
        self.capacity = capacity
        self._admission = context.admission
        self._wakeups = Wakeups()
        self._programs: dict[SessionId, Program] = {}
        self.applied.relay.append(self.copies)
        self._oldest_poll_s = -math.inf
        """No program without an open poll has ended its last one earlier."""
        self._unfit_since_s: float | None = None
        backend.serving_status.listeners[self._on_unfit] = None
        context.access.listeners.append(self._on_rights)
        start(self._sweep())
        start(paused.run())
        start(self.reporting.run())
        start(self.streams.watch())
        start(self.streams.renew())
        start(self.rebalancer.rebalance())

    def batching(self, poll_ends_s: float, *, is_stream: bool) -> tuple[float, float]:
        """Return for how long after an answer additions to a list are batched, and until when.

        Each answer costs a request with the program's state, which is most of what a starting fleet
        costs its node. In an overload, that would leave no time for the programs that still wait.
        A stream's push is cheap, so its additions are batched only in an overload.
        """
        if self._wakeups.loop.time() - self._admission.behind_s < _CALM_AFTER_S:
            return _OVERLOADED_MERGE_S, math.inf
        return 0.0 if is_stream else _MERGE_S, poll_ends_s

    def find(self, session_id: SessionId) -> Program | None:
        """Return a program that the node serves."""
        return self._programs.get(session_id)

    async def admit(self, session_id: SessionId, caller: str, until_s: float | None) -> Program:
        """Return a program, which may wait for its turn until a time. Raises OverloadedError.

        Without a time, it has had its turn. The caller must give a new program its subscriptions
        before it awaits anything.
        """
        if session_id not in self._programs:
            await self.capacity.admit(caller, until_s)
        await self.copies.open()
        if session_id not in self._programs:
            self.capacity.acquire(caller)
            self._programs[session_id] = Program(session_id, caller)
        return self._programs[session_id]

    def services_of(self, program: Program, group: ServiceKey, address: str) -> ServicesFollower:
        """Return a program's services, which are none at first."""
        if program.services is None:
            who = SubscriberIdentity(program.id, "", address)
            program.services = ServicesFollower(who, self._wakeups, self.copies, group)
            self._add(program.services)
        return program.services

    def items_of(self, program: Program, group: ServiceKey, address: str) -> ItemsFollower:
        """Return a program's items, which are none at first."""
        if program.items is None:
            who = SubscriberIdentity(program.id, "", address)
            program.items = ItemsFollower(who, self._wakeups, self.copies, group)
            self._add(program.items)
        return program.items

    def _add(self, subscriber: PollingSubscriber) -> None:
        self.copies.everyone[subscriber] = None
        subscriber.rights_seen = self.rights_revision

    # --- leaving ---------------------------------------------------------------------------

    def end(self, program: Program, *subscribers: PollingSubscriber | None) -> None:
        """End some of a program's subscriptions. With the last, the node forgets the program."""
        for subscriber in filter(None, subscribers):
            subscriber.close()
            subscriber.wake_poll()
            subscriber.poll = None
            del self.copies.everyone[subscriber]
            self.applied.on_relayed_progress(subscriber)
            if subscriber is program.services:
                program.services, program.lease, program.serial = None, None, 0
                self.rebalancer.forget(subscriber)
            else:
                program.serial = 0 if program.has_joint_items else program.serial
                program.items, program.has_joint_items = None, False
        if not (program.services or program.items) and self._programs.get(program.id) is program:
            del self._programs[program.id]
            self.capacity.release(program.caller)

    def on_moved(self, moved: Sequence[tuple[SessionId, int]]) -> None:
        """Forget programs that now poll another node, unless they return with a higher serial."""
        self._wakeups.loop.call_later(_MOVED_S, self._forget_moved, moved)

    def close(self) -> None:
        """End all polls and subscriptions."""
        if self._programs:
            # Waits ask this node until it has handed its shards over.
            self.applied.offline_subscribers.doubt("moving", self._wakeups.loop.time())
        for program in list(self._programs.values()):
            self.end(program, program.services, program.items)
        self.copies.close()

    def _forget_moved(self, moved: Sequence[tuple[SessionId, int]]) -> None:
        for session_id, serial in moved:
            program = self._programs.get(session_id)
            if program is not None and 0 < program.serial < serial:
                self.end(program, program.services, program.joint_items)

    def _on_unfit(self) -> None:
        """End the open polls at once, because the cluster's waits no longer ask this node."""
        since_s = self.evictions.serving_status.since_s
        if self._unfit_since_s != since_s:
            self._unfit_since_s = since_s
            for subscriber in self.copies.everyone:
                subscriber.wake_poll()

    def _on_rights(self, _changed: Sequence[Principal]) -> None:
        self.rights_revision += 1

    async def _sweep(self) -> None:
        while True:
            await asyncio.sleep(_SWEEP_S)
            self._end_absent(self._wakeups.loop.time())

    def _end_absent(self, now_s: float) -> None:
        before_s = now_s - ABSENT_S
        if before_s < self._oldest_poll_s:
            return
        waiting = [subscriber for subscriber in self.copies.everyone if subscriber.poll is None]
        self._oldest_poll_s = min((subscriber.polled_s for subscriber in waiting), default=now_s)
        for polling_subscriber in [
            subscriber for subscriber in waiting if subscriber.polled_s < before_s
        ]:
            # The poll of a running program may be waiting for an overloaded node.
            if not self._hold.postpones(
                (before_s - polling_subscriber.polled_s) * 1000.0, ABSENT_S * 1000.0
            ):
                self.end(self._programs[polling_subscriber.who.session_id], polling_subscriber)
