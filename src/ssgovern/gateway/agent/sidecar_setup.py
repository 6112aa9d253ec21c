"""Assembles the agent beside a program: for Envoy, for the program's gRPC library, or for both."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import asynccontextmanager
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import NamedTuple

from ssgovern.gateway.agent.agent import Agent
from ssgovern.gateway.agent.hosts import HostNames
from ssgovern.gateway.agent.sidecar import GrpcLayout, SidecarLayout
from ssgovern.gateway.agent.sidecar_resources import InboundPort
from ssgovern.gateway.agent.source import AgentContext
from ssgovern.gateway.compiling.model import ProxyIdentity
from ssgovern.gateway.envoy.binary import find_envoy
from ssgovern.gateway.envoy.directory import AgentDirectory
from ssgovern.gateway.envoy.supervisor import EnvoySupervisor
from ssgovern.gateway.envoy.trust import write_trust
from ssgovern.model import ServiceKey
from ssgovern.sdk.calls.records.state import ServedInstance
from ssgovern.sdk.client.registry import Registry
from ssgovern.sdk.hooks.header_trust import edge_in_environment
from ssgovern.sdk.rules.enforcers.reports import reported_by
from ssgovern.sdk.rules.language import roles

__all__ = ["InboundPort", "ServedInstance", "SidecarPlan", "SidecarPorts", "agent_for"]


class SidecarPorts(NamedTuple):
    """Where Envoy listens."""

    outbound: int
    inbound: InboundPort | None


class SidecarPlan(NamedTuple):
    """The program, and what is to run beside it."""

    key: ServiceKey
    labels: Mapping[str, str]
    ports: SidecarPorts | None
    """None for no Envoy."""
    has_xds: bool
    envoy: str | None
    place: ServedInstance
    upstream_ca: Path | None = None


@asynccontextmanager
async def agent_for(
    plan: SidecarPlan,
    registry: Registry,
    directory: AgentDirectory,
    announce: Callable[[str], object],
) -> AsyncIterator[Agent]:
    """Run the agent during the block. Raises ConfigError."""
    ports, service = plan.ports, plan.key.service
    has_inbound = ports is not None and ports.inbound is not None
    is_edge = edge_in_environment()
    # A node keeps one list of features for a client, so it must name the gaps of both proxies.
    features = [*reported_by("sidecar", serves=service if has_inbound else "")] if ports else []
    features += reported_by("grpc") if plan.has_xds else ()
    context = AgentContext(
        registry, plan.key, plan.labels, [*dict.fromkeys(features)], HostNames(announce), announce
    )
    words = [roles.calling_as(service)]
    words += [roles.serving_at(service, plan.place.host, plan.place.port)] * has_inbound

    def introduce(*more: str) -> None:
        registry.capability("rules").introduce(roles=" ".join((*words, *more)))

    introduce()
    proxy = ProxyIdentity(kind="grpc", service=service, labels=plan.labels)
    async with Agent(context, directory) as agent:
        if ports is not None:
            trust = write_trust(directory, plan.upstream_ca)
            envoy = EnvoySupervisor(
                find_envoy(plan.envoy), directory, service, announce, concurrency=1
            )
            inbound = [ports.inbound[:2]] if ports.inbound else []
            await agent.start_envoy(envoy, [("127.0.0.1", ports.outbound), *inbound])
            layout = SidecarLayout(*ports, directory.learning_socket)
            sidecar = replace(
                proxy, kind="sidecar", has_inbound=has_inbound, is_edge=is_edge, trust=trust
            )
            steering = await agent.steer(sidecar, layout, plan.place)
            agent.stack.callback((await layout.serve_learning(steering)).close)
        if plan.has_xds:
            agent.on_c_core = partial(introduce, roles.LATE_TIMEOUTS)
            await agent.steer(proxy, GrpcLayout())
        yield agent
