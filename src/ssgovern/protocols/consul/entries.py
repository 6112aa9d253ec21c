"""Converts an instance to the JSON of Consul's API, whichever protocol registered it. Pure.

Invariant: an instance that is down, unhealthy or out of service has a critical check.
"""

from __future__ import annotations

import hashlib
import ipaddress
import math
import uuid
from collections.abc import Iterable
from functools import cached_property
from typing import Any

from ssgovern.capabilities.election.locks import index_of
from ssgovern.protocols.consul import names
from ssgovern.protocols.consul.definitions import (
    CRITICAL,
    PASSING,
    STATES,
    TAGS,
    WARNING,
    WEIGHT_UNIT,
    AgentNode,
    CheckNotes,
    ConsulExtras,
    split_tags,
    weight_of,
)
from ssgovern.protocols.consul.filters import ANY_KEY
from ssgovern.server.api.foreign.http import json_bytes
from ssgovern.wire.pb import model_pb2

type Json = dict[str, Any]

PROTOCOL = "consul"
REASON = "maintenance.reason"
"""The metadata key that stores why an instance is in maintenance.

It cannot collide with a client's keys, because Consul does not allow dots in them.
"""
NODE_REASON = "maintenance.node-reason"
"""Like `REASON`, but present while the instance's whole node is in maintenance."""
NO_REASON = "Taken out of service"
NODE_MAINTENANCE = "_node_maintenance"
NODE_CHECK = "serfHealth"
_STATUS_NAMES = {state: name for name, state in STATES.items()}
_TYPES = {
    model_pb2.CHECK_KIND_TTL: "ttl",
    model_pb2.CHECK_KIND_HTTP: "http",
    model_pb2.CHECK_KIND_TCP: "tcp",
    model_pb2.CHECK_KIND_GRPC: "grpc",
}
_NO_PROXY = {"Mode": "", "MeshGateway": {}, "Expose": {}}


def worst_status(checks: Iterable[Json]) -> str:
    """Return the status of a service with these checks."""
    found = {check["Status"] for check in checks}
    return next((status for status in (CRITICAL, WARNING) if status in found), PASSING)


def _family(host: str) -> str:
    """Return `_ipv4` or `_ipv6` for an IP address, or an empty string for a host name.

    Consul appends this suffix to the keys of `TaggedAddresses`.
    """
    try:
        return f"_ipv{ipaddress.ip_address(host).version}"
    except ValueError:
        return ""


def node_document(node: AgentNode, datacenter: str, meta: dict[str, str]) -> Json:
    """Return a node."""
    family = _family(node.address)
    return {
        "ID": str(uuid.UUID(bytes=hashlib.sha256(node.name.encode()).digest()[:16])),
        "Node": node.name,
        "Address": node.address,
        "Datacenter": datacenter,
        "TaggedAddresses": dict.fromkeys(
            ("lan", f"lan{family}", "wan", f"wan{family}"), node.address
        ),
        "Meta": {"consul-network-segment": "", **meta},
        "CreateIndex": 1,
        "ModifyIndex": 1,
    }


def _agent_check(node: str) -> Json:
    """Return the check of a node itself. It always passes, because there is no agent to fail."""
    notes = CheckNotes("Serf Health Status", "", PASSING, "Agent alive and reachable")
    return _check_document(node, NODE_CHECK, notes, "")


def node_maintenance(reason: str) -> CheckNotes:
    """Return the check that a node has during its maintenance."""
    return CheckNotes("Node Maintenance Mode", reason, CRITICAL)


def _check_document(node: str, check_id: str, notes: CheckNotes, type_: str) -> Json:
    return {
        "Node": node,
        "CheckID": check_id,
        "Name": notes.name,
        "Status": notes.status,
        "Notes": notes.notes,
        "Output": notes.output,
        "ServiceID": "",
        "ServiceName": "",
        "ServiceTags": [],
        "Type": type_,
        "Interval": "",
        "Timeout": "",
        "ExposedPort": 0,
        "Definition": {},
        "CreateIndex": 1,
        "ModifyIndex": 1,
    }


