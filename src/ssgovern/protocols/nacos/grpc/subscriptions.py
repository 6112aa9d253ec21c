"""Pushes the changes of services and items to the connections that subscribed to them.

Invariants: several changes of a service are merged into one push. Each push is encoded once for all
subscribers that select the same instances. The `lastRefTime` in the push of a change is higher than
in every list of that service that was sent before.
"""

from __future__ import annotations

import asyncio
import itertools
import logging
from collections import deque
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from functools import partial
from typing import NamedTuple

from ssgovern.capabilities.configuration.cached_items import CachedItem
from ssgovern.capabilities.configuration.items_for import READ
from ssgovern.errors import LimitExceededError, SsGovernError
from ssgovern.model import ServiceKey
from ssgovern.protocols.nacos import limits, service_settings
from ssgovern.protocols.nacos.config_listeners import changed_items, open_readable
from ssgovern.protocols.nacos.grpc.payload import write_payload
from ssgovern.protocols.nacos.grpc.session import NacosPush, NacosSession
from ssgovern.protocols.nacos.names import SpelledKey
from ssgovern.protocols.nacos.naming import ServiceSelection, has_unhealthy
from ssgovern.protocols.nacos.shared import NacosParts
from ssgovern.server.api.foreign.callers import Caller
from ssgovern.server.api.foreign.dubbo_interfaces import PROVIDERS_PREFIX
from ssgovern.server.api.foreign.http import json_bytes
from ssgovern.server.api.foreign.port_clients import PortReader
from ssgovern.server.api.foreign.port_topics import CachedServices, restoring_error
from ssgovern.server.api.topics.copies import ItemCopy
from ssgovern.wire.pb import applied_pb2

_logger = logging.getLogger("ssgovern.nacos")

_PUSHES_PER_TURN = 256
"""The pushes of one turn of the event loop share one write to each connection."""
_SERVICES_PER_TURN = 32
_NAMING_PAUSE_S = 15.0
"""Looking for an unnamed client's application is costly, and an open page asks every second."""


@dataclass(slots=True)
class _Selected:
    """The clients that subscribe to the same `ServiceSelection`, and so get the same pushes."""

    followed: CachedServices
    listener: Callable[..., None]
    pushed: tuple[bytes, bool]
    """The hosts that the subscribers have. A change that clients cannot see is not pushed."""
    sessions: dict[NacosSession, None] = field(default_factory=dict)
    newcomers: dict[NacosSession, None] = field(default_factory=dict)
    """The subscribers that need a push even if the list has not changed."""
    settings: service_settings.SettingsTopic | None = None
    """Followed from the time that the service first has an unhealthy instance."""

    def observe(self, settings: service_settings.SettingsTopic | None) -> None:
        """Replace `settings`."""
        if self.settings is not None:
            del self.settings.observers[self.listener]
        self.settings = settings
        if settings is not None:
            settings.observers[self.listener] = None


class _Answered(NamedTuple):
    """The response to a subscription, which its client may not have applied yet."""

    sent_s: float
    session: NacosSession
    selection: ServiceSelection
    hosts: tuple[bytes, bool]


class _Listened(NamedTuple):
    caller: Caller
    copy: CachedItem
    listener: Callable[[], None]


def item_fields(item: SpelledKey) -> dict[str, str]:
    """Return an item's name as the client wrote it."""
    tenant = {"tenant": item.namespace} if item.namespace else {}
    return {"dataId": item.key.service, "group": item.group, **tenant}


