"""Tracks the positions that subscribers have applied, and requests that wait for a position.

Subscribers may report the position they have applied for each service (`PushReceiver.applied` is
None for those that never report). This module finds the subscribers that lag and asks them to
report. It runs no task: the push driver calls `check_wait` and `request_reports`. All state is
local and in memory. The subscribers of the node's relay count too; see `relayed`.

Invariants: a wait succeeds only if every reporting subscriber of this node has applied the
position, and no subscriber is missing (see `offline_subscribers`). A wait is answered exactly once,
by its deadline. Memory is bounded per subscriber and in total; if a needed report was evicted, the
service is pushed again.
"""

from __future__ import annotations

import math
from collections import OrderedDict
from collections.abc import Callable, Collection, Iterable, Iterator
from functools import lru_cache
from heapq import nsmallest
from itertools import islice
from typing import NamedTuple, Protocol

from ssgovern import limits
from ssgovern.core.registry.sessions import shards_of
from ssgovern.core.registry.state import ShardState
from ssgovern.core.registry.subscriptions import SubscriptionTable, Target
from ssgovern.model import ORIGIN, LogPosition, ServiceKey, SessionId, shard_of
from ssgovern.model.topics import UNVERSIONED, Usage, split_group
from ssgovern.sdk.client.admin.delivery import CONFIRM_S
from ssgovern.server.service.min_positions import READ_PAUSE_S, MinPosition, MinPositions
from ssgovern.server.service.offline_subscribers import OfflineSubscriber, OfflineSubscribers
from ssgovern.server.service.receiver import PushReceiver, SubscriberIdentity
from ssgovern.server.service.registry import RegistryService
from ssgovern.server.service.relayed import (
    RELAY_ROLE,
    UNCONFIRMED,
    Confirmation,
    RelayedSubscriber,
    RelayedWait,
    Relays,
)
from ssgovern.server.service.relayed_topic import RelayedTopics
from ssgovern.transport.shares import Shares
from ssgovern.wire.frames import Kind, MessageType, encode_frame
from ssgovern.wire.pb import applied_pb2

_REPUSH_S = 0.5
"""Seconds to wait for a requested report before pushing the service to the subscriber again."""
_REQUEST_HEARTBEAT_AFTER_S = 0.25
"""After lagging for this many seconds, a quiet subscriber is asked to send a heartbeat.

A quiet subscriber is one that normally sends heartbeats less often.
"""
_UINT32_MAX = (1 << 32) - 1
"""The largest lag that fits into the `behind_ms` field: about 50 days."""
_REPORT_REQUEST = encode_frame(Kind.PUSH, MessageType.APPLIED, 0, b"")

Answer = Callable[[applied_pb2.AwaitAppliedResponse], None]


class PushQueue(Protocol):
    """The part of `PushService` that tracks undelivered pushes."""

    subscriptions: SubscriptionTable[PushReceiver]
    relayed: RelayedTopics

    def is_unsent(self, key: ServiceKey) -> bool:
        """Whether a change of a service is queued or being pushed."""

    def is_behind(self, subscriber: PushReceiver, key: ServiceKey) -> bool:
        """Whether a subscriber has missed a push of a service."""

    def resend(self, subscriber: PushReceiver, key: ServiceKey, known: LogPosition) -> None:
        """Push a service to a subscriber again, starting at `known`."""


class _Laggards(NamedTuple):
    """The subscribers that have not applied a position."""

    connected: dict[PushReceiver, None]
    absent: list[OfflineSubscriber]

    def __bool__(self) -> bool:
        return bool(self.connected or self.absent)


