"""Keeps track of the available collectors and of a service's settings for telemetry reports.

This code runs on the event loop of a governor's client. The thread that sends the reports reads the
results as attributes, which are replaced and never mutated. They stay readable after the client is
closed, for the last report.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import threading
from collections.abc import Mapping
from dataclasses import replace

from ssgovern.errors import ClosedError, InvalidArgumentError, SsGovernError
from ssgovern.model import DEFAULT_GROUP
from ssgovern.model.topics import Usage
from ssgovern.sdk.client.capability import CapabilityClient
from ssgovern.sdk.client.connections.addresses import parse_addresses
from ssgovern.sdk.client.connections.credentials import Credential
from ssgovern.sdk.client.registry import Registry
from ssgovern.sdk.configuration.configuration import item_source
from ssgovern.sdk.configuration.item_follower import ItemFollower
from ssgovern.sdk.configuration.value_reader import Reader
from ssgovern.sdk.configuration.values import ConfigVersion
from ssgovern.sdk.telemetry.collectors import find_collectors
from ssgovern.sdk.telemetry.http_sender import CollectorEndpoint
from ssgovern.sdk.telemetry.settings import (
    NAMESPACE_ITEM,
    SettingChanges,
    item_of,
    read_settings,
)

_logger = logging.getLogger("ssgovern.reporter")

_ASK_S = 10.0
_CONNECT_S = 2.0
_REFRESH_S_MIN, _REFRESH_S_MAX = 0.5, 30.0
_REOPEN_S = 60.0


class CollectorFinder:
    """Tracks the available collectors, and the endpoints at which this client reaches them."""

    def __init__(self) -> None:
        self.endpoints: tuple[CollectorEndpoint, ...] = ()
        self.down: tuple[CollectorEndpoint, ...] = ()
        """The collectors that were down at the last refresh. They may have restarted since."""
        self.local_host = ""
        """The address from which this process reaches its node."""
        self.cluster_id = b""
        self.has_asked = threading.Event()
        self.is_doubted = False
        """Set by the reporter when a collector failed, to refresh the list sooner."""
        self._credential: Credential | None = None

    def with_present_token(self, endpoint: CollectorEndpoint) -> CollectorEndpoint:
        """Return an endpoint with the client's token, which may be newer than the list."""
        credential = self._credential
        return endpoint if credential is None else replace(endpoint, token=credential.token)

    async def run(self, registry: Registry) -> None:
        """Refresh the list until cancelled. While no node answers, the last list stays."""
        pause_s = _REFRESH_S_MIN
        while True:
            self.is_doubted = False
            try:
                await self.refresh(registry)
            except ClosedError:
                return
            except SsGovernError as error:
                _logger.debug("cannot look for collectors: %s", error)
            finally:
                self.has_asked.set()
            if self.endpoints:
                pause_s = _REFRESH_S_MIN
                for _ in range(int(_REFRESH_S_MAX / 2.0)):
                    await asyncio.sleep(2.0)
                    if self.is_doubted:
                        break
            else:
                await asyncio.sleep(pause_s)
                pause_s = min(1.5 * pause_s, _REFRESH_S_MAX)

    async def refresh(self, registry: Registry) -> None:
        """Ask a node once. Raises SsGovernError."""
        client = registry.capability("telemetry")
        self._credential = client.credential
        local_host = await client.local_host(timeout=_ASK_S)
        self.local_host = self.local_host or local_host
        self.cluster_id = client.watches.cluster_id()
        found = await find_collectors(client, timeout=_ASK_S)
        up: list[CollectorEndpoint] = []
        down: list[CollectorEndpoint] = []
        for collector in found:
            host = collector.host
            if collector.is_at_node:
                [(host, _)] = parse_addresses(registry.connection.address)
            # Programs in other containers reach only the collector's own port.
            is_mapped = collector.mapped_port and await _accepts(host, collector.mapped_port)
            port = collector.mapped_port if is_mapped else collector.port
            trust = None if client.tls is None else client.tls.trust(host, port)
            endpoint = CollectorEndpoint(collector.id, host, port, trust, client.credential.token)
            (up if collector.is_available else down).append(endpoint)
        self.endpoints, self.down = tuple(up), tuple(down)


async def _accepts(host: str, port: int) -> bool:
    connecting = asyncio.get_running_loop().create_connection(asyncio.Protocol, host, port)
    try:
        transport, _ = await asyncio.wait_for(connecting, _CONNECT_S)
    except OSError, OverflowError:
        return False
    transport.close()
    return True


def read_item(name: str, version: ConfigVersion) -> SettingChanges:
    """Return the settings in a configuration item. Raises InvalidArgumentError."""
    given: object = Reader[object](None).read(name, version)
    if not isinstance(given, dict):
        raise InvalidArgumentError("publish it with the type properties")
    return read_settings({str(key): value for key, value in given.items()})


class SettingsFeed:
    """The settings that the configuration centre holds for a namespace and for one service."""

    def __init__(self, service: str, labels: Mapping[str, str]) -> None:
        """`labels` describe this program. They decide whether it receives a trial version."""
        self.service = service
        self.changes: SettingChanges = {}
        self._labels = labels
        self._read: dict[str, SettingChanges] = {NAMESPACE_ITEM: {}, item_of(service): {}}
        self._usage: dict[str, Usage] = {}

    async def run(self, registry: Registry) -> None:
        """Follow the settings until cancelled.

        If the node refuses the subscription, keep retrying, because the client may be granted the
        right later.
        """
        while True:
            try:
                await self._follow(registry)
            except ClosedError:
                return
            except SsGovernError as error:
                _logger.debug("cannot subscribe to the report settings: %s", error)
            await asyncio.sleep(_REOPEN_S)

    async def _follow(self, registry: Registry) -> None:
        client, failed = CapabilityClient("config", registry), asyncio.Event()
        follower = ItemFollower(
            item_source(client, DEFAULT_GROUP, self._labels),
            [client.topic(client.key(name)) for name in self._read],
            self.on_versions,
            lambda _reason: failed.set(),
            lambda name: self._usage.get(name, Usage(0, "")),
        )
        await follower.open(_REOPEN_S)
        with contextlib.closing(follower):
            self.on_versions({name: follower.versions.get(name) for name in self._read})
            follower.report(self._read)
            await failed.wait()

    def on_versions(self, versions: Mapping[str, ConfigVersion | None]) -> None:
        """Apply new versions. If a version is invalid, its item's last settings stay in force."""
        for name, version in versions.items():
            if version is None:
                self._read[name] = {}
                self._usage.pop(name, None)
                continue
            try:
                self._read[name] = read_item(name, version)
                self._usage[name] = Usage(version.version, "")
            except InvalidArgumentError as error:
                fault = f"version {version.version} is ignored: {error.message}"
                _logger.error("%s: %s", name, fault)
                self._usage[name] = Usage(self._usage.get(name, Usage(0, "")).version, fault)
        self.changes = {key: value for read in self._read.values() for key, value in read.items()}
