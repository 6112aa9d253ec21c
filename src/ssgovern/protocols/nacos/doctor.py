"""`doctor`'s checks of Nacos clients that get no changes, and of instances without a probe."""

from __future__ import annotations

from collections.abc import AsyncIterator

from ssgovern.cli.doctor.visit import DoctorVisit
from ssgovern.cli.output import counted
from ssgovern.errors import NotFoundError
from ssgovern.model import ServiceKey
from ssgovern.model.copies import ORIGIN
from ssgovern.protocols.nacos import document, service_settings
from ssgovern.protocols.nacos.refusals import REMEDY
from ssgovern.sdk.client.registry import Registry
from ssgovern.server.health.findings import Finding

_NAMED_MAX = 10


async def check(visit: DoctorVisit) -> AsyncIterator[Finding]:
    """Name the clients that get no changes, and the instances that nothing probes."""
    if unprobed := await _unprobed(visit):
        problem = (
            f"{counted(len(unprobed), 'persistent Nacos instance')} would stay healthy if dead"
        )
        remedy = (
            "add their addresses to checks.allowed_networks and register them again, or set their"
            " cluster's health checker to NONE."
        )
        yield Finding(
            "nacos-unprobed", "warning", problem, remedy, ", ".join(unprobed[:_NAMED_MAX])
        )
    # The rest is only advice, because anybody can cause it.
    clients = [client for facts in visit.facts.values() for client in facts.refused_clients]
    stopped = [client for client in clients if client.has_stopped_listening]
    if named := sorted(f"{client.name} at {client.address}: {client.reason}" for client in stopped):
        problem = f"{counted(len(named), 'connected Nacos client')} may have stopped listening"
        remedy = "restart those that should follow their configuration."
        yield Finding(
            "client-not-listening", "advice", problem, remedy, "; ".join(named[:_NAMED_MAX])
        )
    refused = [client for client in clients if client.rules_item]
    if named := sorted(
        {
            f"{client.name} at {client.address}, {client.rules_item}: {client.reason}"
            for client in refused
        }
    ):
        problem = f"the Nacos port refuses {counted(len(named), 'reader')} of rules"
        yield Finding(
            "rule-reader-refused", "advice", problem, f"{REMEDY}.", "; ".join(named[:_NAMED_MAX])
        )


async def _unprobed(visit: DoctorVisit) -> list[str]:
    """Return the persistent instances that lack the probe which their settings ask for."""
    serving = [
        node.settings
        for node in visit.facts.values()
        if node.settings.get("nacos.port", "0") != "0"
    ]
    is_probing = any(
        scalar_map.get("nacos.probe_persistent", "").lower() == "true" for scalar_map in serving
    )
    unprobed = []
    for registry in visit.namespaces if is_probing else ():
        for key, instances in (await visit.instances(registry)).items():
            lacking = [
                instance
                for instance in instances
                if instance.foreign.protocol == document.PROTOCOL
                and ORIGIN not in instance.metadata
                if not (
                    document.is_ephemeral(instance)
                    or instance.checks
                    or document.is_portless(instance)
                )
            ]
            exempt = await _exempt_clusters(registry, key) if lacking else ()
            unprobed += [
                f"{key} {instance.id}"
                for instance in lacking
                if document.cluster_of(instance) not in exempt
            ]
    return unprobed


async def _exempt_clusters(registry: Registry, service: ServiceKey) -> tuple[str, ...]:
    item = service_settings.settings_item(service)
    try:
        stored = await registry.configuration.get(item.service, group=item.group)
    except NotFoundError:
        return ()
    settings = service_settings.parsed(item, stored.content or b"")
    return () if settings is None else settings.unprobed