class Wait:
    """A request that waits until all subscribers have applied a position."""

    __slots__ = (
        "answer",
        "began_s",
        "deadline_s",
        "found",
        "is_over",
        "key",
        "laggards",
        "lagging_since_s",
        "position",
        "prompted",
        "relayed",
        "reported",
        "sought",
        "target",
        "who",
    )

    def __init__(
        self, key: ServiceKey, position: LogPosition, deadline_s: float, answer: Answer, who: str
    ) -> None:
        self.who = who
        self.key = key
        self.position = position
        self.deadline_s = deadline_s
        self.answer = answer
        self.began_s = math.inf
        """When it was first checked."""
        self.target: LogPosition | None = None
        """The position that subscribers must reach; None until this node applies `position`."""
        self.laggards: _Laggards | None = None
        """The subscribers that lagged at the last check, or None if there has been no check yet."""
        self.lagging_since_s = math.inf
        """When a check first found lagging subscribers."""
        self.prompted: dict[PushReceiver, float] = {}
        """For each subscriber, when this wait asked it to report its position.

        The time is replaced by infinity once the service has been pushed to that subscriber again.
        """
        self.reported: dict[PushReceiver, None] = {}
        """The subscribers that have reported applying the position `target`.

        The wait keeps this record itself, because the node may evict a subscriber's report from
        memory before the wait ends.
        """
        self.sought: Collection[int] = ()
        """The short ids of subscribers that other nodes miss."""
        self.found: Collection[int] = ()
        """The short ids of subscribers that have confirmed the position to some node."""
        self.relayed = RelayedWait(key)
        self.is_over = False

    def __repr__(self) -> str:
        return f"<Wait {self.key} {self.position!r} for {self.laggards}>"


