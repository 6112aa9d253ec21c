"""The HTTP handlers for namespaces.

A namespace needs no creation here, so creating one only stores its name and description, as an item
in the namespace that stands for `public`. Invariant: a caller sees only namespaces in which it may
read something. It may also check the id of one that it may create. Only an admin gives a namespace
a name other than its id, or changes one that has such a name.
"""

from __future__ import annotations

import re
import uuid

from ssgovern import limits
from ssgovern.capabilities.configuration.items_for import PUBLISH, READ, ItemsFor
from ssgovern.errors import InvalidArgumentError, NotFoundError, PermissionDeniedError
from ssgovern.model import ServiceKey, valid_key
from ssgovern.protocols.nacos.fields import Fields
from ssgovern.protocols.nacos.http.call import NacosCall
from ssgovern.protocols.nacos.http.item_search import is_shown, matches
from ssgovern.protocols.nacos.names import NAMESPACES_GROUP, PUBLIC
from ssgovern.server.api.foreign.http import Response, json_bytes, parse_json
from ssgovern.server.service.guards import Guard

SET_NAMESPACE = Guard("nacos.set_namespace", PUBLISH)
_ID = re.compile(r"[\w-]{1,128}", re.ASCII)
_QUOTA = 200
"""Nacos's default, which it does not enforce either."""
_BUILT_IN, _CREATED = 0, 2
_TIMEOUT_S = limits.HTTP_FORWARD_MS / 1000.0


def _as_node(call: NacosCall) -> ItemsFor:
    return ItemsFor.client(call.parts.context, call.caller).unrestricted()


def _may(call: NacosCall, action: str, namespace: str) -> bool:
    """Whether the caller has a right anywhere in a namespace."""
    try:
        reach = call.parts.context.access.reach(call.caller.principal, action, namespace=namespace)
    except PermissionDeniedError:
        return False
    return reach is None or any(matches(key.namespace, namespace) for key in reach.patterns)


def _may_see(call: NacosCall, id_: str) -> bool:
    return any(_may(call, action, call.parts.names.namespace(id_)) for action in (READ, "read"))


async def _visible(call: NacosCall) -> list[str]:
    """Return the ids of the created namespaces that the caller may see, after "" for `public`."""
    names = call.parts.names
    centre = await _as_node(call).configuration(names.public)
    created = [item.name for item in await centre.items(group=NAMESPACES_GROUP, timeout=_TIMEOUT_S)]
    # The console can name `public` itself, which Nacos lists only once.
    return [
        namespace
        for namespace in ("", *created)
        if namespace != names.public and _may_see(call, namespace)
    ]


async def _exists(call: NacosCall, id_: str) -> bool:
    """Whether a namespace was created. Raises if the caller may neither see nor create it."""
    if not _ID.fullmatch(id_) or id_ == PUBLIC:
        return False
    if _may_see(call, id_):
        return id_ in await _visible(call)
    _, exists = await _record(call, id_)
    return exists


async def _described(call: NacosCall, id_: str) -> dict[str, object]:
    names, items_shown = call.parts.names, 0
    stored = Fields({"name": PUBLIC})
    if id_:
        version = await _as_node(call).version(ServiceKey(names.public, NAMESPACES_GROUP, id_))
        stored = Fields({"it": parse_json(version.content)}).inner("it")
    if _may(call, READ, namespace := names.namespace(id_)):
        centre = await ItemsFor.client(call.parts.context, call.caller).configuration(namespace)
        for group in await centre.groups(timeout=_TIMEOUT_S):
            items = await centre.items(group=group, timeout=_TIMEOUT_S)
            items_shown += sum(
                is_shown(call, ServiceKey(namespace, group, item.name)) for item in items
            )
    return {
        "namespace": id_ or (PUBLIC if call.version == 3 else ""),
        "namespaceShowName": stored.text("name") or id_,
        "namespaceDesc": stored.text("description"),
        "quota": _QUOTA,
        "configCount": items_shown,
        "type": _CREATED if id_ else _BUILT_IN,
    }


