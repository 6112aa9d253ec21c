"""The state of one gRPC client, including the pushes that it has not acknowledged. Pure.

Invariants: each topic has at most one unacknowledged push and one queued push; a newer push
replaces the queued one. A slow client therefore gets the latest state and uses bounded memory. A
push is repeated until it is acknowledged.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Hashable
from dataclasses import dataclass
from typing import NamedTuple

from ssgovern.protocols.nacos import limits
from ssgovern.protocols.nacos.followers import ListeningClient
from ssgovern.protocols.nacos.grpc.listener_liveness import ListenerActivity

_VERSION = re.compile(r":v(\d{1,4})\.(\d{1,4})")


class NacosPush(NamedTuple):
    """An encoded request to clients. All receivers get the same bytes."""

    request_id: str
    message: bytes


@dataclass(slots=True)
class _InFlight:
    topic: Hashable
    push: NacosPush
    sent_s: float
    successor: NacosPush | None = None


class NacosSession:
    """The state of one connection."""

    def __init__(
        self,
        id_: str,
        client_version: str,
        client: ListeningClient,
        send: Callable[[bytes], None],
        close: Callable[[], None],
    ) -> None:
        self.id = id_
        """Unique in the cluster."""
        self.is_python = "python" in client_version.lower()
        self.is_java = client_version.startswith("Nacos-Java-Client")
        is_go = client_version.startswith("Nacos-Go-Client")
        version = (
            tuple(map(int, found.groups())) if (found := _VERSION.search(client_version)) else ()
        )
        self.may_reconnect_twice = self.is_python and version >= (3, 2)
        """Whether both a broken stream and a failed health check start a reconnection."""
        self.applies_responses = is_go and version >= (2, 1)
        """Whether it uses the list in a subscription's response even after a reconnection.

        The clients for Java and Python then ignore the response, and wait for a push.
        """
        is_old = (self.is_python and version < (3, 0)) or (self.is_java and version == (2, 0))
        self.asks_once = is_go or is_old
        """Whether it may subscribe and register only once on a connection, even if that fails."""
        self.client = client
        self.source = ""
        """The address from which the connection comes, which may be a proxy's."""
        self.next_naming_s = 0.0
        """When to look again for the application of a client that has no name."""
        self.attention = ListenerActivity()
        self.is_open = True
        self.heard_s = 0.0
        """When the client last made a call."""
        self.has_left = False
        """Whether the client has ended its stream in order, as it does when it shuts down."""
        self.was_sent_away = False
        """Whether the node has told the client to reconnect, for lack of room."""
        self.keeps_lease = False
        """Whether the node made the client reconnect, so that a close is no sign of its death."""
        self.settled_s = 0.0
        """Until then, the client may switch connections again, and must have no request pending."""
        self.redo_s: float | None = None
        """When to close the session, because only that makes the client repeat a failed request."""
        self.send = send
        self._close = close
        self._by_topic: dict[Hashable, _InFlight] = {}
        self._by_id: dict[str, _InFlight] = {}

    def __repr__(self) -> str:
        return f"<NacosSession {self.id} unacknowledged={self.unacknowledged}>"

    @property
    def unacknowledged(self) -> int:
        """The number of topics whose push is in flight."""
        return len(self._by_id)

    def close(self) -> None:
        """End the session. The client then reconnects and repeats its requests."""
        self.keeps_lease = True
        self._close()

    def push(self, topic: Hashable, push: NacosPush, now_s: float) -> None:
        """Send a push, or hold it until the topic's previous one is acknowledged."""
        earlier = self._by_topic.get(topic)
        if earlier is not None:
            earlier.successor = push
            return
        self._by_topic[topic] = self._by_id[push.request_id] = _InFlight(topic, push, now_s)
        self.send(push.message)

    def on_acknowledged(self, request_id: str, now_s: float) -> None:
        """Handle a client's acknowledgement of a push.

        The push is found by its request id alone, because Python clients send a wrong type name in
        the acknowledgement.
        """
        done = self._by_id.get(request_id)
        if done is not None:
            self.forget(done.topic)
            if done.successor is not None:
                self.push(done.topic, done.successor, now_s)

    def forget(self, topic: Hashable) -> None:
        """Stop pushing a topic."""
        pending = self._by_topic.pop(topic, None)
        if pending is not None:
            del self._by_id[pending.push.request_id]

    def repeat_overdue(self, now_s: float) -> None:
        """Resend each push that was not acknowledged in time.

        If a newer push for the same topic is waiting, it is sent instead.
        """
        if not self._by_id:
            return
        before_s = now_s - limits.NACOS_ACKNOWLEDGE_MS / 1000.0
        for request in [
            in_flight for in_flight in self._by_id.values() if in_flight.sent_s <= before_s
        ]:
            self.forget(request.topic)
            self.push(request.topic, request.successor or request.push, now_s)
