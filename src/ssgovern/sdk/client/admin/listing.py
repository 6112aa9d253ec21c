"""Collects a listing, such as that of all services, from all shards. It is fetched page by page
from each primary, or from the only node.

Invariant: every shard is listed by a node that was its primary, or the listing fails. The shards of
a failed node are retried on their current primary.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from typing import Protocol, cast

from google.protobuf.message import Message

from ssgovern.errors import ShardMovedError
from ssgovern.model import NodeId, ServiceKey, ShardId
from ssgovern.sdk.client.admin.all_nodes import ask_primaries, primaries_of
from ssgovern.sdk.client.connections.session import ClientSession
from ssgovern.sdk.client.connections.shard_map import mask_of
from ssgovern.sdk.client.values import ServiceSummary
from ssgovern.wire.codec import key_from_wire
from ssgovern.wire.frames import MessageType
from ssgovern.wire.pb import native_pb2


class _Page(Protocol):
    """The field that all listing responses share."""

    next_page_token: str


@dataclass(frozen=True, slots=True)
class Listed[P: Message, L]:
    """Describes a listing: how to build its requests and read its responses."""

    kind: MessageType
    answer: type[P]
    request: Callable[[str, bytes], Message]
    """Makes the request for a page, from its token and a mask of shards."""
    lines: Callable[[P], Iterable[L]]
    key: Callable[[L], ServiceKey]


async def list_services(
    session: ClientSession, namespace: str, group: str, prefix: str, timeout_s: float
) -> list[ServiceSummary]:
    """Return all services that have instances, in the order of their names."""

    def request(token: str, shards: bytes) -> native_pb2.ListServicesRequest:
        return native_pb2.ListServicesRequest(
            namespace=namespace, group=group, prefix=prefix, page_token=token, shards=shards
        )

    def lines(page: native_pb2.ListServicesResponse) -> Iterator[ServiceSummary]:
        for service in page.services:
            key = key_from_wire(service.service)
            yield ServiceSummary(key, service.instances, service.available, service.revision)

    listed = Listed(
        MessageType.LIST_SERVICES,
        native_pb2.ListServicesResponse,
        request,
        lines,
        lambda line: line.key,
    )
    return await list_all(session, listed, timeout_s)


async def list_all[P: Message, L](
    session: ClientSession, listed: Listed[P, L], timeout_s: float
) -> list[L]:
    """Return all rows in key order. `timeout_s` applies to each page."""

    def deadline() -> float:
        return asyncio.get_running_loop().time() + timeout_s

    async def read(node: NodeId | None, shards: list[ShardId]) -> list[L]:
        """Read all pages of `shards` from `node`; if `node` is None, all shards from any node."""
        kind, answer = listed.kind, listed.answer
        lines: list[L] = []
        token = ""
        while True:
            request = listed.request(token, mask_of(shards) if shards else b"")
            if node is None:
                page = await session.call(kind, request, answer, deadline(), repeatable=True)
            else:
                page = await session.ask(node, kind, request, answer, deadline())
            lines += listed.lines(page)
            token = cast("_Page", page).next_page_token
            if not token:
                return lines

    # The shard map arrives with the first connection.
    await session.connected(deadline())
    retry_until = deadline()
    if session.map.is_single:
        try:
            return await read(None, [])
        except ShardMovedError:
            # If other nodes have joined and taken over shards, query the primaries instead.
            if session.map.is_single:
                raise
    parts = await ask_primaries(
        list(session.map.rows),
        lambda shards: primaries_of(session, shards, retry_until),
        read,
        session.tries(retry_until).pause,
    )
    return sorted((line for part in parts for line in part), key=listed.key)
