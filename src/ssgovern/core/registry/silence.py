"""Recognizes that most clients of a group have fallen silent together (ADR 108).

Pure. A network fault is then likelier than the death of all those clients, so their expiry is
delayed. The delay has a limit; Eureka's self-preservation has none, and keeps dead instances.

A group is the clients of the cluster, of a node or of a zone: all of them, and those of each
protocol, because ports can fail alone. A group is judged by its *machines*, because programs on one
machine die together. It is judged by missed heartbeats instead of expiries, so the verdict comes
before the first client is due.

Invariants: one silent machine among several delays nothing; nothing is delayed beyond `hold_ms`.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator, Sequence
from typing import Any, NamedTuple, TypeVar

from ssgovern import limits
from ssgovern.model import ServiceKey
from ssgovern.model.names import SYSTEM_NAMESPACE
from ssgovern.wire.pb import model_pb2

T = TypeVar("T")

CENSUS_EVERY_MS = 500
_SAMPLE_MAX = 1_000
"""A census looks at no more clients of one source, which bounds its CPU time."""
_REPORT_KEPT_MS = 3_000
_DELAY_SHOWN_MS = 1_500
_URGENT_MS = 1_000
_SILENT_MACHINES_MIN, _SILENT_PROGRAMS_MIN = 2, 3
_CLUSTER = "the cluster"
_ALL_PROTOCOLS = ""

_Group = tuple[str, str]
"""A scope, such as `zone east`, and a protocol."""


class ClientOrigin(NamedTuple):
    """Where a client runs, and how it reaches the cluster."""

    host: str
    """Empty for a client that is protected with its groups, but is no evidence about them."""
    program: str
    zone: str
    protocol: str
    node: int
    """The node that receives the client's heartbeats; 0 if that is not known."""

    @property
    def node_scope(self) -> str:
        """The name of the groups of the client's node."""
        return f"node {self.node}" if self.node else "an unknown node"

    def groups(self) -> list[_Group]:
        """Return the groups that the client belongs to."""
        scopes = [_CLUSTER, self.node_scope, *([f"zone {self.zone}"] if self.zone else [])]
        return [(scope, name) for scope in scopes for name in (_ALL_PROTOCOLS, self.protocol)]


def origin_of(key: ServiceKey, instance: model_pb2.Instance, way: str, node: int) -> ClientOrigin:
    """Return the origin of an instance's owner. `way` is how it keeps the instance alive."""
    # Collectors and the records of other protocols' sessions are not the users' programs.
    host = "" if key.namespace == SYSTEM_NAMESPACE else instance.host
    protocol = f"{instance.foreign.protocol or 'native'} ({way})"
    return ClientOrigin(host, str(instance.port), instance.zone, protocol, node)


class Silence(NamedTuple):
    """How long a client has been silent, and after how long it is late and expires."""

    silent_ms: float
    late_after_ms: float
    ttl_ms: float

    @property
    def is_late(self) -> bool:
        """Whether the client has missed a heartbeat."""
        return self.silent_ms > self.late_after_ms


def late_after_ms(ttl_ms: float, interval_ms: float = math.inf) -> float:
    """Return the silence after which a client has missed a heartbeat. The interval is optional."""
    return min(1.1 * interval_ms + 600, 0.75 * ttl_ms)


Census = list[tuple[ClientOrigin, Silence]]


class _Source(NamedTuple):
    clients: Callable[[], Sequence[Any]]
    silence: Callable[[Any], Silence]
    origin: Callable[[Any], ClientOrigin | None]


