"""Finds the namespaces of a Nacos, also those that clients use although nobody has created them."""

from __future__ import annotations

import re
from itertools import islice

from ssgovern.bridges.migrate.nacos.api_versions import NacosRoute
from ssgovern.bridges.migrate.nacos.client import OldNacosClient
from ssgovern.bridges.migrate.nacos.values import (
    LITERAL_PUBLIC,
    LeftBehind,
    NacosKey,
    NacosNamespace,
)
from ssgovern.bridges.migrate.sides.shapes import object_in, objects_in, text_in
from ssgovern.bridges.migrate.sides.side import OldRegistryDownError, OldRegistryError, for_each
from ssgovern.protocols.nacos.names import PUBLIC

_VALID_ID = re.compile(r"[\w-]{1,64}", re.ASCII)


async def created_namespaces(client: OldNacosClient) -> list[NacosNamespace]:
    """Return the namespaces that Nacos's console shows, without `public`."""
    namespaces = []
    for row in objects_in(await client.get(NacosRoute.NAMESPACES), "namespaces"):
        if (id_ := text_in(row.get("namespace"))) not in ("", PUBLIC):
            name, text = text_in(row.get("namespaceShowName")), text_in(row.get("namespaceDesc"))
            namespaces.append(NacosNamespace(id_, name or id_, text))
    return namespaces


async def namespaces_with_services(
    client: OldNacosClient, asked: dict[str, None], clients_max: int | None = None
) -> list[str]:
    """Return the ids that one server shows.

    Nacos 3 shows them only for each client, so `asked` remembers the clients across calls. A call
    asks for all new clients; or, with `clients_max`, for that many in turn, the new ones first.
    """
    if client.api.request(NacosRoute.USED_NAMESPACES):
        names = object_in(await client.find(NacosRoute.USED_NAMESPACES) or {}, "names")
        # Some versions of Nacos 2 misspell the key.
        used = names.get("services", names.get("META-INF/services", {}))
        return list(filter(None, object_in(used, "names")))
    ids = dict.fromkeys(map(text_in, await client.find(NacosRoute.CLIENTS) or ()))
    due = [namespace_id for namespace_id in ids if namespace_id not in asked]
    due = list(
        islice(
            [*due, *(namespace_id for namespace_id in asked if namespace_id in ids)],
            clients_max or len(due),
        )
    )
    lists = await for_each(
        due, lambda client_id: client.find(NacosRoute.PUBLISHED, {"clientId": client_id})
    )
    for namespace_id in (asked.keys() - ids.keys()) | (asked.keys() & due):
        del asked[namespace_id]
    asked.update(dict.fromkeys(due))
    rows = (row for listing in lists for row in objects_in(listing or [], "services"))
    return sorted({text_in(row.get("namespaceId")) or PUBLIC for row in rows})


async def namespaces_with_items(client: OldNacosClient) -> tuple[list[str], list[LeftBehind]]:
    """Search the items of all tenants. Return the ids to read, and the items that stay behind."""
    ids, left = {LITERAL_PUBLIC} if (2, 0) < client.version < (2, 5, 1) else set(), []
    try:
        rows = await client.pages(NacosRoute.SEARCH_ITEMS, NacosKey("*", "", "").of_item())
    except OldRegistryDownError:
        raise
    except OldRegistryError as error:
        return [*ids], [LeftBehind("tenants", "uncreated namespaces", str(error), "create them")]
    for row in objects_in(rows, "items"):
        id_ = client.api.namespace_of(row)
        # Since 2.3, Nacos rejects odd ids. Since 2.5.1, a client that names `public` gets "".
        unserved_since = (2, 5, 1) if id_ == LITERAL_PUBLIC else (2, 3)
        if _VALID_ID.fullmatch(id_) or client.version < unserved_since:
            ids.add(id_)
        else:
            problem, remedy = "this Nacos no longer serves its tenant", "publish it again if needed"
            left.append(LeftBehind("tenant", str(NacosKey.of_row(id_, row)), problem, remedy))
    return sorted(ids), left
