"""Turns Consul's service and check definitions into an instance. Pure.

Invariant: a field that would change behaviour is either honoured or rejected, never dropped. Fields
that our model lacks are stored in the foreign document (`ConsulExtras`).
"""

from __future__ import annotations

import ipaddress
import re
from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import NamedTuple

from ssgovern import limits
from ssgovern.errors import InvalidArgumentError
from ssgovern.model.hosts import why_uncallable
from ssgovern.model.instance import version_in
from ssgovern.protocols.consul import names
from ssgovern.protocols.consul.fields import BodyFields, field_names, undecodable
from ssgovern.server.api.foreign.http import json_bytes
from ssgovern.wire.pb import model_pb2

TAGS = "tags"
"""The metadata key under which an instance's Consul tags are stored, joined by commas."""
UNCHECKED = "unchecked"
"""The metadata key whose value `true` states that the nodes need not check a service."""
PASSING, WARNING, CRITICAL = "passing", "warning", "critical"
STATES = {
    PASSING: model_pb2.CHECK_STATE_PASSING,
    WARNING: model_pb2.CHECK_STATE_WARNING,
    CRITICAL: model_pb2.CHECK_STATE_CRITICAL,
}
WEIGHT_UNIT = 100.0
"""The ss-govern weight that equals weight 1 in Consul."""

SERVICE_FIELDS = field_names(
    "Kind ID Name Tags Address TaggedAddresses Meta Port SocketPath Check Checks Weights Token "
    "EnableTagOverride Proxy Connect Namespace Partition Locality"
)
_UNSUPPORTED_CHECK_FIELDS = field_names(
    "Args ScriptArgs Script Shell DockerContainerID OSService H2PING UDP AliasNode AliasService "
    "TLSServerName"
)
CHECK_FIELDS = _UNSUPPORTED_CHECK_FIELDS | field_names(
    "ID CheckID Name Notes Status ServiceID Token Namespace Partition TTL HTTP TCP GRPC Interval "
    "Timeout Method Header Body DisableRedirects TCPUseTLS GRPCUseTLS H2PingUseTLS TLSSkipVerify "
    "SuccessBeforePassing FailuresBeforeWarning FailuresBeforeCritical OutputMaxSize "
    "DeregisterCriticalServiceAfter"
)
_PROBES = {
    "http": model_pb2.CHECK_KIND_HTTP,
    "tcp": model_pb2.CHECK_KIND_TCP,
    "grpc": model_pb2.CHECK_KIND_GRPC,
}
_LOCAL_TARGET = re.compile(r"(https?://|)(?:localhost|127\.0\.0\.1|\[::1\]|)(?=[:/]|$)", re.I)
_REMOVE_AFTER_MS_MIN = 60_000
"""The shortest time after which a failing service may be removed.

As in Consul, a shorter time is raised to this value.
"""
_INTERVAL_MS_DEFAULT = 10_000
_NUMBER_MAX = 65_535


class AgentNode(NamedTuple):
    """A Consul node: a virtual agent, or a node that was registered in the catalog."""

    name: str
    address: str


class CheckNotes(NamedTuple):
    """The fields of a check that only Consul has. An empty name stands for the default."""

    name: str = ""
    notes: str = ""
    status: str = ""
    """Set only for a check of `catalog/register` that no node runs. Its client sets it."""
    output: str = ""


@dataclass(slots=True)
class ConsulExtras:
    """The Consul fields that our instances lack, stored as the instance's foreign document.

    An empty field means that the value is the default or can be derived from the instance.
    """

    id: str = ""
    node: str = ""
    node_address: str = ""
    node_meta: dict[str, str] = field(default_factory=dict)
    tags: list[str] = field(default_factory=list)
    """The tags exactly as the client sent them.

    Tags are normally stored only in the metadata, joined by commas. This field is set only if that
    would lose something, because a tag is empty or contains a comma.
    """
    meta_tags: str = ""
    """The client's own `Meta.tags`."""
    lacks_address: bool = False
    lacks_port: bool = False
    passing: int = 0
    warning: int = 0
    tag_override: bool = False
    tagged_addresses: dict[str, dict[str, object]] = field(default_factory=dict)
    checks: dict[str, CheckNotes] = field(default_factory=dict)
    private_checks: list[str] = field(default_factory=list)
    """The ids of the checks that send HTTP headers or a body.

    Reading an instance never returns those headers or that body. These checks would therefore be
    incomplete if they were copied from a read into a new registration.
    """
    node_checks: list[str] = field(default_factory=list)
    """The ids of the checks that belong to the node, of which this instance has a copy."""
    node_tagged_addresses: dict[str, str] = field(default_factory=dict)
    odd_address: str = ""
    """An `Address` that is no host, such as a URL. The instance then has no port either."""
    odd_port: int = 0
    """The `Port` to show, if the instance has none because it or the address cannot be dialled."""

    def encode(self) -> bytes:
        """Encode the fields that are set."""
        values = ((name, getattr(self, name)) for name in self.__slots__)
        return json_bytes({name: value for name, value in values if value})

    @classmethod
    def decode(cls, document: bytes) -> ConsulExtras | None:
        """Decode a stored document; return None if it is invalid.

        Invalid documents must be expected, because any native client can write one.
        """
        try:
            sent = BodyFields.parse(document)
            found = cls(
                sent.get("id", str),
                sent.get("node", str),
                sent.get("nodeaddress", str),
                sent.pairs("nodemeta"),
                sent.texts("tags"),
                sent.get("metatags", str),
                sent.get("lacksaddress", bool),
                sent.get("lacksport", bool),
                sent.number("passing", _NUMBER_MAX),
                sent.number("warning", _NUMBER_MAX),
                sent.get("tagoverride", bool),
                _tagged_addresses(sent),
                {name: _notes(check) for name, check in sent.get("checks", dict).items()},
                sent.texts("privatechecks"),
                sent.texts("nodechecks"),
                sent.pairs("nodetaggedaddresses"),
                sent.get("oddaddress", str),
                _port_in(sent, "oddport"),
            )
        except InvalidArgumentError:
            return None
        return found if found.id and found.node else None


