"""Taking an instance away without losing a request: wait until every subscriber knows.

Knows how such requests are worded and asked of all nodes, since each node answers for those
connected to it. Invariants: nothing here outlives its deadline; what is called complete was
answered with yes by every live node within so short a time that no subscriber can have passed
from one to another unseen, because a node remembers who left it for as long.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Coroutine
from dataclasses import dataclass, field
from typing import Protocol, TypeVar

from google.protobuf.message import Message

from ssgovern import limits
from ssgovern.client import arguments
from ssgovern.client.connecting.session import ClientSession
from ssgovern.client.operating.subscribers import (
    Delivery,
    Release,
    ServiceSubscribers,
    Subscriber,
    merged,
    subscriber_from_wire,
)
from ssgovern.client.registering.holdings import Holdings
from ssgovern.errors import (
    DeadlineExceededError,
    ErrorCode,
    NotOwnerError,
    Retry,
    RevisionConflictError,
    SsGovernError,
    UnavailableError,
)
from ssgovern.model import (
    DEFAULT_GROUP,
    ORIGIN,
    Instance,
    LogPosition,
    NodeId,
    ServiceKey,
    ShardId,
    Status,
    check_instance_id,
)
from ssgovern.runtime.tasks import TaskGroup
from ssgovern.wire.codec import instance_from_wire, key_to_wire, own_from_wire
from ssgovern.wire.frames import MessageType
from ssgovern.wire.pb import applied_pb2, model_pb2, native_pb2

M = TypeVar("M", bound=Message)

OnDelivery = Callable[[Delivery], None]

CONFIRM_S = 1.0
"""All nodes have to say yes within so long. No longer than a node remembers who left it, which
is the grace of closed connections."""
ROUND_S = 0.8
"""How long nodes are let wait before they say how far it is."""
ANSWER_S = 2.0
"""Beyond that a node is given so long to answer."""
MARGIN_S = 0.3
"""Nodes are asked to answer so long before the caller's time is up."""
PAUSE_S = 0.1
REMOVALS_MAX = 3
"""An instance that changes all the time is not removed after so many tries."""


@dataclass(slots=True)
class _Answers:
    """What all nodes said."""

    said: dict[NodeId, applied_pb2.AwaitAppliedResponse] = field(default_factory=dict)
    failed: dict[NodeId, SsGovernError] = field(default_factory=dict)


class _Deregister(Protocol):
    async def __call__(
        self,
        key: ServiceKey,
        instance_id: str,
        deadline: float,
        *,
        any_owner: bool = False,
        if_revision: int = 0,
        repeatable: bool = True,
    ) -> native_pb2.DeregisterResponse: ...


