"""Registers instances directly in the shards that this node leads, without the loopback hop.

Invariant: the result is the one that the gateway would return. Any request or failure that needs
routing, a retry or the sender's identity is left to the gateway.
"""

from __future__ import annotations

import asyncio
from typing import TypeVar

from google.protobuf.message import Message

from ssgovern.api.gateway import Gateway
from ssgovern.api.native.replies import SingleRegisterReply
from ssgovern.api.native.server import NativeServer
from ssgovern.errors import DeadlineExceededError, SsGovernError
from ssgovern.model import ServiceKey
from ssgovern.wire.pb import native_pb2

M = TypeVar("M", bound=Message)


class _AwaitedReply:
    """Takes the place of a connection for one reply (`replies.ReplyTo`)."""

    __slots__ = ("body", "in_flight")

    def __init__(self, body: asyncio.Future[bytes]) -> None:
        self.body = body
        self.in_flight = 1

    def reply(self, type_: int, request_id: int, body: bytes) -> None:
        if not self.body.done():
            self.body.set_result(body)

    def reply_error(self, type_: int, request_id: int, error: native_pb2.Error) -> None:
        raise AssertionError("a registration's error is part of its result")

    def expire(self) -> None:
        if not self.body.done():
            self.body.set_exception(DeadlineExceededError("the registration was not committed"))


class Shortcut:
    """Sends requests to shard primaries as the gateway does (`registrar.PrimaryCaller`)."""

    def __init__(self, server: NativeServer, gateway: Gateway) -> None:
        self._server = server
        self._gateway = gateway

    async def call(
        self,
        type_: int,
        request: Message,
        answer: type[M],
        *,
        repeatable: bool,
        key: ServiceKey,
        timeout_ms: int,
    ) -> M:
        """Return the response of the primary of the key's shard."""
        if repeatable and isinstance(request, native_pb2.RegisterRequest):
            response = await self._register_here(request, timeout_ms)
            if isinstance(response, answer):
                return response
        return await self._gateway.call(
            type_, request, answer, repeatable=repeatable, key=key, timeout_ms=timeout_ms
        )

    async def _register_here(
        self, request: native_pb2.RegisterRequest, timeout_ms: int
    ) -> native_pb2.RegisterResponse | None:
        """Return the response if the registration succeeds on this node; otherwise None."""
        if len(request.registrations) != 1 or request.registrations[0].instance.checks:
            return None
        server, loop = self._server, asyncio.get_running_loop()
        reply = _AwaitedReply(loop.create_future())
        waiter = SingleRegisterReply(reply, 0, request.tell_before)
        try:
            ends = server.session_end_refused()
            server.registry.leases.register(request, waiter, ends, server.now_ms())
        except SsGovernError:
            # The gateway finds the primary and retries, or raises the same error.
            return None
        timer = loop.call_later(timeout_ms / 1000.0, reply.expire)
        try:
            response = native_pb2.RegisterResponse.FromString(await reply.body)
        finally:
            timer.cancel()
        return None if response.results[0].HasField("error") else response
