"""Reads and changes the names of namespaces, for commands, the console and the collector.

A name and a description are stored as the Nacos port stores a created namespace, so the bridge
carries them in both directions. The mark for production is an item of its own, because Nacos has
no such field and would drop it.
"""

from __future__ import annotations

import json
from collections.abc import Awaitable, Callable

from ssgovern.errors import InvalidArgumentError
from ssgovern.model import ServiceKey, check_name
from ssgovern.model.names import SYSTEM_NAMESPACE
from ssgovern.model.namespaces import (
    NAMESPACES_GROUP,
    PRODUCTION_PREFIX,
    NamedNamespace,
    NamespaceNames,
)
from ssgovern.sdk.client.capability import in_namespace
from ssgovern.sdk.client.registry import Registry
from ssgovern.sdk.configuration.configuration import Configuration
from ssgovern.wire.pb import configuration_pb2 as pb


async def namespace_names(registry: Registry, *, fresh: bool = False) -> NamespaceNames:
    """Return the names that the client may see. Unless `fresh`, they may be outdated."""
    request = pb.NamespaceNamesRequest(fresh=fresh)
    answer = await registry.capability("config").ask(
        "namespace_names", request, pb.NamespaceNamesResponse, repeatable=True
    )
    named = (
        NamedNamespace(namespace.id, namespace.name, namespace.description, namespace.production)
        for namespace in answer.namespaces
    )
    return NamespaceNames(named, answer.home)


async def namespaces_with_items(registry: Registry) -> list[str]:
    """Return the namespaces that have items which the client may read."""
    found = await registry.capability("config").ask_for_all(
        "namespaces",
        lambda _token, _shards: pb.ConfigNamespacesRequest(),
        pb.ConfigNamespacesResponse,
        lambda page: page.namespaces,
        lambda namespace: ServiceKey(namespace, "", ""),
    )
    return sorted(set(found) - {SYSTEM_NAMESPACE})


async def holds_anything(registry: Registry, namespace: str) -> bool:
    """Whether a namespace has a service, or an item other than rules and alarms."""
    client = in_namespace(registry, namespace)
    if await client.services():
        return True
    items = client.configuration
    for group in await items.groups():
        if any(not item.name.startswith("@") for item in await items.items(group=group)):
            return True
    return False


async def store_namespace(
    items_of: Callable[[str], Awaitable[Configuration]],
    names: NamespaceNames,
    wanted: NamedNamespace,
) -> None:
    """Store what differs from the fresh `names`. Requires the right `admin`."""
    id_, present = wanted.id, names.of(wanted.id)
    check_name("id", id_)
    if id_ == SYSTEM_NAMESPACE:
        raise InvalidArgumentError(f"{id_} holds ss-govern's own state", field="id")
    is_described = (wanted.name, wanted.description) != (present.name, present.description)
    if is_described or id_ not in names:
        content = {"name": wanted.name or id_, "description": wanted.description}
        text = json.dumps(content, ensure_ascii=False)
        await (await items_of(names.home)).publish(id_, text, group=NAMESPACES_GROUP, type="json")
    if wanted.is_production != present.is_production:
        marks, mark = await items_of(SYSTEM_NAMESPACE), PRODUCTION_PREFIX + id_
        await (
            marks.publish(mark, "true", type="text") if wanted.is_production else marks.delete(mark)
        )