class ConsulEntry:
    """One version of an instance, in the forms in which Consul's API shows it.

    Each JSON document is built on first use. Callers must not change the documents.
    """

    def __init__(
        self, service: str, instance: model_pb2.Instance, datacenter: str, *, is_node: bool = False
    ) -> None:
        self.is_node = is_node
        """Whether the instance is the record of a node, and not a service."""
        self.service = service
        """Our name of the service."""
        self.instance = instance
        self._datacenter = datacenter
        foreign = instance.foreign
        extras = ConsulExtras.decode(foreign.document) if foreign.protocol == PROTOCOL else None
        if extras is not None and names.instance_id_of(extras.id, extras.node) != instance.id:
            # Ignore a foreign document that does not match the instance id. Otherwise a forged
            # document could make this instance pose as another Consul service.
            extras = None
        self.is_of_consul = extras is not None
        self.extras = extras or ConsulExtras(
            instance.id, names.node_of(instance.host), instance.host
        )

    @property
    def name(self) -> str:
        """Consul's name of the service."""
        return names.unescaped(self.service)

    @property
    def check_ids(self) -> set[str]:
        """The ids of the checks that a client registered."""
        ids = {check.id for check in self.instance.checks} | self.extras.checks.keys()
        return ids - {NODE_MAINTENANCE} if self.is_of_consul else set()

    @cached_property
    def tags(self) -> list[str]:
        joined, exact = self.instance.metadata.get(TAGS, ""), self.extras.tags
        return exact if exact and ",".join(exact) == joined else split_tags(joined)

    def has_tags(self, wanted: Iterable[str]) -> bool:
        """Whether the entry has all these tags, ignoring case as Consul does."""
        return all(any(other.lower() == tag.lower() for other in self.tags) for tag in wanted)

    @cached_property
    def node(self) -> Json:
        extras = self.extras
        node = AgentNode(extras.node, extras.node_address)
        found = node_document(node, self._datacenter, extras.node_meta)
        found["TaggedAddresses"] |= extras.node_tagged_addresses
        return found

    @cached_property
    def checks(self) -> list[Json]:
        """The service's checks, without the node's."""
        return [check for check in self._all_checks if check["ServiceID"]]

    @cached_property
    def node_checks(self) -> list[Json]:
        """The node's checks. An external node has no agent, and so no `serfHealth`."""
        own = [check for check in self._all_checks if not check["ServiceID"]]
        return [_agent_check(self.extras.node), *own] if names.is_agent(self.extras.node) else own

    @cached_property
    def _all_checks(self) -> list[Json]:
        instance, extras = self.instance, self.extras
        found = [
            self._check(
                check.id,
                extras.checks.get(check.id, CheckNotes())._replace(
                    status=_STATUS_NAMES.get(check.state, CRITICAL), output=check.output
                ),
                _TYPES.get(check.kind, ""),
            )
            for check in instance.checks
        ]
        found += (
            self._check(name, check_notes)
            for name, check_notes in extras.checks.items()
            if check_notes.status
        )
        is_down = instance.unhealthy or instance.status != model_pb2.STATUS_UP
        if (is_down and worst_status(found) != CRITICAL) or not (found or self.is_of_consul):
            status = model_pb2.Status.Name(instance.status).removeprefix("STATUS_")
            output = "unhealthy" if instance.unhealthy else status
            notes = CheckNotes(status=CRITICAL if is_down else PASSING, output=output)
            found.append(self._check(f"{'_status' if found else 'service'}:{extras.id}", notes))
        is_out = instance.out_of_service
        if is_out and NODE_REASON in instance.metadata:
            notes = node_maintenance(instance.metadata[NODE_REASON])
            found.insert(0, self._check(NODE_MAINTENANCE, notes))
            is_out = REASON in instance.metadata
        if is_out or not (instance.weight or extras.lacks_port):
            reason = instance.metadata.get(REASON) or NO_REASON
            notes = CheckNotes(
                "Service Maintenance Mode",
                reason if is_out else "The weight is 0",
                CRITICAL,
            )
            found.insert(0, self._check(f"_service_maintenance:{extras.id}", notes, "maintenance"))
        return found

    def _check(self, check_id: str, notes: CheckNotes, type_: str = "") -> Json:
        if check_id == NODE_MAINTENANCE:
            return _check_document(self.extras.node, check_id, notes, "maintenance")
        if self.is_node or check_id in self.extras.node_checks:
            return _check_document(self.extras.node, check_id, notes, type_)
        named = notes._replace(name=notes.name or f"Service '{self.name}' check")
        return _check_document(self.extras.node, check_id, named, type_) | {
            "ServiceID": self.extras.id,
            "ServiceName": self.name,
            "ServiceTags": self.tags,
            **self._indexes(),
        }

    def _indexes(self) -> Json:
        index = index_of(self.instance.revision)
        return {"CreateIndex": index, "ModifyIndex": index}

    @cached_property
    def status(self) -> str:
        return worst_status(self._all_checks)

    @cached_property
    def of_agent(self) -> Json:
        """This instance in the form in which Consul's `agent` endpoints return a service."""
        instance, extras = self.instance, self.extras
        address = extras.odd_address or ("" if extras.lacks_address else instance.host)
        port = extras.odd_port if extras.lacks_port else instance.port
        family = _family(address)
        tagged = {f"{side}{family}": {"Address": address, "Port": port} for side in ("lan", "wan")}
        passing = extras.passing or 1
        if weight_of(passing) != instance.weight and not extras.lacks_port:
            passing = max(1, math.ceil(instance.weight / WEIGHT_UNIT))
        return {
            "ID": extras.id,
            "Service": self.name,
            "Tags": self.tags,
            "Meta": self._meta(),
            "Port": port,
            "Address": address,
            "TaggedAddresses": (tagged if family else {}) | extras.tagged_addresses,
            "Weights": {"Passing": passing, "Warning": extras.warning or 1},
            "EnableTagOverride": extras.tag_override,
            "Datacenter": self._datacenter,
        }

    def _meta(self) -> dict[str, str]:
        instance = self.instance
        fields = {"zone": instance.zone, "version": instance.version, TAGS: self.extras.meta_tags}
        meta = {name: value for name, value in fields.items() if value}
        meta.update(
            entry
            for entry in instance.metadata.items()
            if entry[0] not in (TAGS, REASON, NODE_REASON)
        )
        return dict(sorted(meta.items()))

    def of_node(self) -> Json:
        """Return the service as the catalog lists it under its node."""
        own = self.of_agent
        order = ("ID", "Service", "Tags", "Address", "TaggedAddresses", "Meta", "Port", "Weights")
        return {name: own[name] for name in order} | {
            "EnableTagOverride": own["EnableTagOverride"],
            "Proxy": _NO_PROXY,
            "Connect": {},
            "PeerName": "",
            **self._indexes(),
        }

    def of_health(self) -> Json:
        """Return this instance as one element of the response to `health/service`."""
        checks = [*self.node_checks, *self.checks]
        return {"Node": self.node, "Service": self.of_node(), "Checks": checks}

    @cached_property
    def of_health_encoded(self) -> bytes:
        return json_bytes(self.of_health())

    def of_catalog(self) -> Json:
        """Return this instance as one element of the response to `catalog/service`."""
        node, own = self.node, self.of_agent
        return {
            **{name: node[name] for name in ("ID", "Node", "Address", "Datacenter")},
            "TaggedAddresses": node["TaggedAddresses"],
            "NodeMeta": node["Meta"],
            "ServiceKind": "",
            "ServiceID": own["ID"],
            "ServiceName": own["Service"],
            "ServiceTags": own["Tags"],
            "ServiceAddress": own["Address"],
            "ServiceTaggedAddresses": own["TaggedAddresses"],
            "ServiceWeights": own["Weights"],
            "ServiceMeta": own["Meta"],
            "ServicePort": own["Port"],
            "ServiceSocketPath": "",
            "ServiceEnableTagOverride": own["EnableTagOverride"],
            "ServiceProxy": _NO_PROXY,
            "ServiceConnect": {},
            **self._indexes(),
        }


def node_checks_of(entries: Iterable[ConsulEntry]) -> list[Json]:
    """Return each check of the entries' nodes once. Of several copies, the last one counts."""
    found = {
        (at["Node"].lower(), at["CheckID"]): at for entry in entries for at in entry.node_checks
    }
    return [found[name] for name in sorted(found)]


def _sample() -> ConsulEntry:
    instance = model_pb2.Instance(id="a", host="a", port=1, weight=1, metadata={TAGS: "a"})
    entry = ConsulEntry("a", instance, "a")
    entry.node.update(Meta={ANY_KEY: ""}, TaggedAddresses={ANY_KEY: ""})
    entry.of_agent.update(Meta={ANY_KEY: ""}, TaggedAddresses={ANY_KEY: {"Address": "", "Port": 0}})
    return entry


SAMPLE = _sample()
"""A made-up entry, from which `compile_filter` learns the fields that a filter may refer to."""
