"""`doctor`'s check for instances that registered an address which callers cannot reach."""

from __future__ import annotations

from collections.abc import AsyncIterator
from functools import partial

from ssgovern.cli.doctor.visit import DoctorVisit, ask_every_primary
from ssgovern.model.hosts import is_loopback
from ssgovern.model.names import GATEWAYS_GROUP, SYSTEM_NAMESPACE
from ssgovern.server.health.findings import Finding
from ssgovern.wire.frames import MessageType
from ssgovern.wire.pb import native_pb2

_SHOWN_MAX = 10


async def check(visit: DoctorVisit) -> AsyncIterator[Finding]:
    """Name services with an instance on a loopback address. One page of each node is a sample."""
    if not visit.spans_machines:
        return
    registry, services = visit.namespaces[0], set[str]()
    for text in ("127.0.", "localhost"):
        request = partial(native_pb2.FindInstancesRequest, text=text)
        found = native_pb2.FindInstancesResponse
        answers = await ask_every_primary(registry, MessageType.FIND_INSTANCES, request, found)
        services |= {
            f"{each.service.namespace}/{each.service.service}"
            for answer in answers
            for each in answer.instances
            if is_loopback(each.instance.host)
            and each.service.namespace != SYSTEM_NAMESPACE
            and each.service.group != GATEWAYS_GROUP
        }
    if services:
        yield Finding(
            "loopback-instances",
            "advice",
            "instances are registered with a loopback address, which other machines cannot call",
            "register them with an address of their machine.",
            ", ".join(sorted(services)[:_SHOWN_MAX]),
        )
