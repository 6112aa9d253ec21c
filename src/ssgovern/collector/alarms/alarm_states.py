"""Updates the state of all alarms from the telemetry of one interval. Pure.

An alarm is identified by its rule's name, so it survives edits of the rule. A rule for `*` applies
to all services. If a service has its own rule with the same name, that rule is used instead, even
if it is turned off.
"""

from __future__ import annotations

import math
from bisect import bisect_left
from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import NamedTuple

from ssgovern.capabilities.telemetry import limits
from ssgovern.capabilities.telemetry.alarms import machine, readings
from ssgovern.capabilities.telemetry.alarms.ledger import (
    EVERY,
    AlarmChange,
    AlarmEvent,
    AlarmKey,
    AlarmLedger,
    AlarmMessage,
    AlarmProgress,
    FineVersions,
    TrackedAlarm,
    WatchedRule,
)
from ssgovern.capabilities.telemetry.alarms.readings import AlarmReading, IntervalData
from ssgovern.capabilities.telemetry.alarms.wording import (
    AlarmSentence,
    amount_text,
    own_metric_text,
    span_text,
)
from ssgovern.sdk.rules.language.model import AlarmCondition, AlarmRule, SwitchRule

_LOAD_WANTED, _OF_THRESHOLD = 0.6, 0.8
"""An alarm may advise adding instances. These set the load per instance that it aims for.

The target is `_LOAD_WANTED`, or `_OF_THRESHOLD` times the alarm's threshold if that is lower.
"""
_HINT_CHARS_MAX = 500

RuleKey = tuple[str, str, str]
"""The namespace, the service or `*`, and the rule's name."""


class PlacedSwitch(NamedTuple):
    """A switch that names an alarm."""

    namespace: str
    group: str
    service: str
    rule: SwitchRule


class AlarmRules(NamedTuple):
    """The rules of all namespaces, including rules that are off."""

    alarms: Mapping[RuleKey, AlarmRule]
    switches: Sequence[PlacedSwitch] = ()

    def in_force(self, now_ms: int) -> Iterator[tuple[RuleKey, AlarmRule]]:
        """Yield the alarm rules that are on and have not ended."""
        return (entry for entry in self.alarms.items() if entry[1].in_force(now_ms / 1000))

    def for_switches(self, now_ms: int) -> dict[RuleKey, AlarmRule]:
        """Return the error alarms that switches may follow, changed to ignore marked failures."""
        named = {
            (switch.namespace, name)
            for switch in self.switches
            if (auto := switch.rule.auto) and not auto.marked
            for name in (auto.alarm, auto.alarm.rpartition("/")[2])
        }
        return {
            key: replace(rule, when=replace(rule.when, marked=False))
            for key, rule in self.in_force(now_ms)
            if key[::2] in named and rule.when.metric == "error-ratio" and rule.when.marked
        }

    def key_of(self, alarm: AlarmKey) -> RuleKey:
        """Return the key of an alarm's rule: the service's own rule, or else the rule for `*`."""
        return alarm[:3] if alarm[:3] in self.alarms else (alarm[0], EVERY, alarm[2])


