"""Endpoints for the sessions, recent events and audit entries of all nodes.

The node's own client queries the nodes and merges their responses. Invariant: nodes that did not
respond are listed, so that a partial result is recognisable.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator

from ssgovern import limits
from ssgovern.errors import InvalidArgumentError, SsGovernError
from ssgovern.sdk.client.admin.audit import AuditFilter
from ssgovern.sdk.client.admin.observed import Event, SessionStatus
from ssgovern.server.api.http import bodies, parameters
from ssgovern.server.api.http.answers import Answer, Stream
from ssgovern.server.api.http.context import ApiContext
from ssgovern.server.api.http.endpoints.service_watches import BEAT, check_reach
from ssgovern.server.api.http.request import EVENTS_MEDIA_TYPE, ApiRequest
from ssgovern.server.api.http.sse import event_bytes, failure
from ssgovern.wire.pb import native_pb2

_CHECK_INTERVAL_S = limits.HTTP_WATCH_POLL_MS / 1000.0
_BEAT_S = limits.HTTP_STREAM_BEAT_MS / 1000.0


async def sessions(context: ApiContext, request: ApiRequest) -> Answer:
    """Return a page of the sessions that nodes know."""
    query = request.query
    assert isinstance(query, parameters.SessionsQuery), "the operation declares this type"
    registry = await context.backend.cluster_client.registry()
    page = await registry.sessions(
        id_prefix=query.id_prefix,
        client_name=query.client_name,
        after=query.page_token,
        limit=query.page_size,
    )
    return Answer(
        bodies.SessionPage(
            sessions=[_session(session) for session in page.sessions],
            total=page.total,
            next_page_token=page.next_after or None,
            failed_nodes=_failed(page.failed),
        )
    )


def _failed(failed: tuple[tuple[int, str], ...]) -> list[bodies.FailedNode]:
    return [bodies.FailedNode(node_id=node, detail=detail) for node, detail in failed]


def _session(session: SessionStatus) -> bodies.Session:
    return bodies.Session(
        id=session.session_id,
        client_name=session.client_name,
        address=session.address,
        connected=session.connected,
        connected_ms=session.connected_ms,
        heard_ms=session.heard_ms,
        lease=session.lease,
        ttl_ms=session.ttl_ms,
        instances=session.instances,
        subscriptions=session.subscriptions,
        protected=any(node.is_protected for node in session.nodes),
        nodes=[node.node_id for node in session.nodes],
    )


# --- events -------------------------------------------------------------------------------


async def events(context: ApiContext, request: ApiRequest) -> Answer | Stream:
    """Return the newest events, or a stream that begins with them."""
    query = request.query
    assert isinstance(query, parameters.EventsQuery), "the operation declares this type"
    if (query.group or query.service) and not query.namespace:
        raise InvalidArgumentError("a group or a service requires a namespace", field="namespace")
    if EVENTS_MEDIA_TYPE in request.headers.get("accept", ""):
        context.event_streams.check_capacity(request.caller)
        return Stream(_followed(context, request, query))
    registry = await context.backend.cluster_client.registry(query.namespace, request.reach)
    page = await registry.events(
        query.service,
        group=query.group,
        all_namespaces=not query.namespace,
        cluster=query.cluster,
        limit=query.limit,
    )
    return Answer(
        bodies.EventPage(
            events=[_event(event) for event in page.events], failed_nodes=_failed(page.failed)
        )
    )


async def _followed(
    context: ApiContext, request: ApiRequest, query: parameters.EventsQuery
) -> AsyncGenerator[bytes]:
    """Yield events as they happen, and a keep-alive comment when idle."""
    reach = request.reach
    with context.event_streams.one_more(asyncio.Event(), request.caller):
        try:
            registry = await context.backend.cluster_client.registry(query.namespace, reach)
            feed = registry.follow_events(
                query.service,
                group=query.group,
                all_namespaces=not query.namespace,
                cluster=query.cluster,
                limit=query.limit,
            )
            async with feed:
                quiet_s = _BEAT_S
                while not context.event_streams.stopping:
                    request.give_time(limits.HTTP_REQUEST_MS)
                    try:
                        async with asyncio.timeout(_CHECK_INTERVAL_S):
                            found = await feed.next_event()
                    except TimeoutError:
                        check_reach(request, reach)
                        quiet_s += _CHECK_INTERVAL_S
                        if quiet_s >= _BEAT_S:
                            quiet_s = 0.0
                            yield BEAT
                        continue
                    check_reach(request, reach)
                    quiet_s = 0.0
                    yield event_bytes("event", _event(found).model_dump())
        except SsGovernError as error:
            yield failure(error)


def _event(event: Event) -> bodies.Event:
    key = event.key
    return bodies.Event(
        kind=event.kind.value,
        time_ms=event.time_ms,
        namespace="" if key is None else key.namespace,
        group="" if key is None else key.group,
        service="" if key is None else key.service,
        instance_id=event.instance_id,
        address=event.address,
        shard=event.shard,
        epoch=event.position.epoch,
        revision=event.position.revision,
        session_id=event.session_id,
        changes=[
            bodies.FieldChange(name=field.name, before=field.before, after=field.after)
            for field in event.changes
        ],
        reason=event.reason,
    )


# --- the audit ----------------------------------------------------------------------------


async def audit(context: ApiContext, request: ApiRequest) -> Answer:
    """Return a page of the audit entries of all nodes."""
    query = request.query
    assert isinstance(query, parameters.AuditQuery), "the operation declares this type"
    about = AuditFilter(query.about_namespace, query.about_item, query.about_service, query.outcome)
    page = await context.backend.cluster_client.audit(
        query.who, query.page_token, query.page_size, bookkeeping=query.bookkeeping, about=about
    )
    return Answer(
        bodies.AuditPage(
            entries=[_entry(entry) for entry in page.entries],
            next_page_token=page.next_after or None,
            failed_nodes=_failed(page.failed),
            stopped_at_ms=page.stopped_at_ms or None,
        )
    )


def _entry(entry: native_pb2.AuditEntry) -> bodies.AuditEntry:
    return bodies.AuditEntry(
        node_id=entry.node_id,
        number=entry.number,
        time_ms=entry.time_ms,
        who=entry.who,
        origin=entry.origin,
        way=entry.way,
        operation=entry.operation,
        subject=entry.subject,
        action=entry.action,
        target=entry.target,
        outcome=entry.outcome,
        detail=entry.detail,
        changes=[
            bodies.FieldChange(name=field.name, before=field.before, after=field.after)
            for field in entry.changes
        ],
    )
