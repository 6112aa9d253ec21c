"""A collector's copy of the addresses and versions in the registry.

Agents send no version, and their trace header is not OpenTelemetry's. So only the registry knows
an instance's version, and the callee of a call between an agent's service and any other.

While no node answers, the last copy stays in use.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Iterable, Mapping
from contextlib import suppress
from typing import NamedTuple

from ssgovern.collector.skywalking import limits
from ssgovern.errors import SsGovernError
from ssgovern.model import ServiceKey, instance_id
from ssgovern.model.instance import version_of
from ssgovern.sdk.client.capability import in_namespace
from ssgovern.sdk.client.registry import Registry

log = logging.getLogger("ssgovern.telemetry")

_LOOPBACK = ("localhost", "127.0.0.1", "::1")


class RegisteredPlace(NamedTuple):
    """Where one instance runs."""

    host: str
    port: int
    version: str


class NamespaceIndex:
    """The instances of one namespace, by address. Immutable, so any thread may read it."""

    def __init__(self, listed: Mapping[ServiceKey, tuple[int, list[RegisteredPlace]]]) -> None:
        self.listed = listed
        """Each service's revision and instances."""
        self._services: dict[str, str] = {}
        self._versions: dict[tuple[str, str], set[str]] = {}
        for key, (_, places) in listed.items():
            for host, port, version in places:
                self._versions.setdefault((key.service, _canonical(host)), set()).add(version)
                for name in _LOOPBACK if host in _LOOPBACK else (host,):
                    # `ingest.conventions` leaves the default ports out of an address.
                    address = (name if port in (80, 443) else instance_id(name, port)).lower()
                    if self._services.setdefault(address, key.service) != key.service:
                        self._services[address] = ""

    def service_at(self, address: str) -> str:
        """Return the service at an address; empty if there is none, or more than one."""
        return self._services.get(address.lower(), "")

    def version_of(self, service: str, hosts: Iterable[str]) -> str:
        """Return the version of a service's instances on these hosts; empty unless they agree."""
        found = {
            version
            for host in filter(None, hosts)
            for version in self._versions.get((service, _canonical(host)), ())
        }
        return found.pop() if len(found) == 1 else ""


def _canonical(host: str) -> str:
    return "localhost" if host in _LOOPBACK else host.lower()


_EMPTY = NamespaceIndex({})


class RegistryCopy:
    """Keeps an index of each namespace that was asked for. `run` must be running."""

    def __init__(self, registry: Registry) -> None:
        self._registry = registry
        self._indexes: dict[str, NamespaceIndex] = {}
        self._wanted: set[str] = set()
        self._wanted_s: dict[str, float] = {}
        self._is_due = asyncio.Event()
        self._is_read = asyncio.Event()
        self._last_failure = ""

    def index(self, namespace: str) -> NamespaceIndex:
        """Return a namespace's index, which is empty at first. Any thread may call this."""
        if len(self._wanted) < limits.NAMESPACES_MAX:
            self._wanted.add(namespace)
        return self._indexes.get(namespace, _EMPTY)

    def service_at(self, namespace: str, address: str) -> str:
        """Return the only service that is registered at an address. Any thread may call this."""
        return self.index(namespace).service_at(address)

    async def prepare(self, namespaces: Iterable[str]) -> None:
        """Wait for a short time if one of these namespaces is asked for the first time."""
        new = [
            namespace
            for namespace in namespaces
            if self.index(namespace) is _EMPTY and namespace not in self._wanted_s
        ]
        if new and len(self._wanted_s) < limits.NAMESPACES_MAX:
            self._is_due.set()
            self._is_read.clear()
            with suppress(TimeoutError):
                async with asyncio.timeout(limits.REGISTRY_WAIT_MS / 1000.0):
                    await self._is_read.wait()

    async def run(self) -> None:
        """Read the changes of the wanted namespaces regularly, until cancelled."""
        while True:
            self._is_due.clear()
            self._choose(asyncio.get_running_loop().time())
            for namespace in self._wanted_s:
                try:
                    self._indexes[namespace] = await self._read(namespace)
                    self._last_failure = ""
                except SsGovernError as error:
                    if error.code.name != self._last_failure:
                        self._last_failure = error.code.name
                        log.warning("cannot read the instances in %s: %s", namespace, error)
            if not self._is_due.is_set():
                self._is_read.set()
            with suppress(TimeoutError):
                async with asyncio.timeout(limits.REGISTRY_MS / 1000.0):
                    await self._is_due.wait()

    def _choose(self, now_s: float) -> None:
        since_s = now_s - limits.NAMESPACE_IDLE_MS / 1000.0
        kept = {name: at_s for name, at_s in self._wanted_s.items() if at_s > since_s}
        while self._wanted:
            if (name := self._wanted.pop()) in kept or len(kept) < limits.NAMESPACES_MAX:
                kept[name] = now_s
        self._wanted_s = kept
        self._indexes = {name: index for name, index in self._indexes.items() if name in kept}

    async def _read(self, namespace: str) -> NamespaceIndex:
        registry = in_namespace(self._registry, namespace)
        last, listed = self._indexes.get(namespace, _EMPTY), {}
        for service in await registry.services():
            known = last.listed.get(service.key)
            if known is None or known[0] != service.revision:
                instances = await registry.get(service.service, group=service.group)
                known = (
                    service.revision,
                    [
                        RegisteredPlace(instance.host, instance.port, version_of(instance))
                        for instance in instances
                    ],
                )
            listed[service.key] = known
        return last if listed == last.listed else NamespaceIndex(listed)
