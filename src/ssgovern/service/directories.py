"""The directory of each capability on a node, kept as the states of its shards are.

Invariant: a directory has exactly the topics of which there is something to tell.
"""

from __future__ import annotations

from collections.abc import Iterable

from ssgovern.model import ServiceKey
from ssgovern.model.topics import split_group
from ssgovern.registry.directory import Directory
from ssgovern.registry.state import ShardState
from ssgovern.registry.topics import TopicChange


class Directories:
    """All of them, by the names of the capabilities; that of services has none."""

    def __init__(self, states: Iterable[ShardState]) -> None:
        self._by_name: dict[str, Directory] = {}
        found: dict[str, list[ServiceKey]] = {}
        for state in states:
            for name in ("", *state.parts):
                found.setdefault(name, []).extend(_told(state, name))
        for name, keys in found.items():
            self._called(name).fill(keys)

    def like(self, group: str) -> Directory:
        """Return the directory in which the topics of a group are."""
        return self._called(split_group(group)[0])

    def replace(self, before: ShardState, state: ShardState) -> None:
        """A state takes the place of another."""
        for name in dict.fromkeys(("", *before.parts, *state.parts)):
            self._called(name).replace(_told(before, name), _told(state, name))

    def follow(self, changes: Iterable[TopicChange]) -> None:
        """Add topics that have something to tell since these changes, and remove others."""
        for change in changes:
            topic = change.topic
            if change.whole != (not topic.documents):
                if change.whole:
                    self.like(topic.key.group).add(topic.key)
                else:
                    self.like(topic.key.group).remove(topic.key)

    def _called(self, name: str) -> Directory:
        found = self._by_name.get(name)
        if found is None:
            found = self._by_name[name] = Directory()
        return found


def _told(state: ShardState, name: str) -> list[ServiceKey]:
    topics = state.parts.get(name) if name else state
    return [] if topics is None else [key for key, each in topics.topics.items() if each.documents]
