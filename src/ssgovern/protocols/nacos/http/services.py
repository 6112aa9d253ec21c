"""The HTTP handlers for instances and services."""

from __future__ import annotations

from functools import partial

from ssgovern.errors import InvalidArgumentError
from ssgovern.model.copies import MARKS, ORIGIN
from ssgovern.protocols.nacos import document, limits
from ssgovern.protocols.nacos.fields import Fields
from ssgovern.protocols.nacos.http.call import NO_INSTANCE, NacosCall, coded
from ssgovern.protocols.nacos.naming import no_instance, requested_change, selection_of
from ssgovern.server.api.foreign.http import Response
from ssgovern.server.service.node_guards import UPDATE
from ssgovern.wire.pb import model_pb2, native_pb2

_BEAT_OK, _BEAT_UNKNOWN = 10200, 20404
_LIFETIMES = ("preserved.heart.beat.timeout", "preserved.ip.delete.timeout")


async def register(call: NacosCall) -> Response:
    """Register an instance. In version 3 of the Nacos API, this route also receives heartbeats."""
    fields, key, naming = call.fields, call.service().key, call.parts.naming
    if not fields.flag("heartBeat", default=False):
        is_ephemeral = fields.flag("ephemeral", default=True)
        await naming.register(call.caller, key, _unmarked(call, fields), is_ephemeral=is_ephemeral)
    elif not await naming.beat(
        call.caller, key, fields, document.beating_of(fields.pairs("metadata"))
    ):
        return coded(200, NO_INSTANCE, "instance not found", "register the instance again")
    return call.ok()


def _unmarked(call: NacosCall, fields: Fields) -> Fields:
    """Remove a bridge's marks, so that the client's own instance does not look like a copy.

    Java's client 1.x adopts the metadata with which a list shows its own address.
    """
    if not call.request.headers.get("user-agent", "").startswith("Nacos-Java-Client"):
        return fields
    metadata = fields.pairs("metadata")
    if ORIGIN not in metadata:
        return fields
    # Only the copies in Nacos have the bridge's lifetimes.
    marks = MARKS if metadata[ORIGIN].startswith("nacos/") else (*MARKS, *_LIFETIMES)
    own = {key: value for key, value in metadata.items() if key not in marks}
    return Fields({**fields.values, "metadata": own})


async def deregister(call: NacosCall) -> Response:
    """Remove an instance."""
    await call.parts.naming.deregister(call.caller, call.service().key, call.fields)
    return call.ok()


async def beat(call: NacosCall) -> Response:
    """Renew an instance. If it is unknown and the beat carries its details, register it."""
    key, naming = call.service().key, call.parts.naming
    described = call.fields.inner("beat")
    fields = _unmarked(call, Fields({**call.fields.values, **described.values}))
    beating = document.beating_of(fields.pairs("metadata"))
    # Do not register a persistent instance from a beat. It needs no beats, and registering it here
    # would make it ephemeral.
    is_known = not fields.flag("ephemeral", default=True)
    is_known = is_known or await naming.beat(call.caller, key, fields, beating)
    if not is_known and described.values:
        await naming.register(call.caller, key, fields, is_ephemeral=True)
        is_known = True
    answer = {
        "clientBeatInterval": beating.interval_ms,
        "code": _BEAT_OK if is_known else _BEAT_UNKNOWN,
        # A light beat is a heartbeat without the instance's metadata. Custom heartbeat settings are
        # in that metadata, so allow light beats only with the default settings.
        "lightBeatEnabled": beating == document.HeartbeatTimes(),
    }
    return call._replace(version=1).json(answer)


async def update(call: NacosCall) -> Response:
    """Enable or disable an instance, or change its weight or metadata."""
    address, change_of = document.address_in(call.fields), partial(requested_change, call.fields)
    key = call.service().key
    await call.parts.naming.change(call.caller, key, address, change_of)
    call.parts.naming.maybe_warn_of_weight(key, call.fields)
    return call.ok()


