"""The HTTP handlers for services as a whole: their settings, their list and their subscribers."""

from __future__ import annotations

from collections.abc import Sequence

from ssgovern import limits
from ssgovern.capabilities.configuration.items_for import ItemsFor
from ssgovern.errors import InvalidArgumentError, NotFoundError, UnavailableError
from ssgovern.model import ServiceKey, check_name
from ssgovern.protocols.nacos import document
from ssgovern.protocols.nacos import limits as nacos_limits
from ssgovern.protocols.nacos.followers import app_in
from ssgovern.protocols.nacos.http.call import NacosCall, unsupported
from ssgovern.protocols.nacos.names import PUBLIC, SpelledKey, their_group
from ssgovern.protocols.nacos.service_settings import (
    NO_CHECKER,
    NO_SETTINGS,
    ServiceSettings,
    newest_settings,
    read_settings,
    settings_in,
    settings_item,
)
from ssgovern.server.api.foreign.http import Response
from ssgovern.server.service.guards import Guard

SET_SERVICE = Guard("nacos.set_service", "register")


def _page[T](call: NacosCall, rows: Sequence[T], size: int) -> Sequence[T]:
    start = max(call.fields.whole("pageNo", 1) - 1, 0) * size
    return rows[start : start + size]


async def _stored(call: NacosCall, key: ServiceKey) -> ServiceSettings | None:
    item = settings_item(key)
    if len(item.service) > limits.NAME_CHARS_MAX:
        return None
    return settings_in(await call.parts.context.item_cache.read(item))


async def _newest(call: NacosCall, key: ServiceKey) -> ServiceSettings | None:
    return await newest_settings(ItemsFor.client(call.parts.context, call.caller), key)


def _no_service(named: SpelledKey) -> NotFoundError:
    # nacos-controller creates a service only if it finds Nacos's first three words.
    return NotFoundError(
        f"service not found: {named.grouped} has no instances", service=named.key.service
    )


def _cluster(call: NacosCall, name: str, *, is_probed: bool) -> dict[str, object]:
    kind = "TCP" if is_probed and call.parts.naming.probes_persistent else NO_CHECKER
    described = {"clusterName": name, "healthChecker": {"type": kind}, "metadata": {}}
    if call.version < 3:
        return {"name": name, **described}
    return {**described, "healthyCheckPort": 80, "useInstancePortForCheck": True}


async def service(call: NacosCall) -> Response:
    """Describe a service that has instances or settings."""
    named = call.service()
    found = (await call.parts.naming.copy_of(call.caller, named.key)).messages()
    settings = await _stored(call, named.key)
    if not found and settings is None:
        raise _no_service(named)
    threshold, metadata, unprobed = settings or NO_SETTINGS
    clusters = {
        name: _cluster(call, name, is_probed=name not in unprobed)
        for name in sorted({*map(document.cluster_of, found), *unprobed})
    }
    namespace = call.written_namespace or PUBLIC
    described: dict[str, object] = {
        "groupName": named.group,
        "protectThreshold": threshold,
        "metadata": metadata,
        "selector": {"type": "none", "contextType": "NONE"},
    }
    if call.version == 1:
        described |= {"namespaceId": namespace, "name": named.key.service}
        return call.json({**described, "clusters": list(clusters.values())})
    described["namespace" if call.version == 2 else "namespaceId"] = namespace
    described["serviceName"] = named.key.service
    is_ephemeral = all(map(document.is_ephemeral, found))
    return call.json({**described, "clusterMap": clusters, "ephemeral": is_ephemeral})


async def declare_service(call: NacosCall) -> Response:
    """Store a service's settings. Only PUT replaces earlier ones."""
    named, wanted = call.service(), read_settings(call.fields)
    SET_SERVICE.check(call.parts.context.actor(call.caller), named.key)
    is_creation = call.request.method == "POST"
    stored = await _newest(call, named.key)
    if is_creation and wanted == NO_SETTINGS:
        is_empty = (await call.parts.context.service_cache.read(named.key)).is_empty
        item = settings_item(named.key)
        if is_empty and stored is None and len(item.service) <= limits.NAME_CHARS_MAX:
            # Only the item shows that a service without instances exists.
            await call.parts.items.store_for(call.caller, SET_SERVICE, item, wanted.encoded())
        return call.ok()
    wanted = wanted._replace(unprobed=(stored or NO_SETTINGS).unprobed)
    if wanted != (stored or NO_SETTINGS):
        if is_creation and stored is not None and (stored.threshold or stored.metadata):
            raise InvalidArgumentError(
                f"service {named.grouped} already exists: change it with PUT", field="serviceName"
            )
        content = None if wanted == NO_SETTINGS else wanted.encoded()
        await call.parts.items.store_for(
            call.caller, SET_SERVICE, settings_item(named.key), content
        )
    return call.ok()


