"""Reads this node's own shards for its protocols, when the cluster does not answer (ADR 80).

Invariant: a result is whole and committed, though perhaps old. It comes only from copies that have
been in sync since this process started.
"""

from __future__ import annotations

from itertools import takewhile

from ssgovern.model import SHARDS, Pattern, ServiceKey, ShardId, shard_of
from ssgovern.sdk.client.admin.listing import list_services
from ssgovern.sdk.client.subscriptions.watch import Target
from ssgovern.server.api.http.backend import Backend
from ssgovern.server.service.registry import RegistryService
from ssgovern.wire.codec import decode, key_to_wire
from ssgovern.wire.pb import native_pb2, raw_pb2


def own_topics(
    registry: RegistryService, target: Target
) -> dict[ServiceKey, raw_pb2.RawGetResponse] | None:
    """Return the topics of a subscription, or None if this node lacks one of its shards."""
    if isinstance(target, Pattern):
        if not _holds_all(registry):
            return None
        keys = list(registry.directories.like(target.group).matching(target))
    elif registry.placement.holds(shard_of(*target)):
        keys = [target]
    else:
        return None
    requests = {
        key: native_pb2.GetRequest(service=key_to_wire(key), replica_too=True) for key in keys
    }
    return {
        key: decode(raw_pb2.RawGetResponse, registry.get(request))
        for key, request in requests.items()
    }


async def service_names(
    backend: Backend, namespace: str, group: str, timeout_ms: int
) -> list[ServiceKey]:
    """Return the services of a group, or of all groups if it is empty. Raises UnavailableError."""
    if not backend.serving_status.is_alone:
        session = await backend.cluster_client.session()
        return [
            service.key
            for service in await list_services(session, namespace, group, "", timeout_ms / 1000.0)
        ]
    if not _holds_all(backend.registry):
        raise backend.serving_status.error()
    keys = backend.registry.directories.like(group).after(ServiceKey(namespace, group, ""))
    return list(
        takewhile(lambda key: key.namespace == namespace and group in ("", key.group), keys)
    )


def _holds_all(registry: RegistryService) -> bool:
    return all(registry.placement.holds(ShardId(shard)) for shard in range(SHARDS))
