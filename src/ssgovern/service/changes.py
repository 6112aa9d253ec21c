"""Reads the changes to the topics that match a pattern, since a position in each shard.

Serves polling clients and keeps no state for them. A shard's changes come from its history; if that
is too short, its full content is returned. Invariants: a client that applies each response and
continues from the returned positions misses nothing; a response ends after the shard that takes it
over the size or scan limit.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, NamedTuple

from ssgovern import limits
from ssgovern.model import ORIGIN, LogPosition, Pattern, Reach, ServiceKey, ShardId
from ssgovern.registry.state import ShardState
from ssgovern.registry.topics import Topic, Topics
from ssgovern.service.registry import RegistryService


class TopicDelta(NamedTuple):
    """The change to one topic. If `since` is 0, `upserted` is its full content."""

    key: ServiceKey
    position: LogPosition
    since: int
    upserted: list[bytes]
    removed: list[str]


class ChangeBatch(NamedTuple):
    """The result of `read_changes`."""

    told: dict[ShardId, LogPosition]
    """The new position of each shard covered; other requested shards were not read."""
    whole: list[ShardId]
    """The covered shards that are returned in full."""
    services: list[TopicDelta]


def read_changes(
    registry: RegistryService,
    pattern: Pattern,
    known: Mapping[ShardId, LogPosition],
    reach: Reach | None,
) -> ChangeBatch:
    """Return the changes within `reach` since `known`. This node must hold those shards."""
    found = ChangeBatch({}, [], [])
    instances = looked_at = 0
    for shard, position in known.items():
        if instances >= limits.CHANGES_INSTANCES_MAX or looked_at >= limits.CHANGES_SCAN_MAX:
            break
        state = registry.state_at(shard)
        # Treat a missing part as empty: any topics the client has came from another log.
        topics = state.topics_like(pattern) or Topics[Topic[Any]]()
        changed = state.changed_since(topics, position)
        if changed is None:
            found.whole.append(shard)
            position = ORIGIN
            changed = [topic for topic in topics.topics.values() if topic.documents]
        looked_at += len(changed)
        for topic in changed:
            if pattern.matches(topic.key) and (reach is None or reach.matches(topic.key)):
                change = _change_of(state, topic.key, position)
                found.services.append(change)
                # Count by KiB too: another capability's document can be as large as many instances.
                instances += 1 + sum(1 + (len(each) >> 10) for each in change.upserted)
        found.told[shard] = max(position, state.position)
    return found


def _change_of(state: ShardState, key: ServiceKey, known: LogPosition) -> TopicDelta:
    missing = state.catch_up(key, known)
    since = missing.since if missing.kind == "delta" else 0
    return TopicDelta(key, state.position, since, missing.upserted, missing.removed)
