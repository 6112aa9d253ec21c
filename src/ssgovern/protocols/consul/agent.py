"""Consul's agent API, and the writes to its catalog.

The node imitates a Consul agent for each caller, which is called the caller's virtual agent.

Invariant: an ID means the service or check of the caller's own agent if that has it or recently
had it, so several hosts can use the same ID. Otherwise it means that of the only agent that has it,
but a host that has registered itself is the only one that may report on or remove its live service.
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable
from functools import partial

from ssgovern.errors import (
    InvalidArgumentError,
    NotFoundError,
)
from ssgovern.protocols.consul import definitions
from ssgovern.protocols.consul.calls import (
    TRUE,
    ConsulCall,
    ConsulRoute,
    json_response,
    rejected,
)
from ssgovern.protocols.consul.definitions import (
    CRITICAL,
    PASSING,
    WARNING,
    AgentNode,
    ConsulExtras,
    Definition,
)
from ssgovern.protocols.consul.directory import NodeDirectory
from ssgovern.protocols.consul.entries import (
    NO_REASON,
    NODE_CHECK,
    SAMPLE,
    ConsulEntry,
    Json,
    node_checks_of,
    worst_status,
)
from ssgovern.protocols.consul.fields import BodyFields
from ssgovern.protocols.consul.reads import ServiceReads, agent_of
from ssgovern.protocols.consul.registrations import Registrations
from ssgovern.protocols.consul.settings import ConsulSettings
from ssgovern.server.api.foreign.context import ProtocolContext
from ssgovern.server.api.foreign.http import Response, json_bytes, text_response
from ssgovern.server.service.guards import SOMEWHERE
from ssgovern.server.service.node_guards import UPDATE, check_removal
from ssgovern.wire.pb import model_pb2

_Find = Callable[[str, str], ConsulEntry | None]
_HEALTH_STATUSES = {PASSING: 200, WARNING: 429, CRITICAL: 503}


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
        self._registrations = Registrations(context, directory, reads)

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

    async def _find(
        self, call: ConsulCall, some_id: str, find: _Find, missing: NotFoundError
    ) -> ConsulEntry:
        """Return what `find` finds on the caller's agent, or else on exactly one other agent.

        A site with one central Consul registers on one host and deregisters on another.
        """
        node, directory = self._node(call), self._directory
        found = await directory.awaited(partial(find, node, some_id))
        if found is not None:
            return found
        others = (find(agent, some_id) for agent in directory.agents())
        candidates = [entry for entry in others if entry is not None and entry.is_of_consul]
        # A repeated deregistration must not remove another host's service of the same ID.
        if len(candidates) == 1 and not directory.has_had(node, some_id):
            return candidates[0]
        if candidates:
            raise NotFoundError(
                f"{missing.message} Each client address has its own agent, and only other agents "
                "have this ID: send the request from the host that registered it, or set "
                "consul.shared_agent."
            )
        raise missing

    # --- services --------------------------------------------------------------------------

    async def _register(self, call: ConsulCall) -> Response:
        wanted = definitions.read_agent_service(call.request.body, agent_of(call, self._settings))
        call.request.application = wanted.service
        keeps_checks = not call.flag("replace-existing-checks")
        await self._registrations.put(call.caller, wanted, keeps_checks=keeps_checks)
        return Response()

    async def _deregister(self, call: ConsulCall) -> Response:
        check_removal(self._context.actor(call.caller), SOMEWHERE)
        entry = await self._with_id(call, call.request.path["id"])
        if entry.status != CRITICAL:
            self._check_host(call, entry, _unknown_service(call.request.path["id"]))
        if not await self._registrations.remove(call.caller, entry):
            raise _unknown_service(call.request.path["id"])
        return Response()

    def _check_host(self, call: ConsulCall, entry: ConsulEntry, missing: NotFoundError) -> None:
        """Raise if another host has registered the service for itself.

        Many clients give the same ID to a service on every host, so the caller probably means its
        own, which is not registered.
        """
        owner = entry.extras
        if owner.node_address == entry.instance.host and owner.node != self._node(call):
            raise NotFoundError(
                f"{missing.message} The host {owner.node_address} has registered this ID for"
                " itself: send the request from there, use catalog/deregister, or set"
                " consul.shared_agent."
            )

    async def _with_id(self, call: ConsulCall, service_id: str) -> ConsulEntry:
        find = self._directory.registered
        return await self._find(call, service_id, find, _unknown_service(service_id))

    async def _service_maintenance(self, call: ConsulCall) -> Response:
        reason, service_id = self._maintenance(call), call.request.path["id"]
        own, directory = self._node(call), self._directory

        def find(node: str, some_id: str) -> ConsulEntry | None:
            if (registered := directory.registered(node, some_id)) or node != own:
                return registered
            found = directory.named(node, some_id) or directory.with_instance_id(some_id)
            if len(found) > 1:
                raise InvalidArgumentError(
                    f"several services have an instance {some_id!r}: use `ss-govern` to name one"
                )
            return next(iter(found), None)

        entry = await self._find(call, service_id, find, _unknown_service(service_id))
        await self._registrations.set_maintenance(call.caller, entry, reason)
        return Response()

    async def _node_maintenance(self, call: ConsulCall) -> Response:
        node, reason = agent_of(call, self._settings), self._maintenance(call)
        await self._registrations.set_node_maintenance(call.caller, node, reason)
        return Response()

    def _maintenance(self, call: ConsulCall) -> str | None:
        """Return the reason for a maintenance, or None if the request ends it."""
        UPDATE.check(self._context.actor(call.caller), SOMEWHERE)
        if "enable" not in call.request.query:
            raise InvalidArgumentError("Missing value for enable", field="enable")
        return (call.request.query.get("reason") or NO_REASON) if call.flag("enable") else None

    # --- checks ----------------------------------------------------------------------------

    async def _register_check(self, call: ConsulCall) -> Response:
        self._context.access.check_somewhere(call.caller.principal, "register")
        sent = BodyFields.parse(call.request.body, definitions.CHECK_FIELDS)
        if not sent.get("name", str):
            raise InvalidArgumentError("Missing check name", field="Name")
        check_id = sent.get("id", str) or sent.get("checkid", str) or sent.get("name", str)
        add = partial(Definition.add_check, sent=sent, check_id=check_id)
        if service_id := sent.get("serviceid", str):
            await self._registrations.edit(call.caller, await self._with_id(call, service_id), add)
        else:
            node = agent_of(call, self._settings)
            await self._registrations.add_node_check(call.caller, node, check_id, add)
        return Response()

    async def _deregister_check(self, call: ConsulCall) -> Response:
        check_id = call.request.path["id"]
        entry = await self._with_check(call, check_id)
        self._check_host(call, entry, _unknown_check(check_id))
        await self._registrations.remove_check(call.caller, entry, check_id)
        return Response()

    async def _with_check(self, call: ConsulCall, check_id: str) -> ConsulEntry:
        self._context.access.check_somewhere(call.caller.principal, "register")
        find = self._directory.with_check
        return await self._find(call, check_id, find, _unknown_check(check_id))

    async def _note_check(self, status: str, call: ConsulCall) -> Response:
        return await self._report(call, status, call.request.query.get("note", ""))

    async def _update_check(self, call: ConsulCall) -> Response:
        sent = BodyFields.parse(call.request.body)
        status = definitions.checked_status(sent.get("status", str))
        return await self._report(call, status, sent.get("output", str))

    async def _report(self, call: ConsulCall, status: str, output: str) -> Response:
        check_id = call.request.path["id"]
        entry = await self._with_check(call, check_id)
        self._check_host(call, entry, _unknown_check(check_id))
        call.request.application = entry.service
        holders = self._registrations.holders_of(call.caller, entry, check_id)
        kinds = [check.kind for check in entry.instance.checks if check.id == check_id]
        if kinds != [model_pb2.CHECK_KIND_TTL]:
            raise rejected(500, f'CheckID "{check_id}" does not have associated TTL')
        state = definitions.STATES[status]
        for holder in holders:
            key, instance_id = self._reads.key_of(holder), holder.instance.id
            try:
                await self._writer.report_check(
                    call.caller, key, instance_id, check_id, state, output
                )
            except NotFoundError:
                if holder is entry:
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
        return self._reads.readable(call, (entry for entry in entries if entry.is_of_consul))

    async def _services(self, call: ConsulCall) -> Response:
        fits = call.filter(SAMPLE.of_agent)
        found = (entry.of_agent for entry in await self._listed(call))
        return json_response(
            {service["ID"]: _shown(service) for service in found if not fits or fits(service)}
        )

    async def _checks(self, call: ConsulCall) -> Response:
        fits = call.filter(SAMPLE.checks[0])
        entries = await self._listed(call)
        if (record := self._directory.records.get(self._node(call).lower())) is not None:
            entries += self._reads.readable(call, [record])
        found = [check for check in node_checks_of(entries) if check["CheckID"] != NODE_CHECK]
        found += (check for entry in entries for check in entry.checks)
        return json_response(
            {check["CheckID"]: check for check in found if not fits or fits(check)}
        )

    async def _readable(self, call: ConsulCall, missing: str) -> ConsulEntry:
        """Return the service whose ID is in the path, if the caller may read it."""
        self._context.access.check_somewhere(call.caller.principal, "read")

        def find(node: str, service_id: str) -> ConsulEntry | None:
            found = self._directory.registered(node, service_id)
            return found if found is not None and self._reads.readable(call, [found]) else None

        return await self._find(call, call.request.path["id"], find, NotFoundError(missing))

    async def _service(self, call: ConsulCall) -> Response:
        entry = await self._readable(call, f"unknown service ID: {call.request.path['id']}")
        own = _shown(entry.of_agent)
        own["ContentHash"] = hashlib.sha256(json_bytes(own)).hexdigest()[:16]
        own["Datacenter"] = own.pop("Datacenter")
        return json_response(own)

    async def _health_by_id(self, call: ConsulCall) -> Response:
        entry = await self._readable(call, f"ServiceId {call.request.path['id']} not found")
        return _health(call, [entry], _health_of(entry))

    async def _health_by_name(self, call: ConsulCall) -> Response:
        found = [
            entry for entry in await self._listed(call) if entry.name == call.request.path["name"]
        ]
        return _health(call, found, list(map(_health_of, found)))

    # --- the catalog -----------------------------------------------------------------------

    def _catalog_body(self, call: ConsulCall) -> BodyFields:
        sent = BodyFields.parse(call.request.body)
        if sent.get("datacenter", str) not in ("", self._settings.datacenter):
            raise rejected(500, "No path to datacenter")
        return sent

    async def _register_in_catalog(self, call: ConsulCall) -> Response:
        access, caller, registrations = self._context.access, call.caller, self._registrations
        access.check_somewhere(caller.principal, "register")
        sent = self._catalog_body(call)
        service, checks = sent.inner("service"), list(definitions.checks_in(sent, None))
        described, is_known = await self._node_in(sent)
        node = AgentNode(described.node, described.node_address)
        metas = service.pairs("meta"), described.node_meta
        is_probed = not any(meta.get(definitions.UNCHECKED) == "true" for meta in metas)
        wanted = None
        if service.values:
            wanted = definitions.read_service(service, service.get("service", str), node)
            wanted.copy_node(described)
            for check in [
                fields for fields in checks if fields.get("serviceid", str) == wanted.extras.id
            ]:
                wanted.add_catalog_check(check, is_probed=is_probed)
                checks.remove(check)
        # A token with rights to services only may still register them on an external node.
        may_store = access.allows(caller.principal, "register", self._reads.records_key)
        if not is_known and (may_store or not (wanted or checks)):
            await registrations.put_node(caller, described)
        for check in (fields for fields in checks if not fields.get("serviceid", str)):
            check_id = check.get("checkid", str) or check.get("name", str)
            add = partial(Definition.add_catalog_check, sent=check, is_probed=is_probed)
            await registrations.add_node_check(caller, node, check_id, add)
        if wanted is not None:
            await registrations.put(caller, wanted, keeps_checks=True)
        for check in checks:
            if owner := check.get("serviceid", str):
                find = partial(self._directory.registered, node.name, owner)
                if (entry := await self._directory.awaited(find)) is None:
                    raise _unknown_service(owner)
                runs = is_probed and entry.instance.metadata.get(definitions.UNCHECKED) != "true"
                add = partial(Definition.add_catalog_check, sent=check, is_probed=runs)
                await registrations.edit(caller, entry, add)
        return TRUE

    async def _node_in(self, sent: BodyFields) -> tuple[ConsulExtras, bool]:
        """Return the node that a registration describes, and whether it is to stay as it is."""
        name, address = sent.get("node", str), sent.get("address", str)
        await self._directory.current()
        known = self._directory.records.get(name.lower()) or next(
            self._directory.on_node(name), None
        )
        if known is not None and sent.get("skipnodeupdate", bool):
            return known.extras, True
        if not (name and address):
            raise InvalidArgumentError("Must provide node and address", field="Node")
        described = ConsulExtras(
            node=name if known is None else known.extras.node,
            node_address=address,
            node_meta=sent.pairs("nodemeta"),
            node_tagged_addresses=sent.pairs("taggedaddresses"),
        )
        return described, False

    async def _deregister_in_catalog(self, call: ConsulCall) -> Response:
        check_removal(self._context.actor(call.caller), SOMEWHERE)
        sent, directory = self._catalog_body(call), self._directory
        node, check_id = sent.get("node", str), sent.get("checkid", str)
        if not node:
            raise InvalidArgumentError("Must provide node", field="Node")
        service_id = sent.get("serviceid", str)

        def services() -> list[ConsulEntry] | None:
            if service_id:
                return directory.named(node, service_id) or None
            found = [
                consul_entry
                for consul_entry in directory.on_node(node)
                if consul_entry.is_of_consul
            ]
            record = directory.records.get(node.lower())
            return (found if record is None else [*found, record]) or None

        if service_id or not check_id:
            for entry in await directory.awaited(services) or ():
                await self._registrations.remove(call.caller, entry)
        elif found := await directory.awaited(partial(directory.with_check, node, check_id)):
            await self._registrations.remove_check(call.caller, found, check_id)
        return TRUE


def _unknown_service(service_id: str) -> NotFoundError:
    return NotFoundError(
        f'Unknown service ID "{service_id}". Ensure that the service ID is passed, not the service '
        "name."
    )


def _unknown_check(check_id: str) -> NotFoundError:
    return NotFoundError(
        f'Unknown check ID "{check_id}". Ensure that the check ID is passed, not the check name.'
    )


def _shown(service: Json) -> Json:
    """Return a copy of an agent's service without empty `TaggedAddresses`, which Consul omits."""
    return {name: value for name, value in service.items() if value or name != "TaggedAddresses"}


def _health_of(entry: ConsulEntry) -> Json:
    node_checks = (check for check in entry.node_checks if check["CheckID"] != NODE_CHECK)
    return {
        "AggregatedStatus": "maintenance" if entry.instance.out_of_service else entry.status,
        "Service": _shown(entry.of_agent),
        "Checks": [*node_checks, *entry.checks],
    }


def _health(call: ConsulCall, entries: list[ConsulEntry], body: object) -> Response:
    status = worst_status(
        check for entry in entries for check in (*entry.node_checks, *entry.checks)
    )
    code = _HEALTH_STATUSES[status] if entries else 404
    request = call.request
    if request.query.get("format") == "text" or "text/plain" in request.headers.get("accept", ""):
        return text_response(status if entries else "not found", code)
    return json_response(body, code)
