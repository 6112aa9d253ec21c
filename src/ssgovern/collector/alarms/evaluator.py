"""The driver that evaluates alarms. Every collector runs one, but only one of them is active.

The ledger names the active collector. Invariants: every write of the ledger is conditional on the
version last read or written, so a replaced evaluator can no longer write. The intent to send a
message or change a switch is written to the ledger before the action is taken. If a write fails,
everything that was decided since the last successful write is discarded.
"""

from __future__ import annotations

import asyncio
import logging
import zlib
from collections.abc import Awaitable, Collection, Mapping, Sequence
from typing import NamedTuple, Protocol

from ssgovern.capabilities.telemetry import limits
from ssgovern.capabilities.telemetry.alarms.bodies import ChangeList
from ssgovern.capabilities.telemetry.alarms.delivery import outbox
from ssgovern.capabilities.telemetry.alarms.delivery.messages import REFRESH_MS
from ssgovern.capabilities.telemetry.alarms.delivery.outbox import SendResult
from ssgovern.capabilities.telemetry.alarms.delivery.receiver_types import TYPES
from ssgovern.capabilities.telemetry.alarms.delivery.receivers import ReceiverList
from ssgovern.capabilities.telemetry.alarms.ledger import (
    EVERY,
    LEVELS,
    AlarmEvent,
    AlarmFacts,
    AlarmLedger,
    AlarmSilence,
    Notice,
    Sendable,
    SwitchHold,
    decode,
    encode,
)
from ssgovern.capabilities.telemetry.alarms.machine import STEP_S
from ssgovern.capabilities.telemetry.alarms.readings import IntervalData
from ssgovern.capabilities.telemetry.alarms.wording import TURNING_OFF, TURNING_ON, AlarmSentence
from ssgovern.collector.alarms import alarm_states, notice_router, switch_holds
from ssgovern.collector.alarms.alarm_states import AlarmRules
from ssgovern.errors import SsGovernError
from ssgovern.runtime.hourly_warnings import HourlyWarnings
from ssgovern.sdk.configuration import limits as config_limits

log = logging.getLogger("ssgovern.alarms")

_STEP_MS = STEP_S * 1000
_PROBLEMS_MAX = 20
_EXPLAINED_MAX = 10
"""In one round, the changes are looked up for this many services."""
_EXAMINING_MS = 2_000
"""After this long, a round examines no more traces, so that other alarms get their changes."""
_OVERLAP_MS = 60_000
"""Notices are asked for again this far back, because the nodes' clocks differ."""


class Measurements(NamedTuple):
    """The measured data that alarms are evaluated on.

    `intervals` is keyed by the start of an interval, and then by namespace. `problems` explains why
    any data is missing.
    """

    intervals: Mapping[int, Mapping[str, IntervalData]]
    problems: Sequence[str] = ()
    limits_hit: Sequence[str] = ()
    """Those of the problems that a limit causes."""


class AlarmCluster(Protocol):
    """The evaluator's view of the nodes and collectors. Its coroutines raise SsGovernError."""

    def wall_ms(self) -> int:
        """Return the time."""

    async def read_ledger(self) -> tuple[int, bytes]:
        """Return the ledger's version and content; the version is 0 if there is none."""

    async def write_ledger(self, content: bytes, if_version: int) -> int:
        """Replace the ledger if it still has version `if_version`; return the new version."""

    async def is_running(self, collector: str) -> bool:
        """Whether another collector is registered and available."""

    async def rules(self) -> AlarmRules:
        """Return the present rules."""

    async def silences(self) -> Sequence[AlarmSilence]:
        """Return the present silences."""

    async def measure(self, rules: AlarmRules, starts_ms: Sequence[int]) -> Measurements:
        """Return the data that the rules need, for consecutive intervals."""

    async def notices(self, kinds: Sequence[str], since_ms: int) -> Sequence[Notice]:
        """Return the notices of some kinds since a time, in all namespaces."""

    async def changes_before(
        self, namespace: str, service: str, at_ms: int, alarm: AlarmEvent | None
    ) -> ChangeList:
        """Return the recent changes to a service and to the services that it calls."""

    async def set_switch(self, hold: SwitchHold, *, on: bool) -> str:
        """Turn a switch on or off, and return a description of the change, if any.

        A switch is turned off only if an alarm had turned it on.
        """