class NacosSubscriptions:
    """The subscriptions of one node's connections. Requests raise `SsGovernError`s."""

    def __init__(self, parts: NacosParts) -> None:
        self._context = parts.context
        self._stored = parts.items
        self._naming = parts.naming
        self._loop = asyncio.get_running_loop()
        self._ids = itertools.count(1)
        self._selected: dict[ServiceSelection, _Selected] = {}
        self._services: dict[NacosSession, dict[ServiceSelection, Caller]] = {}
        self._items: dict[NacosSession, dict[SpelledKey, _Listened]] = {}
        self._due: dict[ServiceSelection, None] = {}
        self._has_due = asyncio.Event()
        self._withheld: dict[ServiceSelection, None] = {}
        """The selections whose push waits for the instances' owners after a restore."""
        self._answered: deque[_Answered] = deque()
        """The responses of the last `NACOS_APPLY_MS`, oldest first."""
        self._sent_away: dict[tuple[str, str], float] = {}
        """When a listen request last failed for lack of room, by client; oldest first."""

    def new_push(self, type_: str, fields: Mapping[str, object], more: bytes = b"") -> NacosPush:
        """Encode a request that the node pushes to clients.

        `more` holds further members of the JSON object, already encoded, each preceded by a comma.
        """
        request_id = str(next(self._ids))
        head = json_bytes({"requestId": request_id, "headers": {}, **fields})
        return NacosPush(request_id, write_payload(type_, b"%b%b}" % (head[:-1], more)))

    # --- services --------------------------------------------------------------------------

    async def subscribe(
        self, session: NacosSession, caller: Caller, selection: ServiceSelection
    ) -> bytes:
        """Subscribe to a selection; return the member `serviceInfo` of the response."""
        threshold = await self._naming.threshold(caller, selection.service.key)
        followed = await self._context.service_cache.follow(selection.service.key)
        # Check again, because the right may have been revoked during the wait.
        self._context.check_read(caller, selection.service.key)
        return self._add(session, caller, selection, followed, threshold, is_prompt=False)

    def maybe_subscribe(
        self, session: NacosSession, caller: Caller, selection: ServiceSelection
    ) -> bytes | None:
        """Like `subscribe`, but return None if a list, its threshold or its group must load."""
        key = selection.service.key
        self._context.check_read(caller, key)
        followed = self._context.service_cache.followed(key)
        if (
            followed is None
            or has_unhealthy(followed.copy_of(key))
            or self._context.service_cache.withholds(followed.copy_of(key))
            or key.service.startswith(PROVIDERS_PREFIX)
        ):
            return None
        return self._add(session, caller, selection, followed, None, is_prompt=True)

    def _add(
        self,
        session: NacosSession,
        caller: Caller,
        selection: ServiceSelection,
        followed: CachedServices,
        threshold: float | None,
        *,
        is_prompt: bool,
    ) -> bytes:
        copy, dubbo = followed.copy_of(selection.service.key), self._naming.dubbo
        now = self._context.service_cache.clock.now()
        member = b',"serviceInfo":' + selection.service_info(copy, dubbo, now, threshold)
        if not session.is_open:
            return member
        mine = self._services.setdefault(session, {})
        _check_capacity(mine, selection)
        mine[selection] = caller
        hosts, now_s = selection.hosts(copy, dubbo, threshold), self._loop.time()
        self._answered.append(_Answered(now_s, session, selection, hosts))
        selected = self._selected.get(selection)
        if selected is None:
            listener = partial(self._make_due, selection)
            selected = self._selected[selection] = _Selected(followed, listener, hosts)
            followed.listeners[listener] = None
            if has_unhealthy(copy) or copy.key.service.startswith(PROVIDERS_PREFIX):
                # This makes the selection follow its threshold, and its Dubbo group.
                self._make_due(selection)
        is_current = hosts == selected.pushed
        # A client may have timed out during a wait, and the Go client then never asks again.
        uses_response = session.applies_responses and is_prompt
        has_list = is_current and (uses_response or session in selected.sessions)
        selected.sessions[session] = None
        if self._context.service_cache.withholds(copy):
            # The subscription stays, because the Go client does not repeat a failed one.
            selected.newcomers[session] = self._withheld[selection] = None
            raise restoring_error()
        if has_list:
            return member
        if is_current and session.is_java:
            # This push shares the response's write. Other libraries would warn of its equal time.
            session.push(selection, self._list_push(selection, member), now_s)
        else:
            selected.newcomers[session] = None
            self._make_due(selection)
        return member

    def push_after_responses(self, now_s: float) -> None:
        """Push a list again if it changed soon after the response to a subscription.

        Clients apply responses and pushes in different threads, and the Java client keeps the list
        that comes last. Without this push, an older response would stay until the next change.
        """
        while self._withheld:
            self._make_due(self._withheld.popitem()[0])
        before_s = now_s - limits.NACOS_APPLY_MS / 1000.0
        while self._answered and self._answered[0].sent_s <= before_s:
            _, session, selection, hosts = self._answered.popleft()
            selected = self._selected.get(selection)
            if selected is not None and session in selected.sessions and selected.pushed != hosts:
                selected.newcomers[session] = None
                self._make_due(selection)

    def unsubscribe(self, session: NacosSession, selection: ServiceSelection) -> None:
        """End a subscription, if it exists."""
        if self._services.get(session, {}).pop(selection, None) is None:
            return
        session.forget(selection)
        selected = self._selected[selection]
        del selected.sessions[session]
        selected.newcomers.pop(session, None)
        if not selected.sessions:
            del self._selected[selection], selected.followed.listeners[selected.listener]
            selected.observe(None)

    def subscribers(self, key: ServiceKey) -> Iterator[applied_pb2.ServiceSubscriber]:
        """Yield the clients that subscribe to a service."""
        selections = (
            selection for name, selection in self._selected.items() if name.service.key == key
        )
        for client in (
            session.client for selection in selections for session in selection.sessions
        ):
            yield applied_pb2.ServiceSubscriber(
                session_id=client.id,
                client_name=client.name,
                address=client.address,
                stated_address=client.stated_address,
                port="nacos",
            )

    def readers(self) -> Iterator[PortReader]:
        """Yield the clients that subscribe or listen to anything."""
        now_s = self._loop.time()
        for session in dict.fromkeys((*self._services, *self._items)):
            if now_s >= session.next_naming_s:
                session.next_naming_s = now_s + _NAMING_PAUSE_S
                session.client = self._stored.followers.named(session.client)
            client, topics = session.client, partial(self._topics_of, session)
            yield PortReader(client.application, client.address, client.stated_address, topics)

    def _topics_of(self, session: NacosSession) -> list[ServiceKey]:
        items = (ItemCopy.topic(key.key) for key in self._items.get(session, ()))
        return [*(service.service.key for service in self._services.get(session, ())), *items]

    def _make_due(self, selection: ServiceSelection, *_change: object) -> None:
        self._due[selection] = None
        self._has_due.set()

    async def push_changes(self) -> None:
        """Push the changed services, until cancelled."""
        while True:
            await self._has_due.wait()
            await asyncio.sleep(limits.NACOS_MERGE_MS / 1000.0)
            self._has_due.clear()
            due, self._due = self._due, {}
            await self._load_thresholds(due)
            pushes = 0
            for selection in due:
                if (selected := self._selected.get(selection)) is not None:
                    await self._naming.dubbo.follow(
                        selected.followed.copy_of(selection.service.key)
                    )
                if selection in self._selected:
                    receivers = self._push(selection, self._selected[selection])
                    pushes += max(receivers, _PUSHES_PER_TURN // _SERVICES_PER_TURN)
                if pushes >= _PUSHES_PER_TURN:
                    pushes = 0
                    await asyncio.sleep(0)

    async def _load_thresholds(self, due: Iterable[ServiceSelection]) -> None:
        cache, new = self._context.item_cache, []
        for number, selection in enumerate(due, 1):
            key, selected = selection.service.key, self._selected.get(selection)
            if selected is not None and has_unhealthy(selected.followed.copy_of(key)):
                topic = await service_settings.maybe_follow(cache, key)
                if selected.sessions and topic is not selected.settings:
                    selected.observe(topic)
                    new.append(topic)
            if number % _SERVICES_PER_TURN == 0:
                await asyncio.sleep(0)
        if new:
            await service_settings.wait_briefly(cache, new)

    def _push(self, selection: ServiceSelection, selected: _Selected) -> int:
        """Push a list to the subscribers that lack it; return their number."""
        service = selection.service
        copy = selected.followed.copy_of(service.key)
        if self._context.service_cache.withholds(copy):
            self._withheld[selection] = None
            return 0
        threshold = service_settings.threshold_in(selected.settings, service.key)
        hosts = selection.hosts(copy, self._naming.dubbo, threshold)
        receivers = list(selected.newcomers if hosts == selected.pushed else selected.sessions)
        selected.pushed, selected.newcomers = hosts, {}
        if not receivers:
            return 0
        changed_at = self._context.service_cache.clock.tick()
        info = selection.service_info(copy, self._naming.dubbo, changed_at, threshold)
        push, now_s = self._list_push(selection, b',"serviceInfo":' + info), self._loop.time()
        for session in receivers:
            session.push(selection, push, now_s)
        return len(receivers)

    def _list_push(self, selection: ServiceSelection, member: bytes) -> NacosPush:
        key, namespace, group = selection.service
        names = {"namespace": namespace, "groupName": group, "serviceName": key.service}
        return self.new_push("NotifySubscriberRequest", names, member)

    # --- items -----------------------------------------------------------------------------

    async def listen(
        self, session: NacosSession, caller: Caller, known: Mapping[SpelledKey, str]
    ) -> list[SpelledKey]:
        """Listen to items; return those whose MD5 differs from the client's MD5 in `known`."""
        if self._maybe_postpone(session, known):
            return []
        opened: dict[SpelledKey, CachedItem] = {}

        def add(item: SpelledKey, copy: CachedItem) -> None:
            if session.is_open:
                mine = self._items.setdefault(session, {})
                _check_capacity(mine, item)
                self._stored.followers.add(session.client, copy)
                if (earlier := mine.get(item)) is not None:
                    self._release(session, earlier)
                mine[item] = _Listened(caller, copy, partial(self._notify, session, item))
                copy.topic.observers[mine[item].listener] = None
                opened[item] = copy

        excess = await open_readable(self._stored, caller, session.client, known, add)
        if excess is not None:
            self._maybe_send_away(session, caller, excess)
        return await changed_items(self._stored, caller, session.client, known, opened)

    def _maybe_postpone(self, session: NacosSession, items: Collection[SpelledKey]) -> bool:
        """Spare an unsettled client the wait for items, which a second switch would cancel.

        The pushes arrive when it has settled, and make it repeat the request.
        """
        now_s = self._loop.time()
        has_room = session.unacknowledged + len(items) <= limits.NACOS_SUBSCRIPTIONS_MAX
        if not (session.may_reconnect_twice and now_s < session.settled_s and has_room):
            return False
        for item in items:
            session.push(item, self.new_push("ConfigChangeNotifyRequest", item_fields(item)), now_s)
        return True

    def _maybe_send_away(
        self, session: NacosSession, caller: Caller, excess: SsGovernError
    ) -> None:
        """Raise `excess`, unless the client has just got it and found no node with more room."""
        sent, now_s = self._sent_away, self._loop.time()
        client = caller.address, repr(session.client.identity)
        if client in sent and now_s < sent[client] + limits.NACOS_SEND_AWAY_MS / 1000.0:
            return
        sent.pop(client, None)
        sent[client] = now_s
        if len(sent) > limits.NACOS_SENT_AWAY_MAX:
            del sent[next(iter(sent))]
        _logger.warning("the Nacos client %s misses items: %s", caller.address, excess.message)
        raise excess

    def stop_listening(self, session: NacosSession, items: Iterable[SpelledKey]) -> None:
        """Stop listening to items."""
        mine = self._items.get(session, {})
        for item in items:
            if (listened := mine.pop(item, None)) is not None:
                self._release(session, listened)
                session.forget(item)

    def _release(self, session: NacosSession, listened: _Listened) -> None:
        del listened.copy.topic.observers[listened.listener]
        self._stored.followers.remove(session.client, listened.copy.key)

    def _notify(self, session: NacosSession, item: SpelledKey) -> None:
        # Do not compare MD5s here. The client reacts to the push with a new listen request, and the
        # node compares them then.
        push = self.new_push("ConfigChangeNotifyRequest", item_fields(item))
        session.attention.on_notified(item.key, self._loop.time())
        session.push(item, push, self._loop.time())

    # --- connections -----------------------------------------------------------------------

    def on_closed(self, session: NacosSession) -> None:
        """End the subscriptions of a lost connection."""
        if session.was_sent_away:
            self._keep_room(session)
        for selection in list(self._services.get(session, ())):
            self.unsubscribe(session, selection)
        self.stop_listening(session, list(self._items.get(session, ())))
        self._stored.refused.on_closed(session.client)
        self._services.pop(session, None)
        self._items.pop(session, None)

    def _keep_room(self, session: NacosSession) -> None:
        """Keep a client's topics, or the request that it repeats on its return would evict one."""
        observed = [
            listened.copy.topic.observers for listened in self._items.get(session, {}).values()
        ]
        observed += (
            self._selected[service].followed.observers
            for service in self._services.get(session, ())
        )

        def keep() -> None:
            """A topic with an observer is never evicted."""

        def release() -> None:
            for observers in observed:
                observers.pop(keep, None)

        for observers in observed:
            observers[keep] = None
        self._loop.call_later(limits.NACOS_SEND_AWAY_MS / 1000.0, release)

    def check_rights(self, session: NacosSession) -> None:
        """Raise if a connection has lost the right to one of its subscriptions."""
        for selection, caller in self._services.get(session, {}).items():
            self._context.check_read(caller, selection.service.key)
        for item, listened in self._items.get(session, {}).items():
            self._context.access.check(listened.caller.principal, READ, *item.key)

    def close_unfed(self) -> None:
        """Disconnect the subscribers of each service for which this node no longer gets updates.

        That happens when the node's own subscription to the service has failed. The clients then
        reconnect and subscribe again.
        """
        failed = [
            selection
            for selection in self._selected.values()
            if selection.followed.watch.error is not None
        ]
        for session in [session for selection in failed for session in selection.sessions]:
            session.close()


def _check_capacity(
    subscribed: Mapping[ServiceSelection, object] | Mapping[SpelledKey, object], new: object
) -> None:
    most = limits.NACOS_SUBSCRIPTIONS_MAX
    if len(subscribed) >= most and new not in subscribed:
        raise LimitExceededError(
            f"a connection may have {most} subscriptions: use more clients", limit=most
        )
