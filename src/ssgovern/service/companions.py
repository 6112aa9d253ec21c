"""Builds the `Companions` of a message, by which a client orders a service's instances and rules.

Pushes of different topics can overtake each other: they are merged per topic, and may come from
different nodes. Each therefore names the revisions of the topics that it is used with (ADR 42).
"""

from __future__ import annotations

from ssgovern.model import ServiceKey
from ssgovern.model.topics import is_service
from ssgovern.registry.state import ShardState
from ssgovern.wire.pb import native_pb2


def companions_of(state: ShardState, key: ServiceKey) -> native_pb2.Companions | None:
    """Return a topic's companions, or None if it never had any."""
    for part in state.parts.values():
        if key in part.companions:
            found = native_pb2.Companions()
            for topic in map(state.topic, part.companions[key]):
                # Deleted items are left out, because a new subscriber never receives them.
                if topic is not None and (topic.documents or is_service(topic.key.group)):
                    found.topics.add(name=topic.key.service, revision=topic.revision)
            return found
    return None
