"""`doctor`'s check for Consul services and sessions that would outlive a dead host."""

from __future__ import annotations

from collections.abc import AsyncIterator

from ssgovern.cli.doctor.visit import DoctorVisit
from ssgovern.cli.output import counted
from ssgovern.model import DEFAULT_GROUP
from ssgovern.protocols.consul.definitions import UNCHECKED
from ssgovern.protocols.consul.sessions import GROUP, TIED
from ssgovern.server.health.findings import Finding
from ssgovern.wire.pb import model_pb2

_NAMED_MAX = 10


async def check(visit: DoctorVisit) -> AsyncIterator[Finding]:
    """Name the services with an instance that has no check, and the sessions without a TTL."""
    for registry in visit.served_by("consul"):
        names = [
            key.service
            for key, instances in (await visit.instances(registry)).items()
            if key.group == DEFAULT_GROUP and any(map(_is_unchecked, instances))
        ]
        if names:
            yield Finding(
                "consul-unchecked",
                "advice",
                f"{counted(len(names), 'Consul service')} would stay healthy on a dead host",
                (
                    "register each instance with a check, or with the Meta unchecked=true if it"
                    " needs none."
                ),
                ", ".join(sorted(names)[:_NAMED_MAX]),
            )
        if sessions := [
            f"{session.id} at {session.host}"
            for summary in await registry.services(group=GROUP)
            for session in await registry.get(summary.service, group=GROUP)
            if TIED in session.metadata
        ]:
            yield Finding(
                "consul-session-without-ttl",
                "warning",
                f"{counted(len(sessions), 'Consul session')} would keep locks on a dead host",
                (
                    "create sessions with a TTL, or with an empty list of NodeChecks if they"
                    " should last. If a host is dead, send PUT /v1/session/destroy/ID."
                ),
                ", ".join(sessions[:_NAMED_MAX]),
            )


def _is_unchecked(instance: model_pb2.Instance) -> bool:
    return (
        instance.foreign.protocol == "consul"
        and instance.persistent
        and not instance.checks
        and instance.metadata.get(UNCHECKED) != "true"
    )