def _notes(value: object) -> CheckNotes:
    texts = BodyFields({"check": value}).texts("check")
    if len(texts) != len(CheckNotes._fields) or texts[2] not in ("", *STATES):
        raise undecodable("not the notes of a check")
    return CheckNotes(*texts)


def _port_in(sent: BodyFields, name: str) -> int:
    port = sent.get(name, int)
    if abs(port) >= 1 << 31:
        raise undecodable("port is out of range")
    return port


def _tagged_addresses(sent: BodyFields) -> dict[str, dict[str, object]]:
    found = (
        (name, BodyFields(address)) for name, address in sent.get("taggedaddresses", dict).items()
    )
    return {
        name: {"Address": fields.get("address", str), "Port": fields.number("port", _NUMBER_MAX)}
        for name, fields in found
    }


def weight_of(passing: int) -> float:
    """Convert Consul's `Weights.Passing` to an ss-govern weight."""
    return min(passing * WEIGHT_UNIT, limits.WEIGHT_MAX)


class Definition(NamedTuple):
    """A service definition from Consul, converted to an instance that can be registered."""

    service: str
    instance: model_pb2.Instance
    extras: ConsulExtras

    def add_check(self, sent: BodyFields, check_id: str) -> None:
        """Add a health check that ss-govern runs. It replaces any check with the same id."""
        check = _check(sent, check_id, self.extras.node_address)
        self.remove_check(check_id)
        if len(self.instance.checks) >= limits.CHECKS_PER_INSTANCE_MAX:
            raise _invalid_check(f"a service has at most {limits.CHECKS_PER_INSTANCE_MAX} checks")
        self.instance.checks.append(check)
        if check.headers or check.body:
            self.extras.private_checks.append(check_id)
        notes = CheckNotes(sent.get("name", str), sent.get("notes", str))
        if any(notes):
            self.extras.checks[check_id] = notes
        if after_ms := sent.duration_ms("deregistercriticalserviceafter"):
            after_ms = max(after_ms, _REMOVE_AFTER_MS_MIN)
            self.instance.remove_after_ms = min(self.instance.remove_after_ms or after_ms, after_ms)

    def add_catalog_check(self, sent: BodyFields, *, is_probed: bool) -> None:
        """Add or replace a check of `catalog/register`.

        If `is_probed`, the nodes run its `Definition`. Otherwise the client sets its status.
        """
        name = sent.get("name", str)
        check_id = sent.get("checkid", str) or name
        if not check_id:
            raise InvalidArgumentError("Missing check ID", field="CheckID")
        definition = sent.inner("definition")
        # Go's client always sends a Definition, with empty targets.
        if is_probed and any(map(definition.values.get, (*_PROBES, *_UNSUPPORTED_CHECK_FIELDS))):
            fields = {**sent.values, **definition.values}
            fields["interval"] = f"{definition.duration_ms('interval') or _INTERVAL_MS_DEFAULT}ms"
            self.add_check(BodyFields(fields), check_id)
            return
        self.remove_check(check_id)
        self.extras.checks[check_id] = CheckNotes(
            name,
            sent.get("notes", str),
            checked_status(sent.get("status", str) or CRITICAL),
            sent.get("output", str),
        )

    def remove_check(self, check_id: str) -> None:
        """Remove a check, if it exists."""
        checks = self.instance.checks
        for at in [at for at, check in enumerate(checks) if check.id == check_id]:
            del checks[at]
        self.extras.checks.pop(check_id, None)
        for ids in (self.extras.private_checks, self.extras.node_checks):
            if check_id in ids:
                ids.remove(check_id)

    def copy_node_check(
        self, node: model_pb2.Instance, extras: ConsulExtras, check_id: str
    ) -> None:
        """Copy a check from a node's record, unless the service has its own with that id."""
        is_taken = check_id in self.extras.checks or any(
            check.id == check_id for check in self.instance.checks
        )
        if is_taken and check_id not in self.extras.node_checks:
            return
        self.remove_check(check_id)
        self.instance.checks.extend(check for check in node.checks if check.id == check_id)
        self.extras.checks[check_id] = extras.checks.get(check_id, CheckNotes())
        self.extras.node_checks.append(check_id)

    def copy_node(self, node: ConsulExtras) -> None:
        """Copy a node's addresses and metadata."""
        extras = self.extras
        extras.node_address, extras.node_meta = node.node_address, node.node_meta
        extras.node_tagged_addresses = node.node_tagged_addresses
        if extras.lacks_address:
            self.instance.host = node.node_address

    def keep_checks(self, old: model_pb2.Instance, old_extras: ConsulExtras) -> None:
        """Keep each check of the earlier registration, unless the new one has the same check id.

        Checks with headers or a body are not copied; see `ConsulExtras.private_checks`. Neither are
        the node's checks, which come from its record.
        """
        own = {check.id for check in self.instance.checks} | self.extras.checks.keys()
        own.update(old_extras.private_checks, old_extras.node_checks)
        kept = [check for check in old.checks if check.id not in own]
        self.instance.checks.extend(kept)
        self.extras.checks.update(
            entry for entry in old_extras.checks.items() if entry[0] not in own
        )
        if kept and not self.instance.remove_after_ms:
            self.instance.remove_after_ms = old.remove_after_ms

    def finished(self) -> model_pb2.Instance:
        """Return the finished instance, with the Consul-only fields encoded into it."""
        instance = self.instance
        instance.foreign.document = self.extras.encode()
        is_down = any(notes.status == CRITICAL for notes in self.extras.checks.values())
        instance.status = model_pb2.STATUS_DOWN if is_down else model_pb2.STATUS_UP
        return instance


