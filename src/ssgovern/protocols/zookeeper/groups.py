"""Shows a group of items as a tree, with the derived items that can be listed.

Invariant: a caller sees only the items that it may read, and the folders above them.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

from ssgovern.capabilities.configuration.cached_items import CachedItem
from ssgovern.capabilities.configuration.items_for import READ
from ssgovern.model import ServiceKey
from ssgovern.protocols.zookeeper.paths import is_name
from ssgovern.protocols.zookeeper.wire import WatchEvent
from ssgovern.sdk.configuration.audience import AudienceIdentity
from ssgovern.server.api.foreign.callers import Caller
from ssgovern.server.api.foreign.derived import DerivedListing
from ssgovern.server.api.foreign.port_topics import CachedTopic
from ssgovern.server.service.access import Access
from ssgovern.wire.pb import configuration_pb2 as pb

_Folders = dict[str, dict[str, list[str]]]
"""For each folder and each of its children, the stored items at or below that child."""


class NodeState(NamedTuple):
    """Changes whenever a node's data does. A mere folder has the defaults."""

    stored: int = 0
    derived: int | None = None


def identity_of(caller: Caller) -> AudienceIdentity:
    """Return the attributes by which trials select a client."""
    return AudienceIdentity(caller.address, (caller.address,), "", {})


class ItemGroup:
    """One group that the node follows. Reads raise UnauthenticatedError for revoked credentials."""

    def __init__(
        self, access: Access, topic: CachedTopic[pb.ConfigVersion], listing: DerivedListing | None
    ) -> None:
        self.topic = topic
        """Its observers are also called when the derived items change."""
        self.listing = listing
        self._access = access
        self._folders: _Folders = {}
        self._built_at = 0

    def folders(self) -> _Folders:
        """Return the tree of the stored items, whatever a caller's rights."""
        if self._built_at != self.topic.changed_at:
            self._built_at, self._folders = self.topic.changed_at, {}
            for copy in self.topic.copies():
                parts, present = copy.key.service.split("/"), copy.find("")
                if present is not None and not present.deleted and all(map(is_name, parts)):
                    for depth, name in enumerate(parts):
                        folder = self._folders.setdefault("/".join(parts[:depth]), {})
                        folder.setdefault(name, []).append(copy.key.service)
        return self._folders

    def children(self, caller: Caller, key: ServiceKey) -> set[str]:
        """Return the names of a node's children."""
        found = {
            name
            for name, items in self.folders().get(key.service, {}).items()
            if any(self._may_read(caller, key._replace(service=item)) for item in items)
        }
        if self.listing is not None and not key.service:
            derived = filter(is_name, self.listing.digests)
            found.update(
                name for name in derived if self._may_read(caller, key._replace(service=name))
            )
        return found

    def stored(self, caller: Caller, key: ServiceKey) -> int:
        """Return the number of the stored version that a client uses; 0 if there is none."""
        version = CachedItem(key, self.topic, None).version_for(identity_of(caller))
        return 0 if version is None else version.version

    def states(self, caller: Caller, key: ServiceKey, *, recursive: bool) -> dict[str, NodeState]:
        """Return the nodes at and below `key` by item name, parents first.

        Without `recursive`, the result has only the node and its children.
        """
        found: dict[str, NodeState] = {}
        names = [key.service]
        for name in names:
            at = key._replace(service=name)
            state, children = self._state(caller, at), self.children(caller, at)
            if children or not name or state != NodeState():
                found[name] = state
            if recursive or name == key.service:
                names += (f"{name}/{child}" if name else child for child in sorted(children))
        return found

    def _state(self, caller: Caller, key: ServiceKey) -> NodeState:
        if not key.service or not self._may_read(caller, key):
            return NodeState()
        if (stored := self.stored(caller, key)) or self.listing is None:
            return NodeState(stored)
        return NodeState(0, self.listing.digests.get(key.service))

    def _may_read(self, caller: Caller, key: ServiceKey) -> bool:
        return self._access.allows(caller.principal, READ, key)


def events_between(
    before: Mapping[str, NodeState], after: Mapping[str, NodeState]
) -> list[tuple[WatchEvent, str]]:
    """Return the events that lead from one result of `ItemGroup.states` to the next."""
    events = [(WatchEvent.DELETED, name) for name in reversed(list(before)) if name not in after]
    for name, state in after.items():
        if state != before.get(name):
            events.append((WatchEvent.CHANGED if name in before else WatchEvent.CREATED, name))
    return events
