"""Recent controller decisions, each as an English sentence and as a structured fact.

The controller supplies the sentence, with its reason. Facts are derived from the records, so that
clients can reword or translate them. Invariant: all nodes derive the same event from a log entry,
so a client that queries several nodes can drop the duplicates.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import islice
from typing import NamedTuple

from ssgovern import limits
from ssgovern.core.controller.rows import PlacementRow
from ssgovern.core.controller.state import (
    AccessChanged,
    Founded,
    NodeMarked,
    NodeRegistered,
    NodeRemoved,
    NodesFenced,
    Record,
    RowsChanged,
    SettingsChanged,
)
from ssgovern.model import NodeId, ShardId
from ssgovern.wire.pb import native_pb2
from ssgovern.wire.pb.native_pb2 import ClusterFact

_ROW_SENTENCES_MAX = 3
"""The maximum number of sentences about shard placement for one log entry.

Further changes are summarized. The limit is needed because a single entry can change every shard,
for example when a node comes back.
"""

Rows = Mapping[ShardId, PlacementRow]


class ClusterDecision(NamedTuple):
    """One decision of the controller, as a sentence and in structured form."""

    sentence: str
    fact: ClusterFact


class ClusterEvent(NamedTuple):
    """The decisions in one entry of the metadata log."""

    log_index: int
    time_ms: int
    decided: tuple[ClusterDecision, ...]


class ClusterEvents:
    """Keeps the controller's latest decisions that this node has read from the metadata log."""

    def __init__(self, entries_max: int = limits.CLUSTER_EVENTS_MAX) -> None:
        self._events: deque[ClusterEvent] = deque(maxlen=entries_max)
        self.last_index = 0

    def note(self, index: int, time_ms: int, records: Sequence[Record], before: Rows) -> None:
        """Record the decisions in the next metadata log entry.

        `before` holds the previous placement of the shards that the entry changed.
        """
        self.last_index = index
        if decided := tuple(_decided(records, before)):
            self._events.append(ClusterEvent(index, time_ms, decided))

    def after(self, index: int, most: int) -> list[ClusterEvent]:
        """Return up to `most` events that follow metadata log entry `index`, oldest first."""
        return list(islice((event for event in self._events if event.log_index > index), most))

    def newest(self, most: int, from_ms: int = 0, before_ms: int = 0) -> list[ClusterEvent]:
        """Return the newest events of a period, oldest first."""
        found = (
            event
            for event in reversed(self._events)
            if event.time_ms >= from_ms and (not before_ms or event.time_ms < before_ms)
        )
        return list(islice(found, most))[::-1]


def add_cluster(events: Iterable[ClusterEvent], response: native_pb2.EventsResponse) -> None:
    """Add decisions to a response, each as an event."""
    for event in events:
        for sentence, fact in event.decided:
            response.events.add(
                kind=native_pb2.EVENT_CLUSTER,
                time_ms=event.time_ms,
                revision=event.log_index,
                reason=sentence,
                fact=fact,
            )


def _decided(records: Sequence[Record], before: Rows) -> Iterator[ClusterDecision]:
    of_rows = 0
    rest: list[ClusterFact] = []
    for record in records:
        fact = fact_of(record, before)
        if isinstance(record.change, RowsChanged):
            of_rows += 1
            if of_rows > _ROW_SENTENCES_MAX:
                rest.append(fact)
                continue
        if record.reason:
            yield ClusterDecision(record.reason[: limits.CLUSTER_EVENT_CHARS_MAX], fact)
    if rest:
        shards = [shard for fact in rest for shard in fact.shards]
        alike = {
            (cluster_fact.kind, *cluster_fact.nodes, 0, *cluster_fact.nodes_before)
            for cluster_fact in rest
        }
        summary = ClusterFact(shards=shards)
        if len(alike) == 1:
            summary.CopyFrom(rest[0])
            summary.shards[:] = shards
        yield ClusterDecision(f"and {len(rest)} more changes of shards", summary)


