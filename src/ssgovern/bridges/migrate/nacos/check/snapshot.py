"""Reads a whole Nacos and the matching part of our cluster, for a comparison.

It shares no state with a bridge, so that it does not repeat a bridge's mistakes.
"""

from __future__ import annotations

import hashlib
import json
import re
from collections.abc import Iterable
from dataclasses import replace
from typing import NamedTuple

from ssgovern.bridges.migrate.check.differences import Facts, Holdings
from ssgovern.bridges.migrate.check.report import Observation
from ssgovern.bridges.migrate.copies import SideInstance, is_portless, metadata_for_export
from ssgovern.bridges.migrate.nacos.client import OldNacosClient
from ssgovern.bridges.migrate.nacos.left_behind import is_reserved, our_keys
from ssgovern.bridges.migrate.nacos.reader import NacosReader, sorted_list
from ssgovern.bridges.migrate.nacos.values import (
    GreyRelease,
    ItemState,
    NacosKey,
    NacosNamespace,
    NacosService,
)
from ssgovern.bridges.migrate.sides.shapes import number_in, object_in, objects_in, pairs_in
from ssgovern.bridges.migrate.sides.side import OldRegistryDownError, OldRegistryError, for_each
from ssgovern.cli.doctor.visit import namespaces_of
from ssgovern.errors import NotFoundError
from ssgovern.model import Instance, ServiceKey
from ssgovern.model.copies import origin_of
from ssgovern.protocols.nacos.names import NAMESPACES_GROUP, PUBLIC, NacosNames
from ssgovern.sdk.client.registry import Registry
from ssgovern.sdk.configuration.values import Audience, ConfigItem
from ssgovern.server.api.cluster_client import ClusterClient

_SETTINGS = re.compile(r"@(.+)/nacos-service\.json")
_ADDRESS = re.compile(r"[\d.]+|[\da-fA-F]*:[\da-fA-F.]*:[\da-fA-F:.]*")
_NOT_IN_CLUSTER = re.compile(r"[^A-Za-z0-9-]")
_LIST_V3 = "/v3/client/ns/instance/list"
_REFUSED = (
    "it rejects the login to Nacos, or is no Nacos port; run `ss-govern migrate import-users`"
)
_NO_SETTINGS = Facts({"threshold": 0.0, "metadata": {}, "health checker": ()})


class NacosSnapshot(NamedTuple):
    """Everything that Nacos lists."""

    ids: list[str]
    """The namespaces that were read: Nacos's, and in a comparison also ours."""
    namespaces: list[NacosNamespace]
    services: list[NacosService]
    items: dict[NacosKey, ItemState]


async def read_nacos(
    server: OldNacosClient, cluster: ClusterClient | None, names: NacosNames
) -> NacosSnapshot:
    """Read everything afresh. Raises OldRegistryError or SsGovernError."""
    reader = NacosReader(server)
    namespaces = await reader.namespaces()
    ids = [each.id for each in namespaces]
    if cluster is not None:
        # Nacos also serves namespaces that it does not list.
        ids += sorted({*await namespaces_of(await cluster.registry())} - {names.public, *ids})
    # Instances last, because they change most often.
    items = await reader.items(ids)
    return NacosSnapshot(ids, namespaces, await reader.services(ids), items)


async def both_holdings(
    nacos: NacosSnapshot, cluster: ClusterClient, names: NacosNames
) -> tuple[Holdings, Holdings]:
    """Read our side, and return both under our names. Raises SsGovernError."""
    old, ours = Holdings(), Holdings()
    services = {each.key: each for each in nacos.services}
    for key, theirs in our_keys(services, names)[0].items():
        _, hosts, detail = services[theirs]
        old.instances += [SideInstance(_text(key), it) for it, _ in hosts if it.port]
        old.others["service", _text(key)] = _of_service(
            detail.threshold, detail.metadata, detail.unprobed
        )
    for key, theirs in our_keys(nacos.items, names, are_items=True)[0].items():
        old.others["item", _text(key)] = _of_item(nacos.items[theirs])
    created = [each.id for each in nacos.namespaces if each.is_created]
    old.others |= {("namespace", each): Facts({}) for each in created}
    public = await cluster.registry(names.public)
    ids = [each.name for each in await public.configuration.items(group=NAMESPACES_GROUP)]
    ours.others |= {("namespace", each): Facts({}) for each in ids}
    ids += nacos.ids
    valid, _ = our_keys((NacosKey(each, "any", "any") for each in ids), names)
    for key in valid:
        await _read_ours(await cluster.registry(key.namespace), ours)
    for kind, name in [*old.others, *ours.others]:
        for side in (old, ours) if kind == "service" else ():
            side.others.setdefault((kind, name), _NO_SETTINGS)
    return old, ours


def as_copied(ours: SideInstance) -> Instance:
    """Return one of our instances as Nacos lists its copy."""
    zone = _NOT_IN_CLUSTER.sub("-", ours.instance.zone)[:64]
    metadata = metadata_for_export(ours.instance)
    return replace(ours.instance, zone="" if zone == "DEFAULT" else zone, metadata=metadata)


