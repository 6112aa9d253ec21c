"""Lets Seata's clients find the port through the Nacos, Eureka and Consul ports.

A client maps its service group to a cluster name, looks that up, and connects to every address.
"""

from __future__ import annotations

import logging
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from typing import NamedTuple

from ssgovern.errors import SsGovernError
from ssgovern.model import DEFAULT_GROUP, ServiceKey
from ssgovern.model.hosts import Address, is_any, is_loopback, parse_address
from ssgovern.protocols.seata.settings import SeataSettings
from ssgovern.sdk.client.registry import Registry
from ssgovern.server.api.foreign.context import ProtocolContext
from ssgovern.server.api.foreign.derived import DerivedContent, DerivedItem
from ssgovern.server.service.registry import RegistryService

_logger = logging.getLogger("ssgovern.node")

_MAPPING = "service.vgroupMapping."
_LEAVE_S = 1.0


class SeataCluster:
    """The cluster name of this node's Seata port; empty if the port is off."""

    def __init__(self, _registry: RegistryService) -> None:
        self.name = ""


class _Mapping(NamedTuple):
    cluster: str

    async def read(self) -> DerivedContent:
        return DerivedContent("text", self.cluster.encode(), 0)

    def close(self) -> None:
        """The mapping never changes, so it follows nothing."""


class GroupMappings:
    """Maps every service group to this cluster. Implements `DerivedItems`."""

    def __init__(self, context: ProtocolContext) -> None:
        self._backend = context.backend

    def open(self, key: ServiceKey, on_change: Callable[[], None]) -> DerivedItem | None:
        """Return the item `service.vgroupMapping.GROUP`."""
        if not key.service.startswith(_MAPPING):
            return None
        cluster: SeataCluster = self._backend.services["seata"]
        return _Mapping(cluster.name) if cluster.name else None


def advertised(settings: SeataSettings, node_address: str) -> Address | None:
    """Return the address at which clients reach the port, if the settings tell."""
    if settings.advertise:
        return parse_address(settings.advertise)
    hosts = sorted(settings.hosts, key=is_loopback)
    if not any(map(is_any, hosts)):
        return Address(hosts[0], settings.port)
    host = parse_address(node_address).host
    return None if is_any(host) or is_loopback(host) else Address(host, settings.port)


@asynccontextmanager
async def registered(
    registry: Registry, settings: SeataSettings, address: Address | None
) -> AsyncIterator[None]:
    """Register the port under the names that clients look up, during the block."""
    if address is None:
        _logger.warning(
            "Seata clients cannot look up this node in a registry: set seata.advertise to the"
            " host:port at which they reach it"
        )
        yield
        return
    names = (
        (settings.group, settings.service),
        (DEFAULT_GROUP, settings.service),
        (DEFAULT_GROUP, settings.cluster),
    )
    registrations = [
        await registry.register(
            service,
            group=group,
            host=address.host,
            port=address.port,
            # Nacos clients select the zone, and Consul clients this tag.
            zone=settings.cluster,
            metadata={"tags": "services"},
            wait=False,
        )
        for group, service in dict.fromkeys(names)
    ]
    yield
    try:
        for registration in registrations:
            await registration.deregister(timeout=_LEAVE_S)
    except SsGovernError as error:
        _logger.info("this node's Seata port stays registered until its session ends: %s", error)
