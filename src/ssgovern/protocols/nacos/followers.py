"""Tracks which version of an item each listening Nacos client has, for `config followers`.

Invariant: a client counts as having a version only after it has read that version, or has sent its
MD5. All state is local and in memory.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from typing import NamedTuple

from ssgovern import limits as node_limits
from ssgovern.capabilities.configuration.cached_items import CachedItem
from ssgovern.model import ORIGIN, LogPosition, ServiceKey
from ssgovern.protocols.nacos import limits
from ssgovern.protocols.nacos.names import application_of
from ssgovern.sdk.configuration.audience import AudienceIdentity
from ssgovern.sdk.configuration.values import ConfigVersion
from ssgovern.server.api.foreign.port_clients import client_id
from ssgovern.server.api.foreign.port_topics import ChangeClock
from ssgovern.wire.pb import applied_pb2

_NAMED, _UNNAMED, _NO_APP = " (Nacos)", "Nacos client", "unknown"
DUBBO_OWN_GROUP = "DUBBO_SERVICEDISCOVERY_MIGRATION"
"""Each Dubbo 3 application listens to `APPLICATION.migration` in this group."""
_APP_CHARS_MAX = 100
_BEHIND_MS_MAX = (1 << 32) - 1


class ListeningClient(NamedTuple):
    """A client, as the list of followers shows it and as trials select it."""

    id: bytes
    name: str
    address: str
    identity: AudienceIdentity
    is_connected: bool
    """False for a client of the HTTP port, whose end the node does not see."""

    @property
    def application(self) -> str:
        """Empty if it is not known."""
        return "" if self.name == _UNNAMED else self.name.removesuffix(_NAMED)

    @property
    def stated_address(self) -> str:
        """The address that the client states, or else its own."""
        return self.identity.key[: node_limits.PORT_CLIENT_CHARS_MAX]

    def named(self, app: str | None) -> ListeningClient:
        """Return the client with the name of an application, unless it has a name already."""
        app = "".join(filter(str.isprintable, (app or "")[:_APP_CHARS_MAX]))
        if self.name != _UNNAMED or app in ("", _NO_APP):
            return self
        names = tuple(app + _NAMED if name == _UNNAMED else name for name in self.identity.names)
        return self._replace(name=app + _NAMED, identity=self.identity._replace(names=names))


def listening_client(
    connection_id: str, address: str, app: str, identity: AudienceIdentity
) -> ListeningClient:
    """Name a client. Long polls have no `connection_id`, so their address and app identify them."""
    id_ = client_id(connection_id, address, application_of(app))
    identity = identity._replace(names=(*identity.names, _UNNAMED))
    return ListeningClient(id_, _UNNAMED, address, identity, bool(connection_id)).named(app)


def app_in(client_name: str) -> str | None:
    """Return the application in the name of a `ListeningClient`; None for any other name."""
    if client_name == _UNNAMED:
        return _NO_APP
    return client_name.removesuffix(_NAMED) if client_name.endswith(_NAMED) else None


AppFinder = Callable[[ListeningClient, Iterable[ServiceKey]], str]
"""Returns the application of a client that listens to some items, or "" if that is not known."""


@dataclass(slots=True)
class _Follower:
    client: ListeningClient
    item: CachedItem
    listens: int = 0
    """The client's listeners of this item, including those of polls that have just ended."""
    version: int = 0
    position: LogPosition = ORIGIN
    current_at: int = 0
    """The topic's `changed_at` when the client was last found to be up to date."""


