"""Consul's agent API, and the writes to its catalog.

The node imitates a Consul agent for each caller, which is called the caller's virtual agent.

Invariant: the agent's routes register and deregister only the services of the caller's own agent,
so several hosts can use the same service ID.
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Iterable
from functools import partial

from ssgovern.api.foreign.context import ProtocolContext
from ssgovern.api.foreign.http import Response, json_bytes, text_response
from ssgovern.api.foreign.instance_writer import LeaseName, Lifetime
from ssgovern.capabilities.consul import definitions, limits, names
from ssgovern.capabilities.consul.calls import (
    TRUE,
    ConsulCall,
    ConsulRoute,
    json_response,
    rejected,
)
from ssgovern.capabilities.consul.definitions import (
    CRITICAL,
    PASSING,
    WARNING,
    AgentNode,
    ConsulExtras,
    Definition,
)
from ssgovern.capabilities.consul.directory import NodeDirectory
from ssgovern.capabilities.consul.entries import REASON, SAMPLE, ConsulEntry, Json, worst_status
from ssgovern.capabilities.consul.fields import BodyFields
from ssgovern.capabilities.consul.reads import ServiceReads
from ssgovern.capabilities.consul.settings import ConsulSettings
from ssgovern.errors import (
    InvalidArgumentError,
    NotFoundError,
    OverloadedError,
    RevisionConflictError,
)
from ssgovern.registry.entries import undecided
from ssgovern.wire.pb import model_pb2, native_pb2

_DURABLE = Lifetime()
_HEALTH_STATUSES = {PASSING: 200, WARNING: 429, CRITICAL: 503}


def agent_of(call: ConsulCall, settings: ConsulSettings) -> AgentNode:
    """Return the caller's virtual agent."""
    address = call.caller.address
    return AgentNode(
        names.SHARED_NODE if settings.shared_agent else names.node_of(address), address
    )


