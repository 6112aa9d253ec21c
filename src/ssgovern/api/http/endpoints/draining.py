"""Lists the subscribers of a service, and drains instances so that no subscriber calls them after.

Each node answers for the subscribers that are connected to it; the node's own client asks all nodes
and merges their answers. This module knows no sockets. Invariants: a drain deregisters an instance
only when, on every live node, each subscriber that reports what it has applied knows that the
instance is out of service; no request waits longer than its caller asked for.
"""

from __future__ import annotations

from starlette.types import Scope

from ssgovern import limits
from ssgovern.api.gateway import Gateway
from ssgovern.api.http import bodies, parameters
from ssgovern.api.http.answers import Answer
from ssgovern.api.http.context import ApiContext
from ssgovern.api.http.endpoints import reads, writes
from ssgovern.api.http.endpoints.reads import key_of
from ssgovern.api.http.endpoints.watching import position_in
from ssgovern.api.http.problems import RefusedError
from ssgovern.api.http.request import ApiRequest, asker_of
from ssgovern.client.operating.subscribers import Delivery, Subscriber
from ssgovern.errors import NotOwnerError, RevisionConflictError
from ssgovern.model import ORIGIN, LogPosition
from ssgovern.registry.entries import is_available
from ssgovern.wire.pb import model_pb2, native_pb2

_ANSWER_S = 1.0
"""Nodes get this much time to answer, in addition to the time for subscribers."""
_REMOVALS_MAX = 3
"""An instance that keeps changing is left registered after this many tries to remove it."""


async def subscribers(context: ApiContext, request: ApiRequest) -> Answer:
    """Return the subscribers of a service at all live nodes, and how far each has applied it."""
    query = request.query
    assert isinstance(query, parameters.SubscribersQuery), "the operation says what is asked"
    key = key_of(request)
    registry = await context.backend.gateway.registry(key.namespace)
    found = await registry.subscribers(
        key.service, group=key.group, timeout=limits.HTTP_FORWARD_MS / 1000.0
    )
    wanted = found.lacking(position_in(query.lacking)) if query.lacking else found.subscribers
    return Answer(
        bodies.Subscribers(
            namespace=key.namespace,
            group=key.group,
            service=key.service,
            subscribers=[_subscriber(each) for each in wanted[: query.limit]],
            complete=not found.unanswered and len(wanted) <= query.limit,
        )
    )


def _subscriber(each: Subscriber) -> bodies.Subscriber:
    position = each.position or ORIGIN
    return bodies.Subscriber(
        session_id=each.session_id,
        client_name=each.client_name,
        address=each.address,
        node_id=each.node_id,
        says=each.says,
        epoch=position.epoch,
        revision=position.revision,
        behind_ms=round(each.behind_s * 1000.0),
        disconnected=not each.connected,
    )


async def drain(context: ApiContext, request: ApiRequest) -> Answer:
    """Take an instance out of service and wait for subscribers; name those that do not know."""
    body = request.body
    assert isinstance(body, parameters.DrainAsk), "the operation says what is asked"
    request.give_time(body.timeout_ms + 4 * limits.HTTP_FORWARD_MS)
    delivery, removed = await take_out(
        context.backend.gateway,
        request.scope,
        writes.target_of(request),
        body.timeout_ms,
        deregister=body.deregister,
    )
    # A caller that may not read the service gets numbers only, and no subscriber's name or address.
    lacking = delivery.lacking[: limits.HTTP_PAGE_DEFAULT] if request.may_read else ()
    return Answer(
        bodies.Drained(
            applied=delivery.complete,
            removed=removed,
            epoch=delivery.position.epoch,
            revision=delivery.position.revision,
            subscribers=delivery.subscribers,
            lacking=[_subscriber(each) for each in lacking],
            lacking_total=delivery.lacking_total,
            silent_total=delivery.silent_total,
            unreachable_nodes=list(delivery.unanswered),
        )
    )


async def take_out(
    gateway: Gateway, scope: Scope, target: writes.Target, timeout_ms: int, *, deregister: bool
) -> tuple[Delivery, bool]:
    """Take an instance out of service and wait until its subscribers know.

    Return how many know, and whether the instance was then removed: only if all of them do.
    Raises OverloadedError, before anything is changed, if too many requests wait already.
    """
    asker = asker_of(scope)
    gateway.drains.check(asker, "requests to drain an instance wait at this node")
    gateway.drains.take(asker)
    try:
        return await _take_out(gateway, scope, target, timeout_ms, deregister=deregister)
    finally:
        gateway.drains.give_back(asker)


async def _take_out(
    gateway: Gateway, scope: Scope, target: writes.Target, timeout_ms: int, *, deregister: bool
) -> tuple[Delivery, bool]:
    if target.secret is None:
        out = native_pb2.InstanceChange(out_of_service=True)
    else:
        # An owner sets the status: the operator's switch would also hold for the next process.
        out = native_pb2.InstanceChange(status=model_pb2.STATUS_STOPPING)
    changed = await writes.change(gateway, scope, target, out)
    registry = await gateway.registry(target.key.namespace)
    delivery = await registry.await_applied(
        target.key.service,
        LogPosition(changed.epoch, changed.revision),
        group=target.key.group,
        timeout=timeout_ms / 1000.0 + _ANSWER_S,
    )
    if not (deregister and delivery.complete):
        return delivery, False
    return delivery, await _remove(gateway, scope, target, changed.instance)


async def _remove(
    gateway: Gateway, scope: Scope, target: writes.Target, out: model_pb2.Instance
) -> bool:
    """Remove the instance that was taken out, unless another one registered under its id since."""
    revision = out.revision
    for _ in range(_REMOVALS_MAX):
        wanted = target._replace(revision=revision, must_be=False)
        try:
            return (await writes.remove(gateway, scope, wanted)).removed
        except NotOwnerError:
            return False
        except RefusedError as refused:
            if not isinstance(refused.error, RevisionConflictError):
                raise
        there = await reads.find_there(gateway, target.key, target.id)
        if there is None or there.registered_at_ms != out.registered_at_ms or is_available(there):
            return False
        revision = there.revision
    return False
