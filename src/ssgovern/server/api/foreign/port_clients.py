"""The clients that one protocol's ports serve on this node, for `ss-govern clients`.

Invariants: a request costs one update of a dictionary; the table and its texts are bounded; what a
client states about itself is only ever displayed.
"""

from __future__ import annotations

import math
from collections import OrderedDict
from collections.abc import Callable, Iterable, Iterator
from typing import NamedTuple

from ssgovern import limits
from ssgovern.server.api.foreign.callers import Caller

_CHARS_MAX = limits.PORT_CLIENT_CHARS_MAX


class SeenClient(NamedTuple):
    """A client whose credentials, or lack of them, a port has accepted."""

    caller: Caller
    is_tls: bool
    version: str = ""
    application: str = ""
    stated_address: str = ""

    def shortened(self) -> SeenClient:
        """Return the client with its own statements cut to their limit."""
        caller, is_tls, version, application, stated = self
        if len(version) + len(application) + len(stated) <= _CHARS_MAX:
            return self
        texts = version[:_CHARS_MAX], application[:_CHARS_MAX], stated[:_CHARS_MAX]
        return SeenClient(caller, is_tls, *texts)


class PortClients:
    """An HTTP client is listed for a while after each request, and a connection while it lasts."""

    def __init__(self, now_s: Callable[[], float]) -> None:
        self.connected: list[Callable[[], Iterable[SeenClient]]] = []
        """Each TCP port adds the clients of its connections."""
        self._now_s = now_s
        self._seen_s: OrderedDict[SeenClient, float] = OrderedDict()
        """The least recently seen first."""
        self._dropped_s = -math.inf
        """When the last client that had to make room was seen."""

    def note(self, client: SeenClient) -> None:
        """Record a request."""
        client, seen_s = client.shortened(), self._seen_s
        seen_s[client] = self._now_s()
        seen_s.move_to_end(client)
        if len(seen_s) > limits.PORT_CLIENTS_MAX:
            _, self._dropped_s = seen_s.popitem(last=False)

    @property
    def is_complete(self) -> bool:
        """Whether the table has had room for all clients that should be listed."""
        return (self._now_s() - self._dropped_s) * 1000.0 > limits.PORT_CLIENT_KEPT_MS

    def listed(self) -> Iterator[tuple[SeenClient, int]]:
        """Yield each client with the milliseconds since its last request; 0 if it is connected."""
        now_s = self._now_s()
        for source in self.connected:
            yield from ((each.shortened(), 0) for each in source())
        for each, seen_s in reversed(self._seen_s.items()):
            if (idle_ms := int((now_s - seen_s) * 1000.0) + 1) > limits.PORT_CLIENT_KEPT_MS:
                return
            yield each, idle_ms
