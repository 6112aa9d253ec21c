"""Runs the import and the export: reads both sides, and writes the difference.

Invariant: a direction removes nothing in a round in which it could not read both sides.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import NoReturn

from ssgovern.bridges.kubernetes.api import KubeApi, KubeRefusedError, WatchedList
from ssgovern.bridges.kubernetes.exporting import Exporter, ObjectChange
from ssgovern.bridges.kubernetes.importing import ImportMirror, Imports
from ssgovern.bridges.kubernetes.objects import (
    IMPORT,
    PODS,
    SERVICE,
    SERVICES,
    SLICES,
    KubeObject,
    ObjectKind,
    annotation_of,
    origin_of,
)
from ssgovern.bridges.migrate.bridge import Bridge, is_outage
from ssgovern.bridges.migrate.copies import SideInstance
from ssgovern.bridges.migrate.progress import BridgeProgress
from ssgovern.bridges.migrate.sides.ours import OurSide
from ssgovern.bridges.migrate.sides.side import FAILURES, NameFilter, for_each
from ssgovern.sdk.client.registrations.registrar import InstanceRef
from ssgovern.sdk.client.registrations.registration import checked

_OUTAGE_TTLS = 8
"""Pods keep running while the API server is upgraded, so copies outlast that by so many leases."""
_ACTIONS = {"POST": "add", "PATCH": "change", "DELETE": "remove"}


class WatchedLists(dict[tuple[ObjectKind, str], WatchedList]):
    """The lists by kind and namespace. Both directions share them."""

    def __init__(self, api: KubeApi) -> None:
        super().__init__()
        self.api = api

    def __missing__(self, key: tuple[ObjectKind, str]) -> WatchedList:
        return self.setdefault(key, WatchedList(self.api, *key))

    def to_import(self, namespaces: Sequence[str]) -> dict[str, list[WatchedList]]:
        """Return the Services, slices and pods of each namespace, or of the context's."""
        return {
            namespace: [self[kind, namespace] for kind in (SERVICES, SLICES, PODS)]
            for namespace in namespaces or [self.api.access.namespace]
        }


class _Problems:
    """Reports the problems that each round finds anew."""

    def __init__(self, progress: BridgeProgress) -> None:
        self._progress = progress
        self._known: set[str] = set()

    def replace(self, found: Mapping[str, str]) -> None:
        for subject in self._known - found.keys():
            self._progress.solved((self, subject))
        for subject, text in found.items():
            self._progress.problem((self, subject), text)
        self._known = set(found)


class _EveryService(NameFilter):
    """All services that the token may read. It has no pattern that a narrow token must cover."""

    def __call__(self, name: str) -> bool:
        return True


EVERY_SERVICE = _EveryService(())


class KubeSource:
    """The labelled Services of some namespaces, as the source of a bridge."""

    title = "Kubernetes"

    def __init__(
        self, lists: Mapping[str, list[WatchedList]], mirror: ImportMirror, progress: BridgeProgress
    ) -> None:
        self._lists = lists
        self._mirror = mirror
        self._progress, self._problems = progress, _Problems(progress)
        self._empty: set[str] = set()
        self.read_at_s = asyncio.get_running_loop().time()
        """When Kubernetes was last read, or else when the sync started."""

    async def read(self, wanted: NameFilter) -> list[SideInstance]:
        """Return the instances of the wanted services."""
        found = Imports()
        for namespace, lists in self._lists.items():
            found.add_namespace(namespace, *(watched.current() for watched in lists))
        # Kubernetes lists a namespace that does not exist as an empty one.
        for namespace in sorted(found.empty - self._empty):
            self._progress.note(
                f"no Service in the namespace {namespace} has the label {IMPORT}=true;"
                " label one, or check --import-from"
            )
        self._empty, self.read_at_s = found.empty, asyncio.get_running_loop().time()
        self._mirror.unclear = found.unclear
        self._problems.replace(found.unclear | found.skipped)
        return [instance for instance in found.instances if wanted(instance.service)]