async def _read_ours(registry: Registry, into: Holdings) -> None:
    async def read_service(key: ServiceKey) -> None:
        found = await registry.get(key.service, group=key.group)
        into.instances += [SideInstance(_text(key), it) for it in found if not is_portless(it)]

    keys = [each.key for each in await registry.services(group=None)]
    await for_each((each for each in keys if not is_reserved(each, is_item=False)), read_service)
    centre = registry.configuration

    async def read_item(listed: tuple[str, ConfigItem]) -> None:
        group, item = listed
        key = ServiceKey(registry.namespace, group, item.name)
        of_service = _SETTINGS.fullmatch(item.name)
        if is_reserved(key, is_item=True) and not of_service:
            return
        try:
            version = await centre.get(item.name, group=group)
        except NotFoundError:
            # It was deleted after the listing, or has only a trial.
            return
        content, labels, grey = version.content or b"", version.labels, None
        if of_service:
            service = key._replace(service=of_service[1])
            into.others["service", _text(service)] = _stored_settings(content)
            return
        if item.trial:
            trial = await centre.get(item.name, item.trial, group=group)
            names = trial.audience.names if trial.audience else ()
            if trial.audience == Audience(names) and all(map(_ADDRESS.fullmatch, names)):
                grey = GreyRelease(trial.content or b"", tuple(sorted(names)))
            else:
                into.others["trial", _text(key)] = Facts({}, "Nacos selects only by address")
        state = ItemState(
            content,
            description=version.description,
            app=labels.get("appName", ""),
            tags=",".join(sorted_list(labels.get("config_tags", ""))),
            data_key=labels.get("encryptedDataKey", ""),
            grey=grey,
        )
        why = "secrets are not written back" if version.secret else ""
        into.others["item", _text(key)] = _of_item(state)._replace(stays_here=why)

    groups = await centre.groups()
    listed = [(group, each) for group in groups for each in await centre.items(group=group)]
    await for_each(listed, read_item)


def _is_cluster_kept(instance: Instance) -> bool:
    """False for a copy whose zone had to be respelled as a cluster of Nacos."""
    return not origin_of(instance) or instance.metadata.get("zone", instance.zone) == instance.zone


def _text(key: ServiceKey) -> str:
    return "/".join(key)


def _stored_settings(content: bytes) -> Facts:
    try:
        values = object_in(json.loads(content), "settings")
    except (ValueError, RecursionError, OldRegistryError):
        # The port also ignores invalid settings.
        return _NO_SETTINGS
    threshold = number_in(values.get("protectThreshold"), 0.0)
    return _of_service(threshold, values.get("metadata"), pairs_in(values.get("healthCheckers")))


def _of_service(threshold: float, metadata: object, unprobed: Iterable[str]) -> Facts:
    # Nacos stores a threshold with single precision.
    values = {"threshold": round(threshold, 5), "metadata": pairs_in(metadata)}
    return Facts({**values, "health checker": tuple(sorted(unprobed))})


def _of_item(item: ItemState) -> Facts:
    grey = item.grey and (hashlib.sha256(item.grey.content).digest(), item.grey.addresses)
    return Facts(
        {
            "content": (hashlib.sha256(item.content).digest(), item.data_key),
            "description": item.description,
            "application": item.app,
            "list of tags": item.tags,
            "beta release": grey,
        }
    )


async def answer_differences(
    nacos: NacosSnapshot, old: OldNacosClient, ours: OldNacosClient
) -> list[Observation]:
    """Ask Nacos and our Nacos port for each list and item, on the routes of clients."""
    is_v3 = await old.is_v3()
    clusters = {
        each.key: {it.zone or "DEFAULT" for it, _ in each.hosts if _is_cluster_kept(it)}
        for each in nacos.services
    }

    async def hosts(server: OldNacosClient, key: NacosKey) -> object:
        query = {"namespaceId": key.namespace, "groupName": key.group, "serviceName": key.name}
        rows = []
        if is_v3:
            # Without a cluster's name, Nacos 3 lists only the cluster DEFAULT.
            for cluster in clusters[key]:
                of_cluster = query | {"clusterName": cluster}
                rows += objects_in(await server.get(_LIST_V3, of_cluster), "hosts")
        else:
            found = object_in(await server.get("/v1/ns/instance/list", query), "hosts")
            rows = objects_in(found.get("hosts"), "hosts")
        usable = (it for it in rows if it.get("healthy") and it.get("enabled") and it.get("port"))
        return {(str(it.get("ip")), str(it.get("port"))) for it in usable}

    async def content(server: OldNacosClient, key: NacosKey) -> object:
        query = {"dataId": key.name, "group": key.group, "groupName": key.group}
        query["namespaceId" if is_v3 else "tenant"] = "" if key[0] == PUBLIC else key.namespace
        path = "/v3/client/cs/config" if is_v3 else "/v1/cs/configs"
        answer = await server.send("GET", path, query)
        if not is_v3:
            return None if answer.status == 404 else server.http.checked(answer).body
        return pairs_in(object_in(server.http.json_of(answer), "item").get("data")).get("content")

    async def compare(asked: tuple[str, NacosKey]) -> Observation | None:
        kind, key = asked
        read = hosts if kind == "list" else content
        expected = await read(old, key)
        try:
            found = await read(ours, key)
            # Nacos sends a secret encrypted, so only its presence can be compared.
            is_secret = kind == "item" and nacos.items[key].is_secret
            if found == expected or (is_secret and found is not None):
                return None
            problem = f"our Nacos port answers with another {kind}"
        except OldRegistryError as error:
            problem = str(error)
        remedy = "check nacos.namespace, the user's rights and the other differences"
        return Observation("difference", f"answer-{kind}", str(key), problem, remedy)

    # One request first, so that a closed port or a rejected login is one error and not thousands.
    try:
        state = object_in(await ours.get("/v1/console/server/state"), "state")
        problem = "" if state.get("server") == "ss-govern" else "it is no port of ss-govern"
    except OldRegistryError as error:
        problem = str(error) if isinstance(error, OldRegistryDownError) else _REFUSED
    if problem:
        return [Observation("unchecked", "our-port", "--our-url", problem, "")]
    asked = [("list", each.key) for each in nacos.services] + [("item", it) for it in nacos.items]
    return list(filter(None, await for_each(asked, compare)))
