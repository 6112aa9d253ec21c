"""Reads the changes to the topics that match a pattern, since a position in each shard.

Serves polling clients and keeps no state for them. A shard's changes come from its history; if the
history does not reach back far enough, the shard's full content is returned. Invariants: a client
that applies each response and continues from the returned positions misses nothing; the size and
scan limits are checked only between shards, so a shard is never split across responses.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, NamedTuple

from ssgovern import limits
from ssgovern.core.registry.state import ShardState
from ssgovern.core.registry.topics import Topic, Topics
from ssgovern.model import ORIGIN, LogPosition, Pattern, Reach, ServiceKey, ShardId
from ssgovern.server.service.registry import RegistryService


class TopicDelta(NamedTuple):
    """The change to one topic. If `since` is 0, `upserted` is its full content."""

    key: ServiceKey
    position: LogPosition
    since: int
    upserted: list[bytes]
    removed: list[str]


class ChangeBatch(NamedTuple):
    """The topic changes that `read_changes` found, and the positions to continue from."""

    covered: dict[ShardId, LogPosition]
    """The new position of each shard that was read.

    Shards skipped because of a limit are absent.
    """
    whole: list[ShardId]
    """The shards whose full content is returned instead of their changes."""
    services: list[TopicDelta]


def read_changes(
    registry: RegistryService,
    pattern: Pattern,
    known: Mapping[ShardId, LogPosition],
    reach: Reach | None,
) -> ChangeBatch:
    """Return the changes within `reach` since the positions in `known`.

    This node must hold every shard in `known`.
    """
    found = ChangeBatch({}, [], [])
    instances = looked_at = 0
    for shard, position in known.items():
        if instances >= limits.CHANGES_INSTANCES_MAX or looked_at >= limits.CHANGES_SCAN_MAX:
            break
        state = registry.state_at(shard)
        # If the capability has no state in this shard, treat the shard as having no topics. A
        # client may still have topics cached for the shard, but it got those from a different log.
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
                # Count each document as one instance, plus one for each KiB of its size. A response
                # is limited by its number of instances, but a document such as a configuration item
                # can be as large as many instances.
                instances += 1 + sum(1 + (len(document) >> 10) for document in change.upserted)
        found.covered[shard] = max(position, state.position)
    return found


def _change_of(state: ShardState, key: ServiceKey, known: LogPosition) -> TopicDelta:
    missing = state.catch_up(key, known)
    since = missing.since if missing.kind == "delta" else 0
    return TopicDelta(key, state.position, since, missing.upserted, missing.removed)
