"""Decides which messages to send, and records the results. Pure.

    waiting -> sending -> sent | failed | unknown | waiting          waiting <-> silenced

Invariants: a message is sent only after the ledger has stored it as `sending`; it returns to
`waiting` only if it did not arrive, or if its receiver accepts repeats; each receiver gets the
events of one alarm in order, and nothing while it has asked to wait.
"""

from __future__ import annotations

from collections.abc import Container, Iterator, Mapping, Sequence
from typing import Literal, NamedTuple

from ssgovern.capabilities.telemetry import limits
from ssgovern.capabilities.telemetry.alarms.ledger import (
    LEVELS,
    AlarmEvent,
    AlarmKey,
    AlarmLedger,
    AlarmMessage,
    AlarmSilence,
    Sendable,
)
from ssgovern.capabilities.telemetry.quotas import in_turns

_PAUSE_MS_MIN, _PAUSE_MS_MAX = 10_000, 600_000
_WAIT_S_MAX = 3_600


class SendResult(NamedTuple):
    """The result of one attempt to send a message.

    The outcomes `retry` and `failed` both mean that the message certainly did not arrive.
    """

    outcome: Literal["sent", "retry", "failed", "unknown"]
    error: str = ""
    wait_s: float = 0.0
    """How long the receiver has asked to wait."""


_ORPHANED = SendResult("unknown", "the collector stopped while it was sending")


def _messages(ledger: AlarmLedger) -> Iterator[tuple[AlarmEvent, AlarmMessage]]:
    return ((event, message) for event in ledger.events for message in event.messages)


def _with_notices(ledger: AlarmLedger) -> Iterator[tuple[Sendable, AlarmMessage]]:
    yield from _messages(ledger)
    yield from ((notice, message) for notice in ledger.notices for message in notice.messages)


def apply_silences(ledger: AlarmLedger, silences: Sequence[AlarmSilence], now_ms: int) -> None:
    """Hold back the messages to which a silence applies. When the silence ends, such a message is
    sent after all, provided that its alarm has not cleared.

    If a silence kept a receiver from learning that an alarm fired, the receiver is not told that
    the alarm has cleared either.
    """
    open_episodes = {alarm.episode for alarm in ledger.alarms}
    held: set[tuple[int, str]] = set()
    for event, message in _messages(ledger):
        if message.status not in ("waiting", "silenced"):
            continue
        episode = event.episode, message.receiver
        if event.change in ("resolved", "ended"):
            is_held = episode in held or message.status == "silenced"
        elif message.status == "silenced" and event.episode not in open_episodes:
            is_held = True
        else:
            is_held = any(silence.covers(event, now_ms) for silence in silences)
        if is_held and event.change == "firing" and not event.is_reminder:
            held.add(episode)
        message.status = "silenced" if is_held else "waiting"


def claim(ledger: AlarmLedger, now_ms: int) -> dict[str, list[Sendable]]:
    """Mark the messages that are due as `sending`; return their events and notices by receiver."""
    batches: dict[str, list[Sendable]] = {}
    waiting = [entry for entry in _with_notices(ledger) if entry[1].status == "waiting"]
    pausing = {message.receiver for _, message in waiting if now_ms < message.next_ms}
    for event, message in _urgent_first(waiting):
        name = message.receiver
        if name in pausing or len(batches.get(name, ())) == limits.ALARMS_BATCH_MAX:
            continue
        message.status = "sending"
        message.attempts += 1
        batches.setdefault(name, []).append(event)
    return batches


def _urgent_first(
    waiting: list[tuple[Sendable, AlarmMessage]],
) -> list[tuple[Sendable, AlarmMessage]]:
    """Order messages by level. Within a level, namespaces and their services take turns."""
    # The events of one alarm share a rank, even if its level was edited between them.
    ranks: dict[AlarmKey, int] = {
        event.key: LEVELS.index(event.level)
        for event, _ in waiting
        if isinstance(event, AlarmEvent)
    }

    def rank(pair: tuple[Sendable, AlarmMessage]) -> int:
        return ranks[pair[0].key] if isinstance(pair[0], AlarmEvent) else LEVELS.index("warning")

    if len(waiting) > limits.ALARMS_BATCH_MAX:
        waiting = in_turns(
            waiting, lambda entry: (entry[0].namespace, entry[0].service, rank(entry))
        )
        waiting = in_turns(waiting, lambda entry: (entry[0].namespace, rank(entry)))
    return sorted(waiting, key=rank)


def settle(
    ledger: AlarmLedger, results: Mapping[str, SendResult], repeatable: Container[str], now_ms: int
) -> None:
    """Record the result of every message that is marked as `sending`.

    `results` is keyed by receiver. A missing result means that the collector that was sending the
    message has died.
    """
    for _, message in _with_notices(ledger):
        if message.status != "sending":
            continue
        outcome, message.error, wait_s = results.get(message.receiver, _ORPHANED)
        if outcome == "retry" or (outcome == "unknown" and message.receiver in repeatable):
            pause_ms = min(_PAUSE_MS_MAX, _PAUSE_MS_MIN << message.attempts - 1)
            pause_ms = max(pause_ms, round(1000 * min(wait_s, _WAIT_S_MAX)))
            has_tries = message.attempts < limits.ALARMS_ATTEMPTS_MAX
            message.status = "waiting" if has_tries else "failed"
            message.next_ms = now_ms + pause_ms if has_tries else 0
        else:
            message.status, message.next_ms = outcome, 0


def still_open(ledger: AlarmLedger, receiver: str) -> list[AlarmEvent]:
    """Return a receiver's `firing` events for the alarms that have not cleared yet."""
    open_episodes = {alarm.episode for alarm in ledger.alarms}
    return [
        event
        for event, message in _messages(ledger)
        if event.id in open_episodes
        and message.receiver == receiver
        and message.status in ("sent", "failed")
    ]


def is_unsent(event: Sendable) -> bool:
    """Whether a receiver is still to get an event or a notice."""
    return any(message.status in ("waiting", "sending") for message in event.messages)


def trim(ledger: AlarmLedger, events_max: int) -> None:
    """Drop the oldest events beyond `events_max`.

    The first event of an open episode is never dropped. Events with an unsent message are dropped
    only beyond `ALARMS_STORED_MAX` of them, the lowest level first.
    """
    open_episodes = {alarm.episode for alarm in ledger.alarms}
    others = [event for event in reversed(ledger.events) if event.id not in open_episodes]
    unsent = sorted(filter(is_unsent, others), key=lambda event: LEVELS.index(event.level))
    dropped = {event.id for event in others[events_max:] if not is_unsent(event)}
    dropped |= {event.id for event in unsent[limits.ALARMS_STORED_MAX :]}
    ledger.events = [event for event in ledger.events if event.id not in dropped]
