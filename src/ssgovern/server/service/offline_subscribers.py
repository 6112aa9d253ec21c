"""The subscribers that a wait must count although this node does not serve them now (ADR 107).

Pure. A subscriber whose topics the node knows is *offline*, and holds up only the waits for
those topics. If the node cannot know who is missing, it has a *doubt*, which holds up all waits.

Invariants: every absence and every doubt ends a stated time after its cause, so a dead program
never blocks waits for good. An offline subscriber that does not fit in memory becomes a doubt.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field
from itertools import islice
from typing import Literal, NamedTuple, Protocol

from ssgovern import limits
from ssgovern.model import ORIGIN, LogPosition, ServiceKey, SessionId
from ssgovern.server.service.receiver import SubscriberIdentity

Cause = Literal["disconnected", "moving", "full", "overloaded", "restarted", "node_lost"]
"""Why subscribers are missing. The values are sent to clients."""


class TopicMatcher(Protocol):
    """Several topics that a subscriber follows. It must be hashable."""

    def matches(self, key: ServiceKey, /) -> bool:
        """Whether a topic is one of them."""


class _OfflinePeriod(NamedTuple):
    cause: Cause
    until_s: float


class OfflineSubscriber(NamedTuple):
    """A subscriber that may lack a change of one topic."""

    who: SubscriberIdentity
    position: LogPosition
    """What it has last confirmed of the topic."""
    cause: Cause
    until_s: float


@dataclass(slots=True)
class _Record:
    who: SubscriberIdentity
    applied: Mapping[ServiceKey, LogPosition] = field(default_factory=dict)
    targets: dict[ServiceKey | TopicMatcher, _OfflinePeriod] = field(default_factory=dict)
    until_s: float = 0.0
    """When its last absence ends."""


class OfflineSubscribers:
    """The offline subscribers and doubts of one node."""

    def __init__(self, has_session: Callable[[SessionId], bool]) -> None:
        self.is_overloaded: Callable[[], bool] = lambda: False
        """Whether clients may still be backing off from an overloaded node."""
        self.is_unfit: Callable[[], bool] = lambda: False
        self._has_session = has_session
        self._records: dict[SessionId, _Record] = {}
        """The one that changed longest ago is first."""
        self._doubts: dict[Cause, float] = {}

    def __len__(self) -> int:
        return len(self._records)

    def __contains__(self, session_id: SessionId) -> bool:
        return session_id in self._records

    # --- doubts ----------------------------------------------------------------------------

    def doubt(self, cause: Cause, now_s: float, lasts_ms: float | None = None) -> None:
        """Hold up all waits, by default for as long as clients need to return from that cause."""
        until_s = now_s + (lasts_ms or _time_to_return_ms(cause)) / 1000.0
        self._doubts[cause] = max(until_s, self._doubts.get(cause, until_s))

    def end_doubt(self, cause: Cause) -> None:
        """End a doubt whose length was not known when it began."""
        self._doubts.pop(cause, None)

    def doubts(self, now_s: float) -> list[Cause]:
        """Return why no wait may succeed now."""
        causes = [cause for cause, until_s in self._doubts.items() if now_s < until_s]
        return [*causes, "overloaded"] if self.is_overloaded() else causes

    # --- offline subscribers ---------------------------------------------------------------

    def on_closed(
        self,
        who: SubscriberIdentity,
        targets: Iterable[ServiceKey | TopicMatcher],
        applied: Mapping[ServiceKey, LogPosition],
        now_s: float,
    ) -> None:
        """Handle a closed connection. A client that has said goodbye has no session any more."""
        if not self._has_session(who.session_id):
            self.forget(who.session_id)
        elif targets := list(targets):
            # An unfit node closes the connections of clients that are running.
            self.add(who, targets, "moving" if self.is_unfit() else "disconnected", now_s)
            self._records[who.session_id].applied = applied

    def add(
        self,
        who: SubscriberIdentity,
        targets: Iterable[ServiceKey | TopicMatcher],
        cause: Cause,
        now_s: float,
    ) -> None:
        """Count a subscriber that wants some topics and does not get them from this node."""
        records, absence = (
            self._records,
            _OfflinePeriod(cause, now_s + _time_to_return_ms(cause) / 1000),
        )
        record = records.pop(who.session_id, None)
        for oldest in list(islice(records, 64)):
            if records[oldest].until_s > now_s and len(records) < limits.CONNECTIONS_MAX:
                break
            self._generalize(records.pop(oldest), now_s)
        if record is not None and len(record.targets) > limits.SUBSCRIPTIONS_PER_SESSION_MAX:
            self._generalize(record, now_s)
            record = None
        record = records[who.session_id] = record or _Record(who)
        record.targets.update(dict.fromkeys(targets, absence))
        record.until_s = max(record.until_s, absence.until_s)

    def _generalize(self, record: _Record, now_s: float) -> None:
        if record.until_s > now_s:
            self.doubt("overloaded", now_s, (record.until_s - now_s) * 1000.0)

    def forget(
        self, session_id: SessionId, target: ServiceKey | TopicMatcher | None = None
    ) -> None:
        """Stop counting a subscriber for one target, or for all."""
        record = self._records.get(session_id)
        if record is not None and target is not None:
            record.targets.pop(target, None)
        if record is not None and (target is None or not record.targets):
            del self._records[session_id]

    def lacking(
        self, key: ServiceKey, position: LogPosition, now_s: float
    ) -> list[OfflineSubscriber]:
        """Return the subscribers that count now, and have not confirmed a position of a topic."""
        offline = []
        for record in self._records.values():
            if (confirmed := record.applied.get(key, ORIGIN)) >= position:
                continue
            for target, absence in record.targets.items():
                if target == key if isinstance(target, ServiceKey) else target.matches(key):
                    offline_subscriber = OfflineSubscriber(record.who, confirmed, *absence)
                    if self.counts(offline_subscriber, now_s):
                        offline.append(offline_subscriber)
                        break
        return offline

    def counts(self, offline_subscriber: OfflineSubscriber, now_s: float) -> bool:
        """Whether a subscriber may still be running, as far as waits are concerned."""
        session_id = offline_subscriber.who.session_id
        if now_s >= offline_subscriber.until_s or session_id not in self._records:
            return False
        # A killed program closes its connection too, and must not delay a drain for long.
        return offline_subscriber.cause != "disconnected" or self._has_session(session_id)


def _time_to_return_ms(cause: Cause) -> int:
    if cause == "disconnected":
        return limits.APPLIED_DEPARTED_MS
    if cause in ("full", "overloaded"):
        return limits.AWAIT_APPLIED_BACKOFF_MS
    return limits.AWAIT_APPLIED_RETURN_MS