def evaluate(
    ledger: AlarmLedger,
    rules: AlarmRules,
    data: Mapping[str, IntervalData],
    end_ms: int,
    now_ms: int = 0,
    skipped_s: int = 0,
) -> set[RuleKey]:
    """Advance all alarms by the interval that ends at `end_ms`. `data` is by namespace.

    `now_ms` is when the instances were counted. `skipped_s` is the time before this interval that
    was not measured. Returns the rules that have something to measure.
    """
    in_force = dict(rules.in_force(end_ms))
    found = _readings(rules, in_force, data)
    measured = set(map(rules.key_of, found))
    found = {
        key: alarm_reading
        for key, alarm_reading in found.items()
        if alarm_reading.newest is not None
    }
    for_switches = rules.for_switches(end_ms)
    unmarked = _readings(rules, for_switches, data)
    alarms = {tracked_alarm.key: tracked_alarm for tracked_alarm in ledger.alarms}
    # A rule that names one service gets an alarm even if that service has reported nothing.
    named = [(*key, "") for key, rule in in_force.items() if key[1] != EVERY and _is_whole(rule)]
    tracked = Counter(key[0] for key in alarms)
    for key in (*named, *found, *ledger.expected):
        if key not in alarms and (
            len(alarms) < limits.ALARMS_MAX
            or (key[:3] in in_force and not key[3])
            or _is_urgent(in_force.get(rules.key_of(key)), found.get(key), tracked[key[0]])
        ):
            alarms[key] = _new_alarm(key, end_ms)
            tracked[key[0]] += 1
    ledger.alarms, ledger.expected, ledger.through_ms = [], [], end_ms
    for key, alarm in alarms.items():
        rule_key, progress, reading = rules.key_of(key), alarm.progress, found.get(key)
        rule = in_force.get(rule_key)
        if rule is None or not _fits(alarm, rule):
            _end(ledger, alarm, AlarmSentence.RULE_GONE())
            continue
        progress.unseen_s = progress.unseen_s + machine.STEP_S if reading is None else 0
        if progress.unseen_s > limits.ALARMS_FORGET_S and (alarm.subject or rule_key[1] == EVERY):
            _end(ledger, alarm, AlarmSentence.NO_REPORTS())
            continue
        if reading is None and readings.is_zero_if_absent(rule.when, data[alarm.namespace]):
            reading = AlarmReading(0.0, 0.0)
        if skipped_s and progress.streak_s and reading and not _is_fading(rule.when, reading):
            # A reading is evidence only for the skipped time that its window covers.
            progress.streak_s += min(skipped_s, _covered_s(rule.when))
        _advance_unmarked(alarm, for_switches.get(rule_key), unmarked.get(key))
        _advance(ledger, alarm, rule, reading, now_ms)
        ledger.alarms.append(alarm)
        if progress.phase != "no-data":
            measured.add(rule_key)
        is_expected = rule.when.metric == "instances" and rule_key[1] == EVERY
        if is_expected and progress.phase == "ok":
            ledger.expected.append(key)
    del ledger.expected[limits.ALARMS_STORED_MAX :]
    return measured


def _is_urgent(rule: AlarmRule | None, reading: AlarmReading | None, in_namespace: int) -> bool:
    """Whether a new alarm is tracked although there are `ALARMS_MAX` already."""
    if rule is None or reading is None or not _is_met(rule.when, reading.value):
        return False
    return rule.level == "critical" or in_namespace < limits.ALARMS_MAX


def _fits(alarm: TrackedAlarm, rule: AlarmRule) -> bool:
    """Whether a rule, which may have been edited, still applies to an alarm's subject."""
    if _is_whole(rule) or not alarm.subject:
        return _is_whole(rule) and not alarm.subject
    return alarm.on in ("", rule.when.on) and readings.selects(rule.when, alarm.subject)


def _is_whole(rule: AlarmRule) -> bool:
    return rule.when.on == "service"


def _new_alarm(key: AlarmKey, now_ms: int) -> TrackedAlarm:
    namespace, service, name, subject = key
    alarm = TrackedAlarm(namespace=namespace, service=service, name=name, subject=subject)
    alarm.progress.phase, alarm.since_ms = "no-data", now_ms
    return alarm


def _readings(
    rules: AlarmRules, in_force: Mapping[RuleKey, AlarmRule], data: Mapping[str, IntervalData]
) -> dict[AlarmKey, AlarmReading]:
    computed: dict[tuple[str, AlarmCondition], dict[str, dict[str, AlarmReading]]] = {}
    found: dict[AlarmKey, AlarmReading] = {}
    for rule_key, rule in in_force.items():
        (namespace, wanted, name), when = rule_key, rule.when
        alike = namespace, readings.without_threshold(when)
        if alike not in computed:
            computed[alike] = defaultdict(dict)
            for (service, subject), reading in readings.read(when, data[namespace]).items():
                computed[alike][service][subject] = reading
        is_for_each = wanted == EVERY and when.on != "machine"
        bound = when.above or when.below or 0.0
        for service in computed[alike] if is_for_each else [wanted]:
            for subject, reading in computed[alike].get(service, {}).items():
                key = namespace, service, name, subject
                is_decisive = not reading.is_floor or reading.value > bound
                if is_decisive and rules.key_of(key) == rule_key:
                    found[key] = reading
    return found


