"""Reads every server of a Nacos, and compares each with the matching part of our cluster.

It reads everything afresh, so it does not depend on what a bridge believes that it has written.
"""

from __future__ import annotations

import hashlib
from collections import defaultdict
from dataclasses import replace
from typing import NamedTuple

from ssgovern.bridges.migrate.check.differences import Facts, Inventory, differences
from ssgovern.bridges.migrate.check.report import Observation
from ssgovern.bridges.migrate.copies import SideInstance, copy_of, is_portless, metadata_for_export
from ssgovern.bridges.migrate.nacos import namespaces, records, translation
from ssgovern.bridges.migrate.nacos.api_versions import NacosRoute
from ssgovern.bridges.migrate.nacos.client import OldNacosClient
from ssgovern.bridges.migrate.nacos.left_behind import is_reserved, our_keys, our_namespaces
from ssgovern.bridges.migrate.nacos.members import NacosMembers
from ssgovern.bridges.migrate.nacos.our_items import OurItems
from ssgovern.bridges.migrate.nacos.reader import NacosReader
from ssgovern.bridges.migrate.nacos.values import (
    LITERAL_PUBLIC,
    ItemState,
    LeftBehind,
    NacosKey,
    NacosNamespace,
    NacosService,
    ServiceDetail,
    shown,
)
from ssgovern.bridges.migrate.sides.shapes import object_in, objects_in, pairs_in
from ssgovern.bridges.migrate.sides.side import OldRegistryDownError, OldRegistryError, for_each
from ssgovern.cli.doctor.visit import namespaces_of
from ssgovern.errors import InvalidArgumentError
from ssgovern.model import Instance, ServiceKey
from ssgovern.model.copies import origin_of
from ssgovern.protocols.nacos.names import PUBLIC, NacosNames
from ssgovern.protocols.nacos.service_settings import ServiceSettings, service_of
from ssgovern.server.api.cluster_client import ClusterClient

_REFUSED = (
    "it rejects the login to Nacos, or is no Nacos port; run `ss-govern migrate import-users`"
)


class ServerSnapshot(NamedTuple):
    """One server, and the services that it lists."""

    client: OldNacosClient
    services: list[NacosService]


class NacosSnapshot(NamedTuple):
    """Everything that Nacos lists. Its servers have one database of namespaces and items."""

    ids: list[str]
    """The namespaces that were read: Nacos's, and in a comparison also ours."""
    created: list[NacosNamespace]
    items: dict[NacosKey, ItemState]
    left_behind: list[LeftBehind]
    servers: list[ServerSnapshot]
    gaps: list[Observation]

    @property
    def services(self) -> list[NacosService]:
        """Each service, as the server with most of its instances lists it."""
        listed = (service for server in self.servers for service in server.services)
        return list(
            {
                service.key: service
                for service in sorted(listed, key=lambda service: len(service.hosts))
            }.values()
        )


async def take_snapshot(
    client: OldNacosClient, cluster: ClusterClient | None, names: NacosNames
) -> NacosSnapshot:
    """Read everything with a connected client. Raises OldRegistryError or SsGovernError."""
    members, asked = NacosMembers(client), dict[str, None]()
    await members.refresh()
    servers = list(members.reached.values()) or [client]
    created = await namespaces.created_namespaces(client)
    tenants, left = await namespaces.namespaces_with_items(client)
    ids = {PUBLIC, *(namespace.id for namespace in created), *tenants} - {LITERAL_PUBLIC}
    for server in servers:
        ids.update(await namespaces.namespaces_with_services(server, asked))
    if cluster is not None:
        ids |= {*await namespaces_of(await cluster.registry())} - {names.public}

    async def read(server: OldNacosClient) -> ServerSnapshot:
        return ServerSnapshot(server, await NacosReader(server).services(sorted(ids)))

    # Instances last, because they change most often.
    items = await NacosReader(client).items(sorted({*ids, *tenants}))
    gaps = [Observation("unchecked", "members", "Nacos", gap, "") for gap in members.gaps or ()]
    return NacosSnapshot(sorted(ids), created, items, left, await for_each(servers, read), gaps)


