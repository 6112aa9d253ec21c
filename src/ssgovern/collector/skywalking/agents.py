"""Describes the process of an agent as an OTLP resource. Pure."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import NamedTuple, Self

from opentelemetry.proto.resource.v1.resource_pb2 import Resource

from ssgovern.collector.ingest.attributes import attributes_of
from ssgovern.collector.ingest.batch import service_name, short
from ssgovern.collector.skywalking import limits
from ssgovern.collector.skywalking.jvm import JvmSampler
from ssgovern.model import DEFAULT_NAMESPACE
from ssgovern.wire.pb.skywalking_pb2 import SwPair

_ATTRIBUTES = {
    "hostname": "host.name",
    "Process No.": "process.pid",
    "language": "telemetry.sdk.language",
    "service.version": "service.version",
    "ssg.lane": "ssg.lane",
}
"""The properties that are stored, each with the name of its attribute.

The others are left out on purpose: `version` is the agent's own, and `JVM Arguments` often holds
passwords and the agent's token.
"""
_ADDRESSES_MAX = 16


class AgentName(NamedTuple):
    """Identifies the process in which an agent runs."""

    namespace: str
    service: str
    instance: str

    @classmethod
    def parse(cls, service: str, instance: str) -> Self:
        """Read an agent's names. Its service is `NAME`, `NAME|NAMESPACE` or that and `|CLUSTER`."""
        name, namespace, *_ = *service.split("|", 2), ""
        own = service_name(name) or "unknown_service"
        return cls(short(namespace) or DEFAULT_NAMESPACE, own, short(instance))


@dataclass(slots=True)
class ReportingAgent:
    """What a collector remembers of one agent. Agents repeat their properties every 5 minutes."""

    name: AgentName
    attributes: dict[str, str] = field(default_factory=dict)
    addresses: tuple[str, ...] = ()
    jvm: JvmSampler = field(default_factory=JvmSampler)

    def on_properties(self, pairs: Sequence[SwPair]) -> None:
        """Replace the agent's properties."""
        given = [(pair.key, short(pair.value)) for pair in pairs[: limits.PAIRS_MAX]]
        self.attributes = {_ATTRIBUTES[key]: value for key, value in given if key in _ATTRIBUTES}
        # Java's agent repeats the key, and Python's joins the addresses.
        listed = (part for key, value in given if key == "ipv4" for part in value.split(";"))
        self.addresses = tuple(part.strip() for part in listed)[:_ADDRESSES_MAX]
        cores = dict(given).get("jvm.cpu.count", "")
        self.jvm.cores = int(cores) if cores.isdecimal() and len(cores) < 6 else 0

    def hosts(self, sender: str) -> list[str]:
        """Return the hosts under which the process may be registered. It sends from `sender`."""
        # The default name of a Java instance ends with `@ADDRESS`.
        named = self.name.instance.partition("@")[2]
        return [sender, named, self.attributes.get("host.name", ""), *self.addresses]

    def resource(self, registered_version: str) -> Resource:
        """Return the process's resource. A version in its properties wins over the registry's."""
        texts = {
            "service.name": self.name.service,
            "service.instance.id": self.name.instance,
            "telemetry.sdk.name": "skywalking",
            **self.attributes,
            "service.version": self.attributes.get("service.version") or registered_version,
        }
        return Resource(attributes=attributes_of(texts))