class NacosFollowers:
    """The Nacos clients that listen to items on one node."""

    def __init__(self, clock: ChangeClock, app_of: AppFinder) -> None:
        self._clock = clock
        self._app_of = app_of
        self._of_unnamed: dict[bytes, dict[ServiceKey, None]] = {}
        """Some of the items of each client that has not named its application."""
        self._by_item: dict[ServiceKey, dict[bytes, _Follower]] = {}
        self._leaving: deque[tuple[float, ListeningClient, ServiceKey]] = deque()

    def add(self, client: ListeningClient, item: CachedItem) -> None:
        """Count a listener."""
        followers = self._by_item.setdefault(item.key, {})
        follower = followers.setdefault(client.id, _Follower(client, item))
        follower.item = item
        if client.application:
            follower.client = client
        follower.listens += 1
        if client.name == _UNNAMED:
            items = self._of_unnamed.setdefault(client.id, {})
            if item.key.group == DUBBO_OWN_GROUP:
                self._of_unnamed[client.id] = {item.key: None}
            elif len(items) < limits.NACOS_NAMING_ITEMS_MAX:
                items[item.key] = None

    def remove(self, client: ListeningClient, key: ServiceKey) -> None:
        """Undo one `add`."""
        followers = self._by_item[key]
        followers[client.id].listens -= 1
        if not followers[client.id].listens:
            del followers[client.id]
            self._of_unnamed.get(client.id, {}).pop(key, None)
            if not self._of_unnamed.get(client.id, True):
                del self._of_unnamed[client.id]
        if not followers:
            del self._by_item[key]

    def remove_later(self, client: ListeningClient, key: ServiceKey) -> None:
        """Undo one `add` after a pause, so that a client stays listed between two polls."""
        until_s = asyncio.get_running_loop().time() + limits.NACOS_POLL_PAUSE_MS / 1000.0
        self._leaving.append((until_s, client, key))
        self._expire()

    def on_received(
        self, client: ListeningClient, key: ServiceKey, version: ConfigVersion | None
    ) -> None:
        """Record that a client has a version, or knows that there is none, if it listens."""
        if (follower := self._by_item.get(key, {}).get(client.id)) is None:
            return
        item = follower.item
        follower.version = _number(version)
        if follower.version == _number(item.version_for(self.identity_for(client, key))):
            follower.position = item.topic.copy_of(key).position
            follower.current_at = item.topic.changed_at

    def named(self, client: ListeningClient) -> ListeningClient:
        """Return a client with the application that its items show, if it has no name."""
        items = None if client.application else self._of_unnamed.get(client.id)
        return client.named(self._app_of(client, items)) if items else client

    def identity_for(self, client: ListeningClient, key: ServiceKey) -> AudienceIdentity:
        """Return what the trial of an item selects a client by, including the name in `rows`."""
        follower = None if client.application else self._by_item.get(key, {}).get(client.id)
        # Looking for a name is costly, and only a trial needs it.
        if follower is None or not follower.item.has_trial:
            return client.identity
        follower.client = self.named(follower.client)
        return follower.client.identity

    def rows(self, key: ServiceKey) -> Iterator[applied_pb2.ServiceSubscriber]:
        """Yield the followers of an item."""
        self._expire()
        for follower in self._by_item.get(key, {}).values():
            changed_at, behind_ms = follower.item.topic.changed_at, 0
            if follower.current_at != changed_at:
                behind_ms = min(max(1, self._clock.now() - changed_at), _BEHIND_MS_MAX)
            follower.client = self.named(follower.client)
            yield applied_pb2.ServiceSubscriber(
                session_id=follower.client.id,
                client_name=follower.client.name,
                address=follower.client.address,
                stated_address=follower.client.stated_address,
                says=True,
                epoch=follower.position.epoch,
                revision=follower.position.revision,
                behind_ms=behind_ms,
                version=follower.version,
                port="nacos",
            )

    def _expire(self) -> None:
        leaving, now_s = self._leaving, asyncio.get_running_loop().time()
        while leaving and (leaving[0][0] <= now_s or len(leaving) > limits.NACOS_PAUSING_MAX):
            _, client, key = leaving.popleft()
            self.remove(client, key)


def _number(version: ConfigVersion | None) -> int:
    return 0 if version is None else version.version