async def find_differences(
    nacos: NacosSnapshot, cluster: ClusterClient, names: NacosNames, our_port: OldNacosClient | None
) -> list[Observation]:
    """Compare each server with our side. A difference at only some of them names those."""
    ours = await _read_ours(nacos, cluster, names)
    shared = {("namespace", namespace.id): Facts({}) for namespace in nacos.created}
    for key, theirs in our_keys(nacos.items, names, are_items=True)[0].items():
        shared["item", shown(key)] = _of_item(nacos.items[theirs])
    places: defaultdict[Observation, list[str]] = defaultdict(list)
    for server, listed in nacos.servers:
        old, services = Inventory([], dict(shared)), {service.key: service for service in listed}
        for key, theirs in our_keys(services, names)[0].items():
            _, hosts, detail = services[theirs]
            old.instances += [
                SideInstance(shown(key), instance) for instance, _ in hosts if instance.port
            ]
            old.others["service", shown(key)] = _of_service(detail)
        for kind, name in [*old.others, *ours.others]:
            for side in (old, ours) if kind == "service" else ():
                side.others.setdefault((kind, name), _of_service(ServiceDetail()))
        stale = await _stale_items(server, nacos.items) if nacos.servers[1:] else []
        for observation in (*differences("Nacos", old, ours, _as_copied), *stale):
            places[observation].append(server.http.servers[0].authority)
    found = [] if our_port is None else await _answer_differences(nacos, our_port)
    for observation, at in places.items():
        where = "" if len(at) == len(nacos.servers) else f" (compared with {', '.join(at)})"
        found.append(observation._replace(problem=observation.problem + where))
    return [*nacos.gaps, *found]


def _as_copied(ours: SideInstance) -> Instance:
    zone = translation.nacos_cluster(copy_of(ours, "ss-govern"))
    metadata = metadata_for_export(ours.instance)
    return replace(ours.instance, zone="" if zone == "DEFAULT" else zone, metadata=metadata)


async def _read_ours(nacos: NacosSnapshot, cluster: ClusterClient, names: NacosNames) -> Inventory:
    ours, items = Inventory(), OurItems(cluster, names, "")

    async def read_service(key: ServiceKey) -> None:
        found = await (await cluster.registry(key.namespace)).get(key.service, group=key.group)
        ours.instances += [
            SideInstance(shown(key), instance) for instance in found if not is_portless(instance)
        ]

    async def read_item(key: ServiceKey) -> None:
        try:
            item = await items.read(key)
        except InvalidArgumentError:
            if service_of(key) is None:
                raise
            # The port also ignores invalid settings.
            return
        if (service := service_of(key)) is not None:
            ours.others["service", shown(service)] = _of_service(records.settings_in(item.state))
        elif item.state is not None:
            why = "secrets are not written back" if item.state.is_secret else ""
            ours.others["item", shown(key)] = _of_item(item.state)._replace(stays_here=why)
            if item.has_own_trial:
                ours.others["trial", shown(key)] = Facts({}, "Nacos selects only by address")

    keys = await items.listing([names.public])
    ids = [key.service for key in keys if records.is_namespace_record(key, names)]
    ours.others |= {("namespace", namespace_id): Facts({}) for namespace_id in ids}
    for place in (valid := our_namespaces([*ids, *nacos.ids], names)):
        listed = [
            service.key for service in await (await cluster.registry(place)).services(group=None)
        ]
        await for_each((key for key in listed if not is_reserved(key, is_item=False)), read_service)
    keys = await items.listing(valid)
    await for_each((key for key in keys if not records.is_namespace_record(key, names)), read_item)
    return ours


def _of_service(settings: ServiceDetail | ServiceSettings) -> Facts:
    # Nacos stores a threshold with single precision.
    values = {"threshold": round(settings.threshold, 5), "metadata": dict(settings.metadata)}
    return Facts({**values, "health checker": sorted(settings.unprobed)})


