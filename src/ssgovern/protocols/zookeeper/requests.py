"""Answers one session's requests on the tree.

Invariant: nothing is awaited between a read, the watch that it sets and the return of its
response. A client installs a watch when the response arrives, and would miss an earlier event.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from typing import NamedTuple

from ssgovern import limits
from ssgovern.errors import LimitExceededError, PermissionDeniedError
from ssgovern.model import ServiceKey
from ssgovern.model.topics import under
from ssgovern.protocols.zookeeper import limits as zookeeper_limits
from ssgovern.protocols.zookeeper import wire
from ssgovern.protocols.zookeeper.documents import read_node
from ssgovern.protocols.zookeeper.folders import Children, InstanceFolders, with_children
from ssgovern.protocols.zookeeper.items import ItemNodes
from ssgovern.protocols.zookeeper.paths import FixedFolder, InstancePath, ItemPath, Layout, Place
from ssgovern.protocols.zookeeper.sessions import ClientSession
from ssgovern.protocols.zookeeper.watches import Watcher, WatchKind
from ssgovern.protocols.zookeeper.wire import (
    ANY_VERSION,
    Code,
    Op,
    RecordReader,
    RequestRefusedError,
    WatchEvent,
    Znode,
)
from ssgovern.server.api.foreign.callers import Caller
from ssgovern.server.api.foreign.context import ProtocolContext
from ssgovern.server.api.foreign.instance_writer import LeaseName, Lifetime
from ssgovern.server.api.topics.copies import ItemCopy

_PERSISTENT, _EPHEMERAL, _CONTAINER = 0, 1, 4
_LASTING_KINDS = {0: WatchKind.PERSISTENT, 1: WatchKind.RECURSIVE}
"""The modes of `addWatch`."""
_WATCHER_TYPES = {
    1: [WatchKind.CHILDREN],
    2: [WatchKind.DATA],
    4: [WatchKind.PERSISTENT],
    5: [WatchKind.RECURSIVE],
}
_ANY_WATCHER = 3
_SERVED = frozenset(Op)
_RESTORE_POLL_S = 0.1


class Tree(NamedTuple):
    """The parts of the tree, which all connections of a port share."""

    context: ProtocolContext
    layout: Layout
    folders: InstanceFolders
    items: ItemNodes


def _unsupported(what: str) -> RequestRefusedError:
    return RequestRefusedError(
        Code.UNIMPLEMENTED,
        f"{what}. This port is a registry and a configuration centre: keep a ZooKeeper for locks, "
        "elections, queues, Kafka and HBase (docs/en/migrate/zookeeper.md)",
    )


class TreeRequests:
    """The requests of one connection, which must run one at a time."""

    def __init__(
        self, tree: Tree, session: ClientSession, watcher: Watcher, leave: Callable[[str], None]
    ) -> None:
        self._context, self._layout, self._folders, self._items = tree
        self._session = session
        self._watcher = watcher
        self._leave = leave
        self._tree_groups: set[str] = set()
        """The groups of items that the client has listed, or on which it has a lasting watch."""
        self._patience_s = session.timeout_ms / 3000.0
        """How much longer reads may wait after a restore. A client leaves after twice that time."""
        self.topics: dict[ServiceKey, None] = {}
        """The services and items that the client has watched, for the lists of their users."""
        self.path = ""
        """The path of the last request, for the log."""

    async def answer(self, caller: Caller, op: int, reader: RecordReader) -> bytes:
        """Return the body of a response. Raises RequestRefusedError and `SsGovernError`s."""
        self.path = ""
        if op in (Op.SET_WATCHES, Op.SET_WATCHES2):
            await self._restore_watches(caller, reader, has_lasting=op == Op.SET_WATCHES2)
            return b""
        if op not in _SERVED:
            raise _unsupported(f"request {op} is not served (14 is multi, 7 setACL, 102 SASL)")
        path = self.path = reader.text()
        match op:
            case Op.CREATE | Op.CREATE2 | Op.CREATE_CONTAINER:
                data = reader.buffer()
                reader.skip_acl()
                node = await self._create(caller, path, data, reader.int32())
                return wire.text(path) + (b"" if op == Op.CREATE else node.stat())
            case Op.SET_DATA:
                return (await self._set(caller, path, reader.buffer(), reader.int32())).stat()
            case Op.DELETE:
                await self._delete(caller, path, reader.int32())
            case Op.ADD_WATCH:
                try:
                    await self._add_watch(caller, path, _LASTING_KINDS.get(reader.int32()))
                except RequestRefusedError, PermissionDeniedError, LimitExceededError:
                    await asyncio.sleep(zookeeper_limits.REFUSED_WATCH_PAUSE_MS / 1000.0)
                    raise
                return wire.INT.pack(Code.OK)
            case Op.CHECK_WATCHES | Op.REMOVE_WATCHES:
                self._find_watches(path, reader.int32(), removes=op == Op.REMOVE_WATCHES)
            case Op.SYNC:
                return wire.text(path)
            case _:
                return await self._get(caller, op, path, reader)
        return b""

    def check_rights(self, caller: Caller) -> None:
        """Raise if the caller has lost the right to an application that it follows."""
        for path in self._watcher.recursive_paths():
            if isinstance(place := self._layout.place(path), InstancePath):
                self._folders.check_read(caller, place)

    # --- reading ---------------------------------------------------------------------------

    async def _get(self, caller: Caller, op: int, path: str, reader: RecordReader) -> bytes:
        lists = op in (Op.GET_CHILDREN, Op.GET_CHILDREN2)
        watches = op != Op.GET_ACL and reader.flag()
        found = await self._read(
            caller,
            path,
            lists=lists,
            watch_present=watches,
            watch_absent=watches and op == Op.EXISTS,
        )
        if found is None:
            raise RequestRefusedError(Code.NO_NODE)
        if lists:
            return found.encoded + (b"" if op == Op.GET_CHILDREN else found.node.stat())
        if op == Op.GET_DATA:
            return wire.buffer(found.node.data) + found.node.stat()
        return (wire.OPEN_ACL if op == Op.GET_ACL else b"") + found.node.stat()

    async def _read(
        self,
        caller: Caller,
        path: str,
        *,
        lists: bool = False,
        watch_present: bool = False,
        watch_absent: bool = False,
    ) -> Children | None:
        found, watch_item = None, None
        match place := self._layout.place(path):
            case ItemPath():
                as_tree = lists or place.key.group in self._tree_groups
                found, watch_item = await self._items.read(caller, place.key, as_tree=as_tree)
                if lists:
                    self._follow_as_tree(place.key.group)
            case InstancePath():
                await self._folders.ready()
                if lists:
                    await self._wait_for_owners(caller, place)
                found = self._folders.read(caller, place)
            case FixedFolder():
                names = set(place.children)
                if lists and path in (self._layout.dubbo, self._layout.services):
                    await self._folders.ready()
                    names |= self._folders.names_in(caller, path)
                found = with_children(names)
            case None:
                pass
        if watch_absent if found is None else watch_present:
            kind = WatchKind.CHILDREN if lists else WatchKind.DATA
            (watch_item or Watcher.add)(self._watcher, kind, path)
            self._note_watch(place)
        return found

    def _note_watch(self, place: Place, *, is_recursive: bool = False) -> None:
        if len(self.topics) >= zookeeper_limits.WATCHES_PER_CONNECTION_MAX:
            return
        if isinstance(place, ItemPath):
            is_tree = is_recursive or not place.key.service
            self.topics[ItemCopy.topic(under(place.key) if is_tree else place.key)] = None
        elif isinstance(place, InstancePath):
            self.topics[self._layout.topic_of(place)] = None

    async def _wait_for_owners(self, caller: Caller, place: InstancePath) -> None:
        """Delay a list after a restore. An error instead would cost the client its watch."""
        self._folders.check_read(caller, place)
        while self._patience_s > 0 and self._folders.is_withheld(place):
            self._patience_s -= _RESTORE_POLL_S
            await asyncio.sleep(_RESTORE_POLL_S)
            await self._folders.ready()

    # --- watches ---------------------------------------------------------------------------

    def _follow_as_tree(self, group: str) -> None:
        if len(self._tree_groups) < limits.FOREIGN_GROUPS_MAX:
            self._tree_groups.add(group)

    async def _add_watch(self, caller: Caller, path: str, kind: WatchKind | None) -> None:
        is_recursive = kind is WatchKind.RECURSIVE
        # The folder of Dubbo's groups lists only one of them.
        is_of_groups = is_recursive and path == f"{self._layout.dubbo}/config"
        top = f"{path}/dubbo" if is_of_groups else path
        place = self._layout.place(top)
        if kind is not None and isinstance(place, ItemPath):
            await self._watch_items(caller, place.key, kind, path, top)
        elif is_recursive and isinstance(place, InstancePath) and not place.category:
            await self._read(caller, path)
            self._watcher.add(WatchKind.RECURSIVE, path)
        else:
            raise RequestRefusedError(
                Code.UNIMPLEMENTED,
                "a lasting watch must be on configuration, or recursive and on an application: a "
                "CuratorCache stays empty here",
            )
        self._note_watch(place, is_recursive=is_recursive)

    async def _watch_items(
        self, caller: Caller, key: ServiceKey, kind: WatchKind, path: str, top: str
    ) -> None:
        """Set a lasting watch on `path`, for the item at `top` and those below it."""

        def fire(event: WatchEvent, name: str) -> None:
            below = name[len(key.service) :].removeprefix("/")
            self._watcher.fire(event, f"{top}/{below}" if below else top)

        def on_failed() -> None:
            self._leave("its watch of configuration has failed")

        start = await self._items.lasting_observer(
            caller, key, fire, on_failed, recursive=kind is WatchKind.RECURSIVE
        )
        if self._watcher.add(kind, path):
            self._watcher.on_removal(kind, path, start())
        self._follow_as_tree(key.group)

    def _find_watches(self, path: str, type_: int, *, removes: bool) -> None:
        kinds = list(WatchKind) if type_ == _ANY_WATCHER else _WATCHER_TYPES.get(type_, [])
        if not any(self._watcher.has(kind, path) for kind in kinds):
            raise RequestRefusedError(Code.NO_WATCHER)
        for kind in kinds if removes else ():
            self._watcher.remove(kind, path)

    async def _restore_watches(
        self, caller: Caller, reader: RecordReader, *, has_lasting: bool
    ) -> None:
        """Fire every watch that may have missed a change; the client then reads again."""
        reader.int64()
        on_data, on_existence, on_children = reader.texts(), reader.texts(), reader.texts()
        for kind in _LASTING_KINDS.values() if has_lasting else ():
            for path in reader.texts():
                with suppress(PermissionDeniedError):
                    await self._add_watch(caller, path, kind)
        for paths, present in ((on_data, WatchEvent.CHANGED), (on_existence, WatchEvent.CREATED)):
            for path in paths:
                event: WatchEvent | None = present
                # Without the right, the client learns of that when it reads again.
                with suppress(PermissionDeniedError):
                    existed = paths is on_data
                    if await self._read(caller, path, watch_absent=not existed) is None:
                        event = WatchEvent.DELETED if existed else None
                if event is not None:
                    self._watcher.fire(event, path)
        for path in on_children:
            self._watcher.fire(WatchEvent.CHILDREN, path)

    # --- writing ---------------------------------------------------------------------------

    def _writable(self, path: str, *, creates: bool = False) -> InstancePath | ServiceKey:
        """Return the instance or the item at a path."""
        place = self._layout.place(path)
        if place is None:
            raise _unsupported("the path stands for no instance and no configuration item")
        if isinstance(place, InstancePath) and place.name:
            return place
        if isinstance(place, ItemPath) and place.key.service:
            return place.key
        if creates:
            raise RequestRefusedError(Code.NODE_EXISTS)
        raise _unsupported("this folder always exists and holds no data")

    async def _create(self, caller: Caller, path: str, data: bytes, mode: int) -> Znode:
        if mode not in (_PERSISTENT, _EPHEMERAL, _CONTAINER):
            raise _unsupported("sequential nodes and nodes with a TTL are not served")
        place = self._writable(path, creates=True)
        if not isinstance(place, InstancePath):
            if mode == _EPHEMERAL:
                raise _unsupported("a configuration item cannot be ephemeral")
            return await self._items.create(caller, place, data)
        owner = self._session.id if mode == _EPHEMERAL else 0
        service, instance = read_node(place, data, owner)
        key = self._layout.key(service)
        if not self._session.may_create(key, instance.id, path):
            raise RequestRefusedError(Code.NODE_EXISTS)
        if owner:
            await self._session.put(caller, key, instance, path)
        else:
            self._context.access.check(caller.principal, "register", *key)
            await self._folders.ready()
            if self._folders.listed(place) is not None:
                raise RequestRefusedError(Code.NODE_EXISTS)
            await self._context.instance_writer.register(caller, key, instance, Lifetime())
        return Znode(data, owner=owner)

    async def _set(self, caller: Caller, path: str, data: bytes, version: int) -> Znode:
        place = self._writable(path)
        if not isinstance(place, InstancePath):
            return await self._items.set(caller, place, data, version)
        if place.category or version != ANY_VERSION:
            raise _unsupported("only an application's instance can be set, with the version -1")
        key = self._layout.key(place.subject)
        if self._session.owns(key, place.name, path):
            _, instance = read_node(place, data, self._session.id)
            await self._session.put(caller, key, instance, path)
            return Znode(data, owner=self._session.id)
        found = await self._read(caller, path)
        if found is None:
            raise RequestRefusedError(Code.NO_NODE)
        if found.node.owner:
            raise RequestRefusedError(Code.NO_AUTH, "the instance belongs to another client")
        _, instance = read_node(place, data, 0)
        await self._context.instance_writer.register(caller, key, instance, Lifetime())
        return Znode(data)

    async def _delete(self, caller: Caller, path: str, version: int) -> None:
        place = self._writable(path)
        if not isinstance(place, InstancePath):
            await self._items.delete(caller, place, version)
            return
        if version != ANY_VERSION:
            raise _unsupported("an instance can be deleted only with the version -1")
        service, instance_id = place.subject, place.name
        if place.category:
            service, instance = read_node(place, b"", 0)
            instance_id = instance.id
        key = self._layout.key(service)
        if self._session.owns(key, instance_id, path):
            await self._session.drop(caller, key, instance_id, path)
            await self._until_unlisted(place)
            return
        self._context.access.check(caller.principal, "register", *key)
        await self._folders.ready()
        found, writer = self._folders.listed(place), self._context.instance_writer
        if found is None or not await writer.deregister(caller, LeaseName(found.key, found.id)):
            raise RequestRefusedError(Code.NO_NODE)

    async def _until_unlisted(self, place: InstancePath) -> None:
        """Wait for the copy, so that the session's next read does not show its deleted node."""
        topic = await self._folders.ready()
        with suppress(TimeoutError):
            async with asyncio.timeout(limits.FOREIGN_OWN_WRITE_MS / 1000.0):
                while (found := self._folders.listed(place)) and (
                    found.node.owner == self._session.id
                ):
                    await topic.changed()
