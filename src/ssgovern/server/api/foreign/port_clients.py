"""The clients that one protocol's ports serve on this node, and what they follow.

Invariants: a request costs one update of a dictionary; the table and its texts are bounded; what a
client states about itself is only ever displayed.
"""

from __future__ import annotations

import hashlib
import math
from collections import OrderedDict
from collections.abc import Callable, Collection, Iterable, Iterator
from enum import StrEnum
from functools import partial
from typing import NamedTuple

from ssgovern import limits
from ssgovern.model import ServiceKey
from ssgovern.model.session import SESSION_ID_BYTES
from ssgovern.model.topics import under
from ssgovern.server.api.foreign import tickets
from ssgovern.server.api.foreign.callers import Caller
from ssgovern.wire.pb import applied_pb2

_CHARS_MAX = limits.PORT_CLIENT_CHARS_MAX
_TITLES = {"dns": "DNS", "zookeeper": "ZooKeeper", "spring-config": "Spring"}


class ClientFaultKind(StrEnum):
    """A harmful default of another product's client, which a port can see but not prevent."""

    CALLS_UNHEALTHY = "client-calls-unhealthy"
    FLAPS = "client-flaps"
    STORES_SECRET = "client-stores-secret"
    REPEATS_TCC = "client-repeats-tcc"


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


class PortReader(NamedTuple):
    """A client that follows services or items."""

    application: str
    address: str
    stated_address: str
    topics: Callable[[], Collection[ServiceKey]]
    """Returns its topics; `under` stands for all those with a prefix."""
    connection_id: str = ""


def client_id(connection_id: str, address: str, application: str) -> bytes:
    """Return a listed client's id. One that polls has no `connection_id`."""
    text = f"{connection_id} {address} {application}".encode(errors="replace")
    return hashlib.sha256(text).digest()[:SESSION_ID_BYTES]


class PortClients:
    """An HTTP client is listed for a while after each request, and a connection while it lasts."""

    def __init__(self, now_s: Callable[[], float]) -> None:
        self.connected: list[Callable[[], Iterable[SeenClient]]] = []
        """Each TCP port adds the clients of its connections."""
        self.watchers: Callable[[], Iterable[PortReader]] = tuple
        """A TCP port sets this to list the connections that watch topics."""
        self.subscribers: Callable[[], Iterable[PortReader]] = tuple
        """Like `watchers`, for a port that also lists these connections by topic itself."""
        self.lost: Callable[[], Iterable[str]] = tuple
        """The Nacos port sets this to list the ended connections that still hold instances."""
        self._now_s = now_s
        self._reads: OrderedDict[tuple[str, str, str], dict[ServiceKey, float]] = OrderedDict()
        """Until when each polling client is listed for each topic; least recent client first."""
        self._read_count = 0
        self._lacks_reads_until_s = -math.inf
        self._requests = _RecentClients(limits.PORT_CLIENT_KEPT_MS)
        self._logins = _RecentClients(tickets.LIFE_MS)
        self._faults: OrderedDict[tuple[ClientFaultKind, str], float] = OrderedDict()
        """When each was last seen; the least recent first."""

    def note_fault(self, kind: ClientFaultKind, client: str) -> None:
        """Record a client for `doctor`."""
        fault = kind, client[: 2 * _CHARS_MAX]
        self._faults[fault] = self._now_s()
        self._faults.move_to_end(fault)
        if len(self._faults) > limits.PORT_FAULTS_MAX:
            self._faults.popitem(last=False)

    def faults(self) -> list[tuple[ClientFaultKind, str]]:
        """Return the recent arguments of `note_fault`."""
        since_s = self._now_s() - limits.PORT_FAULT_KEPT_MS / 1000.0
        return [fault for fault, seen_s in self._faults.items() if seen_s > since_s]

    def note(self, client: SeenClient) -> None:
        """Record a request."""
        self._requests.note(client.shortened(), self._now_s())

    def note_read(
        self, client: tuple[str, str, str], topics: Iterable[ServiceKey], wait_ms: int = 0
    ) -> None:
        """Record a poll. `client` is an application, an address and a stated address."""
        application, address, stated = client
        client = application[:_CHARS_MAX], address, stated[:_CHARS_MAX]
        known = self._reads.setdefault(client, {})
        self._reads.move_to_end(client)
        self._read_count -= len(known)
        until_s = self._now_s() + (wait_ms + limits.PORT_READ_KEPT_MS) / 1000.0
        known.update(dict.fromkeys(topics, until_s))
        self._read_count += len(known)
        while (
            self._read_count > limits.PORT_READS_MAX or len(self._reads) > limits.PORT_CLIENTS_MAX
        ):
            _, dropped = self._reads.popitem(last=False)
            self._read_count -= len(dropped)
            self._lacks_reads_until_s = max(self._lacks_reads_until_s, *dropped.values())

    def all_readers(self) -> Iterator[PortReader]:
        """Yield every client that follows something. Do not await while iterating."""
        yield from self.subscribers()
        yield from self.watchers()
        for client, known in self._reads.items():
            yield PortReader(*client, partial(_unexpired, known, self._now_s()))

    def readers_of(self, topic: ServiceKey, port: str) -> Iterator[applied_pb2.ServiceSubscriber]:
        """Yield the clients that poll or watch a topic."""
        prefixes = (topic.service[:end] for end in range(len(topic.service) + 1))
        covering = {topic, *(under(topic._replace(service=prefix)) for prefix in prefixes)}
        found = [
            watcher for watcher in self.watchers() if not covering.isdisjoint(watcher.topics())
        ]
        now_s, title = self._now_s(), _TITLES.get(port, port.title())
        for client, known in self._reads.items():
            if any(known[key] > now_s for key in covering.intersection(known)):
                found.append(PortReader(*client, tuple))
        for application, address, stated, _, connection_id in found:
            name = "".join(filter(str.isprintable, application))
            yield applied_pb2.ServiceSubscriber(
                session_id=client_id(connection_id or stated, address, application),
                client_name=f"{name} ({title})" if name else f"{title} client",
                address=address,
                stated_address=stated,
                port=port,
            )

    def note_plain_login(self, caller: Caller) -> None:
        """List a login without TLS until its ticket ends, because only then is it repeated.

        Nacos's clients send their password in clear even if all their other requests use TLS.
        """
        self._logins.note(SeenClient(caller, is_tls=False, version="(login)"), self._now_s())

    @property
    def is_complete(self) -> bool:
        """Whether the table has had room for all clients that should be listed."""
        lacking = self._requests.lacking_until_s, self._logins.lacking_until_s
        return self._now_s() > max(*lacking, self._lacks_reads_until_s)

    def listed(self) -> Iterator[tuple[SeenClient, int]]:
        """Yield each client with the milliseconds since its last request; 0 if it is connected."""
        now_s = self._now_s()
        for source in self.connected:
            yield from ((client.shortened(), 0) for client in source())
        yield from self._requests.listed(now_s)
        yield from self._logins.listed(now_s)


def _unexpired(until_s: dict[ServiceKey, float], now_s: float) -> list[ServiceKey]:
    return [topic for topic, each_s in until_s.items() if each_s > now_s]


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
        for client, seen_s in reversed(self._seen_s.items()):
            if (idle_ms := int((now_s - seen_s) * 1000.0) + 1) > self._kept_ms:
                return
            yield client, idle_ms
