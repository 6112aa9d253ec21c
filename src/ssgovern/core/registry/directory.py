"""A sorted index of a node's services that have instances.

Pure. One directory covers all shards of a node, and serves paged listings and pattern lookups.

A client that may read only some services is served from a copy of the directory that holds only
those services. That way its pages are full, and its page tokens never name a hidden service.
"""

from __future__ import annotations

from bisect import bisect_left, insort
from collections import OrderedDict
from collections.abc import Iterable, Iterator

from ssgovern import limits
from ssgovern.model import Pattern, Reach, ServiceKey


class Directory:
    """A sorted list of service keys.

    A plain list is fast enough, because inserting or removing a key only shifts a block of memory.
    """

    def __init__(self) -> None:
        self._keys: list[ServiceKey] = []
        self._parts: OrderedDict[Reach, Directory] = OrderedDict()

    def __len__(self) -> int:
        return len(self._keys)

    def fill(self, keys: Iterable[ServiceKey]) -> None:
        """Replace all keys, after recovery."""
        self._keys = sorted(keys)
        self._parts.clear()

    def part(self, reach: Reach | None) -> Directory:
        """Return a directory of only the services in `reach`, or `self` if `reach` is None.

        Filtered copies are cached (LRU) and kept up to date, so the keys are scanned once rather
        than for every page.
        """
        if reach is None:
            return self
        part = self._parts.get(reach)
        if part is None:
            part = self._parts[reach] = Directory()
            part._keys = list(filter(reach.matches, self._keys))
            if len(self._parts) > limits.REACHES_KEPT_MAX:
                self._parts.popitem(last=False)
        self._parts.move_to_end(reach)
        return part

    def add(self, key: ServiceKey) -> None:
        """Add a new key."""
        insort(self._keys, key)
        for part in self._parts_of(key):
            part.add(key)

    def remove(self, key: ServiceKey) -> None:
        """Remove an existing key."""
        index = bisect_left(self._keys, key)
        assert self._keys[index] == key, f"{key} is not in the directory"
        del self._keys[index]
        for part in self._parts_of(key):
            part.remove(key)

    def _parts_of(self, key: ServiceKey) -> Iterator[Directory]:
        return (part for reach, part in self._parts.items() if reach.matches(key))

    def replace(self, removed: Iterable[ServiceKey], added: Iterable[ServiceKey]) -> None:
        """Remove existing keys, then add new ones, in bulk.

        Costs one binary search per key and one copy of the list.
        """
        is_added = dict.fromkeys(removed, False)
        for key in added:
            # A key that is both removed and added stays.
            if is_added.pop(key, True):
                is_added[key] = True
        keys, at = self._keys, 0
        replaced: list[ServiceKey] = []
        for key in sorted(is_added):
            index = bisect_left(keys, key, at)
            replaced += keys[at:index]
            at = index
            if is_added[key]:
                replaced.append(key)
            else:
                assert keys[index] == key, f"{key} is not in the directory"
                at += 1
        replaced += keys[at:]
        self._keys = replaced
        self._parts.clear()

    def after(self, start: ServiceKey) -> Iterator[ServiceKey]:
        """Yield the keys at and after `start`. The directory must not change meanwhile."""
        keys = self._keys
        for index in range(bisect_left(keys, start), len(keys)):
            yield keys[index]

    def namespaces(self, prefix: str, after: str) -> Iterator[str]:
        """Yield the namespaces after `after` that start with `prefix`.

        Costs one binary search per namespace. The directory must not change meanwhile.
        """
        keys = self._keys
        # Names never contain "\0", so appending it gives the smallest key after a namespace.
        start = max(prefix, f"{after}\0") if after else prefix
        while (index := bisect_left(keys, ServiceKey(start, "", ""))) < len(keys):
            namespace = keys[index].namespace
            if not namespace.startswith(prefix):
                return
            yield namespace
            start = f"{namespace}\0"

    def groups(self, namespace: str) -> Iterator[str]:
        """Yield the groups of a namespace. The directory must not change meanwhile."""
        keys, start = self._keys, ""
        while (index := bisect_left(keys, ServiceKey(namespace, start, ""))) < len(keys):
            key = keys[index]
            if key.namespace != namespace:
                return
            yield key.group
            start = f"{key.group}\0"

    def matching(self, pattern: Pattern) -> Iterator[ServiceKey]:
        """Yield the keys a pattern covers. The directory must not change meanwhile."""
        for key in self.after(ServiceKey(pattern.namespace, pattern.group, pattern.prefix)):
            if not pattern.matches(key):
                return
            yield key
