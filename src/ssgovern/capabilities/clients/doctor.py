"""`doctor`'s check for other products' clients whose own defaults have done harm."""

from __future__ import annotations

from collections.abc import AsyncIterator

from ssgovern.cli.doctor.visit import DoctorVisit, ask_every_node
from ssgovern.server.api.foreign.port_clients import ClientFaultKind
from ssgovern.server.health.findings import Finding
from ssgovern.wire.capability import request_to
from ssgovern.wire.frames import MessageType
from ssgovern.wire.pb.clients_pb2 import ClientFaultsRequest, ClientFaultsResponse

_NAMED_MAX = 10
_TEXTS = {
    ClientFaultKind.CALLS_UNHEALTHY: (
        "Java clients of the Consul port have asked for a list that included unhealthy instances",
        "set spring.cloud.consul.discovery.query-passing=true, or Spring calls those too.",
    ),
    ClientFaultKind.FLAPS: (
        "Eureka clients have reported DOWN for only a moment, as Spring's does in a refresh",
        "set eureka.client.on-demand-update-status-change=false (docs/en/migrate/eureka.md).",
    ),
    ClientFaultKind.STORES_SECRET: (
        "Nacos clients have read secret items, and by default keep them on disk in clear",
        "restrict access to their snapshot folders, or turn their snapshots off.",
    ),
    ClientFaultKind.REPEATS_TCC: (
        "Seata clients have left a TCC confirm or cancel unanswered, so it is sent again",
        "set useTCCFence=true on their actions, and check that none was applied twice.",
    ),
}


async def check(visit: DoctorVisit) -> AsyncIterator[Finding]:
    """Name those clients. This is only advice, because a node cannot see their settings."""
    request = request_to("clients", "faults", ClientFaultsRequest())
    answers = await ask_every_node(
        visit.namespaces[0], MessageType.CAPABILITY, request, ClientFaultsResponse
    )
    for kind, (problem, remedy) in _TEXTS.items():
        if clients := sorted(
            {fault.client for a in answers for fault in a.faults if fault.kind == kind}
        ):
            yield Finding(kind.value, "advice", problem, remedy, "; ".join(clients[:_NAMED_MAX]))