class AppliedPositions:
    """The applied positions of one node's subscribers."""

    def __init__(self, registry: RegistryService, push: PushQueue) -> None:
        self._registry = registry
        self._push = push
        self._waits: dict[ServiceKey, dict[Wait, None]] = {}
        self._shares: Shares[str] = Shares(limits.AWAIT_APPLIED_MAX)
        self._asking: dict[PushReceiver, None] = {}
        self._usages: dict[PushReceiver, dict[ServiceKey, Usage]] = {}
        """The version that each subscriber uses or has rejected, for topics that have versions.

        An entry is evicted together with the subscriber's applied position for that topic.
        """
        self._recent: OrderedDict[ServiceKey, list[tuple[LogPosition, float]]] = OrderedDict()
        """Recently pushed positions of each service, with the time each was queued."""
        self._relays: dict[PushReceiver, None] = {}
        """The connections of nodes' relays, which are no subscribers themselves."""
        self.relay = Relays()
        self.offline_subscribers = OfflineSubscribers(
            lambda session_id: registry.sessions.find(session_id) is not None
        )
        self.min_positions = MinPositions(self.wake_waits)
        self.wake: Callable[[], None] = _nothing
        """Wakes the task that rechecks pending waits and asks subscribers for their positions."""
        self.on_delay: Callable[[float], None] = _ignore
        """Called with the delay, in seconds, from a commit until a subscriber has applied it."""
        self.unconfirmed_ports: Callable[[ServiceKey], Iterable[str]] = lambda _key: ()
        """Names the ports through which clients that confirm nothing may have read a service."""
        self.foreign_followers: Callable[[ServiceKey], Iterable[applied_pb2.ServiceSubscriber]]
        self.foreign_followers = lambda _key: ()
        """Lists the clients that follow a topic through other ports. Waits do not count them."""
        self.foreign_readers: Callable[[ServiceKey], Iterable[applied_pb2.ServiceSubscriber]]
        self.foreign_readers = lambda _key: ()
        """Lists the ports' clients that poll or watch a topic, and report nothing about it."""

    def __repr__(self) -> str:
        return (
            f"<AppliedPositions waits={self.waits} absent={len(self.offline_subscribers)} "
            f"recent={len(self._recent)}>"
        )

    # --- pushes and reports ----------------------------------------------------------------

    def on_push(self, key: ServiceKey, position: LogPosition, offered_s: float) -> None:
        """Record that a change is being pushed."""
        changes = self._recent.get(key)
        if changes is None:
            changes = self._recent[key] = []
            if len(self._recent) > limits.APPLIED_CHANGES_MAX:
                self._recent.popitem(last=False)
        else:
            self._recent.move_to_end(key)
        changes.append((position, offered_s))
        del changes[: -limits.APPLIED_CHANGES_PER_SERVICE_MAX]
        if self._waits and key in self._waits:
            self.wake()

    def on_report(
        self, subscriber: PushReceiver, report: applied_pb2.Applied, now_s: float
    ) -> None:
        """Record a subscriber's report, ignoring services that it is not subscribed to."""
        if report.roles == RELAY_ROLE or subscriber in self._relays:
            self._relays[subscriber] = None
            subscriber.applied = None
            return
        applied = subscriber.applied
        if applied is None:
            applied = subscriber.applied = {}
        for applied_service in report.services:
            service = applied_service.service
            key = ServiceKey(service.namespace, service.group, service.service)
            if not self._follows(subscriber, key):
                continue
            key = self._push.subscriptions.shared_key(key)
            position = _shared_position(applied_service.epoch, applied_service.revision)
            pushed = self._recent.get(key)
            if pushed is not None and pushed[-1][0] == position and position != applied.get(key):
                offered_s = pushed[-1][1]
                self.on_delay(max(0.0, now_s - applied_service.age_ms / 1000.0 - offered_s))
            # Reinsert, so that the newest report is evicted last.
            applied.pop(key, None)
            applied[key] = position
            if applied_service.version or applied_service.rejection:
                rejection = applied_service.rejection[: limits.REJECTION_CHARS_MAX]
                warning = applied_service.warning[: limits.REJECTION_CHARS_MAX]
                usage = Usage(
                    applied_service.version, rejection, applied_service.rejected_revision, warning
                )
                self._usages.setdefault(subscriber, {})[key] = usage
            elif subscriber in self._usages:
                self._usages[subscriber].pop(key, None)
            if self._waits and (waits := self._waits.get(key)):
                self._on_progress(waits, subscriber, position)
        while len(applied) > limits.APPLIED_SERVICES_MAX:
            self._evict(subscriber, next(iter(applied)))

    def _evict(self, subscriber: PushReceiver, key: ServiceKey) -> None:
        for reports in (subscriber.applied, self._usages.get(subscriber)):
            if reports:
                reports.pop(key, None)

    def _usage(self, subscriber: PushReceiver, key: ServiceKey) -> Usage:
        usages = self._usages.get(subscriber)
        return UNVERSIONED if usages is None else usages.get(key, UNVERSIONED)

    def _on_progress(
        self, waits: dict[Wait, None], subscriber: PushReceiver, position: LogPosition
    ) -> None:
        for wait in waits:
            if wait.laggards is None or wait.target is None or position < wait.target:
                continue
            wait.laggards.connected.pop(subscriber, None)
            wait.reported[subscriber] = None
            if not wait.laggards:
                self.wake()

    def on_relayed_progress(self, subscriber: RelayedSubscriber) -> None:
        """Note that a subscriber of the relay has confirmed a change, or has left."""
        for waits in self._waits.values():
            for wait in waits:
                if wait.relayed.on_progress(subscriber):
                    self.wake()

    def _follows(self, subscriber: PushReceiver, key: ServiceKey) -> bool:
        return self._push.subscriptions.follows(subscriber, key)

    def unsubscribed(self, subscriber: PushReceiver, target: Target) -> None:
        """Handle the end of one subscription."""
        applied = subscriber.applied
        if applied and isinstance(target, ServiceKey) and not self._follows(subscriber, target):
            self._evict(subscriber, target)
        self.wake_waits()

    def gone(self, subscriber: PushReceiver, targets: Iterable[Target], now_s: float) -> None:
        """Remember a disconnected subscriber, so that waits still count it for a while.

        The client may keep routing by its cached instance lists while its session is alive.
        """
        self._relays.pop(subscriber, None)
        self._asking.pop(subscriber, None)
        self._usages.pop(subscriber, None)
        if subscriber.applied is not None:
            self.offline_subscribers.on_closed(subscriber.who, targets, subscriber.applied, now_s)
        self.wake_waits()

    # --- waiting ---------------------------------------------------------------------------

    @property
    def waits(self) -> int:
        """Number of pending waits."""
        return len(self._shares)

    def wake_waits(self) -> None:
        """Schedule a check of the pending waits, if there are any."""
        if self._waits:
            self.wake()

    def wait(
        self,
        key: ServiceKey,
        position: LogPosition,
        deadline_s: float,
        answer: Answer,
        who: str = "",
    ) -> Wait:
        """Call `answer` when all subscribers have applied a position, or at the deadline.

        `who` identifies the client, because each client may have only a limited number of waits.
        Raises OverloadedError.
        """
        self._shares.check(who, "requests wait for subscribers of this node")
        wait = Wait(key, position, deadline_s, answer, who)
        self._waits.setdefault(key, {})[wait] = None
        self._shares.acquire(who)
        self.wake()
        return wait

    def waiting(self) -> list[Wait]:
        """Return the pending waits."""
        return [wait for waits in self._waits.values() for wait in waits]

    def check_wait(self, wait: Wait, now_s: float) -> None:
        """Answer a wait that has succeeded or timed out; else ask lagging subscribers to report.

        Takes time linear in the number of subscribers.
        """
        if not wait.is_over and (self._is_applied(wait, now_s) or now_s >= wait.deadline_s):
            self._end(wait)
            response = self._answer(wait, now_s)
            if response.applied:
                # The wait counts only if all holders confirm it too, within `CONFIRM_S`.
                minimum = MinPosition(wait.position, now_s + CONFIRM_S)
                self.min_positions.require(wait.key, minimum, now_s)
            wait.answer(response)

    def _end(self, wait: Wait) -> None:
        wait.is_over = True
        self._shares.release(wait.who)
        waits = self._waits[wait.key]
        del waits[wait]
        if not waits:
            del self._waits[wait.key]

    def _is_applied(self, wait: Wait, now_s: float) -> bool:
        """Whether all subscribers have applied the position; if not, prompt the lagging ones."""
        wait.began_s = min(wait.began_s, now_s)
        if wait.target is None:
            wait.target = self._target(wait.key, wait.position)
        is_held_up = wait.target is not None and wait.relayed.is_held_up(self.relay, wait.target)
        is_copy_behind = wait.target is None or wait.relayed.target is None
        # Usually the position is that of a change, whose push is about to reach the copy.
        if is_copy_behind and now_s - wait.began_s >= READ_PAUSE_S:
            self.min_positions.ensure_at_least(wait.key, MinPosition(wait.target or wait.position))
        if wait.target is None:
            return False
        laggards = wait.laggards
        if laggards is not None:
            self._forget_gone(wait.key, laggards)
            laggards.absent[:] = self._still_absent(laggards.absent, wait, now_s)
        is_held_up |= bool(self.offline_subscribers.doubts(now_s))
        if laggards is None or not (laggards or is_held_up):
            # Recompute before reporting success: subscribers may have come or gone meanwhile.
            laggards = wait.laggards = self._lacking(wait, now_s)
        if laggards:
            self._prompt(wait, laggards, now_s)
            self._request_heartbeats(wait, laggards, now_s)
        return not (laggards or is_held_up) and wait.relayed.is_applied(self.relay)

    def _target(self, key: ServiceKey, position: LogPosition) -> LogPosition | None:
        """Return the position that a subscriber must report to satisfy a wait for `position`.

        If the service last changed before `position`, the result is the position of that change,
        because no later position was pushed for the service. Returns None if this node has not
        applied `position` yet.
        """
        if self._push.relayed.covers(key) and self._push.subscriptions.has_audience(key):
            copy = self._push.relayed.topic(key)
            if copy is None or copy.position < position:
                return None
            return min(position, copy.last_change)
        if not self._registry.placement.holds(shard_of(*key)):
            return position
        state = self._registry.state_of(key)
        if state.position < position:
            return None
        service = state.topic(key)
        if service is None or service.revision > position.revision:
            return position
        return min(position, position_at(state, service.revision))

    def _lacking(self, wait: Wait, now_s: float) -> _Laggards:
        key, target = wait.key, wait.target or wait.position
        connected = {
            subscriber: None
            for subscriber in self._audience(key)
            if subscriber.applied is not None
            and subscriber.applied.get(key, ORIGIN) < target
            and subscriber not in wait.reported
        }
        absent = self.offline_subscribers.lacking(key, target, now_s)
        return _Laggards(connected, self._still_absent(absent, wait, now_s))

    def _still_absent(
        self, absent: list[OfflineSubscriber], wait: Wait, now_s: float
    ) -> list[OfflineSubscriber]:
        """Leave out the offline subscribers that have returned, confirmed elsewhere, or expired."""
        if not absent:
            return absent
        # Build the set once: thousands of subscribers may have disconnected together.
        back = {receiver.who.session_id for receiver in (*self._audience(wait.key), *wait.reported)}
        back.update(program.who.session_id for program in self.relay.subscribers_of(wait.key))
        return [
            offline_subscriber
            for offline_subscriber in absent
            if offline_subscriber.who.session_id not in back
            and _short_id(offline_subscriber.who) not in wait.found
            and self.offline_subscribers.counts(offline_subscriber, now_s)
        ]

    def _forget_gone(self, key: ServiceKey, laggards: _Laggards) -> None:
        for subscriber in [
            receiver for receiver in laggards.connected if not self._follows(receiver, key)
        ]:
            del laggards.connected[subscriber]
            # A subscriber that has disconnected is dropped here, but the wait still counts it,
            # because `_lacking` finds it in `offline_subscribers`.

    def _audience(self, key: ServiceKey) -> list[PushReceiver]:
        audience, relays = self._push.subscriptions.audience(key), self._relays
        return (
            [subscriber for subscriber in audience if subscriber not in relays]
            if relays
            else audience
        )

    def _prompt(self, wait: Wait, laggards: _Laggards, now_s: float) -> None:
        """Ask lagging subscribers to report; push again to those whose position is unknown."""
        push, key, prompted = self._push, wait.key, wait.prompted
        if push.is_unsent(key):
            return
        exists = self._registry.state_of(key).topic(key) is not None
        for subscriber in laggards.connected:
            if push.is_behind(subscriber, key):
                continue
            prompted_s = prompted.get(subscriber)
            if prompted_s is None:
                prompted[subscriber] = now_s
                self._asking[subscriber] = None
                continue
            known = (subscriber.applied or {}).get(key)
            if now_s - prompted_s < _REPUSH_S or (exists and known is not None):
                continue
            # The subscriber's position is unknown (its report may have been evicted), or the
            # service no longer exists. Push the service again to get a fresh report.
            prompted[subscriber] = math.inf
            push.resend(subscriber, key, known or ORIGIN)
            self._asking[subscriber] = None

    def _request_heartbeats(self, wait: Wait, laggards: _Laggards, now_s: float) -> None:
        """Request a heartbeat from each lagging subscriber whose session is quiet.

        A quiet session sends heartbeats rarely. Asking for one makes a dead subscriber expire
        within a normal TTL.
        """
        wait.lagging_since_s = min(wait.lagging_since_s, now_s)
        if now_s - wait.lagging_since_s < _REQUEST_HEARTBEAT_AFTER_S:
            return
        sessions = self._registry.sessions
        for subscriber in laggards.connected:
            if (session := sessions.find(subscriber.who.session_id)) is not None:
                sessions.request_heartbeat(session, now_s * 1000.0)

    def request_reports(self) -> bool:
        """Send one batch of report requests; return whether more may remain."""
        sent = 0
        for subscriber in list(self._asking):
            if subscriber.behind:
                # Ask this subscriber later, once the pushes it missed have been sent.
                continue
            del self._asking[subscriber]
            if subscriber.can_push:
                subscriber.send_push(_REPORT_REQUEST)
            sent += 1
            if sent == limits.FAN_OUT_SLICE:
                return True
        return False

    # --- answers ---------------------------------------------------------------------------

    def _answer(self, wait: Wait, now_s: float) -> applied_pb2.AwaitAppliedResponse:
        key = wait.key
        audience = self._audience(key)
        silent = [subscriber for subscriber in audience if subscriber.applied is None]
        laggards = self._lacking(wait, now_s)
        # Count only the subscribers that rejected the awaited revision or a later one. A rejection
        # of an earlier version does not concern this wait. A subscriber can still report one if the
        # corrected version was published only to other subscribers.
        awaited = max(1, (wait.target or wait.position).revision)
        rejected = [
            subscriber
            for subscriber in audience
            if self._usage(subscriber, key).rejected_revision >= awaited
        ]
        named, sought_max = limits.AWAIT_APPLIED_NAMED_MAX, limits.AWAIT_APPLIED_SOUGHT_MAX
        doubts, absent = self.offline_subscribers.doubts(now_s), laggards.absent
        response = applied_pb2.AwaitAppliedResponse(
            applied=not laggards,
            lacking_total=len(laggards.connected) + len(absent),
            silent_total=len(silent),
            subscribers_total=len(audience) + len(absent),
            node_lacks=wait.target is None or bool(doubts),
            doubts=sorted(
                {*doubts, *(offline_subscriber.cause for offline_subscriber in absent)}
                - {"disconnected"}
            ),
            absent=[
                _short_id(offline_subscriber.who) for offline_subscriber in absent[:sought_max]
            ],
            found=[short_id for short_id in self._confirmed(wait) if short_id in wait.sought],
            rejected=[self._row(subscriber, key, now_s) for subscriber in rejected[:named]],
            rejected_total=len(rejected),
            unconfirmed_ports=self.unconfirmed_ports(key),
        )
        for subscriber in islice(laggards.connected, named):
            response.lacking.append(self._row(subscriber, key, now_s))
        for offline_subscriber in absent[: max(0, named - len(response.lacking))]:
            response.lacking.append(
                _row(offline_subscriber.who, Confirmation(offline_subscriber.position), None, now_s)
            )
            response.lacking[-1].disconnected = True
        for subscriber in silent[:named]:
            response.silent.append(self._row(subscriber, key, now_s))
        self._add_relayed(response, wait, now_s)
        return response

    def _confirmed(self, wait: Wait) -> Iterator[int]:
        """Yield the short ids of the subscribers that have confirmed, if the wait seeks any."""
        if not wait.sought or wait.target is None:
            return
        for receiver in self._audience(wait.key):
            if (receiver.applied or {}).get(wait.key, ORIGIN) >= wait.target:
                yield _short_id(receiver.who)
        for program in self.relay.subscribers_of(wait.key):
            if (confirmed := program.confirmation(wait.key)) and not wait.relayed.lags(confirmed):
                yield _short_id(program.who)

    def _add_relayed(
        self, response: applied_pb2.AwaitAppliedResponse, wait: Wait, now_s: float
    ) -> None:
        key, relayed, named = wait.key, wait.relayed, limits.AWAIT_APPLIED_NAMED_MAX
        awaited = max(1, (relayed.target or wait.position).revision)
        for subscriber in self.relay.subscribers_of(key):
            if (confirmed := subscriber.confirmation(key)) is None:
                continue
            response.subscribers_total += 1
            if relayed.lags(confirmed) and confirmed.position < wait.position:
                response.lacking_total += 1
                if len(response.lacking) < named:
                    response.lacking.append(_relayed_row(subscriber, confirmed, now_s))
            if confirmed.usage.rejected_revision >= awaited:
                response.rejected_total += 1
                if len(response.rejected) < named:
                    response.rejected.append(_relayed_row(subscriber, confirmed, now_s))
        response.node_lacks |= relayed.target is None
        response.applied &= not (response.node_lacks or response.lacking_total)

    def page(
        self,
        key: ServiceKey,
        after: bytes,
        size: int,
        now_s: float,
        *,
        of_ports: bool = False,
        with_readers: bool = False,
    ) -> applied_pb2.SubscribersResponse:
        """Return a page of a service's subscribers, ordered by session id.

        An item's followers always include the clients of other ports, and a service's subscribers
        do so with `of_ports`.
        """
        behind = (
            subscriber for subscriber in self._audience(key) if subscriber.who.session_id > after
        )
        found = nsmallest(size + 1, behind, key=lambda subscriber: subscriber.who.session_id)
        rows = [self._row(subscriber, key, now_s) for subscriber in found]
        for row in rows:
            row.instance_id = self._instance_of(SessionId(row.session_id))
        relayed = (
            subscriber
            for subscriber in self.relay.subscribers_of(key)
            if subscriber.who.session_id > after
        )
        first = nsmallest(size + 1, relayed, key=lambda subscriber: subscriber.who.session_id)
        rows += (
            _relayed_row(subscriber, subscriber.confirmation(key) or UNCONFIRMED, now_s)
            for subscriber in first
        )
        foreign = list(self.foreign_followers(key)) if of_ports or split_group(key.group)[0] else []
        if with_readers:
            known = {subscriber.session_id for subscriber in foreign}
            foreign += (
                subscriber
                for subscriber in self.foreign_readers(key)
                if subscriber.session_id not in known
            )
        rows += (subscriber for subscriber in foreign if subscriber.session_id > after)
        rows.sort(key=lambda subscriber: subscriber.session_id)
        response = applied_pb2.SubscribersResponse(
            subscribers=rows[:size], unconfirmed_ports=self.unconfirmed_ports(key)
        )
        if len(rows) > size:
            response.next_after = rows[size - 1].session_id
        response.epoch, response.revision = self._latest(key)
        return response

    def _instance_of(self, session_id: SessionId) -> str:
        """Return the id of an instance that a session has registered here, or ""."""
        session = self._registry.sessions.find(session_id)
        states = map(self._registry.state_at, shards_of(0 if session is None else session.shards))
        return next(
            (instance.id for state in states for instance in state.owned.get(session_id, ())), ""
        )

    def _latest(self, key: ServiceKey) -> LogPosition:
        """Return the position of a service's last change, or ORIGIN if it is not known."""
        if not self._registry.placement.holds(shard_of(*key)):
            return ORIGIN
        state = self._registry.state_of(key)
        service = state.topic(key)
        return ORIGIN if service is None else position_at(state, service.revision)

    def _row(
        self, subscriber: PushReceiver, key: ServiceKey, now_s: float
    ) -> applied_pb2.ServiceSubscriber:
        if (applied := subscriber.applied) is None:
            return _row(subscriber.who, None, None, now_s)
        confirmed = Confirmation(applied.get(key, ORIGIN), self._usage(subscriber, key))
        return _row(subscriber.who, confirmed, self._lacks_since(key, applied), now_s)

    def _lacks_since(self, key: ServiceKey, applied: dict[ServiceKey, LogPosition]) -> float | None:
        has = applied.get(key)
        if has is None and len(applied) >= limits.APPLIED_SERVICES_MAX:
            # The lag is unknown: the subscriber's report on this service may have been evicted.
            return None
        for position, offered_s in self._recent.get(key, ()):
            if position > (has or ORIGIN):
                return offered_s
        return None

    def longest_lag_s(self, now_s: float) -> float:
        """Return the longest time that any subscriber has lagged behind a recent change.

        Scans a bounded number of subscribers, oldest changes first. Once all subscribers of a
        service are up to date, the service is skipped until it changes again.
        """
        since = (
            relayed_subscriber.lagging_since_s for relayed_subscriber in self.relay.subscribers()
        )
        longest_s = now_s - min((time_s for time_s in since if time_s is not None), default=now_s)
        room = limits.APPLIED_SCAN_MAX
        for key in list(self._recent):
            lacking = False
            for subscriber in self._audience(key):
                room -= 1
                if subscriber.applied is not None:
                    since_s = self._lacks_since(key, subscriber.applied)
                    if since_s is not None:
                        lacking = True
                        longest_s = max(longest_s, now_s - since_s)
            if not lacking:
                del self._recent[key]
            if room <= 0:
                break
        return longest_s


