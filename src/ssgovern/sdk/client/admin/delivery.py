"""Lists the subscribers of a topic, and waits until all of them have applied a change.

Each node reports only on its own subscribers, so all live nodes are queried. A wait reaches the
nodes to which the client has no connection through its home.

Invariants: no call outlives its deadline. A delivery is complete only if all live nodes confirmed
it within the same `CONFIRM_S` seconds. Otherwise a subscriber could be missed by moving from one
node to another between their answers.

A node that misses a subscriber cannot know where it has gone. So each round passes on the
subscribers that nodes miss, and those that have confirmed the change to another node.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Container
from dataclasses import dataclass, field

from ssgovern import limits
from ssgovern.errors import (
    DeadlineExceededError,
    Retry,
    SsGovernError,
    UnavailableError,
)
from ssgovern.model import (
    ORIGIN,
    LogPosition,
    NodeId,
    ServiceKey,
    ShardId,
)
from ssgovern.sdk.client.admin.all_nodes import ask_nodes, known_live_nodes, split_errors
from ssgovern.sdk.client.admin.subscribers import (
    Delivery,
    Doubt,
    ServiceSubscribers,
    Subscriber,
    merged,
    subscriber_from_wire,
)
from ssgovern.sdk.client.connections.session import ClientSession
from ssgovern.wire.codec import key_to_wire
from ssgovern.wire.frames import MessageType
from ssgovern.wire.pb import applied_pb2

OnDelivery = Callable[[Delivery], None]

CONFIRM_S = 1.0
"""All nodes must confirm a delivery within this time of each other for it to count as complete.

A node remembers a disconnected subscriber only for the close grace period. If `CONFIRM_S` were
longer, a subscriber that moves from one node to another could be missed by both.
"""
ROUND_S = 0.8
"""How long a node waits for its subscribers before it reports progress."""
ANSWER_S = 2.0
"""Time allowed for a node's response, on top of the time it waits for subscribers."""
MARGIN_S = 0.3
"""Nodes are asked to respond this long before the caller's deadline."""
PAUSE_S = 0.1
_ALL_BEHIND = NodeId(-1)
"""Stands for all nodes that are asked through the home."""
REJECTED_S = 1.5
"""The minimum time to wait before reporting that a subscriber rejected a version.

The subscriber may still withdraw its rejection with its next heartbeat.
"""


def queried_nodes(session: ClientSession) -> list[NodeId]:
    """Return the nodes to ask about their subscribers: the single node, or all live nodes."""
    if session.map.is_single:
        return [session.primary_of_shard(ShardId(0))]
    return known_live_nodes(session)


async def subscribers_of(
    session: ClientSession,
    key: ServiceKey,
    deadline: float,
    *,
    of_ports: bool = False,
    with_readers: bool = False,
) -> ServiceSubscribers:
    """Return the subscribers of a topic on all nodes. Raises if no node responds."""
    rows: list[Subscriber] = []
    latest = [ORIGIN]
    ports: set[str] = set()

    async def read_pages(node: NodeId) -> None:
        request = applied_pb2.SubscribersRequest(
            service=key_to_wire(key), of_ports=of_ports, with_readers=with_readers
        )
        while True:
            until = min(deadline, asyncio.get_running_loop().time() + ANSWER_S)
            page = await session.ask(
                node, MessageType.SUBSCRIBERS, request, applied_pb2.SubscribersResponse, until
            )
            rows.extend(subscriber_from_wire(row, node) for row in page.subscribers)
            latest.append(LogPosition(page.epoch, page.revision))
            ports.update(page.unconfirmed_ports)
            if not page.next_after:
                return
            request.after = page.next_after

    await session.connected(deadline)
    answered, failed = split_errors(await ask_nodes(queried_nodes(session), read_pages))
    for error in failed.values():
        _raise_if_refused(error)
    if not answered:
        raise next(iter(failed.values()), UnavailableError("no node is known to be live"))
    position = None if max(latest) == ORIGIN else max(latest)
    return ServiceSubscribers(
        key, position, merged(rows), tuple(sorted(failed)), tuple(sorted(ports))
    )


@dataclass(slots=True)
class _Answers:
    """The responses and errors of one round."""

    responses: dict[NodeId, applied_pb2.AwaitAppliedResponse] = field(default_factory=dict)
    failed: dict[NodeId, SsGovernError] = field(default_factory=dict)


