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
from ssgovern.server.api.foreign import tickets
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
        self._requests = _RecentClients(limits.PORT_CLIENT_KEPT_MS)
        self._logins = _RecentClients(tickets.LIFE_MS)

    def note(self, client: SeenClient) -> None:
        """Record a request."""
        self._requests.note(client.shortened(), self._now_s())

    def note_plain_login(self, caller: Caller) -> None:
        """List a login without TLS until its ticket ends, because only then is it repeated.

        Nacos's clients send their password in clear even if all their other requests use TLS.
        """
        self._logins.note(SeenClient(caller, is_tls=False, version="(login)"), self._now_s())

    @property
    def is_complete(self) -> bool:
        """Whether the table has had room for all clients that should be listed."""
        return self._now_s() > max(self._requests.lacking_until_s, self._logins.lacking_until_s)

    def listed(self) -> Iterator[tuple[SeenClient, int]]:
        """Yield each client with the milliseconds since its last request; 0 if it is connected."""
        now_s = self._now_s()
        for source in self.connected:
            yield from ((each.shortened(), 0) for each in source())
        yield from self._requests.listed(now_s)
        yield from self._logins.listed(now_s)


class _RecentClients:
    """The clients that were seen within some time."""

    def __init__(self, kept_ms: int) -> None:
        self._kept_ms = kept_ms
        self._seen_s: OrderedDict[SeenClient, float] = OrderedDict()
        """The least recently seen first."""
        self.lacking_until_s = -math.inf
        """Until when a client that had to make room would have been listed."""

    def note(self, client: SeenClient, now_s: float) -> None:
        seen_s = self._seen_s
        seen_s[client] = now_s
        seen_s.move_to_end(client)
        if len(seen_s) > limits.PORT_CLIENTS_MAX:
            self.lacking_until_s = seen_s.popitem(last=False)[1] + self._kept_ms / 1000.0

    def listed(self, now_s: float) -> Iterator[tuple[SeenClient, int]]:
        for each, seen_s in reversed(self._seen_s.items()):
            if (idle_ms := int((now_s - seen_s) * 1000.0) + 1) > self._kept_ms:
                return
            yield each, idle_ms
