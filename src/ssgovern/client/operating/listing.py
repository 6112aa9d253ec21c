"""Listing what all shards have: of one node its pages, of a cluster those of all primaries.

Knows pages and shards. Invariant: every shard is listed by a node that was its primary, or the
listing fails; what one node could not list is asked of whoever has it then.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from typing import Generic, Protocol, TypeVar, cast

from google.protobuf.message import Message

from ssgovern.client.connecting.session import ClientSession
from ssgovern.client.connecting.shard_map import mask_of
from ssgovern.client.values import ServiceSummary
from ssgovern.errors import DeadlineExceededError, Retry, ShardMovedError, SsGovernError
from ssgovern.model import NodeId, ServiceKey, ShardId
from ssgovern.runtime.tasks import TaskGroup
from ssgovern.wire.codec import key_from_wire
from ssgovern.wire.frames import MessageType
from ssgovern.wire.pb import native_pb2

P = TypeVar("P", bound=Message)
L = TypeVar("L")


class _Page(Protocol):
    """What all answers that list something have."""

    next_page_token: str


@dataclass(frozen=True, slots=True)
class Listed(Generic[P, L]):
    """What is listed, and how that is worded."""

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
        for each in page.services:
            key = key_from_wire(each.service)
            yield ServiceSummary(key, each.instances, each.available, each.revision)

    listed = Listed(
        MessageType.LIST_SERVICES,
        native_pb2.ListServicesResponse,
        request,
        lines,
        lambda line: line.key,
    )
    return await list_all(session, listed, timeout_s)


async def list_all(session: ClientSession, listed: Listed[P, L], timeout_s: float) -> list[L]:
    """Return all there is, in the order of its keys."""
    listing = _Listing(session, listed, timeout_s)
    loop = asyncio.get_running_loop()
    # The map is there as soon as there is a connection, and not before.
    await session.connected(loop.time() + timeout_s)
    deadline = loop.time() + timeout_s
    if session.map.is_single:
        try:
            await listing.read(None, [])
        except ShardMovedError:
            # Others joined it, and it has not all shards any more.
            if session.map.is_single:
                raise
        else:
            return listing.found
    tries = session.tries(deadline)
    left = list(session.map.rows)
    while left:
        listing.failed = []
        groups: dict[NodeId, list[ShardId]] = {}
        for shard in left:
            groups.setdefault(session.map.primary_of(shard), []).append(shard)
        async with TaskGroup() as tasks:
            for node, shards in groups.items():
                tasks.create_task(listing.read(node, shards))
        if listing.refusal is not None:
            raise listing.refusal
        left = listing.failed
        if left:
            assert listing.error is not None, "something failed"
            if not await tries.pause(listing.error):
                raise listing.error
    return sorted(listing.found, key=listed.key)


class _Listing(Generic[P, L]):
    """What was found, and what is to be asked again."""

    def __init__(self, session: ClientSession, listed: Listed[P, L], timeout_s: float) -> None:
        self._session = session
        self._listed: Listed[P, L] = listed
        self._timeout_s = timeout_s
        self.found: list[L] = []
        self.failed: list[ShardId] = []
        self.error: SsGovernError | None = None
        """Why the last of these failed."""
        self.refusal: SsGovernError | None = None
        """What no other node would say differently."""

    async def read(self, node: NodeId | None, shards: list[ShardId]) -> None:
        """Read all pages of some shards from their primary; None: all there is, from any node."""
        lines: list[L] = []
        token = ""
        loop = asyncio.get_running_loop()
        while True:
            kind, answer = self._listed.kind, self._listed.answer
            request = self._listed.request(token, mask_of(shards) if shards else b"")
            deadline = loop.time() + self._timeout_s
            if node is None:
                page = await self._session.call(kind, request, answer, deadline, repeatable=True)
            else:
                try:
                    page = await self._session.ask(node, kind, request, answer, deadline)
                except SsGovernError as error:
                    if error.retry is Retry.NEVER or isinstance(error, DeadlineExceededError):
                        self.refusal = error
                    self.failed += shards
                    self.error = error
                    return
            lines += self._listed.lines(page)
            token = cast("_Page", page).next_page_token
            if not token:
                self.found += lines
                return
