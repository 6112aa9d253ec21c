"""Sends a request to several nodes concurrently: to all live nodes, or to all primaries.

The SDK and the HTTP API both fan out through `ask_nodes`. Independent of the request type.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable

from google.protobuf.message import Message

from ssgovern.errors import DeadlineExceededError, Retry, SsGovernError, UnavailableError
from ssgovern.model import NodeId, ShardId
from ssgovern.sdk.client.connections.session import ClientSession


async def ask_nodes[T](
    nodes: Iterable[NodeId], ask: Callable[[NodeId], Awaitable[T]]
) -> dict[NodeId, T | SsGovernError]:
    """Call `ask` for all nodes concurrently; return each response or error, in the given order."""

    async def ask_one(node: NodeId) -> T | SsGovernError:
        try:
            return await ask(node)
        except SsGovernError as error:
            return error

    async with asyncio.TaskGroup() as group:
        tasks = {node: group.create_task(ask_one(node)) for node in nodes}
    return {node: task.result() for node, task in tasks.items()}


def split_errors[T](
    outcomes: dict[NodeId, T | SsGovernError],
) -> tuple[dict[NodeId, T], dict[NodeId, SsGovernError]]:
    """Split the result of `ask_nodes` into responses and errors."""
    return (
        {
            node: outcome
            for node, outcome in outcomes.items()
            if not isinstance(outcome, SsGovernError)
        },
        {node: outcome for node, outcome in outcomes.items() if isinstance(outcome, SsGovernError)},
    )


async def live_nodes(session: ClientSession, deadline: float) -> list[NodeId]:
    """Wait for the shard map and return its live nodes. A single node always counts as live."""
    await session.connected(deadline)
    return known_live_nodes(session)


def known_live_nodes(session: ClientSession) -> list[NodeId]:
    """Return the live nodes of the current shard map in id order, without waiting for a map."""
    return sorted(filter(session.map.is_live, session.map.nodes))


async def ask_node[M: Message](
    session: ClientSession,
    node: NodeId,
    type_: int,
    request: Message,
    answer: type[M],
    deadline: float,
) -> M:
    """Send a request to one node. The request is retried only if the cluster has no other node."""
    if session.map.is_single:
        return await session.call(type_, request, answer, deadline, repeatable=True)
    return await session.ask(node, type_, request, answer, deadline)


async def ask_each[T](
    session: ClientSession, ask: Callable[[NodeId], Awaitable[T]], deadline: float
) -> tuple[dict[NodeId, T], tuple[tuple[int, str], ...]]:
    """Query every live node; return the responses, and the error messages of failed nodes.

    Raises the last node's error if all fail.
    """
    nodes = await live_nodes(session, deadline)
    answers, errors = split_errors(await ask_nodes(nodes, ask))
    if not answers:
        raise errors[nodes[-1]] if nodes else UnavailableError("no node is known to be live")
    return answers, tuple((node, error.message) for node, error in errors.items())


async def ask_all[M: Message](
    session: ClientSession, type_: int, request: Message, answer: type[M], deadline: float
) -> tuple[list[M], tuple[tuple[int, str], ...]]:
    """Like `ask_each`, with the same request for every node."""
    answers, failed = await ask_each(
        session, lambda node: ask_node(session, node, type_, request, answer, deadline), deadline
    )
    return list(answers.values()), failed


async def primaries_of(
    session: ClientSession, shards: Iterable[ShardId], deadline: float
) -> dict[NodeId, list[ShardId]]:
    """Group shards by primary. Shards without a primary are listed under node 0."""
    await session.connected(deadline)
    groups: dict[NodeId, list[ShardId]] = {}
    for shard in shards:
        groups.setdefault(session.primary_of_shard(shard), []).append(shard)
    return groups


async def ask_primaries[T](
    shards: list[ShardId],
    route: Callable[[list[ShardId]], Awaitable[dict[NodeId, list[ShardId]]]],
    ask: Callable[[NodeId, list[ShardId]], Awaitable[T]],
    pause: Callable[[SsGovernError], Awaitable[bool]],
) -> list[T]:
    """Query each primary for its shards; return responses that cover every shard exactly once.

    `route` groups shards by their current primary. If a node fails, this function calls `pause`,
    and then routes that node's shards again. `pause` returns False when no time is left; the last
    error is then raised.
    """
    responses: list[T] = []
    groups = await route(shards)
    while True:
        answers, errors = await _ask_groups(groups, ask)
        responses += answers.values()
        if not errors:
            return responses
        for error in errors.values():
            if error.retry is Retry.NEVER or isinstance(error, DeadlineExceededError):
                raise error
        *_, last = errors.values()
        if not await pause(last):
            raise last
        groups = await route([shard for node in errors for shard in groups[node]])


async def _ask_groups[T](
    groups: dict[NodeId, list[ShardId]], ask: Callable[[NodeId, list[ShardId]], Awaitable[T]]
) -> tuple[dict[NodeId, T], dict[NodeId, SsGovernError]]:
    return split_errors(await ask_nodes(groups, lambda node: ask(node, groups[node])))
