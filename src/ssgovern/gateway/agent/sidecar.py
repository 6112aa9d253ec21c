"""The layouts beside a program, for Envoy and for gRPC. Each learns a name from its first call."""

from __future__ import annotations

import asyncio
from collections.abc import Collection
from contextlib import suppress
from pathlib import Path

import httptools

from ssgovern.gateway.agent.proxy_driver import Composition, ProxyDriver
from ssgovern.gateway.agent.sidecar_resources import (
    InboundPort,
    inbound_resources,
    outbound_resources,
)
from ssgovern.gateway.compiling.compiler import grpc_listener
from ssgovern.gateway.xds.resources import keyed
from ssgovern.sdk.calls.names import parse_name
from ssgovern.sdk.calls.outside import has_own
from ssgovern.sdk.calls.subscriptions.follower import FIRST_LIST_OF_HOST_S, FIRST_LIST_S
from ssgovern.sdk.rules.language.model import RuleSet

NAMES_MAX = 2_000
"""Beyond this, the oldest name is forgotten, and learned again by its next call."""
_NAME_CHARS_MAX = 253
_APPLY_S = 30.0


class _Unprepared:
    """A layout whose own rules need nothing."""

    is_prepared = True

    def prepare(self, rules: RuleSet, in_force: RuleSet) -> Collection[str]:
        """Return no services."""
        return ()


class GrpcLayout(_Unprepared):
    """A listener and a route table for each service that the program has dialled."""

    def compose(self, steering: ProxyDriver) -> Composition:
        """Return them."""
        tables = [
            {"name": name, "virtual_hosts": [{**callee.host, "domains": ["*"]}]}
            for name, callee in steering.callees.items()
        ]
        return Composition(keyed(listeners=map(grpc_listener, steering.callees), routes=tables))


class SidecarLayout(_Unprepared):
    """Envoy's listeners, with routes for the names that the program has called."""

    def __init__(self, port: int, inbound: InboundPort | None, learning_socket: Path) -> None:
        self._port = port
        self._inbound = inbound
        self._socket = learning_socket
        self._names: dict[str, bool] = {}
        """Oldest first, with whether calls may pass while the name is not known as a service."""
        self._services: set[str] = set()
        """Once a service, always one: a call to it must fail rather than go to a host."""

    def compose(self, steering: ProxyDriver) -> Composition:
        """Return the resources of both directions."""
        for name in steering.callees.keys() - self._services:
            if _is_service(steering, name):
                self._services.add(name)
        services = {name: steering.callees[name].host for name in sorted(self._services)}
        aliases = {name.replace("_", "-"): name for name in services if "." not in name}
        aliases = {alias: name for alias, name in aliases.items() if alias not in services}
        known = services.keys() | aliases.keys()
        outside = [name for name, passes in self._names.items() if passes and name not in known]
        filters = steering.compiler.http_filters()
        resources = {
            **outbound_resources(self._port, self._socket, filters, services, aliases, outside),
            **keyed(filters=steering.compiler.extensions().values()),
        }
        if self._inbound is not None:
            resources.update(inbound_resources(self._inbound, filters, steering.guard))
        return Composition(resources)

    async def learn(self, steering: ProxyDriver, name: str) -> bool:
        """Give Envoy a name's routes. Return False if no node says whether it is a service."""
        if name not in self._names and len(self._names) >= NAMES_MAX:
            oldest = min(self._names, key=self._services.__contains__)
            del self._names[oldest]
            self._services.discard(oldest)
            steering.unfollow(oldest)
        self._names.setdefault(name, False)
        called = parse_name(name)
        is_label = called.form == "label"
        if called.service:
            steering.follow(name, "callee" if is_label else "host")
        await _answered(steering, name, FIRST_LIST_OF_HOST_S)
        may_be_service = is_label or steering.is_listed(name)
        if may_be_service and not await _answered(
            steering, name, FIRST_LIST_S - FIRST_LIST_OF_HOST_S
        ):
            return False
        if is_label and "-" in name and not _is_service(steering, name):
            # Envoy and Java reject a URL with `_` in its host.
            await self.learn(steering, name.replace("-", "_"))
        if name not in self._names:
            return False
        self._names[name] = True
        steering.recompose()
        await steering.wait_applied()
        return True

    async def serve_learning(self, steering: ProxyDriver) -> asyncio.Server:
        """Listen for the first calls that Envoy hands over."""

        async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            try:
                request = await _FirstCall().read(reader)
                writer.write(await self._answer(steering, request))
                await writer.drain()
            except OSError, httptools.HttpParserError:
                pass  # Envoy answers its client with 503.
            finally:
                writer.close()

        return await asyncio.start_unix_server(serve, self._socket, backlog=1024)

    async def _answer(self, steering: ProxyDriver, request: _FirstCall) -> bytes:
        name = request.host.decode("ascii", "replace").lower().removesuffix(":80")
        if len(name) > _NAME_CHARS_MAX:
            return _response(b"400 Bad Request", b"The host name is too long.\n")
        with suppress(TimeoutError):
            async with asyncio.timeout(_APPLY_S):
                if await self.learn(steering, name):
                    location = b"location: http://%b%b\r\n" % (request.host, request.target)
                    return _response(b"307 Temporary Redirect", b"", location)
        body = f"ss-govern: no node has answered whether {name} is a service.\n"
        return _response(b"503 Service Unavailable", body.encode())


def _is_service(steering: ProxyDriver, name: str) -> bool:
    state = steering.state_of(name)
    return state is not None and bool(state.listed or has_own(state.rules))


async def _answered(steering: ProxyDriver, name: str, timeout_s: float) -> bool:
    with suppress(TimeoutError):
        async with asyncio.timeout(timeout_s):
            await steering.wait_for(lambda: steering.is_answered(name))
    return steering.is_answered(name)


class _FirstCall:
    """The target and host of a request. Envoy follows a redirect only after the whole body."""

    def __init__(self) -> None:
        self.host = self.target = b""
        self._is_complete = False

    async def read(self, reader: asyncio.StreamReader) -> _FirstCall:
        parser = httptools.HttpRequestParser(self)
        with suppress(httptools.HttpParserUpgrade):
            while not self._is_complete:
                if not (received := await reader.read(1 << 16)):
                    raise ConnectionResetError
                parser.feed_data(received)
        return self

    def on_url(self, part: bytes) -> None:
        self.target += part

    def on_header(self, name: bytes, value: bytes) -> None:
        if name.lower() == b"host":
            self.host = value

    def on_message_complete(self) -> None:
        self._is_complete = True


def _response(status: bytes, body: bytes, headers: bytes = b"") -> bytes:
    head = b"HTTP/1.1 %b\r\n%bconnection: close\r\ncontent-length: %d\r\n\r\n"
    return head % (status, headers, len(body)) + body
