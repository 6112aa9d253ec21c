"""One topic directory per capability, kept in step with the node's shard states.

Invariant: a directory lists exactly the topics that have documents.
"""

from __future__ import annotations

from collections.abc import Iterable
from itertools import islice

from ssgovern.core.registry.directory import Directory
from ssgovern.core.registry.state import ShardState
from ssgovern.core.registry.topics import TopicChange
from ssgovern.model import Pattern, Reach, ServiceKey
from ssgovern.model.topics import split_group

_NARROW_KEYS_MAX = 16


class Directories:
    """Holds each capability's directory of topics, by capability name. The directory of the
    registry's services has the empty name.
    """

    def __init__(self, states: Iterable[ShardState]) -> None:
        self._by_name: dict[str, Directory] = {}
        found: dict[str, list[ServiceKey]] = {}
        for state in states:
            for name in ("", *state.parts):
                found.setdefault(name, []).extend(_non_empty(state, name))
        for name, keys in found.items():
            self._named(name).fill(keys)

    def like(self, group: str) -> Directory:
        """Return the directory that lists the keys of the capability to which `group` belongs."""
        return self._named(split_group(group)[0])

    def is_narrow(self, pattern: Pattern, reach: Reach | None) -> bool:
        """Whether a scan of a prefix is as cheap as a single read, as for one service's rules."""
        if reach is not None or not (pattern.group and pattern.prefix):
            return False
        directory = self._by_name.get(split_group(pattern.group)[0])
        matching = () if directory is None else directory.matching(pattern)
        return next(islice(matching, _NARROW_KEYS_MAX, None), None) is None

    def replace(self, before: ShardState, state: ShardState) -> None:
        """Update the directories when a shard's state is replaced."""
        for name in dict.fromkeys(("", *before.parts, *state.parts)):
            self._named(name).replace(_non_empty(before, name), _non_empty(state, name))

    def follow(self, changes: Iterable[TopicChange]) -> None:
        """Add the topics that became non-empty and remove those that became empty."""
        for change in changes:
            topic = change.topic
            if change.whole != (not topic.documents):
                if change.whole:
                    self.like(topic.key.group).add(topic.key)
                else:
                    self.like(topic.key.group).remove(topic.key)

    def _named(self, name: str) -> Directory:
        found = self._by_name.get(name)
        if found is None:
            found = self._by_name[name] = Directory()
        return found


def _non_empty(state: ShardState, name: str) -> list[ServiceKey]:
    topics = state.parts.get(name) if name else state
    return (
        [] if topics is None else [key for key, topic in topics.topics.items() if topic.documents]
    )