class Releasing:
    """The part of `Registry` that knows how far changes have got."""

    _session: ClientSession
    _holdings: Holdings
    _key: Callable[[str, str], ServiceKey]
    _deadline: Callable[[float | None], float]
    _call_update: Callable[
        [native_pb2.UpdateRequest, ServiceKey, float], Awaitable[native_pb2.UpdateResponse]
    ]
    _deregister: _Deregister

    async def subscribers(
        self, service: str, *, group: str = DEFAULT_GROUP, timeout: float | None = None
    ) -> ServiceSubscribers:
        """Ask all nodes who follows a service and what each has applied.

        What subscribers say comes with their heartbeats, so it may be a second old.
        """
        return await self._subscribers_of(self._key(service, group), self._deadline(timeout))

    async def _subscribers_of(self, key: ServiceKey, deadline: float) -> ServiceSubscribers:
        rows: list[Subscriber] = []
        latest = [ORIGIN]
        failed: dict[NodeId, SsGovernError] = {}

        async def ask_one(node: NodeId) -> None:
            request = applied_pb2.SubscribersRequest(service=key_to_wire(key))
            try:
                while True:
                    page = await self._session.ask(
                        node,
                        MessageType.SUBSCRIBERS,
                        request,
                        applied_pb2.SubscribersResponse,
                        min(deadline, asyncio.get_running_loop().time() + ANSWER_S),
                    )
                    rows.extend(subscriber_from_wire(row, node) for row in page.subscribers)
                    latest.append(LogPosition(page.epoch, page.revision))
                    if not page.next_after:
                        return
                    request.after = page.next_after
            except SsGovernError as error:
                failed[node] = error

        nodes = await self._on_all_nodes(ask_one, deadline)
        for error in failed.values():
            _raise_if_refused(error)
        if len(failed) == len(nodes):
            raise next(iter(failed.values()), UnavailableError("no node is known to be live"))
        position = max(latest)
        return ServiceSubscribers(
            key, None if position == ORIGIN else position, merged(rows), tuple(sorted(failed))
        )

    async def await_applied(
        self,
        service: str,
        position: LogPosition,
        *,
        group: str = DEFAULT_GROUP,
        timeout: float | None = None,
        on_progress: OnDelivery | None = None,
    ) -> Delivery:
        """Wait until every live subscriber of a service has applied a position.

        Returns when they have, or when the time is up, with those who have not: look at
        `complete`. `on_progress` hears about once a second how far it is.
        """
        key = self._key(service, group)
        return await self._await_applied(key, position, self._deadline(timeout), on_progress)

    async def release(
        self,
        service: str,
        instance_id: str,
        *,
        group: str = DEFAULT_GROUP,
        any_owner: bool = False,
        timeout: float | None = None,
        on_progress: OnDelivery | None = None,
    ) -> Release:
        """Remove an instance and wait until every live subscriber knows that it is gone.

        Raises what `deregister` raises; that some do not know in time is no error.
        """
        key = self._key(service, group)
        check_instance_id(arguments.text("instance_id", instance_id))
        deadline = self._deadline(timeout)
        response = await self._deregister(key, instance_id, deadline, any_owner=any_owner)
        return await self._released(key, instance_id, None, response, deadline, on_progress)

    async def drain(
        self,
        service: str,
        instance_id: str,
        *,
        group: str = DEFAULT_GROUP,
        any_owner: bool = False,
        deregister: bool = False,
        grace: float = 0.0,
        timeout: float | None = None,
        on_progress: OnDelivery | None = None,
    ) -> Release:
        """Take an instance out of traffic and wait until every live subscriber knows.

        With `deregister` it is then given `grace` seconds to finish what it is at, removed, and
        that is waited for, too; if some do not know in time, it is not removed, nor is who
        registered under its id meanwhile.

        Its owner says by this that it is stopping, which ends when it registers again. With
        `any_owner` it is put out of service by an operator's switch, which stays until it is
        put back with `update(enabled=True)`, or removed with `any_owner`.
        """
        key = self._key(service, group)
        check_instance_id(arguments.text("instance_id", instance_id))
        grace = arguments.seconds("grace", grace)
        deadline = self._deadline(timeout)
        if any_owner:
            change = native_pb2.InstanceChange(out_of_service=True)
        else:
            change = native_pb2.InstanceChange(status=model_pb2.STATUS_STOPPING)
        request = native_pb2.UpdateRequest(
            service=key_to_wire(key), instance_id=instance_id, any_owner=any_owner, change=change
        )
        response = await self._call_update(request, key, deadline)
        out = instance_from_wire(response.instance)
        if self._holdings.held(key, instance_id) is not None:
            self._holdings.hold(key, own_from_wire(response.instance))
        position = LogPosition(response.epoch, response.revision)
        drained = await self._await_applied(key, position, deadline, on_progress)
        if not deregister or not drained.complete:
            return Release(key, instance_id, drained, removed=False, gone=None)
        await asyncio.sleep(grace)
        # The grace is the caller's own wish and not part of the time for subscribers.
        deadline += grace
        remove = self._remove_whosever if any_owner else self._remove_own
        removal = await remove(key, out, deadline)
        if removal is None:
            return Release(key, instance_id, drained, removed=False, gone=None)
        return await self._released(key, instance_id, drained, removal, deadline, on_progress)

    async def _remove_own(
        self, key: ServiceKey, out: Instance, deadline: float
    ) -> native_pb2.DeregisterResponse | None:
        """Remove what this client took out; None: it, or another, registered again since."""
        held = self._holdings.held(key, out.id)
        if held is not None and held.status in (Status.UP, Status.STARTING):
            return None
        try:
            return await self._deregister(key, out.id, deadline)
        except NotOwnerError:
            return None

    async def _remove_whosever(
        self, key: ServiceKey, out: Instance, deadline: float
    ) -> native_pb2.DeregisterResponse | None:
        """Remove what an operator took out; None: somebody registered under its id since."""
        revision = out.revision
        for _ in range(REMOVALS_MAX):
            try:
                # May be repeated: no other instance will ever have this revision.
                return await self._deregister(
                    key, out.id, deadline, any_owner=True, if_revision=revision
                )
            except RevisionConflictError:
                request = native_pb2.GetRequest(service=key_to_wire(key))
                found = await self._session.call(
                    MessageType.GET,
                    request,
                    native_pb2.GetResponse,
                    deadline,
                    repeatable=True,
                    key=key,
                )
            there = [instance_from_wire(each) for each in found.instances if each.id == out.id]
            if there:
                if there[0].registered_at_ms != out.registered_at_ms or there[0].available:
                    return None
                revision = there[0].revision
        return None

    async def _released(
        self,
        key: ServiceKey,
        instance_id: str,
        drained: Delivery | None,
        response: native_pb2.DeregisterResponse,
        deadline: float,
        on_progress: OnDelivery | None,
    ) -> Release:
        position = LogPosition(response.epoch, response.revision)
        # Also if there was none to remove: a first attempt may have done it, whose answer was
        # lost.
        gone = await self._await_applied(key, position, deadline, on_progress)
        return Release(key, instance_id, drained, response.removed, gone)

    # --- asking all nodes ------------------------------------------------------------------

    async def _await_applied(
        self,
        key: ServiceKey,
        position: LogPosition,
        deadline: float,
        on_progress: OnDelivery | None,
    ) -> Delivery:
        loop = asyncio.get_running_loop()
        while True:
            began_s = loop.time()
            wait_s = min(ROUND_S, deadline - began_s - MARGIN_S)
            try:
                answers, nodes = await self._ask_all(key, position, max(0.0, wait_s), deadline)
            except SsGovernError as error:
                # What was to be waited for is done; that nobody can be asked is no failure of it.
                _raise_if_refused(error)
                answers, nodes = _Answers(), []
            ended_s = loop.time()
            delivery = _delivery(key, position, answers, nodes != self._live_nodes())
            if delivery.complete and ended_s - began_s <= CONFIRM_S:
                return delivery
            if on_progress is not None:
                on_progress(delivery)
            older = answers.failed and all(map(_is_older, answers.failed.values()))
            only_older = older and all(each.applied for each in answers.said.values())
            if only_older or ended_s + PAUSE_S + MARGIN_S >= deadline:
                return delivery
            if answers.failed or not answers.said:
                await asyncio.sleep(PAUSE_S)

    async def _ask_all(
        self, key: ServiceKey, position: LogPosition, wait_s: float, deadline: float
    ) -> tuple[_Answers, list[NodeId]]:
        answers = _Answers()
        request = applied_pb2.AwaitAppliedRequest(
            service=key_to_wire(key),
            epoch=position.epoch,
            revision=position.revision,
            timeout_ms=min(int(wait_s * 1000.0), limits.AWAIT_APPLIED_MS_MAX),
        )
        until = min(deadline, asyncio.get_running_loop().time() + wait_s + ANSWER_S)

        async def ask_one(node: NodeId) -> None:
            try:
                answers.said[node] = await self._session.ask(
                    node,
                    MessageType.AWAIT_APPLIED,
                    request,
                    applied_pb2.AwaitAppliedResponse,
                    until,
                )
            except SsGovernError as error:
                answers.failed[node] = error

        nodes = await self._on_all_nodes(ask_one, deadline)
        for error in answers.failed.values():
            _raise_if_refused(error)
        return answers, nodes

    async def _on_all_nodes(
        self, ask_one: Callable[[NodeId], Coroutine[None, None, None]], deadline: float
    ) -> list[NodeId]:
        """Run a question that raises nothing for every live node, side by side; return them."""
        await self._session.connected(deadline)
        nodes = self._live_nodes()
        async with TaskGroup() as group:
            for node in nodes:
                group.create_task(ask_one(node))
        return nodes

    def _live_nodes(self) -> list[NodeId]:
        shard_map = self._session.map
        if shard_map.is_single:
            return [self._session.primary_of_shard(ShardId(0))]
        return [node.id for node in shard_map.nodes.values() if node.live]