class AlarmChannels(Protocol):
    """The interface through which the evaluator reaches receivers."""

    def receivers(self) -> ReceiverList:
        """Return the receivers that are defined now."""

    async def send(self, name: str, events: Sequence[Sendable]) -> SendResult:
        """Make one attempt to deliver events and notices."""


class AlarmEvaluator:
    """Evaluates the alarms and acts on them, while this collector is the evaluator.

    Use it from one task only. `incarnation` must differ each time that a collector starts.
    """

    def __init__(
        self, own_id: str, incarnation: str, cluster: AlarmCluster, channels: AlarmChannels
    ) -> None:
        self._id = own_id
        self._incarnation = incarnation
        self._cluster = cluster
        self._channels = channels
        self._ledger: AlarmLedger | None = None
        """The ledger in memory, while this collector is the evaluator; otherwise None."""
        self._version = 0
        self._writes = 0
        self._written = b""
        self._written_urgently: object = None
        self._written_ms = self._refreshed_ms = self._noticed_ms = 0
        self._is_contiguous = False
        """Whether this collector has evaluated an interval since it took over the ledger."""
        self._interval_cost_ms = 0
        """How long the last round's queries took for each interval."""
        self._results: tuple[str, dict[str, SendResult]] = "", {}
        """The outcome of the last attempt to send messages, as a pair.

        Each attempt is recorded in the ledger before it is made, and the first element is the
        `writer` id of that ledger write. The second maps each receiver to its result.
        """
        self._known = ReceiverList({}, [])
        self._data_problems: Sequence[str] = ()
        self._limits_hit: Sequence[str] = ()
        self._refresh_problems: Sequence[str] = ()
        self._change_problems: list[str] = []

    async def run(self) -> None:
        """Run rounds until cancelled. A failure ends only that round, not the collector."""
        faults = HourlyWarnings(log)
        while True:
            try:
                await self.run_round()
                faults.clear()
            except SsGovernError as error:
                text = "this collector cannot evaluate alarms at present: %s"
                faults.fault(error.code, text, error)
            except Exception as error:  # noqa: BLE001 - logged with its traceback
                self._ledger = None
                text = "evaluating alarms failed"
                faults.fault(type(error), text, level=logging.ERROR, exc_info=True)
            await asyncio.sleep(limits.ALARMS_ROUND_MS / 1000.0)

    async def run_round(self) -> None:
        """If this collector is the evaluator, evaluate the new intervals and act on the result."""
        self._known = self._channels.receivers()
        ledger = await self._take_turn()
        if ledger is None:
            return
        self._list_receivers(ledger)
        await self._evaluate(ledger)
        outbox.apply_silences(ledger, await self._cluster.silences(), self._cluster.wall_ms())
        batches = outbox.claim(ledger, self._cluster.wall_ms())
        await self._claim(ledger, batches)
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._send(ledger, batches))
            tasks.create_task(self._change_switches(ledger))
        await self._maybe_write(ledger)

    def _list_receivers(self, ledger: AlarmLedger) -> None:
        known = self._known.receivers
        ledger.receivers = sorted(known)
        ledger.receiver_namespaces = {
            n: receiver.namespaces for n, receiver in known.items() if receiver.namespaces
        }

    # --- taking over -----------------------------------------------------------------------

    async def _take_turn(self) -> AlarmLedger | None:
        version, content = await self._cluster.read_ledger()
        if self._ledger is not None and version == self._version:
            return self._ledger
        self._ledger = None
        if not version and not any(self._known) and not any(await self._cluster.rules()):
            return None
        ledger = decode(AlarmLedger, content) if version else AlarmLedger()
        if ledger.evaluator not in ("", self._id):
            is_better = self._known.receivers and not ledger.receivers
            if not is_better and await self._cluster.is_running(ledger.evaluator):
                return None
        claimed_by, results = self._results
        self._settle(ledger, results if ledger.writer == claimed_by else {})
        ledger.evaluator = self._id
        self._list_receivers(ledger)
        self._version, self._is_contiguous, self._noticed_ms = version, False, 0
        await self._write(ledger)
        log.info("this collector evaluates the alarms")
        return ledger

    # --- evaluating ------------------------------------------------------------------------

    async def _evaluate(self, ledger: AlarmLedger) -> None:
        now_ms = self._cluster.wall_ms()
        until_ms = (now_ms - limits.ALARMS_LAG_MS) // _STEP_MS * _STEP_MS
        since_ms = ledger.through_ms
        is_far = abs(until_ms - since_ms) > limits.ALARMS_CATCH_UP_MS
        if since_ms >= until_ms and not is_far:
            return
        rules = await self._cluster.rules()
        if is_far or not self._is_contiguous:
            # Skip to the latest interval, instead of catching up on earlier ones. This happens if
            # the ledger's time is far from the clock, or if this collector has just become the
            # evaluator. In the second case the earlier intervals may be incomplete, because some of
            # their data was stored by the previous evaluator, which has died.
            since_ms = until_ms - _STEP_MS
        missed_ms = range(since_ms, until_ms, _STEP_MS)
        starts_ms, found = await self._measure(rules, missed_ms)
        if starts_ms != missed_ms and self._affordable() >= len(missed_ms):
            # Only the previous round was slow, so nothing has to be skipped.
            starts_ms, found = await self._measure(rules, missed_ms)
        skipped_s = (starts_ms[0] - since_ms) // 1000
        self._is_contiguous, self._data_problems = True, found.problems
        self._limits_hit = found.limits_hit
        ledger.is_late = self._cluster.wall_ms() - now_ms > limits.ALARMS_LATE_MS
        if is_far:
            for alarm in ledger.alarms:
                alarm.progress.streak_s = 0
        last_id, measured = ledger.last_id, set[alarm_states.RuleKey]()
        for start_ms in starts_ms:
            data, gap_s = found.intervals[start_ms], skipped_s if start_ms == starts_ms[0] else 0
            measured = alarm_states.evaluate(
                ledger, rules, data, start_ms + _STEP_MS, now_ms, gap_s
            )
        alarm_states.remind(ledger, rules)
        switch_holds.update_holds(ledger, rules, found.intervals[starts_ms[-1]], now_ms)
        listed = alarm_states.watched_rules(ledger, rules, measured, skipped_s)
        listed += switch_holds.switches_without_alarm(rules)
        if len(listed) > limits.ALARMS_RULES_LISTED_MAX:
            listed.sort(key=lambda rule: not rule.problem)
        ledger.rules = listed[: limits.ALARMS_RULES_LISTED_MAX]
        ledger.fine_versions = alarm_states.fine_versions(ledger, rules)
        self._change_problems = []
        await self._look_up(self._add_changes(ledger, last_id, now_ms))
        await self._look_up(self._add_notices(ledger, rules, now_ms))

    async def _measure(self, rules: AlarmRules, missed_ms: range) -> tuple[range, Measurements]:
        # If the queries of an interval take longer than the interval, catching up would make each
        # round longer than the last. So only the latest intervals are measured, as many as fit.
        starts_ms, began_ms = missed_ms[-self._affordable() :], self._cluster.wall_ms()
        found = await self._cluster.measure(rules, starts_ms)
        self._interval_cost_ms = (self._cluster.wall_ms() - began_ms) // len(starts_ms)
        return starts_ms, found

    def _affordable(self) -> int:
        return max(1, limits.ALARMS_MEASURE_MS // max(1, self._interval_cost_ms))

    async def _look_up(self, work: Awaitable[None]) -> None:
        """Add to the messages. A failure or a delay must not hold back the alarms themselves."""
        try:
            async with asyncio.timeout(limits.ALARMS_LOOK_UP_S):
                await work
        except (SsGovernError, TimeoutError) as error:
            why = error.message if isinstance(error, SsGovernError) else "the nodes are too slow"
            self._change_problems = [AlarmSentence.NO_CHANGES(why)]

    async def _add_changes(self, ledger: AlarmLedger, last_id: int, now_ms: int) -> None:
        new = [
            alarm_event
            for alarm_event in ledger.events
            if alarm_event.id > last_id and alarm_event.id == alarm_event.episode
        ]
        new = [
            alarm_event
            for alarm_event in new
            if alarm_event.messages and alarm_event.service != EVERY
        ]
        new.sort(key=lambda alarm_event: LEVELS.index(alarm_event.level))
        # Mark the events first, because a lookup may fail or be cancelled.
        for event in new:
            event.lacks_changes = True
        known: dict[tuple[str, str], ChangeList] = {}
        until_ms = self._cluster.wall_ms() + _EXAMINING_MS
        for number, event in enumerate(new):
            place = event.namespace, event.service
            has_time = number < _EXPLAINED_MAX and self._cluster.wall_ms() < until_ms
            if has_time or (place not in known and len(known) < _EXPLAINED_MAX):
                # Look up to the present: most events' times lag behind.
                examined = event if has_time else None
                known[place] = await self._cluster.changes_before(*place, now_ms, examined)
                event.exceptions, event.origin = known[place].exceptions, known[place].origin
            if found := known.get(place):
                event.recent_changes, event.lacks_changes = found.changes, found.is_incomplete

    async def _add_notices(self, ledger: AlarmLedger, rules: AlarmRules, now_ms: int) -> None:
        receivers = self._known.receivers
        if kinds := notice_router.wanted_kinds(receivers.values()):
            since_ms = max(self._noticed_ms - _OVERLAP_MS, now_ms - limits.ALARMS_NOTICE_MS)
            notices = await self._cluster.notices(kinds, since_ms)
            if notice_router.queue(ledger, notices, receivers, rules):
                self._noticed_ms = now_ms
            if len(notices) >= limits.ALARMS_NOTICES_MAX:
                log.warning("of many changes at once, only %d are announced", len(notices))

    # --- acting ----------------------------------------------------------------------------

    async def _claim(self, ledger: AlarmLedger, batches: Collection[str]) -> None:
        # The write below records the intent to send these messages. If it raises an error, nothing
        # is sent, yet the intent may have been stored all the same. The next round would then not
        # know whether the messages went out. So first note the result "not sent", which makes that
        # round retry them.
        unsent = SendResult("retry", "the nodes did not confirm the attempt")
        if batches:
            self._results = self._next_writer(), dict.fromkeys(batches, unsent)
        await self._maybe_write(ledger)

    async def _send(self, ledger: AlarmLedger, batches: Mapping[str, Sequence[Sendable]]) -> None:
        results = self._results[1]

        async def attempt(name: str) -> None:
            results[name] = SendResult("unknown", "the attempt was interrupted")
            result = results[name] = await self._channels.send(name, batches[name])
            if result.outcome != "sent":
                log.warning("a message to %r failed: %s", name, result.error)

        async with asyncio.TaskGroup() as tasks:
            for name in batches:
                tasks.create_task(attempt(name))
        self._settle(ledger, results)
        await self._maybe_refresh(ledger)

    def _settle(self, ledger: AlarmLedger, results: Mapping[str, SendResult]) -> None:
        repeatable = [
            name for name, receiver in self._known.receivers.items() if receiver.repeat_if_unsure
        ]
        outbox.settle(ledger, results, repeatable, self._cluster.wall_ms())

    async def _maybe_refresh(self, ledger: AlarmLedger) -> None:
        """Send the open alarms to each Alertmanager again, when that is due.

        An Alertmanager considers an alarm resolved unless it is repeated.
        """
        now_ms = self._cluster.wall_ms()
        if 0 <= now_ms - self._refreshed_ms < REFRESH_MS:
            return
        self._refreshed_ms, problems = now_ms, []
        for name, receiver in self._known.receivers.items():
            if TYPES[receiver.type].is_refreshed and (events := outbox.still_open(ledger, name)):
                result = await self._channels.send(name, events)
                if result.outcome != "sent":
                    problems.append(AlarmSentence.CANNOT_REPEAT(name, result.error))
        self._refresh_problems = problems

    async def _change_switches(self, ledger: AlarmLedger) -> None:
        for hold in [switch_hold for switch_hold in ledger.holds if switch_hold.stage != "hold"]:
            on = hold.stage == "throw"
            try:
                done = await self._cluster.set_switch(hold, on=on)
            except SsGovernError as error:
                hold.problem = (TURNING_ON if on else TURNING_OFF).en.format(error.message)
                continue
            hold.stage, hold.problem = "hold", ""
            if not on:
                ledger.holds.remove(hold)
            if done:
                facts = AlarmFacts(namespace=hold.namespace, service=hold.service, name=hold.alarm)
                change = "switch-on" if on else "switch-off"
                ledger.add_event(facts, self._cluster.wall_ms(), change=change, detail=done)

    # --- writing ---------------------------------------------------------------------------

    async def _maybe_write(self, ledger: AlarmLedger) -> None:
        """Store the ledger if a write is due.

        Changes to events, to intended actions and to problems are stored at once. Other changes
        wait until `limits.ALARMS_CHECKPOINT_MS` has passed since the last write.
        """
        ledger.limits_hit = [*_tracking_problems(ledger), *self._limits_hit][:_PROBLEMS_MAX]
        ledger.problems = [
            *self._known.problems,
            *self._refresh_problems,
            *_limit_problems(ledger),
            *self._data_problems,
            *self._change_problems,
        ][:_PROBLEMS_MAX]
        is_due = not 0 <= self._cluster.wall_ms() - self._written_ms < limits.ALARMS_CHECKPOINT_MS
        if _urgent_part(ledger) != self._written_urgently or (
            is_due and _lasting_part(ledger) != self._written
        ):
            await self._write(ledger)

    def _next_writer(self) -> str:
        return f"{self._incarnation}.{self._writes + 1}"

    async def _write(self, ledger: AlarmLedger) -> None:
        self._ledger = None
        ledger.writer = self._next_writer()
        self._writes += 1
        outbox.trim(ledger, limits.ALARMS_EVENTS_MAX)
        notice_router.shorten(ledger)
        content = _fitting_content(ledger)
        self._version = await self._cluster.write_ledger(content, self._version)
        self._ledger, self._written_ms = ledger, self._cluster.wall_ms()
        self._written, self._written_urgently = _lasting_part(ledger), _urgent_part(ledger)


def _fitting_content(ledger: AlarmLedger) -> bytes:
    """Encode as much of the ledger as fits into an item, and as a reader decompresses."""
    most = limits.ALARMS_STORED_MAX
    while True:
        content = encode(stored := ledger.stored(most))
        if not most or (
            len(content) <= config_limits.CONFIG_CONTENT_BYTES_MAX
            and len(zlib.decompress(content)) <= limits.ALARMS_LEDGER_BYTES_MAX
        ):
            return content
        most = min(most, max(len(stored.alarms), len(stored.events))) // 2


def _urgent_part(ledger: AlarmLedger) -> object:
    sendables: list[Sendable] = [*ledger.events, *ledger.notices]
    messages = [
        (sendable.id, message.status, message.attempts)
        for sendable in sendables
        for message in sendable.messages
    ]
    holds = [(hold.rule_id, hold.stage, hold.calm_since_ms, hold.problem) for hold in ledger.holds]
    rules = [(rule.service, rule.name, rule.problem, rule.has_gap) for rule in ledger.rules]
    receivers = [
        (receiver, ledger.receiver_namespaces.get(receiver)) for receiver in ledger.receivers
    ]
    return ledger.last_id, messages, holds, rules, [*receivers, *ledger.problems]


def _lasting_part(ledger: AlarmLedger) -> bytes:
    """Return a summary of the ledger, which shows whether the ledger needs to be written again.

    The periodic write is skipped if the summary is unchanged. While all alarms are `ok`, it changes
    only if alarms or rules are added or removed.
    """
    alarms = [
        (alarm.key, alarm.progress.phase, alarm.progress.streak_s, alarm.value)
        for alarm in ledger.stored().alarms
    ]
    fine = [rule.ok for rule in ledger.rules], ledger.fine_versions, ledger.expected
    return repr((alarms, fine)).encode()


def _tracking_problems(ledger: AlarmLedger) -> list[str]:
    if len(ledger.alarms) < limits.ALARMS_MAX:
        return []
    return [AlarmSentence.MANY_ALARMS(limits.ALARMS_MAX)]


def _limit_problems(ledger: AlarmLedger) -> list[str]:
    found = _tracking_problems(ledger)
    if ledger.is_late:
        found.append("alarms are over a minute late: give the collectors more processor time")
    if len(ledger.rules) >= limits.ALARMS_RULES_LISTED_MAX:
        found.append(AlarmSentence.MANY_RULES(limits.ALARMS_RULES_LISTED_MAX))
    if len(ledger.holds) >= limits.ALARMS_HOLDS_MAX:
        found.append(AlarmSentence.MANY_HOLDS(limits.ALARMS_HOLDS_MAX))
    return found