async def wait_for_delivery(
    session: ClientSession,
    key: ServiceKey,
    position: LogPosition,
    deadline: float,
    on_progress: OnDelivery | None,
) -> Delivery:
    """Wait until every live subscriber has applied or rejected a position, or the deadline."""
    loop = asyncio.get_running_loop()
    final_s = loop.time() + REJECTED_S
    direct: dict[NodeId, None] = {}
    sought: list[int] = []
    found: set[int] = set()
    while True:
        began_s = loop.time()
        wait_s = min(ROUND_S, deadline - began_s - MARGIN_S)
        try:
            request = _request(key, position, max(0.0, wait_s))
            request.sought.extend(sought[: limits.AWAIT_APPLIED_SOUGHT_MAX])
            request.found.extend(sorted(found))
            answers, nodes = await _poll(session, request, direct, deadline)
        except SsGovernError as error:
            # The change is already committed: report an incomplete delivery instead of failing.
            _raise_if_refused(error)
            answers, nodes = _Answers(), []
        direct.update(dict.fromkeys(answers.failed))
        responses = answers.responses.values()
        found.update(*(response.found for response in responses))
        sought = sorted(set().union(*(response.absent for response in responses)) - found)
        ended_s = loop.time()
        delivery = _delivery(key, position, answers, nodes != queried_nodes(session))
        if delivery.complete and ended_s - began_s <= CONFIRM_S:
            return delivery
        if delivery.rejected_total and not delivery.lacking_total and began_s >= final_s:
            return delivery
        if on_progress is not None:
            on_progress(delivery)
        if ended_s + PAUSE_S + MARGIN_S >= deadline:
            return delivery
        if answers.failed or not answers.responses or delivery.rejected_total:
            await asyncio.sleep(PAUSE_S)


def _request(
    key: ServiceKey, position: LogPosition, wait_s: float
) -> applied_pb2.AwaitAppliedRequest:
    return applied_pb2.AwaitAppliedRequest(
        service=key_to_wire(key),
        epoch=position.epoch,
        revision=position.revision,
        timeout_ms=min(int(wait_s * 1000.0), limits.AWAIT_APPLIED_MS_MAX),
    )


async def _poll(
    session: ClientSession,
    request: applied_pb2.AwaitAppliedRequest,
    direct: Container[NodeId],
    deadline: float,
) -> tuple[_Answers, list[NodeId]]:
    """Ask the nodes once how far their subscribers are; return the answers and who was asked.

    The nodes in `direct` have failed before, so the client tries its own path to them.
    """
    wait_s = request.timeout_ms / 1000.0
    until = min(deadline, asyncio.get_running_loop().time() + wait_s + ANSWER_S)
    await session.connected(deadline)
    nodes = queried_nodes(session)
    home, behind = session.passing_on([node for node in nodes if node not in direct])
    kind, answer = MessageType.AWAIT_APPLIED, applied_pb2.AwaitAppliedResponse

    async def ask(node: NodeId) -> applied_pb2.AwaitAppliedResponse:
        if node != _ALL_BEHIND:
            return await session.ask(node, kind, request, answer, until)
        passed_on = applied_pb2.AwaitAppliedRequest(nodes=behind)
        passed_on.MergeFrom(request)
        return await session.ask(home, kind, passed_on, answer, until)

    asked = [node for node in nodes if node not in behind] + ([_ALL_BEHIND] if behind else [])
    responses, failed = split_errors(await ask_nodes(asked, ask))
    for error in failed.values():
        _raise_if_refused(error)
    passed = responses.pop(_ALL_BEHIND, answer()).nodes
    error = failed.pop(_ALL_BEHIND, UnavailableError(f"node {home} has had no answer from it"))
    responses |= {node: passed[node] for node in behind if node in passed}
    return _Answers(
        responses, failed | {node_id: error for node_id in behind if node_id not in passed}
    ), nodes


def _delivery(
    key: ServiceKey, position: LogPosition, answers: _Answers, nodes_changed: bool
) -> Delivery:
    responses = answers.responses
    lacking = [
        subscriber_from_wire(row, node) for node in responses for row in responses[node].lacking
    ]
    silent = [
        subscriber_from_wire(row, node) for node in responses for row in responses[node].silent
    ]
    rejected = [
        subscriber_from_wire(row, node) for node in responses for row in responses[node].rejected
    ]
    # A caller that may not read the service gets the count, but no rows.
    rejected_total = sum(response.rejected_total for response in responses.values())
    named = {subscriber.session_id for subscriber in lacking}
    behind = (
        node for node, response in responses.items() if response.node_lacks and not response.doubts
    )
    return Delivery(
        key,
        position,
        complete=bool(responses)
        and not (answers.failed or nodes_changed or rejected_total)
        and all(response.applied for response in responses.values()),
        subscribers=sum(response.subscribers_total for response in responses.values()),
        lacking=merged(lacking),
        # Two nodes may count the same subscriber. Subtract the duplicates that can be recognised,
        # which are those among the subscribers that the nodes list by name.
        lacking_total=sum(response.lacking_total for response in responses.values())
        - (len(lacking) - len(named)),
        silent=merged(silent),
        silent_total=sum(response.silent_total for response in responses.values()),
        rejected=merged(rejected),
        rejected_total=rejected_total,
        unconfirmed_ports=tuple(
            sorted({name for response in responses.values() for name in response.unconfirmed_ports})
        ),
        unanswered=tuple(sorted({*answers.failed, *behind})),
        doubts=tuple(
            Doubt(node, cause) for node in sorted(responses) for cause in responses[node].doubts
        ),
    )


def _raise_if_refused(error: SsGovernError) -> None:
    """Raise `error` if it is permanent: neither a retry nor asking another node would help."""
    if error.retry is Retry.NEVER and not isinstance(error, DeadlineExceededError):
        raise error