def _of_item(item: ItemState) -> Facts:
    grey = item.grey and (hashlib.sha256(item.grey.content).digest(), item.grey.addresses)
    values = {"content": (hashlib.sha256(item.content).digest(), item.data_key)}
    texts = {"description": item.description, "application": item.app, "list of tags": item.tags}
    return Facts({**values, **texts, "beta release": grey})


async def _serves(server: OldNacosClient, key: NacosKey, item: ItemState) -> bool:
    """Whether a client gets an item as Nacos has stored it."""
    answer = await server.send(NacosRoute.SERVED_ITEM, key.of_item())
    content = b"" if answer.status == 404 else server.http.checked(answer).body
    if content and server.api.wraps_content:
        fields = pairs_in(object_in(server.http.json_of(answer), "item").get("data"))
        content = fields.get("content", "").encode()
    # Nacos sends a secret encrypted, so only its presence can be compared.
    return (
        bool(content) if item.is_secret else content in (item.content, (item.grey or item).content)
    )


async def _stale_items(
    server: OldNacosClient, items: dict[NacosKey, ItemState]
) -> list[Observation]:
    """Each server answers from its own cache. Over HTTP, it never serves the tenant `public`."""
    keys = [key for key in items if key.namespace != LITERAL_PUBLIC]
    served = await for_each(keys, lambda key: _serves(server, key, items[key]))
    texts = "Nacos serves other content than its database has", "restart that server of Nacos"
    stale = (key for key, is_served in zip(keys, served, strict=True) if not is_served)
    return [Observation("difference", "item-cache", str(key), *texts) for key in stale]


async def _served_hosts(server: OldNacosClient, service: NacosService) -> set[tuple[str, str]]:
    queries, rows = [service.key.of_service()], []
    if server.api.serves_one_cluster:
        # A copy's zone may have been respelled as a cluster of Nacos.
        hosts = (instance for instance, _ in service.hosts)
        kept = (
            instance
            for instance in hosts
            if not origin_of(instance)
            or instance.metadata.get("zone", instance.zone) == instance.zone
        )
        queries = [
            queries[0] | {"clusterName": zone or "DEFAULT"}
            for zone in {instance.zone for instance in kept}
        ]
    for query in queries:
        listed = await server.get(NacosRoute.SERVED_INSTANCES, query)
        rows += objects_in(listed.get("hosts") if isinstance(listed, dict) else listed, "hosts")
    usable = (row for row in rows if row.get("healthy") and row.get("enabled") and row.get("port"))
    return {(str(host.get("ip")), str(host.get("port"))) for host in usable}


async def _answer_differences(nacos: NacosSnapshot, port: OldNacosClient) -> list[Observation]:
    """Ask our Nacos port for each list and item, as a client of this Nacos would."""
    old, services = nacos.servers[0]
    ours = replace(port, api=old.api)

    async def compare(subject: NacosService | NacosKey) -> Observation | None:
        kind, key = ("item", subject) if isinstance(subject, NacosKey) else ("list", subject.key)
        problem = f"our Nacos port answers with another {kind}"
        try:
            if isinstance(subject, NacosKey):
                is_equal = await _serves(ours, subject, nacos.items[subject])
            else:
                is_equal = await _served_hosts(old, subject) == await _served_hosts(ours, subject)
        except OldRegistryError as error:
            is_equal, problem = False, str(error)
        texts = problem, "check nacos.namespace, the user's rights and the other differences"
        return None if is_equal else Observation("difference", f"answer-{kind}", str(key), *texts)

    # One request first, so that a closed port or a rejected login is one error and not thousands.
    try:
        state = object_in(await port.get(NacosRoute.STATE), "state")
        problem = "" if state.get("server") == "ss-govern" else "it is no port of ss-govern"
    except OldRegistryError as error:
        problem = str(error) if isinstance(error, OldRegistryDownError) else _REFUSED
    if problem:
        return [Observation("unchecked", "our-port", "--our-url", problem, "")]
    return [*filter(None, await for_each(services, compare) + await for_each(nacos.items, compare))]