class MassSilence:
    """Counts the silent clients of all protocols, and knows which groups are protected."""

    def __init__(self, share: float = 1.0, programs_min: int = 0, hold_ms: float = 0) -> None:
        self.node = 0
        """This node's id."""
        self.is_live: Callable[[int], bool] = lambda _node: True
        self.has_late_clients = False
        """Whether this node needs the other nodes' reports."""
        self.protected: dict[_Group, float] = {}
        """When each group was last seen to be mostly silent."""
        self._share, self._programs_min, self._hold_ms = share, programs_min, hold_ms
        self._sources: list[_Source] = []
        self._reports: dict[int, tuple[float, Census]] = {}
        self._delayed: dict[object, float] = {}
        self._now_ms = 0.0
        self._census_ms = -math.inf

    @property
    def delayed(self) -> int:
        """The number of clients for which `delays` has just returned True."""
        return len(self._delayed)

    def watch(
        self,
        clients: Callable[[], Sequence[T]],
        silence: Callable[[T], Silence],
        origin: Callable[[T], ClientOrigin | None],
    ) -> None:
        """Add a source of clients that own instances. `origin` is called only after a late one."""
        self._sources.append(_Source(clients, silence, origin))

    def census(self, most: int = _SAMPLE_MAX) -> Census:
        """Return this node's clients, or an even sample of up to `most` from each source."""
        return [
            (origin, source.silence(client))
            for source, client in self._sample(most)
            if (origin := source.origin(client)) is not None
        ]

    def on_report(self, node: int, census: Census) -> None:
        """Record the clients of another node."""
        self._reports[node] = self._now_ms, census

    def on_tick(self, now_ms: float) -> None:
        """Advance the clock, and judge the groups if a census is due."""
        self._now_ms = now_ms
        if self._share >= 1.0 or now_ms - self._census_ms < CENSUS_EVERY_MS:
            return
        self._census_ms = now_ms
        self._delayed = _since(self._delayed, now_ms - _DELAY_SHOWN_MS)
        self.protected = _since(self.protected, now_ms - limits.LEASE_TTL_MS_MAX)
        had_late_clients = self.has_late_clients
        self.has_late_clients = any(
            source.silence(client).is_late for source, client in self._sample(_SAMPLE_MAX)
        )
        # The first census with a late client gives no verdict, so that other nodes can report.
        if had_late_clients and self.has_late_clients:
            census = self.census()
            for reported_ms, reported in self._reports.values():
                census += reported if now_ms - reported_ms < _REPORT_KEPT_MS else ()
            self.protected.update(dict.fromkeys(self._judge(census), now_ms))

    def covers(self, origin: ClientOrigin | None, ttl_ms: float) -> bool:
        """Whether a client's group is mostly silent, or was so lately that it may yet return."""
        since_ms = self._now_ms - max(ttl_ms, limits.EXPIRY_HOLD_MS_MIN)
        groups = [(_CLUSTER, _ALL_PROTOCOLS)] if origin is None else origin.groups()
        if origin is not None and origin.node and not self.is_live(origin.node):
            # A dead node's clients are silent until they have moved. Those that are left then
            # have probably died with its machine.
            now_ms = self._census_ms
            groups = [
                group
                for group in groups
                if group[0] != origin.node_scope or self.protected.get(group) == now_ms
            ]
        return any(self.protected.get(group, -math.inf) > since_ms for group in groups)

    def silent_scopes(self) -> list[str]:
        """Return the names of the nodes and zones that are protected, or only the cluster's."""
        groups = _since(self.protected, self._now_ms - limits.EXPIRY_HOLD_MS_MIN)
        scopes = sorted({scope for scope, _ in groups})
        return [_CLUSTER] if _CLUSTER in scopes else scopes

    def delays(
        self, client: object, origin: ClientOrigin | None, overdue_ms: float, ttl_ms: float
    ) -> bool:
        """Whether a deadline outside the session table must wait."""
        is_delayed = overdue_ms < self._hold_ms and self.covers(origin, ttl_ms)
        if is_delayed:
            self._delayed[client] = self._now_ms
        return is_delayed

    def _sample(self, most: int) -> Iterator[tuple[_Source, Any]]:
        for source in self._sources:
            clients = source.clients()
            for client in clients[:: len(clients) // most + 1]:
                yield source, client

    def _judge(self, census: Census) -> list[_Group]:
        """Return the groups to protect."""
        programs = {(origin.host, origin.program) for origin, _ in census if origin.host}
        if len(programs) < self._programs_min:
            return []
        # If all programs share one address, as on a laptop, each counts as a machine.
        has_one_host = len({host for host, _ in programs}) == 1
        fewest = _SILENT_PROGRAMS_MIN if has_one_host else _SILENT_MACHINES_MIN
        counts = _count_machines(census, by_program=has_one_host)
        mostly_silent = {
            group
            for group, (silent, heard) in counts.items()
            if silent >= fewest and silent > self._share * (silent + heard)
        }
        # A protocol with too few clients for a verdict follows its scope, unless most are heard.
        working = {group for group, (silent, heard) in counts.items() if heard > silent}
        working -= mostly_silent
        working |= {(scope, _ALL_PROTOCOLS) for scope, _ in working}
        return [
            group
            for group in counts
            if group not in working
            and (group in mostly_silent or (group[0], _ALL_PROTOCOLS) in mostly_silent)
        ]


def _count_machines(census: Census, *, by_program: bool) -> dict[_Group, tuple[int, int]]:
    """Return how many machines of each group are silent, and how many are heard."""
    groups: dict[_Group, dict[str, list[Silence]]] = {}
    for origin, silence in census:
        for group in origin.groups():
            machines = groups.setdefault(group, {})
            if origin.host:
                machine = origin.program if by_program else origin.host
                machines.setdefault(machine, []).append(silence)
    window_ms, counts = _evidence_window_ms(census), {}
    for group, machines in groups.items():
        silent = heard = 0
        for clients in machines.values():
            silent_ms = min(client.silent_ms for client in clients)
            if silent_ms > min(client.late_after_ms for client in clients):
                silent += 1
            elif silent_ms < window_ms:
                heard += 1
        counts[group] = silent, heard
    return counts


def _evidence_window_ms(census: Census) -> float:
    """Return how recent a heartbeat must be to show that the network works.

    When a client is about to expire, those with rarer heartbeats may not be late yet. They count
    only if they were heard after that client became late.
    """
    return min(
        (
            max(client.silent_ms - client.late_after_ms, client.ttl_ms / 4)
            for _, client in census
            if client.is_late and client.silent_ms > client.ttl_ms - _URGENT_MS
        ),
        default=math.inf,
    )


def _since[T](times_ms: dict[T, float], since_ms: float) -> dict[T, float]:
    return {key: time_ms for key, time_ms in times_ms.items() if time_ms > since_ms}
