"""`doctor`'s checks of instances: unreachable addresses, and starts without configuration."""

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
_MISSING_CONFIG = "ssg-missing-config"
"""The key in the metadata by which the Spring starter reports that it lacks Nacos's items."""


async def check(visit: DoctorVisit) -> AsyncIterator[Finding]:
    """Yield the findings of both checks."""
    for run_check in (_on_loopback, _without_configuration):
        async for finding in run_check(visit):
            yield finding


async def _without_configuration(visit: DoctorVisit) -> AsyncIterator[Finding]:
    services = [
        f"{key.namespace}/{key.service}"
        for registry in visit.namespaces
        for key, instances in (await visit.instances(registry)).items()
        if any(_MISSING_CONFIG in instance.metadata for instance in instances)
    ]
    if services:
        yield Finding(
            "missing-config",
            "warning",
            "Spring applications run without the configuration that they request from Nacos's"
            " client, which they no longer have",
            "write the spring.config.import that the error at the start of their logs names.",
            ", ".join(sorted(services)[:_SHOWN_MAX]),
        )


async def _on_loopback(visit: DoctorVisit) -> AsyncIterator[Finding]:
    """Name services with an instance on a loopback address. One page of each node is a sample."""
    if not visit.spans_machines:
        return
    registry, services = visit.namespaces[0], set[str]()
    for text in ("127.0.", "localhost"):
        request = partial(native_pb2.FindInstancesRequest, text=text)
        found = native_pb2.FindInstancesResponse
        answers = await ask_every_primary(registry, MessageType.FIND_INSTANCES, request, found)
        services |= {
            f"{instance.service.namespace}/{instance.service.service}"
            for answer in answers
            for instance in answer.instances
            if is_loopback(instance.instance.host)
            and instance.service.namespace != SYSTEM_NAMESPACE
            and instance.service.group != GATEWAYS_GROUP
        }
    if services:
        yield Finding(
            "loopback-instances",
            "advice",
            "instances are registered with a loopback address, which other machines cannot call",
            "register them with an address of their machine.",
            ", ".join(sorted(services)[:_SHOWN_MAX]),
        )
