"""The port for Sentinel's heartbeats, which decides whose figures are read.

A heartbeat has no credentials, and its figures can raise alarms. So it is admitted only from a
listed network, and only if its application is registered at the address that it comes from.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Sequence
from contextlib import aclosing, asynccontextmanager, suppress
from ipaddress import ip_network

from ssgovern.errors import InvalidArgumentError, PermissionDeniedError, SsGovernError
from ssgovern.model import DEFAULT_GROUP, Instance, ServiceKey, check_name
from ssgovern.model.hosts import Address, address_in, folded
from ssgovern.protocols.sentinel import limits
from ssgovern.protocols.sentinel.metric_fetcher import FigureReader, Heartbeat
from ssgovern.protocols.sentinel.settings import SentinelSettings
from ssgovern.server.api.foreign.context import ProtocolContext
from ssgovern.server.api.foreign.http import (
    JSON,
    Dialect,
    Request,
    Response,
    Router,
    parse_pairs,
    text_response,
)
from ssgovern.server.api.http.problems import STATUSES
from ssgovern.server.node.lifecycle import RunContext

_ACCEPTED = Response(200, b'{"success":true,"code":0,"msg":"success"}', JSON)
_BODY_BYTES_MAX = 8 << 10


@asynccontextmanager
async def run(node: RunContext[None, SentinelSettings]) -> AsyncIterator[None]:
    """Accept heartbeats during the block."""
    context, settings, routes = await node.protocol(), node.settings, Router()
    reader = FigureReader(context, node.services["telemetry"])
    context.start(reader.run(), "reading")
    if settings.anonymous_roles:
        reader.warn("sentinel.anonymous_roles has no effect: sentinel.allowed_networks decides")
    heartbeats = HeartbeatHandler(context, settings, reader)
    # Sentinel's transports for Netty and Spring MVC send GET.
    routes.add("GET POST", "/registry/machine", heartbeats.answer)
    dialect = Dialect(routes, body_bytes_max=lambda _method, _path: _BODY_BYTES_MAX)
    async with context.serving_http(settings.host, settings.port, dialect):
        yield


class HeartbeatHandler:
    """Admits heartbeats."""

    def __init__(
        self, context: ProtocolContext, settings: SentinelSettings, reader: FigureReader
    ) -> None:
        self._backend, self._namespaces, self._reader = context.backend, settings.namespaces, reader
        self._refused = context.audit.refused
        self._networks = [ip_network(part) for part in settings.allowed_networks.split(",") if part]

    async def answer(self, request: Request) -> Response:
        """Answer a heartbeat. Sentinel hides a rejection in a file, so the node logs it too."""
        source = address_in(request.address)
        try:
            if source is None or not any(source in network for network in self._networks):
                raise PermissionDeniedError("its address is not in sentinel.allowed_networks")
            fields = request.query | dict(parse_pairs(request.body))
            self._reader.on_heartbeat(await self._admitted(str(source), fields))
        except SsGovernError as error:
            self._refused.note("sentinel", request.address, error.message)
            self._reader.warn(f"a heartbeat of Sentinel from {source} is rejected: {error.message}")
            return text_response(error.message, STATUSES[error.code])
        return _ACCEPTED

    async def _admitted(self, source: str, fields: dict[str, str]) -> Heartbeat:
        application = fields.get("app", "")
        check_name("service", application)
        port, its_ms = (_number(fields, name) for name in ("port", "version"))
        if not 0 < port < 65_536:
            raise InvalidArgumentError(f"{application} names no command port", field="port")
        ahead_ms = its_ms - self._backend.runtime.wall_ms()
        if abs(ahead_ms) > limits.SKEW_MS_MAX:
            raise InvalidArgumentError(f"the clock of {application} is over 5 minutes off: set it")
        async with aclosing(self._candidates(application)) as candidates:
            async for key, instances in candidates:
                if here := await _at(source, fields.get("hostname", ""), instances):
                    registered_ms = max(instance.registered_at_ms for instance in here)
                    return Heartbeat(key, Address(source, port), ahead_ms, registered_ms)
        raise PermissionDeniedError(
            f"{application} has no instance at {source}: compare the addresses"
            f" in `ss-govern get {application}`, and check sentinel.namespace"
        )

    async def _candidates(
        self, application: str
    ) -> AsyncGenerator[tuple[ServiceKey, Sequence[Instance]]]:
        """Yield the services that an application may be, those of the default groups first.

        Figures have no group, so a namesake may not add to those of the default group's service.
        """
        absent = []
        for namespace in self._namespaces:
            registry = await self._backend.cluster_client.registry(namespace)
            for name in dict.fromkeys((application, application.lower())):
                if instances := await registry.get(name, stale_ok=True, timeout=limits.READ_S):
                    yield ServiceKey(namespace, DEFAULT_GROUP, name), instances
                else:
                    absent.append((registry, name))
        for registry, name in absent:
            for service in await registry.services(name, timeout=limits.READ_S):
                if service.service == name:
                    instances = await registry.get(
                        name, group=service.group, stale_ok=True, timeout=limits.READ_S
                    )
                    yield service.key, instances


def _number(fields: dict[str, str], name: str) -> int:
    text = fields.get(name, "")
    if not (text.isascii() and text.isdigit() and len(text) < 19):
        raise InvalidArgumentError(f"the field {name!r} must be a whole number", field=name)
    return int(text)


async def _at(source: str, hostname: str, instances: Sequence[Instance]) -> list[Instance]:
    """Return the instances at an IP address.

    Of the instances that are registered by name, only those named like the sender are looked up.
    """
    if found := [instance for instance in instances if str(address_in(instance.host)) == source]:
        return found
    labels = "localhost", folded(hostname).partition(".")[0]
    named = [
        instance for instance in instances if folded(instance.host).partition(".")[0] in labels
    ]
    for host in dict.fromkeys(instance.host for instance in named):
        with suppress(OSError, UnicodeError):
            async with asyncio.timeout(limits.READ_S):
                rows = await asyncio.get_running_loop().getaddrinfo(host, None)
            if any(row[4][0] == source for row in rows):
                return [instance for instance in named if instance.host == host]
    return []