def _advance(
    ledger: AlarmLedger,
    alarm: TrackedAlarm,
    rule: AlarmRule,
    reading: AlarmReading | None,
    now_ms: int,
) -> None:
    when, before = rule.when, alarm.progress.phase
    is_met = None if reading is None else _is_met(when, reading.value)
    # A count of instances is of this moment, not of a past interval, so the first spans no time.
    is_live = when.metric == "instances"
    for_s = rule.for_s + machine.STEP_S if is_live else rule.for_s
    change = machine.advance(
        alarm.progress,
        is_met,
        for_s,
        rule.clear_after_s,
        is_fading=reading is not None and _is_fading(when, reading),
        over_s=when.over_s,
    )
    phase = alarm.progress.phase
    if phase != before:
        alarm.since_ms = max(ledger.through_ms, now_ms) if is_live else ledger.through_ms
    if phase == "ok" and change is None:
        return
    alarm.level, alarm.metric, alarm.hint = rule.level, _metric(when), rule.hint[:_HINT_CHARS_MAX]
    alarm.on = when.on if alarm.subject else ""
    word, bound = ("below", when.below or 0.0) if when.above is None else ("above", when.above)
    alarm.condition = f"{word} {amount_text(alarm.metric, bound)}"
    if reading is not None:
        alarm.value, alarm.scale_out = reading.value, scale_out(when, reading)
    elif phase == "no-data":
        alarm.value, alarm.scale_out = None, 0
    if change is not None:
        _announce(ledger, alarm, change, rule.tell)


def _advance_unmarked(
    alarm: TrackedAlarm, rule: AlarmRule | None, reading: AlarmReading | None
) -> None:
    if rule is None:
        alarm.unmarked = None
        return
    if reading is None or reading.newest is None:
        is_met, is_fading = None, False
    else:
        is_met, is_fading = _is_met(rule.when, reading.value), _is_fading(rule.when, reading)
    if alarm.unmarked is None:
        # The alarm may be older than its switch, or than this version of the collector.
        alarm.unmarked = AlarmProgress() if is_met is False else alarm.progress.model_copy()
    times = rule.for_s, rule.clear_after_s
    machine.advance(alarm.unmarked, is_met, *times, is_fading=is_fading, over_s=rule.when.over_s)


def _metric(when: AlarmCondition) -> str:
    return own_metric_text(when.name, when.stat) if when.name else when.metric


def _is_met(when: AlarmCondition, value: float) -> bool:
    return value < (when.below or 0.0) if when.above is None else value > when.above


def _is_fading(when: AlarmCondition, reading: AlarmReading) -> bool:
    newest = reading.newest
    return _is_met(when, reading.value) and newest is not None and not _is_met(when, newest)


def _covered_s(when: AlarmCondition) -> int:
    """Return the time before its newest interval for which a reading is evidence."""
    if when.metric in readings.OF_CALLS or when.metric == readings.ERROR_LOGS:
        return readings.windows_s(when)[0] - machine.STEP_S
    # Other metrics are sampled, and a sample stands until its alarm would have no data.
    return int(max(limits.ALARMS_NO_DATA_S, when.over_s)) - machine.STEP_S


def scale_out(when: AlarmCondition, reading: AlarmReading) -> int:
    """Return how many more instances would bring a service's load well under the threshold."""
    if when.metric not in readings.ADDS_UP or not when.above or reading.value <= when.above:
        return 0
    wanted = min(_LOAD_WANTED, _OF_THRESHOLD * when.above)
    return math.ceil(round(reading.instances * reading.value / wanted, 6)) - reading.instances


def _end(ledger: AlarmLedger, alarm: TrackedAlarm, why: str) -> None:
    if alarm.progress.is_open:
        _announce(ledger, alarm, "ended", (), why)


def _announce(
    ledger: AlarmLedger,
    alarm: TrackedAlarm,
    change: AlarmChange,
    receivers: Iterable[str],
    detail: str = "",
) -> AlarmEvent:
    """Add an event for a change of an alarm.

    Later events of an episode go to the same receivers as its first event.
    """
    at = bisect_left(ledger.events, alarm.episode, key=lambda alarm_event: alarm_event.id)
    first = next(
        (
            alarm_event
            for alarm_event in ledger.events[at : at + 1]
            if alarm_event.id == alarm.episode
        ),
        None,
    )
    time_ms = max(ledger.through_ms, alarm.since_ms if alarm.metric == "instances" else 0)
    event = ledger.add_event(alarm, time_ms, change=change, detail=detail)
    if first is not None:
        receivers = [message.receiver for message in first.messages]
    event.episode, event.fired_ms = (first or event).id, (first or event).time_ms
    event.messages = [AlarmMessage(receiver=name) for name in dict.fromkeys(receivers)]
    alarm.episode = event.episode if change in ("firing", "no-data") else 0
    alarm.announced_ms = event.time_ms
    return event


