"""Lists sessions and recent events, for operators.

Each node reports only its own sessions and events, so all nodes are queried and `observed` merges
the responses. Invariant: failed nodes are listed in the result; the call raises only if all nodes
fail.
"""

from __future__ import annotations

import copy
from typing import Self

from ssgovern import limits
from ssgovern.errors import InvalidArgumentError
from ssgovern.model import Reach, check_name, check_text
from ssgovern.sdk.client import arguments
from ssgovern.sdk.client.admin.all_nodes import ask_all
from ssgovern.sdk.client.admin.event_feed import EventFeed
from ssgovern.sdk.client.admin.observed import (
    EventFilter,
    EventPage,
    SessionPage,
    event_of,
    merged,
    merged_sessions,
)
from ssgovern.sdk.client.base import RegistryBase
from ssgovern.wire.codec import reach_to_wire
from ssgovern.wire.frames import MessageType
from ssgovern.wire.pb import native_pb2


class ActivityCalls(RegistryBase):
    """The session and event calls of `Registry`."""

    _reach: Reach | None = None
    """Limits events to these services, when a node queries on behalf of a restricted user."""
    _only: EventFilter | None = None
    """Filters `events`, when a node queries for its console."""

    def _scoped(self, namespace: str, reach: Reach | None) -> Self:
        """Return a copy that uses the same session but another namespace, limited to `reach`."""
        view = copy.copy(self)
        view.namespace, view._reach = namespace, reach
        return view

    def _filtered(self, only: EventFilter | None) -> Self:
        """Return a view whose `events` applies a filter."""
        view = copy.copy(self)
        view._only = only
        return view

    async def sessions(
        self,
        *,
        id_prefix: str = "",
        client_name: str = "",
        after: str = "",
        limit: int = limits.SESSIONS_PAGE_MAX,
        timeout: float | None = None,
    ) -> SessionPage:
        """Return a page of the client sessions and leases on all nodes.

        `client_name` filters by substring. `after` is the previous page's `next_after`. Ids are
        hexadecimal. A page with fewer than `limit` sessions is not necessarily the last.
        """
        client_name = arguments.text("client_name", client_name)
        check_text("client_name", client_name, limits.CLIENT_NAME_BYTES_MAX)
        limit = arguments.whole("limit", limit)
        if not 1 <= limit <= limits.SESSIONS_PAGE_MAX:
            raise InvalidArgumentError(
                f"limit {limit}: allowed are 1 to {limits.SESSIONS_PAGE_MAX}", field="limit"
            )
        request = native_pb2.SessionsRequest(
            id_prefix=_id_bytes("id_prefix", id_prefix),
            client_name=client_name,
            after=_id_bytes("after", after),
            page_size=limit,
        )
        answers, failed = await ask_all(
            self._session,
            MessageType.SESSIONS,
            request,
            native_pb2.SessionsResponse,
            self._deadline(timeout),
        )
        page = merged_sessions(answers, limit)
        return SessionPage(page.sessions, page.next_after, page.total, failed)

    async def events(
        self,
        service: str = "",
        *,
        group: str = "",
        all_namespaces: bool = False,
        cluster: bool = False,
        limit: int = 100,
        timeout: float | None = None,
    ) -> EventPage:
        """Return the newest events that nodes remember, oldest first.

        They cover a service, a group or the namespace; `cluster` adds the controller's decisions.
        Nodes keep about the last 10,000 changes since they started.
        """
        request = self._events_request(service, group, all_namespaces, cluster)
        limit = arguments.whole("limit", limit)
        if not 1 <= limit <= limits.EVENTS_PAGE_MAX:
            raise InvalidArgumentError(
                f"limit {limit}: allowed are 1 to {limits.EVENTS_PAGE_MAX}", field="limit"
            )
        only = self._only
        if only is not None:
            request.MergeFrom(only.request())
        request.newest = True
        request.limit = limit
        answers, failed = await ask_all(
            self._session,
            MessageType.EVENTS,
            request,
            native_pb2.EventsResponse,
            self._deadline(timeout),
        )
        found = merged([event_of(message) for message in answer.events] for answer in answers)
        if only is not None:
            found = list(filter(only.matches, found))
        return EventPage(tuple(found[-limit:]), failed)

    def follow_events(
        self,
        service: str = "",
        *,
        group: str = "",
        all_namespaces: bool = False,
        cluster: bool = False,
        limit: int = 0,
    ) -> EventFeed:
        """Stream events, starting with the newest `limit`. Use with `async with`, and iterate."""
        request = self._events_request(service, group, all_namespaces, cluster)
        limit = arguments.whole("limit", limit)
        if not 0 <= limit <= limits.EVENTS_PAGE_MAX:
            raise InvalidArgumentError(
                f"limit {limit}: allowed are 0 to {limits.EVENTS_PAGE_MAX}", field="limit"
            )
        self._session.check_started()
        return EventFeed(self._session, request, limit)

    def _events_request(
        self, service: str, group: str, all_namespaces: bool, cluster: bool
    ) -> native_pb2.EventsRequest:
        for field, name in (("service", service), ("group", group)):
            if arguments.text(field, name):
                check_name(field, name)
        if all_namespaces and (service or group):
            raise InvalidArgumentError(
                "all_namespaces cannot be combined with a service or a group",
                field="all_namespaces",
            )
        return native_pb2.EventsRequest(
            namespace="" if all_namespaces else self.namespace,
            group=group,
            service=service,
            cluster=cluster,
            reach=reach_to_wire(self._reach),
        )


def _id_bytes(field: str, text: str) -> bytes:
    try:
        return bytes.fromhex(arguments.text(field, text))
    except ValueError:
        raise InvalidArgumentError(
            f"{field} {text!r}: ids are hexadecimal, two digits a byte", field=field
        ) from None