def checked_status(status: str) -> str:
    """Return `status` if it is a valid check status; otherwise raise InvalidArgumentError."""
    if status not in STATES:
        raise InvalidArgumentError(f"Invalid check status: '{status[:80]}'", field="Status")
    return status


def read_agent_service(body: bytes, node: AgentNode) -> Definition:
    """Read the body of `agent/service/register`. Raises InvalidArgumentError."""
    sent = BodyFields.parse(body, SERVICE_FIELDS)
    found = read_service(sent, sent.get("name", str), node)
    checks = list(checks_in(sent, CHECK_FIELDS))
    for number, check in enumerate(checks, 1):
        default_id = f"service:{found.extras.id}" + (f":{number}" if len(checks) > 1 else "")
        found.add_check(check, check.get("checkid", str) or default_id)
    return found


def checks_in(sent: BodyFields, known: frozenset[str] | None) -> Iterable[BodyFields]:
    """Return the checks in `Check` and `Checks`, without empty ones."""
    listed = (sent.values.get("check"), *sent.get("checks", list))
    found = (BodyFields(definition, known) for definition in listed if definition is not None)
    return (fields for fields in found if any(fields.values.values()))


def read_service(sent: BodyFields, name: str, node: AgentNode) -> Definition:
    """Read a service without its checks. Raises InvalidArgumentError."""
    if not name:
        raise InvalidArgumentError("Missing service name", field="Name")
    _reject_mesh(sent)
    address, port = sent.get("address", str), _port_in(sent, "port")
    if address in ("0.0.0.0", "::", "[::]"):
        raise InvalidArgumentError("Invalid service address", field="Address")
    # Consul stores any address and port. Only its own clients see those that cannot be dialled.
    odd_address = address if address and why_uncallable(address) else ""
    odd_port = port if odd_address or not 0 <= port <= _NUMBER_MAX else 0
    address, port = "" if odd_address else address, 0 if odd_port else port
    weights, meta, tags = sent.inner("weights"), sent.pairs("meta"), sent.texts("tags")
    passing = weights.number("passing", _NUMBER_MAX) or 1
    joined = ",".join(tags)
    extras = ConsulExtras(
        id=sent.get("id", str) or name,
        node=node.name,
        node_address=node.address,
        tags=[] if split_tags(joined) == tags else tags,
        meta_tags=meta.pop(TAGS, ""),
        # Consul clients use the node's address for a service that has none. The shared Consul node
        # (`SHARED_NODE`) has no usable address, so its services always show their own host.
        lacks_address=not address and node.name != names.SHARED_NODE,
        lacks_port=not port,
        odd_address=odd_address,
        odd_port=odd_port,
        passing=0 if passing == 1 else passing,
        warning=weights.number("warning", _NUMBER_MAX),
        tag_override=sent.get("enabletagoverride", bool),
        tagged_addresses=_tagged_addresses(sent),
    )
    instance = model_pb2.Instance(
        id=names.instance_id_of(extras.id, node.name),
        host=address or node.address,
        # Consul allows a service without a port, but we do not. Store port 1 instead, with weight 0
        # so that clients of other protocols never choose the instance.
        port=port or 1,
        weight=weight_of(passing) if port else 0.0,
        zone=meta.get("zone", ""),
        version=version_in(meta),
        metadata=meta,
    )
    if joined:
        instance.metadata[TAGS] = joined
    return Definition(names.escaped(name), instance, extras)


