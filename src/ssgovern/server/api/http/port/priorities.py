"""Classifies the connections that wait at an HTTP port by their first bytes (ADR 79). Pure.

With TLS, the request is hidden. A client then gets the priority of its last connection, and is
recognised by its address and the size of its TLS hello. The size tells a load balancer's health
checks from the clients that it passes through.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable

from ssgovern.transport.priority import URGENT_PROTOCOL, Priority
from ssgovern.transport.tls import RECORD_HEADER_BYTES, is_client_hello

_MONITORING = (b"get /healthz/", b"head /healthz/", b"get /metrics")
_OF_FLEETS = (b"wait=", b"/following/", b"\r\nlease:", b"\r\nuser-agent: java/")
"""Thousands of programs send such requests at once, and repeat them until they succeed."""
_HTTP2 = b"\x02h2"
"""Browsers, curl, Prometheus and kubelet offer this ALPN protocol, and the starter does not."""
_HEAD_BYTES = 1_024
_CLIENTS_MAX = 32_768


class HttpPriorities:
    """Remembers what the clients with TLS have asked for."""

    def __init__(self, of_request: Callable[[bytes], Priority]) -> None:
        self._of_request = of_request
        self._known: OrderedDict[tuple[str, bytes], Priority] = OrderedDict()

    def priority_of(self, host: str, first_bytes: bytes) -> Priority:
        """Return the priority of a waiting connection."""
        if not is_client_hello(first_bytes):
            return self._of_request(first_bytes)
        if (known := self._known.get((host, first_bytes[:RECORD_HEADER_BYTES]))) is not None:
            return known
        is_urgent = _HTTP2 in first_bytes or URGENT_PROTOCOL in first_bytes
        return Priority.URGENT if is_urgent else Priority.NEW

    def learn(self, host: str, hello_header: bytes, request: bytes) -> None:
        """Note the first request of a connection with TLS."""
        self._known[host, hello_header] = self._of_request(request)
        self._known.move_to_end((host, hello_header))
        if len(self._known) > _CLIENTS_MAX:
            self._known.popitem(last=False)


def priority_at_node(request: bytes) -> Priority:
    """Return the priority of a request at a node's own HTTP port."""
    head = request[:_HEAD_BYTES].lower()
    if head.startswith(_MONITORING):
        return Priority.URGENT
    return Priority.NEW if any(mark in head for mark in _OF_FLEETS) else Priority.AHEAD
