"""The interface between `doctor` and the capabilities' own checks (`Capability.doctor`)."""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial

from google.protobuf.message import Message

from ssgovern.model import SHARDS, NodeId, ServiceKey, ShardId
from ssgovern.model.hosts import is_loopback
from ssgovern.model.names import DEFAULT_NAMESPACE, SYSTEM_NAMESPACE
from ssgovern.runtime.concurrency import for_each
from ssgovern.sdk.client.admin.all_nodes import (
    ask_all,
    ask_node,
    ask_nodes,
    primaries_of,
    split_errors,
)
from ssgovern.sdk.client.registry import Registry
from ssgovern.sdk.client.values import ClusterStatus
from ssgovern.server.health.checklist import host_of
from ssgovern.server.health.findings import Finding
from ssgovern.server.health.nodes import Facts
from ssgovern.server.service.placement import mask_of, mask_to_wire
from ssgovern.wire.codec import key_to_wire
from ssgovern.wire.frames import MessageType
from ssgovern.wire.pb import model_pb2, native_pb2

type InstancesByService = Mapping[ServiceKey, Sequence[model_pb2.Instance]]


@dataclass(frozen=True, slots=True)
class DoctorVisit:
    """An admin's client, and what `doctor` knows of the cluster."""

    namespaces: Sequence[Registry]
    """One client for each namespace to check; there is at least one."""
    status: ClusterStatus
    facts: Facts
    now_ms: int
    """The time by the nodes' clocks."""
    note: Callable[[str, str], None] = lambda _name, _text: None
    """Adds a line to the head of the report."""
    _instances: dict[str, InstancesByService] = field(default_factory=dict)
    _reading: dict[str, asyncio.Lock] = field(default_factory=lambda: defaultdict(asyncio.Lock))

    @property
    def spans_machines(self) -> bool:
        """Whether the cluster has several nodes, and other machines can reach them."""
        nodes = self.status.nodes
        return len(nodes) > 1 and not all(is_loopback(host_of(node.address)) for node in nodes)

    def served_by(self, protocol: str) -> list[Registry]:
        """Return the clients of the namespaces that a protocol's port serves on some node."""
        names = {
            node.settings.get(f"{protocol}.namespace")
            for node in self.facts.values()
            if node.settings.get(f"{protocol}.port", "0") != "0"
        }
        return [registry for registry in self.namespaces if registry.namespace in names]

    async def instances(self, registry: Registry) -> InstancesByService:
        """Return the `stored_instances` of a client's namespace, which all checks share."""
        namespace = registry.namespace
        async with self._reading[namespace]:
            if namespace not in self._instances:
                keys = [summary.key for summary in await registry.services()]
                lists = await for_each(keys, partial(stored_instances, registry))
                self._instances[namespace] = dict(zip(keys, lists, strict=True))
        return self._instances[namespace]


DoctorCheck = Callable[[DoctorVisit], AsyncIterator[Finding]]
"""Yields warnings and advice. Users' text may be only in `detail`, which bundles leave out."""


async def ask_every_node[M: Message](
    registry: Registry, type_: int, request: Message, answer: type[M]
) -> list[M]:
    """Return the responses of the nodes that answer. Other checks name those that do not."""
    answers, _ = await ask_all(registry._session, type_, request, answer, registry._deadline(None))
    return answers


async def namespaces_of(registry: Registry) -> list[str]:
    """Return the client's namespace, the default one, and those that have services."""
    request, answer = native_pb2.NamespacesRequest(), native_pb2.NamespacesResponse
    answers = await ask_every_node(registry, MessageType.NAMESPACES, request, answer)
    used = {name for answer in answers for name in answer.namespaces} - {SYSTEM_NAMESPACE}
    return list(dict.fromkeys([registry.namespace, DEFAULT_NAMESPACE, *sorted(used)]))


async def ask_every_primary[M: Message](
    registry: Registry, type_: int, request: Callable[..., Message], answer: type[M]
) -> list[M]:
    """Send each primary `request(shards=ITS_MASK)`. Leaves out shards that move or are unserved."""
    session, deadline = registry._session, registry._deadline(None)
    led = await primaries_of(session, map(ShardId, range(SHARDS)), deadline)

    async def ask(node: NodeId) -> M:
        own = request(shards=mask_to_wire(mask_of(led[node])))
        return await ask_node(session, node, type_, own, answer, deadline)

    answers, _ = split_errors(await ask_nodes(filter(None, led), ask))
    return list(answers.values())


async def stored_instances(registry: Registry, key: ServiceKey) -> Sequence[model_pb2.Instance]:
    """Return a service's instances with the fields that the SDK omits, such as their protocol."""
    request, deadline = native_pb2.GetRequest(service=key_to_wire(key)), registry._deadline(None)
    response = await registry._session.call(
        MessageType.GET, request, native_pb2.GetResponse, deadline, repeatable=True, key=key
    )
    return response.instances