async def set_checker(call: NacosCall) -> Response:
    """Turn the probes of a cluster's persistent instances off, or on again."""
    named, fields, context = call.service(), call.fields, call.parts.context
    SET_SERVICE.check(context.actor(call.caller), named.key)
    cluster = fields.required("clusterName")
    check_name("clusterName", cluster)
    kind = fields.inner("healthChecker").required("type").upper()
    is_usual = kind == "TCP" and fields.flag("useInstancePort4Check", default=True)
    if not (is_usual or kind == NO_CHECKER) or fields.pairs("metadata"):
        raise unsupported(
            "this health checker, or a cluster's metadata",
            "choose NONE, or TCP on the instance's own port",
        )
    stored = await _newest(call, named.key)
    if stored is None and (await context.service_cache.read(named.key)).is_empty:
        raise _no_service(named)
    before = stored or NO_SETTINGS
    unprobed = {*before.unprobed} - {cluster} if is_usual else {*before.unprobed, cluster}
    wanted = before._replace(unprobed=tuple(sorted(unprobed)))
    if wanted != before:
        await call.parts.items.store_for(
            call.caller, SET_SERVICE, settings_item(named.key), wanted.encoded()
        )
    await call.parts.naming.renew_probes(call.caller, named.key, cluster)
    return call.ok()


async def delete_service(call: NacosCall) -> Response:
    """Delete the settings of a service that has no instances."""
    named, context = call.service(), call.parts.context
    SET_SERVICE.check(context.actor(call.caller), named.key)
    if not (await context.service_cache.read(named.key)).is_empty:
        raise InvalidArgumentError(
            f"service {named.grouped} is not empty: deregister its instances", field="serviceName"
        )
    if await _stored(call, named.key) is not None:
        await call.parts.items.store_for(call.caller, SET_SERVICE, settings_item(named.key), None)
    return call.ok()


async def services(call: NacosCall) -> Response:
    """Return a page of the services of all groups, with the numbers of their instances."""
    fields, naming = call.fields, call.parts.naming
    if fields.flag("withInstances", default=False):
        raise unsupported("withInstances", "read each service's catalog/instances")
    group, name = fields.text("groupNameParam"), fields.text("serviceNameParam")
    keys = [
        service_key
        for service_key in await naming.readable(call.caller, call.namespace, "")
        if group in their_group(service_key.group) and name in service_key.service
    ]
    rows = []
    usual = 100 if call.version == 3 else 20
    size = min(fields.whole("pageSize", usual), nacos_limits.NACOS_SUBSCRIPTIONS_MAX)
    for key in _page(call, keys, size):
        threshold = await naming.threshold(call.caller, key)
        found = (await naming.copy_of(call.caller, key)).messages()
        healthy = sum(map(document.is_healthy, found))
        is_reached = bool(found) and healthy / len(found) <= (threshold or 0.0)
        rows.append(
            {
                "name": key.service,
                "groupName": their_group(key.group),
                "clusterCount": len(set(map(document.cluster_of, found))),
                "ipCount": len(found),
                "healthyInstanceCount": healthy,
                "triggerFlag": "true" if is_reached else "false",
            }
        )
    if call.version == 3:
        return call.json({**call.page_head(len(keys), size), "pageItems": rows})
    return call.json({"count": len(keys), "serviceList": rows})


async def subscribers(call: NacosCall) -> Response:
    """Return a page of the gRPC clients, on all nodes, that subscribe to a service."""
    named, context = call.service(), call.parts.context
    context.check_read(call.caller, named.key)
    # Each node lists them among the followers of the service's settings.
    item = settings_item(named.key)
    centre = (
        await ItemsFor.client(context, call.caller).unrestricted().configuration(item.namespace)
    )
    found = await centre.followers(
        item.service, group=item.group, timeout=limits.HTTP_FORWARD_MS / 1000.0
    )
    if found.unanswered:
        raise UnavailableError(f"node {found.unanswered[0]} did not list its subscribers")
    # As in Nacos, clients with the same address and application count as one.
    clients = dict.fromkeys(
        (subscriber.stated_address or subscriber.address, app_in(subscriber.client_name))
        for subscriber in found.subscribers
    )
    rows = [
        {
            "addrStr": address,
            "agent": "",
            "app": app,
            "ip": address,
            "port": 0,
            "namespaceId": call.written_namespace or PUBLIC,
            "serviceName": named.grouped,
            "cluster": "",
        }
        for address, app in clients
        if app is not None
    ]
    size = call.fields.whole("pageSize", 1000)
    page = _page(call, rows, size)
    if call.version == 3:
        names = {"groupName": named.group, "serviceName": named.key.service}
        page = [
            {**row, **names, "appName": row["app"], "address": f"{row['ip']}:0"} for row in page
        ]
        return call.json({**call.page_head(len(rows), size), "pageItems": page})
    return call.json({"count": len(rows), "subscribers": page})