@lru_cache(maxsize=4096)
def _shared_position(epoch: int, revision: int) -> LogPosition:
    """Return a cached position object, so that subscribers at the same position share one.

    This saves memory.
    """
    return LogPosition(epoch, revision)


def _row(
    who: SubscriberIdentity, confirmed: Confirmation | None, since_s: float | None, now_s: float
) -> applied_pb2.ServiceSubscriber:
    """Describe a subscriber that has lagged since `since_s`. It may never confirm anything."""
    row = applied_pb2.ServiceSubscriber(
        session_id=who.session_id,
        client_name=who.client_name,
        address=who.address,
        says=confirmed is not None,
        features=who.features,
        roles=who.roles,
        stated_address=who.stated_address,
    )
    if confirmed is not None:
        row.epoch, row.revision = confirmed.position
        row.version, row.rejection, _, row.warning = confirmed.usage
    if since_s is not None:
        row.behind_ms = min(max(1, int((now_s - since_s) * 1000.0)), _UINT32_MAX)
    return row


def _relayed_row(
    subscriber: RelayedSubscriber, confirmed: Confirmation, now_s: float
) -> applied_pb2.ServiceSubscriber:
    return _row(subscriber.who, confirmed, subscriber.lagging_since_s, now_s)


def _short_id(who: SubscriberIdentity) -> int:
    """Return enough of a session's id to recognise it, because a wait may seek thousands."""
    return int.from_bytes(who.session_id[:8])


def _nothing() -> None:
    """The default `wake` callback."""


def _ignore(_delay_s: float) -> None:
    """The default `on_delay` callback."""


def position_at(state: ShardState, revision: int) -> LogPosition:
    """Return the position of a revision, with the epoch in which it was written.

    The shard's current epoch may be newer. Pairing it with an older revision would give a position
    that never existed in this log.
    """
    for start in reversed(state.epoch_starts):
        if start.revision <= revision:
            return LogPosition(start.epoch, revision)
    return LogPosition(state.position.epoch, revision) if not state.epoch_starts else ORIGIN