def _delivery(
    key: ServiceKey, position: LogPosition, answers: _Answers, nodes_changed: bool
) -> Delivery:
    said = answers.said
    lacking = [subscriber_from_wire(row, node) for node in said for row in said[node].lacking]
    silent = [subscriber_from_wire(row, node) for node in said for row in said[node].silent]
    named = {each.session_id for each in lacking}
    return Delivery(
        key,
        position,
        complete=bool(said)
        and not (answers.failed or nodes_changed)
        and all(each.applied for each in said.values()),
        subscribers=sum(each.subscribers_total for each in said.values()),
        lacking=merged(lacking),
        # One that is on two nodes is counted once, as far as it is named.
        lacking_total=sum(each.lacking_total for each in said.values())
        - (len(lacking) - len(named)),
        silent=merged(silent),
        silent_total=sum(each.silent_total for each in said.values()),
        unanswered=tuple(
            sorted({*answers.failed, *(node for node in said if said[node].node_lacks)})
        ),
    )


def _is_older(error: SsGovernError) -> bool:
    return error.code is ErrorCode.UNSUPPORTED_TYPE


def _raise_if_refused(error: SsGovernError) -> None:
    """Raise what is the same at every node, and at any time."""
    if (
        error.retry is Retry.NEVER
        and not _is_older(error)
        and not isinstance(error, DeadlineExceededError)
    ):
        raise error
