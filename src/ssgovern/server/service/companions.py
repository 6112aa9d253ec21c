"""Builds a message's `Companions`, which let a client apply instances and rules in commit order.

A companion is a topic that clients use together with another topic, such as a service and its
rules. Pushes of different topics can overtake each other, because changes are merged per topic and
may come from different nodes. So each push lists the revisions of its topic's companions (ADR 42).
"""

from __future__ import annotations

from ssgovern.core.registry.state import ShardState
from ssgovern.model import ServiceKey
from ssgovern.model.topics import is_service
from ssgovern.wire.pb import native_pb2


def companions_of(state: ShardState, key: ServiceKey) -> native_pb2.Companions | None:
    """Return the names and revisions of a topic's companions, or None if it never had any."""
    for part in state.parts.values():
        if key in part.companions:
            found = native_pb2.Companions()
            for topic in map(state.topic, part.companions[key]):
                # Deleted items are left out, because a new subscriber never receives them.
                if topic is not None and (topic.documents or is_service(topic.key.group)):
                    found.topics.add(name=topic.key.service, revision=topic.revision)
            return found
    return None
