"""Outgoing replication traffic: messages to peers and requests to the controller.

Messages are buffered until `flush` and batched into frames. An undeliverable message is dropped,
since the cores resend.

Only a limited number of requests to the controller are in flight at a time. For each type and
shard, only the newest request is kept.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Sequence
from typing import Protocol

from ssgovern import limits
from ssgovern.core.replication.codec import EncodedAppends, encode_batch, encode_short_batch
from ssgovern.core.replication.messages import AppendEntries, InstallSnapshot, Message
from ssgovern.core.replication.runs import (
    Run,
    RunAck,
    encode_run,
    encode_run_acks,
)
from ssgovern.errors import SsGovernError
from ssgovern.model import NodeId, ShardId
from ssgovern.wire.frames import MessageType

_MESSAGE_BYTES = 48
"""Approximate size of a message, excluding entry bodies."""


class ReplicationLinks(Protocol):
    """The part of `transport.links.PeerLinks` that is needed here."""

    def send(self, node: NodeId, type_: int, body: bytes) -> bool: ...

    async def send_paced(self, node: NodeId, type_: int, bodies: Iterable[bytes]) -> bool: ...


AskController = Callable[[int, bytes, float], Awaitable[bytes]]
"""Sends a request (message type, body, deadline) to the controller and returns the response.

Raises the controller's error, or UnavailableError.
"""


_Key = tuple[int, ShardId]
_Request = tuple[bytes, Callable[[SsGovernError], None]]


class Outbox:
    """Buffers messages to peers until `flush` sends them in batches."""

    def __init__(self, node: NodeId, links: ReplicationLinks, session: Callable[[], int]) -> None:
        self._node = node
        self._links = links
        self._session = session
        self._waiting: dict[NodeId, list[Message]] = {}
        self._acks: dict[NodeId, list[RunAck]] = {}
        self.dropped = 0

    def add(self, target: NodeId, message: Message) -> None:
        waiting = self._waiting.get(target)
        if waiting is None:
            waiting = self._waiting[target] = []
        waiting.append(message)

    def add_run_acks(self, target: NodeId, acks: Sequence[RunAck]) -> None:
        """Buffer acknowledgements of runs."""
        if acks:
            self._acks.setdefault(target, []).extend(acks)

    def flush(self, runs: Iterable[tuple[Run, Sequence[NodeId]]] = ()) -> None:
        """Send all buffered messages, and then each run to its targets."""
        if not (runs or self._acks or self._waiting):
            return
        acks, self._acks = self._acks, {}
        encoded_runs: dict[NodeId, list[bytes]] = {target: [] for target in acks}
        for run, targets in runs:
            encoded = encode_run(run)
            for target in targets:
                encoded_runs.setdefault(target, []).append(encoded)
        if self._waiting:
            self._flush_messages()
        for target, parts in encoded_runs.items():
            self._send_short(target, parts, acks.get(target, ()))

    def _send_short(self, target: NodeId, runs: list[bytes], acks: Sequence[RunAck]) -> None:
        if len(runs) > 1 and sum(map(len, runs)) > limits.REPLICATION_BATCH_BYTES:
            half = len(runs) // 2
            self._send_short(target, runs[:half], acks)
            self._send_short(target, runs[half:], ())
            return
        body = encode_short_batch(self._session(), b"".join(runs), encode_run_acks(acks))
        if not self._links.send(target, MessageType.REPLICATION, body):
            self.dropped += len(runs) + len(acks)

    def _flush_messages(self) -> None:
        waiting, self._waiting = self._waiting, {}
        encoded: EncodedAppends = {}
        for target, messages in waiting.items():
            first, size_bytes = 0, 0
            for index, message in enumerate(messages):
                message_bytes = size_of(message)
                if first < index and size_bytes + message_bytes > limits.REPLICATION_BATCH_BYTES:
                    self._send(target, messages[first:index], encoded)
                    first, size_bytes = index, 0
                size_bytes += message_bytes
            self._send(target, messages[first:] if first else messages, encoded)

    def _send(self, target: NodeId, messages: list[Message], encoded: EncodedAppends) -> None:
        body = encode_batch(self._session(), messages, encoded)
        if not self._links.send(target, MessageType.REPLICATION, body):
            self.dropped += len(messages)


def size_of(message: Message) -> int:
    """Return the approximate encoded size of a message, in bytes."""
    size_bytes = _MESSAGE_BYTES
    if isinstance(message, AppendEntries):
        for entry in message.entries:
            size_bytes += len(entry.body) + 8
    elif isinstance(message, InstallSnapshot):
        size_bytes += len(message.state)
    return size_bytes


class ControllerRequests:
    """Sends primaries' requests to the controller, one at a time per type and shard."""

    def __init__(self, ask: AskController, timeout_s: float) -> None:
        self._ask = ask
        self._timeout_s = timeout_s
        self._waiting: dict[_Key, _Request] = {}
        self._in_flight: dict[_Key, bytes] = {}
        self._slots = asyncio.Semaphore(limits.REPLICATION_REQUESTS_MAX)
        self._loop = asyncio.get_running_loop()

    def ask(
        self,
        group: asyncio.TaskGroup,
        type_: int,
        shard: ShardId,
        body: bytes,
        refused: Callable[[SsGovernError], None],
    ) -> None:
        """Send a request unless an identical one is in flight; call `refused` on an error.

        The request replaces a queued one of the same type and shard. If a different request of that
        type and shard is in flight, the new request is still sent afterwards, because the
        controller may reject the one in flight as stale. Callers repeat their requests, so a lost
        response is harmless.
        """
        key = (type_, shard)
        if self._in_flight.get(key) == body:
            return
        has_task = key in self._waiting or key in self._in_flight
        self._waiting[key] = body, refused
        if not has_task:
            group.create_task(self._run(key), name=f"ask-{type_}-{shard}")

    async def _run(self, key: _Key) -> None:
        while key in self._waiting:
            async with self._slots:
                body, refused = self._waiting.pop(key)
                self._in_flight[key] = body
                try:
                    await self._ask(key[0], body, self._loop.time() + self._timeout_s)
                except SsGovernError as error:
                    refused(error)
                finally:
                    del self._in_flight[key]