async def listing(call: NacosCall) -> Response:
    """List the namespaces. In version 1, the same route also describes one, or checks an id."""
    fields = call.fields
    if call.version == 1 and fields.text("show") == "all":
        return await one(call)
    if call.version == 1 and fields.flag("checkNamespaceIdExist", default=False):
        return call.json(await _exists(call, fields.text("customNamespaceId")))
    rows = [await _described(call, namespace) for namespace in await _visible(call)]
    return call.json({"code": 200, "message": None, "data": rows} if call.version == 1 else rows)


async def count(call: NacosCall) -> Response:
    """Return 1 if a namespace exists, and 0 otherwise."""
    id_ = call.fields.required("namespaceId")
    return call.json(int(id_ == PUBLIC or await _exists(call, id_)))


async def one(call: NacosCall) -> Response:
    """Describe one namespace."""
    written = call.fields.text("namespaceId")
    id_ = "" if written == PUBLIC else written
    if id_ not in await _visible(call):
        raise NotFoundError(f"namespace {written:.128} does not exist")
    return call.json(await _described(call, id_))


async def _record(call: NacosCall, id_: str) -> tuple[ServiceKey, bool]:
    """Check the rights to change a namespace; return its item, and whether that exists."""
    if not _ID.fullmatch(id_) or id_ == PUBLIC:
        raise InvalidArgumentError(
            f"a namespace's id has 1 to 128 letters, digits, `_` or `-`, and is not {PUBLIC}",
            field="namespaceId",
        )
    key, context = valid_key(call.parts.names.public, NAMESPACES_GROUP, id_), call.parts.context
    SET_NAMESPACE.check(context.actor(call.caller), key._replace(namespace=id_))
    latest = await ItemsFor.client(context, call.caller).reading_with(SET_NAMESPACE).latest(key)
    return key, bool(latest.present)


async def _check_naming(call: NacosCall, key: ServiceKey, name: str) -> None:
    context = call.parts.context
    names = await _as_node(call).namespaces.read(context.backend.cluster_client)
    if name != key.service or names.of(key.service).name:
        SET_NAMESPACE.check(context.actor(call.caller), subject=str(key), right="admin")


async def _store(call: NacosCall, key: ServiceKey, name: str) -> Response:
    await _check_naming(call, key, name)
    content = json_bytes({"name": name, "description": call.fields.text("namespaceDesc")})
    await call.parts.items.store_for(call.caller, SET_NAMESPACE, key, content)
    return call.json(value=True)


async def create(call: NacosCall) -> Response:
    """Create a namespace, with a random id if the request has none."""
    name = call.fields.required("namespaceName")
    id_ = call.fields.text("customNamespaceId", "namespaceId").strip()
    random = call.parts.context.backend.runtime.random_bytes(16)
    key, exists = await _record(call, id_ or str(uuid.UUID(bytes=random, version=4)))
    if not exists:
        return await _store(call, key, name)
    if call.version == 1:
        return call.json(value=False)
    raise InvalidArgumentError(f"namespace {id_} already exists", field="namespaceId")


async def edit(call: NacosCall) -> Response:
    """Change a namespace's name and description."""
    name = call.fields.required("namespaceShowName", "namespaceName")
    key, exists = await _record(call, call.fields.required("namespace", "namespaceId"))
    if not exists:
        raise NotFoundError(f"namespace {key.service} does not exist")
    return await _store(call, key, name)


async def delete(call: NacosCall) -> Response:
    """Remove a namespace from the list. As in Nacos, its services and items stay."""
    key, exists = await _record(call, call.fields.required("namespaceId"))
    if exists:
        await _check_naming(call, key, key.service)
        await call.parts.items.store_for(call.caller, SET_NAMESPACE, key, None)
    return call.json(value=True)