class AgentRoutes:
    """Registers services and checks, and reads those of the caller's agent."""

    def __init__(
        self,
        context: ProtocolContext,
        settings: ConsulSettings,
        directory: NodeDirectory,
        reads: ServiceReads,
    ) -> None:
        self._context = context
        self._writer = context.instance_writer
        self._settings = settings
        self._directory = directory
        self._reads = reads

    def routes(self) -> list[ConsulRoute]:
        """Return the routes."""
        return [
            ("PUT", "agent/service/register", self._register),
            ("PUT", "agent/service/deregister/{id...}", self._deregister),
            ("PUT", "agent/service/maintenance/{id...}", self._service_maintenance),
            ("PUT", "agent/maintenance", self._node_maintenance),
            ("PUT", "agent/check/register", self._register_check),
            ("PUT", "agent/check/deregister/{id...}", self._deregister_check),
            ("PUT", "agent/check/pass/{id...}", partial(self._note_check, PASSING)),
            ("PUT", "agent/check/warn/{id...}", partial(self._note_check, WARNING)),
            ("PUT", "agent/check/fail/{id...}", partial(self._note_check, CRITICAL)),
            ("PUT", "agent/check/update/{id...}", self._update_check),
            ("GET", "agent/services", self._services),
            ("GET", "agent/service/{id}", self._service),
            ("GET", "agent/checks", self._checks),
            ("GET", "agent/health/service/id/{id...}", self._health_by_id),
            ("GET", "agent/health/service/name/{name...}", self._health_by_name),
            ("PUT", "catalog/register", self._register_in_catalog),
            ("PUT", "catalog/deregister", self._deregister_in_catalog),
        ]

    def _node(self, call: ConsulCall) -> str:
        return agent_of(call, self._settings).name

    # --- services --------------------------------------------------------------------------

    async def _register(self, call: ConsulCall) -> Response:
        wanted = definitions.read_agent_service(call.request.body, agent_of(call, self._settings))
        await self._put(call, wanted, keeps_checks=not call.flag("replace-existing-checks"))
        return Response()

    async def _put(self, call: ConsulCall, wanted: Definition, *, keeps_checks: bool) -> None:
        key = self._reads.key(wanted.service)
        self._context.access.check(call.caller.principal, "register", *key)
        old = await self._directory.before_registering(wanted.extras.node, wanted.extras.id)
        is_renamed = old is not None and old.service != wanted.service
        if old is not None and is_renamed:
            old_key = self._reads.key(old.service)
            self._context.access.check(call.caller.principal, "register", *old_key)
        if old is not None and keeps_checks:
            wanted.keep_checks(old.instance, old.extras)
        await self._writer.register(call.caller, key, wanted.finished(), _DURABLE)
        if old is not None and is_renamed:
            await self._remove(call, old)

    async def _deregister(self, call: ConsulCall) -> Response:
        if not await self._remove(call, await self._own(call, call.request.path["id"])):
            raise _unknown_service(call.request.path["id"])
        return Response()

    async def _remove(self, call: ConsulCall, entry: ConsulEntry) -> bool:
        name = LeaseName(self._reads.key(entry.service), entry.instance.id)
        return await self._writer.deregister(call.caller, name)

    async def _own(self, call: ConsulCall, service_id: str, node: str = "") -> ConsulEntry:
        """Return a service of the caller's agent, or of `node` if given. Raises NotFoundError."""
        self._context.access.check_somewhere(call.caller.principal, "register")
        find = partial(self._directory.registered, node or self._node(call), service_id)
        found = await self._directory.awaited(find)
        if found is None:
            raise _unknown_service(service_id)
        return found

    async def _service_maintenance(self, call: ConsulCall) -> Response:
        change, service_id = self._maintenance(call), call.request.path["id"]
        node, directory = self._node(call), self._directory

        def find() -> list[ConsulEntry] | None:
            own = directory.registered(node, service_id)
            found = [own] if own else directory.named(node, service_id)
            return found or directory.with_instance_id(service_id) or None

        found = await directory.awaited(find)
        if found is None:
            raise _unknown_service(service_id)
        if len(found) > 1:
            raise InvalidArgumentError(
                f"several services have an instance {service_id!r}: use `ss-govern` to name one"
            )
        await self._change(call, found, change)
        return Response()

    async def _node_maintenance(self, call: ConsulCall) -> Response:
        change = self._maintenance(call)
        await self._directory.current()
        entries = self._directory.on_node(self._node(call))
        await self._change(call, [each for each in entries if each.is_of_consul], change)
        return Response()

    def _maintenance(self, call: ConsulCall) -> native_pb2.InstanceChange:
        self._context.access.check_somewhere(call.caller.principal, "write")
        if "enable" not in call.request.query:
            raise InvalidArgumentError("Missing value for enable", field="enable")
        change = native_pb2.InstanceChange(out_of_service=call.flag("enable"))
        if change.out_of_service and call.request.query.get("reason"):
            change.metadata_set[REASON] = call.request.query["reason"]
        return change

    async def _change(
        self, call: ConsulCall, entries: Iterable[ConsulEntry], change: native_pb2.InstanceChange
    ) -> None:
        for entry in entries:
            own = native_pb2.InstanceChange()
            own.CopyFrom(change)
            if REASON in entry.instance.metadata and not change.metadata_set:
                own.metadata_remove.append(REASON)
            key = self._reads.key(entry.service)
            await self._writer.update(call.caller, key, entry.instance.id, own)

    # --- checks ----------------------------------------------------------------------------

    async def _register_check(self, call: ConsulCall) -> Response:
        sent = BodyFields.parse(call.request.body, definitions.CHECK_FIELDS)
        if not sent.get("name", str):
            raise InvalidArgumentError("Missing check name", field="Name")
        check_id = sent.get("id", str) or sent.get("checkid", str) or sent.get("name", str)
        entry = await self._own(call, _service_of_check(sent))
        await self._edit(call, entry, lambda wanted: wanted.add_check(sent, check_id))
        return Response()

    async def _deregister_check(self, call: ConsulCall) -> Response:
        check_id = call.request.path["id"]
        entry = await self._with_check(call, self._node(call), check_id)
        await self._edit(call, entry, lambda wanted: wanted.remove_check(check_id))
        return Response()

    async def _edit(
        self, call: ConsulCall, entry: ConsulEntry, edit: Callable[[Definition], None]
    ) -> None:
        """Apply `edit` to a service's checks and register the service again.

        If the service changes concurrently, the edit is repeated on the new registration.
        """
        for _ in range(limits.CONSUL_ATTEMPTS_MAX):
            extras = ConsulExtras.decode(entry.instance.foreign.document)
            assert extras is not None, "the entry was made from this document"
            instance = model_pb2.Instance()
            instance.CopyFrom(entry.instance)
            instance.unhealthy = instance.failing = False
            wanted = Definition(entry.service, undecided(instance), extras)
            edit(wanted)
            _check_complete(wanted)
            key = self._reads.key(entry.service)
            condition = native_pb2.Condition(revision=entry.instance.revision)
            try:
                await self._writer.register(
                    call.caller, key, wanted.finished(), _DURABLE, condition=condition
                )
            except RevisionConflictError:
                await self._directory.awaited(partial(self._is_replaced, entry))
                entry = await self._own(call, extras.id, extras.node)
            else:
                return
        raise OverloadedError("the service keeps changing: try again")

    def _is_replaced(self, entry: ConsulEntry) -> bool | None:
        return self._directory.registered(entry.extras.node, entry.extras.id) is not entry or None

    async def _with_check(self, call: ConsulCall, node: str, check_id: str) -> ConsulEntry:
        self._context.access.check_somewhere(call.caller.principal, "register")
        found = await self._directory.awaited(partial(self._directory.with_check, node, check_id))
        if found is None:
            raise _unknown_check(check_id)
        return found

    async def _note_check(self, status: str, call: ConsulCall) -> Response:
        return await self._report(call, status, call.request.query.get("note", ""))

    async def _update_check(self, call: ConsulCall) -> Response:
        sent = BodyFields.parse(call.request.body)
        status = definitions.checked_status(sent.get("status", str))
        return await self._report(call, status, sent.get("output", str))

    async def _report(self, call: ConsulCall, status: str, output: str) -> Response:
        check_id = call.request.path["id"]
        entry = await self._with_check(call, self._node(call), check_id)
        key, instance = self._reads.key(entry.service), entry.instance
        self._context.access.check(call.caller.principal, "register", *key)
        kinds = [each.kind for each in instance.checks if each.id == check_id]
        if kinds != [model_pb2.CHECK_KIND_TTL]:
            raise rejected(500, f'CheckID "{check_id}" does not have associated TTL')
        state = definitions.STATES[status]
        try:
            await self._writer.report_check(call.caller, key, instance.id, check_id, state, output)
        except NotFoundError:
            raise _unknown_check(check_id) from None
        return Response()

    # --- reads -----------------------------------------------------------------------------

    async def _listed(self, call: ConsulCall) -> list[ConsulEntry]:
        """Return the readable services that Consul clients registered with the caller's agent.

        Instances of other protocols are left out, because some tools deregister every service of
        the agent that they do not know.
        """
        self._context.access.check_somewhere(call.caller.principal, "read")
        await self._directory.current()
        entries = self._directory.on_node(self._node(call))
        return self._reads.readable(call, (each for each in entries if each.is_of_consul))

    async def _services(self, call: ConsulCall) -> Response:
        fits = call.filter(SAMPLE.of_agent)
        found = (each.of_agent for each in await self._listed(call))
        return json_response({each["ID"]: each for each in found if fits is None or fits(each)})

    async def _checks(self, call: ConsulCall) -> Response:
        fits = call.filter(SAMPLE.checks[0])
        found = (check for each in await self._listed(call) for check in each.checks)
        return json_response({each["CheckID"]: each for each in found if not fits or fits(each)})

    async def _service(self, call: ConsulCall) -> Response:
        service_id = call.request.path["id"]
        for each in await self._listed(call):
            if each.extras.id == service_id:
                own = dict(each.of_agent)
                own["ContentHash"] = hashlib.sha256(json_bytes(own)).hexdigest()[:16]
                own["Datacenter"] = own.pop("Datacenter")
                return json_response(own)
        raise NotFoundError(f"unknown service ID: {service_id}")

    async def _health_by_id(self, call: ConsulCall) -> Response:
        service_id = call.request.path["id"]
        found = [each for each in await self._listed(call) if each.extras.id == service_id]
        if not found:
            raise NotFoundError(f"ServiceId {service_id} not found")
        return _health(call, found, _health_of(found[0]))

    async def _health_by_name(self, call: ConsulCall) -> Response:
        found = [
            each for each in await self._listed(call) if each.name == call.request.path["name"]
        ]
        return _health(call, found, list(map(_health_of, found)))

    # --- the catalog -----------------------------------------------------------------------

    async def _register_in_catalog(self, call: ConsulCall) -> Response:
        sent = BodyFields.parse(call.request.body)
        node = AgentNode(sent.get("node", str), sent.get("address", str))
        service, checks = sent.inner("service"), list(definitions.checks_in(sent, None))
        if not node.name or not (node.address or sent.get("skipnodeupdate", bool)):
            raise InvalidArgumentError("Must provide node and address", field="Node")
        if not service.values and not checks:
            raise InvalidArgumentError(
                "a node exists only through its services: add a Service", field="Service"
            )
        owners = [_service_of_check(each) for each in checks]
        if service.values:
            wanted = definitions.read_service(service, service.get("service", str), node)
            wanted.extras.node_meta = sent.pairs("nodemeta")
            for owner, check in zip(owners, checks, strict=True):
                if owner == wanted.extras.id:
                    wanted.add_written_check(check)
            await self._put(call, wanted, keeps_checks=True)
        for owner, check in zip(owners, checks, strict=True):
            if not service.values or owner != wanted.extras.id:
                entry = await self._own(call, owner, node.name)
                await self._edit(call, entry, partial(Definition.add_written_check, sent=check))
        return TRUE

    async def _deregister_in_catalog(self, call: ConsulCall) -> Response:
        self._context.access.check_somewhere(call.caller.principal, "register")
        sent, directory = BodyFields.parse(call.request.body), self._directory
        node, check_id = sent.get("node", str), sent.get("checkid", str)
        if not node:
            raise InvalidArgumentError("Must provide node", field="Node")
        service_id = sent.get("serviceid", str)

        def services() -> list[ConsulEntry] | None:
            if service_id:
                return directory.named(node, service_id) or None
            return [each for each in directory.on_node(node) if each.is_of_consul] or None

        if service_id or not check_id:
            for entry in await directory.awaited(services) or ():
                await self._remove(call, entry)
        elif found := await directory.awaited(partial(directory.with_check, node, check_id)):
            await self._edit(call, found, lambda wanted: wanted.remove_check(check_id))
        return TRUE


