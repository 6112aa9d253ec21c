"""Value types for the subscribers of a service and the delivery of a change to them."""

from __future__ import annotations

from dataclasses import dataclass

from ssgovern.model import LogPosition, ServiceKey
from ssgovern.wire.pb import applied_pb2

NODE_CLIENT_NAME = "ss-govern node"
"""The name under which a node subscribes for the clients of its other ports."""


@dataclass(frozen=True, slots=True)
class Subscriber:
    """One client that follows a service."""

    session_id: str
    """The subscriber's session id in hexadecimal, as in `Registry.session_id`."""
    client_name: str
    address: str
    node_id: int
    """The node that the subscriber is connected to."""
    says: bool
    """Whether the subscriber reports applied positions; older clients do not."""
    position: LogPosition | None
    """The last position that the subscriber reported as applied, or None if there is none."""
    behind_s: float
    """How long the subscriber has been missing a change, or 0 if it is up to date with its node."""
    connected: bool = True
    """False if the subscriber's connection was lost a moment ago, or its node has refused it."""
    version: int = 0
    """The version of a configuration item that the program uses, or 0 if it has reported none."""
    rejection: str = ""
    """Why the program rejected the newest version of a configuration item; empty if it did not."""
    features: tuple[str, ...] = ()
    """The features of rules that the client honours; empty if it follows no rules."""
    warning: str = ""
    """A likely mistake in the version that the program uses, such as a misspelt key."""
    roles: tuple[str, ...] = ()
    """The client's part in enforcing rules; empty if the client or its node is too old to say."""
    port: str = ""
    """The other registry whose port the client uses, such as `nacos`; empty for a native client."""
    stated_address: str = ""
    """The address that the client states, which differs from `address` behind a load balancer."""
    is_name_guessed: bool = False
    """Whether the client names no application, and is named after the only one at its address."""
    instance_id: str = ""
    """An instance that the client has registered; empty if its node does not know one."""

    @property
    def service(self) -> str:
        """The client's name without its details: `orders` for `orders (proxy)`."""
        return self.client_name.partition(" (")[0]


@dataclass(frozen=True, slots=True)
class ServiceSubscribers:
    """The subscribers of a service on all nodes, ordered by session id."""

    key: ServiceKey
    position: LogPosition | None
    """The position of the service's last change, or None if it is unknown."""
    subscribers: tuple[Subscriber, ...]
    unanswered: tuple[int, ...]
    """Nodes that did not respond; their subscribers are missing."""
    unconfirmed_ports: tuple[str, ...] = ()
    """As in `Delivery`."""

    def lacking(self, position: LogPosition) -> tuple[Subscriber, ...]:
        """Return the subscribers that have not reported a position as applied."""
        return tuple(
            subscriber
            for subscriber in self.subscribers
            if subscriber.position is None or subscriber.position < position
        )


@dataclass(frozen=True, slots=True)
class Doubt:
    """Why a node cannot be sure that all running subscribers have a change."""

    node_id: int
    cause: str
    """`restarted`, `node_lost`, `moving`, `full` or `overloaded`. Later releases may add more."""


_DOUBTS = {
    "restarted": "node {} has just restarted, and its subscribers may not be back yet",
    "node_lost": "a node has just failed or left, and its subscribers may still be moving",
    "moving": "node {} has sent subscribers away, which may not have reached another node yet",
    "full": "node {} is full, and has refused clients (see `ss-govern doctor`)",
    "overloaded": "a node is or was just overloaded, and clients may still be waiting for it",
}


@dataclass(frozen=True, slots=True)
class Delivery:
    """How far a change had been delivered to subscribers when the wait ended."""

    key: ServiceKey
    position: LogPosition
    complete: bool
    """True if every live subscriber has applied the change, except those too old to report."""
    subscribers: int
    lacking: tuple[Subscriber, ...]
    """A sample of the subscribers that have not applied the change."""
    lacking_total: int
    silent: tuple[Subscriber, ...]
    """A sample of the subscribers whose SDK is too old to report. They are not waited for."""
    silent_total: int
    unanswered: tuple[int, ...]
    """Nodes that did not answer."""
    rejected: tuple[Subscriber, ...] = ()
    """A sample of the programs that received a configuration version and rejected it."""
    rejected_total: int = 0
    unconfirmed_ports: tuple[str, ...] = ()
    """The ports of other registries, such as `eureka`, through which callers may read the service.

    These callers confirm nothing, so `complete` does not cover them.
    """
    doubts: tuple[Doubt, ...] = ()
    """Why running subscribers may be missing. A delivery with doubts is not complete."""
    disabled_for_s: float = 0.0
    """In a drain, how long the instance had been disabled before, which shortens the pause."""

    def __bool__(self) -> bool:
        return self.complete

    def explain_doubts(self) -> list[str]:
        """Return one clause for each cause in `doubts`, with the nodes that it concerns."""
        nodes: dict[str, list[str]] = {}
        for doubt in self.doubts:
            nodes.setdefault(doubt.cause, []).append(str(doubt.node_id))
        unknown = "node {} cannot be sure of its subscribers"
        return [_DOUBTS.get(cause, unknown).format(", ".join(ids)) for cause, ids in nodes.items()]


@dataclass(frozen=True, slots=True)
class Release:
    """The result of draining or releasing an instance."""

    key: ServiceKey
    instance_id: str
    drained: Delivery | None
    """How far the news of the drain has reached subscribers; None if no drain was requested."""
    removed: bool
    """Whether this call deregistered the instance."""
    gone: Delivery | None
    """How far the news of the removal has reached subscribers; None if there was no removal.

    An instance that was registered under the same id during the drain is not removed.
    """
    may_return: bool = False
    """Whether the removed instance's program, if it still runs, can return to traffic by itself."""
    stays_disabled: bool = False
    """Whether an instance that registers under the removed one's id is disabled."""

    @property
    def complete(self) -> bool:
        """Whether at least one step was taken, and every step has reached all live subscribers.

        The steps are draining the instance (`drained`) and removing it (`gone`).
        """
        return all(part is None or part.complete for part in (self.drained, self.gone)) and not (
            self.drained is None and self.gone is None
        )

    def __bool__(self) -> bool:
        return self.complete


def subscriber_from_wire(row: applied_pb2.ServiceSubscriber, node_id: int) -> Subscriber:
    """Convert a subscriber from its wire form."""
    return Subscriber(
        session_id=row.session_id.hex(),
        client_name=row.client_name,
        address=row.address,
        node_id=node_id,
        says=row.says,
        position=LogPosition(row.epoch, row.revision) if row.revision else None,
        behind_s=row.behind_ms / 1000.0,
        connected=not row.disconnected,
        version=row.version,
        rejection=row.rejection,
        features=tuple(row.features.split()),
        warning=row.warning,
        roles=tuple(row.roles.split()),
        port=row.port,
        stated_address=row.stated_address,
        instance_id=row.instance_id,
    )


def merged(rows: list[Subscriber]) -> tuple[Subscriber, ...]:
    """Deduplicate subscribers by session id, keeping the most advanced report; sort by id.

    A subscriber that is moving between nodes is reported by both.
    """
    best: dict[str, Subscriber] = {}
    for row in rows:
        other = best.get(row.session_id)
        if other is None or _knowledge(row) > _knowledge(other):
            best[row.session_id] = row
    return tuple(best[session_id] for session_id in sorted(best))


def _knowledge(row: Subscriber) -> tuple[bool, LogPosition, bool]:
    return (row.says, row.position or LogPosition(0, 0), row.connected)