def new_record(node: AgentNode) -> Definition:
    """Return the record of a node, without checks."""
    return read_service(BodyFields({"id": "node"}), names.NODES, node)


def split_tags(joined: str) -> list[str]:
    """Return the tags in the metadata value."""
    return [part for part in joined.split(",") if part]


def _reject_mesh(sent: BodyFields) -> None:
    connect, proxy = sent.inner("connect"), sent.inner("proxy")
    is_mesh = connect.get("native", bool) or "sidecarservice" in connect.values
    if is_mesh or sent.get("kind", str) not in ("", "typical") or any(proxy.values.values()):
        raise InvalidArgumentError(
            "the service mesh is not supported: remove Kind, Proxy and Connect", field="Connect"
        )
    if sent.get("socketpath", str):
        raise InvalidArgumentError(
            "SocketPath is not supported: register an address and a port", field="SocketPath"
        )


def _check(sent: BodyFields, check_id: str, agent_address: str) -> model_pb2.Check:
    for name, value in sent.values.items():
        if value and name in _UNSUPPORTED_CHECK_FIELDS:
            raise _invalid_check(f"{name} is not supported: use a TTL, HTTP, TCP or GRPC check")
    check = model_pb2.Check(
        id=check_id, state=STATES[checked_status(sent.get("status", str) or CRITICAL)]
    )
    probes = [name for name in _PROBES if sent.get(name, str)]
    ttl_ms, interval_ms = sent.duration_ms("ttl"), sent.duration_ms("interval")
    if not probes:
        if not ttl_ms:
            raise _invalid_check("TTL must be > 0 for TTL checks")
        check.interval_ms = _interval_ms(ttl_ms)
        return check
    if ttl_ms or len(probes) > 1:
        raise _invalid_check("only one of TTL, HTTP, TCP and GRPC may be set")
    if not interval_ms:
        raise _invalid_check("Interval must be > 0 for HTTP, TCP and GRPC checks")
    [probe] = probes
    check.kind = _PROBES[probe]
    check.target = seen_from_agent(sent.get(probe, str), agent_address)
    check.interval_ms = _interval_ms(interval_ms)
    check.timeout_ms = min(sent.duration_ms("timeout"), limits.CHECK_TIMEOUT_MS_MAX)
    check.tls = sent.get(f"{probe}usetls", bool)
    check.tls_skip_verify = sent.get("tlsskipverify", bool)
    check.failures_before_critical = sent.number("failuresbeforecritical", _NUMBER_MAX)
    check.passes_before_passing = sent.number("successbeforepassing", _NUMBER_MAX)
    if probe == "http":
        check.method, check.body = sent.get("method", str).upper(), sent.get("body", str)
        check.follow_redirects = not sent.get("disableredirects", bool)
        for name, values in sent.get("header", dict).items():
            check.headers[name] = ", ".join(BodyFields({"header": values}).texts("header"))
    return check


def _interval_ms(wanted_ms: int) -> int:
    return min(max(wanted_ms, limits.CHECK_INTERVAL_MS_MIN), limits.CHECK_INTERVAL_MS_MAX)


def _invalid_check(reason: str) -> InvalidArgumentError:
    return InvalidArgumentError(f"Invalid check: {reason}", field="Check")


def seen_from_agent(target: str, agent_address: str) -> str:
    """Replace `localhost` in a check's target by the agent's address.

    Consul runs checks on the agent's machine, so `localhost` means that machine, not this node.
    """
    local = _LOCAL_TARGET.match(target)
    if local is None:
        return target
    try:
        address = ipaddress.ip_address(agent_address)
    except ValueError:
        return target
    if address.version == 6 and address.is_loopback:
        # The client is on this machine, so keep the target as it is. The service may listen only on
        # IPv4, even if the client connected over IPv6.
        return target
    host = f"[{address}]" if address.version == 6 else str(address)
    return f"{local[1]}{host}{target[local.end() :]}"
