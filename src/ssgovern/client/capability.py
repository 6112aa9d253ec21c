"""What a capability's part of the SDK asks by: the client's session, watches and deadlines.

Words requests and topics, and knows no capability. Made by `Registry.capability`.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Iterable
from typing import TypeVar, cast

from google.protobuf.message import Message

from ssgovern.client import arguments
from ssgovern.client.base import RegistryBase
from ssgovern.client.connecting.retries import Tries
from ssgovern.client.following.documents import ReceivedDocument
from ssgovern.client.following.watches import Watches
from ssgovern.client.operating.delivery import OnDelivery, subscribers_of, wait_for_delivery
from ssgovern.client.operating.listing import Listed, list_all
from ssgovern.client.operating.subscribers import Delivery, ServiceSubscribers
from ssgovern.client.values import Change
from ssgovern.errors import UnavailableError
from ssgovern.model import DEFAULT_GROUP, LogPosition, ServiceKey, check_name
from ssgovern.model.topics import topic_of
from ssgovern.wire.capability import request_to
from ssgovern.wire.frames import MessageType

M = TypeVar("M", bound=Message)
L = TypeVar("L")


class CapabilityClient:
    """A client of one capability, in the namespace of its registry."""

    def __init__(self, name: str, client: RegistryBase) -> None:
        self.name = name
        self._client = client

    def __repr__(self) -> str:
        return f"<CapabilityClient {self.name} {self._client!r}>"

    @property
    def namespace(self) -> str:
        """What is asked for is in this one."""
        return self._client.namespace

    @property
    def client_name(self) -> str:
        """What the program calls itself."""
        return self._client._client_name

    @property
    def zone(self) -> str:
        """Where the program runs."""
        return self._client._zone

    @property
    def watches(self) -> Watches:
        """Tells what is followed, by `topic`s."""
        self._client._session.check_started()
        return self._client._watches

    def key(self, name: str, group: str = DEFAULT_GROUP) -> ServiceKey:
        """Return what something is known by. Raises InvalidArgumentError for what is no name."""
        check_name("name", arguments.text("name", name))
        check_name("group", arguments.text("group", group))
        return ServiceKey(self.namespace, group, name)

    def topic(self, key: ServiceKey) -> ServiceKey:
        """Return by what it is followed."""
        return topic_of(self.name, key)

    def seconds(self, timeout: float | None) -> float:
        """Return how long a request may take; None: as long as any."""
        return self._client._seconds(timeout)

    def tries(self, deadline: float) -> Tries:
        """Return the pauses of something that takes several requests, and may be tried again."""
        return self._client._session.tries(deadline)

    # --- requests --------------------------------------------------------------------------

    async def ask(
        self,
        operation: str,
        request: Message,
        answer: type[M],
        *,
        key: ServiceKey | None = None,
        repeatable: bool = False,
        timeout: float | None = None,
    ) -> M:
        """Ask the primary of the shard of `key`, or without one any node.

        `repeatable`: it may be asked again when it is not known whether it took effect. Raises the
        node's error, UnavailableError or DeadlineExceededError.
        """
        return await self._client._session.call(
            MessageType.CAPABILITY,
            request_to(self.name, operation, request),
            answer,
            self._client._deadline(timeout),
            repeatable=repeatable,
            key=None if key is None else self.topic(key),
        )

    def note_written(self, key: ServiceKey, epoch: int, revision: int) -> None:
        """Have what is followed wait for what this client was acknowledged."""
        self._client._session.on_acknowledged(self.topic(key), epoch, revision)

    async def ask_for_all(
        self,
        operation: str,
        request: Callable[[str, bytes], Message],
        answer: type[M],
        lines: Callable[[M], Iterable[L]],
        key: Callable[[L], ServiceKey],
        *,
        timeout: float | None = None,
    ) -> list[L]:
        """Ask the primaries of all shards, page by page; return the lines in the order of keys.

        `request` makes one from the token of a page and a mask of shards; an answer has a
        `next_page_token`.
        """
        listed = Listed(
            MessageType.CAPABILITY,
            answer,
            lambda token, shards: request_to(self.name, operation, request(token, shards)),
            lines,
            key,
        )
        return await list_all(self._client._session, listed, self._client._seconds(timeout))

    async def follow(
        self, key: ServiceKey, *, timeout: float | None = None
    ) -> AsyncIterator[tuple[ReceivedDocument, ...]]:
        """Yield what nodes tell of something: now, and as often as it changes.

        Raises UnavailableError if no node tells it in time.
        """
        reader = _Reader()
        watch = self.watches.open(self.topic(key), reader)
        try:
            try:
                async with asyncio.timeout(self.seconds(timeout)):
                    await watch.settled.wait()
            except TimeoutError:
                raise UnavailableError(f"no node told of {key.service} in time") from None
            while watch.error is None:
                reader.changed.clear()
                yield cast("tuple[ReceivedDocument, ...]", watch.views[self.topic(key)].instances)
                await reader.changed.wait()
            raise watch.error
        finally:
            self.watches.release(watch, reader)

    # --- who follows -----------------------------------------------------------------------

    async def followers(
        self, key: ServiceKey, *, timeout: float | None = None
    ) -> ServiceSubscribers:
        """Ask all nodes who follows something, and what each has applied."""
        return await subscribers_of(
            self._client._session, self.topic(key), self._client._deadline(timeout)
        )

    async def wait_applied(
        self,
        key: ServiceKey,
        position: LogPosition,
        *,
        timeout: float | None = None,
        on_progress: OnDelivery | None = None,
    ) -> Delivery:
        """Wait until every live follower has applied a position, or the time is up."""
        deadline = self._client._deadline(timeout)
        return await wait_for_delivery(
            self._client._session, self.topic(key), position, deadline, on_progress
        )


class _Reader:
    """Hears that there is something new, or that there will be no more."""

    def __init__(self) -> None:
        self.changed = asyncio.Event()

    def on_change(self, _change: Change) -> None:
        """Note it."""
        self.changed.set()

    def on_ended(self) -> None:
        """Note it."""
        self.changed.set()
