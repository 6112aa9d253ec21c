"""Endpoints that list the subscribers of a service and drain instances.

`LeaseRegistrar` runs the drain; the node's own client collects the subscribers' positions from all
nodes. Invariant: no request waits for subscribers longer than its caller specified; the pause for
callers' caches comes on top.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from ssgovern import limits
from ssgovern.model import ORIGIN, LogPosition
from ssgovern.sdk.client.admin.subscribers import Delivery, Subscriber
from ssgovern.sdk.client.registrations.registrar import InstanceRef
from ssgovern.sdk.client.registrations.stop_pause import cache_time_s
from ssgovern.server.api.cluster_client import ClusterClient
from ssgovern.server.api.http import bodies, parameters
from ssgovern.server.api.http.answers import Answer
from ssgovern.server.api.http.context import ApiContext
from ssgovern.server.api.http.endpoints import writes
from ssgovern.server.api.http.endpoints.reads import key_of
from ssgovern.server.api.http.endpoints.service_watches import position_in
from ssgovern.server.api.http.request import ApiRequest
from ssgovern.server.service.guards import Actor
from ssgovern.server.service.node_guards import DRAIN
from ssgovern.wire.pb import native_pb2

_ANSWER_S = 1.0
"""Extra time for nodes to respond after the wait for subscribers has ended."""


async def subscribers(context: ApiContext, request: ApiRequest) -> Answer:
    """Return a service's subscribers on all live nodes, with the position each has applied."""
    query = request.query
    assert isinstance(query, parameters.SubscribersQuery), "the operation declares this type"
    key = key_of(request)
    cluster_client, timeout_s = context.backend.cluster_client, limits.HTTP_FORWARD_MS / 1000.0
    if query.lacking:
        registry = await cluster_client.registry(key.namespace)
        # The clients of other protocols report nothing, so their node stands for them here.
        found = await registry.subscribers(key.service, group=key.group, timeout=timeout_s)
        wanted = found.lacking(position_in(query.lacking))
    else:
        found = await cluster_client.applications(key, timeout_s)
        wanted = found.subscribers
    return Answer(
        bodies.Subscribers(
            namespace=key.namespace,
            group=key.group,
            service=key.service,
            subscribers=[_subscriber(subscriber) for subscriber in wanted[: query.limit]],
            complete=not found.unanswered and len(wanted) <= query.limit,
        )
    )


def _subscriber(subscriber: Subscriber) -> bodies.Subscriber:
    position = subscriber.position or ORIGIN
    return bodies.Subscriber(
        session_id=subscriber.session_id,
        client_name=subscriber.client_name,
        is_name_guessed=subscriber.is_name_guessed,
        address=subscriber.address,
        node_id=subscriber.node_id,
        says=subscriber.says,
        epoch=position.epoch,
        revision=position.revision,
        behind_ms=round(subscriber.behind_s * 1000.0),
        disconnected=not subscriber.connected,
        rejection=subscriber.rejection or None,
    )


async def drain(context: ApiContext, request: ApiRequest) -> Answer:
    """Take an instance out of service and wait for subscribers to apply that change.

    The response lists the subscribers that did not confirm in time.
    """
    body = request.body
    assert isinstance(body, parameters.DrainRequest), "the operation declares this type"
    request.give_time(body.timeout_ms + 4 * limits.HTTP_FORWARD_MS)
    actor, target = writes.target_of(context, request, DRAIN)
    may_read = actor.allows("read", target.key)
    delivery, removal = await drain_via_cluster_client(
        context.backend.cluster_client,
        actor,
        request.caller,
        target,
        body.timeout_ms,
        request.give_time,
        deregister=body.deregister,
        grace_ms=body.grace_ms,
    )
    # A caller without read access to the service gets only counts, not the subscribers' names or
    # addresses.
    named = limits.HTTP_PAGE_DEFAULT if may_read else 0
    return Answer(
        bodies.Drained(
            applied=delivery.complete,
            removed=removal is not None,
            stays_disabled=target.lease is None if removal is None else removal.stays_disabled,
            epoch=delivery.position.epoch,
            revision=delivery.position.revision,
            subscribers=delivery.subscribers,
            lacking=[_subscriber(subscriber) for subscriber in delivery.lacking[:named]],
            lacking_total=delivery.lacking_total,
            rejected=[_subscriber(subscriber) for subscriber in delivery.rejected[:named]],
            rejected_total=delivery.rejected_total,
            silent_total=delivery.silent_total,
            unconfirmed_ports=list(delivery.unconfirmed_ports),
            disabled_for_ms=round(1000 * delivery.disabled_for_s),
            unreachable_nodes=list(delivery.unanswered),
            doubts=delivery.explain_doubts(),
        )
    )


async def drain_via_cluster_client(
    cluster_client: ClusterClient,
    actor: Actor,
    caller: str,
    target: InstanceRef,
    timeout_ms: int,
    give_time: Callable[[int], None],
    *,
    deregister: bool,
    grace_ms: int | None = None,
) -> tuple[Delivery, native_pb2.DeregisterResponse | None]:
    """Take an instance out of service and wait for subscribers to apply that change.

    Return the delivery report, and the response if the instance was removed. It is removed only
    with `deregister`, and only if the delivery is complete. Raises OverloadedError, before changing
    anything, if too many drains are in progress for the quota of `caller`. `give_time` extends the
    request for the pause that follows a complete delivery.
    """
    key = target.key

    async def wait(position: LogPosition) -> Delivery:
        registry = await cluster_client.registry(key.namespace)
        return await registry.await_applied(
            key.service, position, group=key.group, timeout=timeout_ms / 1000.0 + _ANSWER_S
        )

    async def pause(delivery: Delivery) -> None:
        # A lease's owner pauses by itself, because only it knows when it will be killed.
        needed_s = cache_time_s(delivery) if target.lease is None else 0.0
        if pause_ms := round(1000 * needed_s) if grace_ms is None else grace_ms:
            give_time(pause_ms + 4 * limits.HTTP_FORWARD_MS)
            await asyncio.sleep(pause_ms / 1000.0)

    with writes.changing(cluster_client, DRAIN, actor, target) as registrar:
        cluster_client.drains.check(caller, "requests to drain an instance wait at this node")
        cluster_client.drains.acquire(caller)
        try:
            return await registrar.drain(target, wait, pause, deregister=deregister)
        finally:
            cluster_client.drains.release(caller)