class PersistentSide(OurSide):
    """ss-govern as the target of copies that become unhealthy, but stay, when their lease ends.

    They keep their marks in that way, and callers can still fall back on them.
    """

    async def read_one(self, service: str) -> list[SideInstance]:
        """Return a service's instances. Unlike `read`, raise if the token may not see them."""
        registry = await self._cluster_client.registry(self._namespace)
        found = await registry.get(service, group=self._group)
        return [SideInstance(service, instance) for instance in found]

    async def put(self, copy: SideInstance, previous: SideInstance | None) -> bool:
        """Register a copy."""
        if previous is not None and previous.original_id != copy.original_id:
            # Another pod has the address now, and must not inherit an operator's marks.
            await self.remove(previous)
            previous = None
        instance = checked(replace(copy.instance, ephemeral=False))
        await self._register(copy, instance, self._lease_after(copy, previous))
        return True

    async def remove(self, copy: SideInstance) -> None:
        """Deregister a copy."""
        await self._registrar.deregister(InstanceRef(self._key(copy), copy.instance.id))

    def _owner(self, copy: SideInstance) -> tuple[str, ...]:
        # Marks belong to a lease, and the next pod at this address must not inherit them.
        return (*super()._owner(copy), copy.original_id)


async def keep_healthy(bridge: Bridge, ttl_s: float) -> NoReturn:
    """Renew the imported copies until cancelled, unless Kubernetes stays unreadable for long."""
    [direction] = bridge.directions
    assert isinstance(direction.source, KubeSource), "only the import has leases"
    while True:
        if asyncio.get_running_loop().time() - direction.source.read_at_s < _OUTAGE_TTLS * ttl_s:
            await bridge.renew(direction)
        await asyncio.sleep(ttl_s / 8)


class Export:
    """Keeps the exported objects of one Kubernetes namespace up to date."""

    def __init__(
        self,
        lists: WatchedLists,
        namespace: str | None,
        exporter: Exporter,
        ours: PersistentSide,
        progress: BridgeProgress,
        *,
        is_dry: bool,
    ) -> None:
        self._api, self._exporter, self._ours = lists.api, exporter, ours
        self._namespace = namespace or lists.api.access.namespace
        self._lists = {kind: lists[kind, self._namespace] for kind in exporter.kinds}
        self._progress, self._problems, self._is_dry = progress, _Problems(progress), is_dry

    async def step(self, *, must_read: bool = False, is_first: bool = False) -> None:
        """Compare both sides once, and write the difference. The options are `Bridge.step`'s."""
        try:
            ours = await self._read_ours()
            plan = self._exporter.plan(ours, self._found())

            async def apply(name: str) -> None:
                try:
                    await self._apply(plan.changes[name])
                except KubeRefusedError as error:
                    if must_read or not error.is_outdated:
                        plan.problems[f"/{name}"] = f"cannot export {name}: {error}"

            await for_each([name for name, changes in plan.changes.items() if changes], apply)
        except FAILURES as error:
            if must_read or (is_first and not is_outage(error)):
                raise
            self._progress.problem("export", f"the exported objects stay as they are: {error}")
        else:
            self._progress.solved("export", "the export goes on")
            self._problems.replace(plan.problems)

    def _found(self) -> dict[ObjectKind, Mapping[str, KubeObject]]:
        return {kind: watched.current() for kind, watched in self._lists.items()}

    async def _read_ours(self) -> list[SideInstance]:
        exporter = self._exporter
        ours = await self._ours.read(NameFilter(tuple(exporter.ports)))
        # A list omits what the token may not read, so ask by name before endpoints are deleted.
        with_endpoints = self._found()[exporter.kinds[-1]].values()
        vanished = {
            annotation_of(resource, SERVICE)
            for resource in with_endpoints
            if exporter.owns(resource)
        }
        for service in sorted(vanished - {instance.service for instance in ours} - {""}):
            if exporter.port_of(service) is not None:
                ours += await self._ours.read_one(service)
        return [instance for instance in ours if instance.origin != origin_of(exporter.name)]

    async def _apply(self, changes: Sequence[ObjectChange]) -> None:
        for method, kind, name, body in changes:
            if not self._is_dry:
                path = kind.path(self._namespace, *(() if method == "POST" else (name,)))
                await self._api.send(method, path, body)
            fields = {"kind": kind.name, "name": name}
            self._progress.change(_ACTIONS[method], "Kubernetes", fields, self._namespace)