def fact_of(record: Record, before: Rows) -> ClusterFact:
    """Return the structured description of a metadata record."""
    change = record.change
    match change:
        case Founded():
            return ClusterFact(kind=native_pb2.FACT_FOUNDED)
        case SettingsChanged():
            return ClusterFact(kind=native_pb2.FACT_SETTINGS)
        case NodeRegistered():
            return ClusterFact(kind=native_pb2.FACT_NODE_CAME, nodes=[change.node.id])
        case NodesFenced():
            return ClusterFact(kind=native_pb2.FACT_NODE_GONE, nodes=change.nodes)
        case NodeMarked():
            return ClusterFact(kind=_mark(change), nodes=[change.node])
        case NodeRemoved():
            return ClusterFact(kind=native_pb2.FACT_NODE_REMOVED, nodes=[change.node])
        case AccessChanged(change=access):
            names = [
                *(user.name for user in access.users),
                *(token.id for token in access.tokens),
                *(role.name for role in access.roles),
                *access.removed_users,
                *access.removed_tokens,
                *access.removed_roles,
            ]
            return ClusterFact(kind=native_pb2.FACT_ACCESS, names=names[: limits.EVENT_FIELDS_MAX])
        case RowsChanged():
            return _fact_of_rows(record.rows, before)


def _mark(change: NodeMarked) -> native_pb2.ClusterFactKind:
    if change.lost:
        return native_pb2.FACT_NODE_LOST
    return native_pb2.FACT_NODE_LEAVES if change.leaving else native_pb2.FACT_NODE_STAYS


def _fact_of_rows(rows: Sequence[tuple[ShardId, PlacementRow]], before: Rows) -> ClusterFact:
    """Summarize the placement changes of several shards as one fact.

    If the changes are of different kinds, the fact only lists the shards.
    """
    found: list[ClusterFact] = [_fact_of_row(before[shard], row) for shard, row in rows]
    fact = ClusterFact(shards=[shard for shard, _ in rows])
    kinds = {cluster_fact.kind for cluster_fact in found}
    if len(kinds) == 1:
        fact.kind = found[0].kind
        fact.nodes[:] = sorted({node for cluster_fact in found for node in cluster_fact.nodes})
        fact.nodes_before[:] = sorted(
            {node for cluster_fact in found for node in cluster_fact.nodes_before}
        )
    return fact


def _fact_of_row(was: PlacementRow, now: PlacementRow) -> ClusterFact:
    """Describe a shard's new placement; if several things changed, report the most important."""

    def fact(
        kind: native_pb2.ClusterFactKind, nodes: Iterable[NodeId], before: Iterable[NodeId] = ()
    ) -> ClusterFact:
        return ClusterFact(kind=kind, nodes=sorted(nodes), nodes_before=sorted(before))

    if was.primary != now.primary:
        if not now.primary:
            return fact(native_pb2.FACT_NO_PRIMARY, (), [was.primary])
        if not was.epoch:
            return fact(native_pb2.FACT_PLACED, now.holders)
        return fact(native_pb2.FACT_PRIMARY, [now.primary], [was.primary] if was.primary else [])
    if now.successor not in (0, was.successor):
        return fact(native_pb2.FACT_HANDING_OVER, [now.successor])
    if now.incoming not in (0, was.incoming):
        return fact(native_pb2.FACT_COPYING, [now.incoming])
    for kind, nodes in (
        (native_pb2.FACT_COPY_DROPPED, set(was.holders) - set(now.holders)),
        (native_pb2.FACT_BEHIND, set(was.in_sync) - set(now.in_sync)),
        (native_pb2.FACT_COPY_ADDED, {was.incoming} - {0} if was.incoming != now.incoming else ()),
        (native_pb2.FACT_IN_SYNC, set(now.in_sync) - set(was.in_sync)),
    ):
        if nodes:
            return fact(kind, nodes)
    return ClusterFact()
