"""The watches of a port's connections. Pure, but for the callback that sends a frame.

Invariant: a change of an instance sends a connection one event for a path, however many of its
watches match.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from enum import Enum, auto

from ssgovern.errors import LimitExceededError
from ssgovern.protocols.zookeeper import limits
from ssgovern.protocols.zookeeper.wire import WatchEvent, notification


class WatchKind(Enum):
    """The first two kinds fire once. A recursive watch also covers the nodes below its own."""

    DATA = auto()
    CHILDREN = auto()
    PERSISTENT = auto()
    RECURSIVE = auto()


_Watch = tuple[WatchKind, str]
_FIRED_BY = {
    WatchEvent.CREATED: (WatchKind.DATA,),
    WatchEvent.CHANGED: (WatchKind.DATA,),
    WatchEvent.DELETED: (WatchKind.DATA, WatchKind.CHILDREN),
    WatchEvent.CHILDREN: (WatchKind.CHILDREN,),
}


class WatchTable:
    """Finds the watchers of a path."""

    def __init__(self) -> None:
        self.watchers: dict[_Watch, dict[Watcher, None]] = {}

    def fire(self, event: WatchEvent, path: str) -> None:
        """Send an event to every connection that watches the path."""
        found: dict[Watcher, None] = {}
        for watch in _matching(event, path):
            found |= self.watchers.get(watch, {})
        if found:
            frame = notification(event, path)
            for watcher in found:
                watcher.fire(event, path, frame)


class Watcher:
    """The watches of one connection."""

    def __init__(self, table: WatchTable, send: Callable[[bytes], None]) -> None:
        self._table = table
        self._send = send
        self._held: dict[_Watch, Callable[[], None] | None] = {}
        """Each watch, with the function that ends its observation of items."""
        self._chars = 0
        self._is_closed = False

    def add(self, kind: WatchKind, path: str) -> bool:
        """Set a watch; return whether it is new. Raises LimitExceededError."""
        if self._is_closed or (kind, path) in self._held:
            return False
        most = limits.WATCHES_PER_CONNECTION_MAX
        if len(self._held) >= most or self._chars > limits.WATCHED_CHARS_PER_CONNECTION_MAX:
            raise LimitExceededError("the connection has too many watches", limit=most)
        self._chars += len(path)
        self._held[kind, path] = None
        self._table.watchers.setdefault((kind, path), {})[self] = None
        return True

    def on_removal(self, kind: WatchKind, path: str, release: Callable[[], None]) -> None:
        """Call `release` when a watch that was just added ends."""
        self._held[kind, path] = release

    def has(self, kind: WatchKind, path: str) -> bool:
        """Whether a watch is set."""
        return (kind, path) in self._held

    def recursive_paths(self) -> list[str]:
        """Return the paths whose events reveal the names of other nodes."""
        return [path for kind, path in self._held if kind is WatchKind.RECURSIVE]

    def remove(self, kind: WatchKind, path: str) -> None:
        """End a watch, if it is set."""
        watch = kind, path
        if watch not in self._held:
            return
        self._chars -= len(path)
        if release := self._held.pop(watch):
            release()
        del self._table.watchers[watch][self]
        if not self._table.watchers[watch]:
            del self._table.watchers[watch]

    def fire(self, event: WatchEvent, path: str, frame: bytes = b"") -> None:
        """Send an event, and end the one-time watches that it fires."""
        for kind in _FIRED_BY[event]:
            self.remove(kind, path)
        self._send(frame or notification(event, path))

    def close(self) -> None:
        """End all watches, and accept no more."""
        self._is_closed = True
        # The connection holds this watcher, so its method would make a reference cycle.
        self._send = lambda _frame: None
        for watch in list(self._held):
            self.remove(*watch)


def _matching(event: WatchEvent, path: str) -> Iterator[_Watch]:
    for kind in _FIRED_BY[event]:
        yield kind, path
    if event is not WatchEvent.CHILDREN:
        yield WatchKind.RECURSIVE, path
        yield WatchKind.RECURSIVE, path.rpartition("/")[0]