def remind(ledger: AlarmLedger, rules: AlarmRules) -> None:
    """Announce the firing alarms again whose last event is older than their rule's `remind`.

    The history keeps only the latest reminder of an episode.
    """
    episodes, earlier = defaultdict[int, list[AlarmEvent]](list), set[int]()
    for event in ledger.events:
        episodes[event.episode].append(event)
    for alarm in (
        tracked_alarm for tracked_alarm in ledger.alarms if tracked_alarm.progress.phase == "firing"
    ):
        remind_ms = rules.alarms[rules.key_of(alarm.key)].remind_s * 1000
        if not 0 < remind_ms <= ledger.through_ms - (alarm.announced_ms or alarm.since_ms):
            continue
        episode = episodes[alarm.episode]
        statuses = {message.status for alarm_event in episode for message in alarm_event.messages}
        if statuses and statuses.isdisjoint(("waiting", "sending", "silenced")):
            earlier |= {alarm_event.id for alarm_event in episode if alarm_event.is_reminder}
            reminder = _announce(ledger, alarm, "firing", ())
            reminder.is_reminder, reminder.recent_changes = True, episode[0].recent_changes
            reminder.lacks_changes = episode[0].lacks_changes
            reminder.exceptions, reminder.origin = episode[0].exceptions, episode[0].origin
    ledger.events = [alarm_event for alarm_event in ledger.events if alarm_event.id not in earlier]


def watched_rules(
    ledger: AlarmLedger, rules: AlarmRules, measured: Collection[RuleKey], skipped_s: int = 0
) -> list[WatchedRule]:
    """Describe each alarm rule in force, with its unknown receivers or its lack of data."""
    fine = Counter(
        rules.key_of(alarm.key) for alarm in ledger.alarms if alarm.progress.phase == "ok"
    )
    found = []
    for key, rule in rules.in_force(ledger.through_ms):
        unknown = ", ".join(receiver for receiver in rule.tell if receiver not in ledger.receivers)
        problem = unknown and AlarmSentence.UNKNOWN_RECEIVERS(unknown[:200])
        found.append(
            WatchedRule(
                namespace=key[0],
                service=key[1],
                name=key[2],
                ok=fine[key],
                metric=_metric(rule.when),
                problem=problem or ("" if key in measured else _lack(rule.when)),
                has_gap=skipped_s > _covered_s(rule.when),
            )
        )
    return found


def fine_versions(ledger: AlarmLedger, rules: AlarmRules) -> list[FineVersions]:
    """List the versions that are `ok` under each rule. A rule with too many is left out."""
    found = {
        key: FineVersions(rule=key)
        for key, rule in rules.in_force(ledger.through_ms)
        # A version without error lines has no reading, and is fine.
        if rule.when.on == "version" and rule.when.metric != readings.ERROR_LOGS
    }
    for alarm in ledger.alarms:
        if alarm.progress.phase == "ok" and (key := rules.key_of(alarm.key)) in found:
            found[key].versions.append((alarm.service, alarm.subject))
    kept, room = [], limits.ALARMS_FINE_VERSIONS_MAX
    for versions in sorted(found.values(), key=lambda candidate: len(candidate.versions)):
        room -= max(len(versions.versions), 1)
        if room >= 0:
            kept.append(versions)
    return kept


def _lack(when: AlarmCondition) -> str:
    if when.metric in (readings.STUCK, readings.ERROR_LOGS):
        # No reading means that there is none. A failed query is reported on its own.
        return ""
    if when.name:
        return AlarmSentence.NO_FIGURE(_metric(when))
    if when.metric not in readings.OF_CALLS:
        return AlarmSentence.NO_REPORTER(when.metric)
    least, span = when.of_at_least, span_text(1000 * readings.windows_s(when)[-1])
    return AlarmSentence.FEW_CALLS(least, span) if least > 1 else AlarmSentence.NO_CALLS(span)