def _check_complete(wanted: Definition) -> None:
    """Raise if registering the service again would lose a check's HTTP headers or body.

    This node's copy of an instance omits the headers and bodies of its checks, so an edit that is
    based on that copy cannot keep them.
    """
    for check in wanted.instance.checks:
        if check.id in wanted.extras.private_checks and not (check.headers or check.body):
            raise InvalidArgumentError(
                f"the check {check.id!r} has a Header or Body, which cannot be kept: register the "
                "service again with all its checks",
                field="Check",
            )


def _service_of_check(check: BodyFields) -> str:
    if not check.get("serviceid", str):
        raise InvalidArgumentError(
            "checks of a whole node are not supported: add a ServiceID", field="ServiceID"
        )
    return check.get("serviceid", str)


def _unknown_service(service_id: str) -> NotFoundError:
    return NotFoundError(
        f'Unknown service ID "{service_id}". Ensure that the service ID is passed, not the service '
        "name."
    )


def _unknown_check(check_id: str) -> NotFoundError:
    return NotFoundError(
        f'Unknown check ID "{check_id}". Ensure that the check ID is passed, not the check name.'
    )


def _health_of(entry: ConsulEntry) -> Json:
    return {
        "AggregatedStatus": "maintenance" if entry.instance.out_of_service else entry.status,
        "Service": entry.of_agent,
        "Checks": entry.checks,
    }


def _health(call: ConsulCall, entries: list[ConsulEntry], body: object) -> Response:
    status = worst_status(check for each in entries for check in each.checks)
    code = _HEALTH_STATUSES[status] if entries else 404
    request = call.request
    if request.query.get("format") == "text" or "text/plain" in request.headers.get("accept", ""):
        return text_response(status if entries else "not found", code)
    return json_response(body, code)