async def set_health(call: NacosCall) -> Response:
    """Set the health of an instance."""
    if not call.fields.has("healthy"):
        call.fields.required("healthy")
    is_healthy = call.fields.flag("healthy", default=True)
    status = model_pb2.STATUS_UP if is_healthy else model_pb2.STATUS_DOWN

    def change_of(found: model_pb2.Instance) -> native_pb2.InstanceChange:
        if is_healthy and found.failing:
            raise InvalidArgumentError(
                f"a health check of {found.id} fails: repair the instance, or set "
                "nacos.probe_persistent = false and register it again",
                field="healthy",
            )
        return native_pb2.InstanceChange(status=status)

    address = document.address_in(call.fields)
    await call.parts.naming.change(call.caller, call.service().key, address, change_of)
    return call.ok()


async def change_metadata(call: NacosCall) -> Response:
    """Set metadata (DELETE: remove it) on the listed instances, or on all if none is listed."""
    key, parts = call.service().key, call.parts
    pairs = call.fields.pairs("metadata")
    listed = call.fields.each("instances", limits.NACOS_BATCH_MAX)
    addresses = dict.fromkeys(map(document.address_in, listed))
    change = native_pb2.InstanceChange(metadata_set=pairs)
    if call.request.method == "DELETE":
        change = native_pb2.InstanceChange(metadata_remove=list(pairs))
    UPDATE.check(parts.context.actor(call.caller), key)
    updated = []
    for member in (await parts.context.service_cache.read(key)).messages():
        if not addresses or (member.host, member.port) in addresses:
            await parts.naming.change_one(call.caller, key, member, lambda _: change)
            kind = "ephemeral" if document.is_ephemeral(member) else "persist"
            address = f"{document.ip_of(member)}:{member.port}"
            updated.append(f"{address}:unknown:{document.cluster_of(member)}:{kind}")
    return call.json({"updated": updated})


async def instance(call: NacosCall) -> Response:
    """Return one instance, even if it is disabled."""
    service, address = call.service(), document.address_in(call.fields)
    call.parts.context.access.check(call.caller.principal, "read", *service.key)
    found = await call.parts.naming.instances_at(service.key, address)
    if not found:
        raise no_instance(service.key, address)
    return call.json({**document.write_instance(service, found[0]), "service": service.grouped})


async def instances(call: NacosCall) -> Response:
    """Return the enabled instances of a service."""
    fields, naming = call.fields, call.parts.naming
    selection = selection_of(
        call.service(),
        fields.text("clusters", "clusterName"),
        healthy_only=fields.flag("healthyOnly", default=False),
    )
    call.parts.context.check_read(call.caller, selection.service.key)
    call.request.topics = (selection.service.key,)
    if call.version == 3:
        threshold = await naming.threshold(call.caller, selection.service.key)
        copy = await naming.copy_of(call.caller, selection.service.key)
        call.parts.context.service_cache.check_claimed(copy)
        return call.encoded(selection.hosts(copy, naming.dubbo, threshold)[0])
    return call.encoded(await naming.service_info(call.caller, selection, is_http=True))


async def all_instances(call: NacosCall) -> Response:
    """Return a service's instances, including the disabled ones. Version 1 returns a page."""
    service, cluster = call.service(), call.fields.text("clusterName")
    size = call.fields.whole("pageSize", 20)
    start = max(call.fields.whole("pageNo", 1) - 1, 0) * size
    found = (await call.parts.naming.copy_of(call.caller, service.key)).messages()
    found = [member for member in found if cluster in ("", document.cluster_of(member))]
    if call.version == 3:
        if call.fields.flag("healthyOnly", default=False):
            found = list(filter(document.is_healthy, found))
        return call.json([document.write_instance(service, member) for member in found])
    page = [document.write_instance(service, member) for member in found[start : start + size]]
    return call.json({"count": len(found), "list": page})


async def services(call: NacosCall) -> Response:
    """Return a page of the names of a group's services."""
    count, names = await call.parts.naming.services(call.caller, call.namespace, call.fields)
    return call.json({"count": count, "doms" if call.version == 1 else "services": names})
