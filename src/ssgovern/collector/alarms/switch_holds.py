"""Decides when switches are turned on and off. Pure.

A switch is turned on only at the moment when its alarm starts to fire. If an operator then turns it
off, it stays off.

The switch is turned off once the alarm has been resolved, or has had no data, for the time
`off-after`. Missing data must count, because a switch that stops all calls also stops the readings,
and would otherwise stay on for ever.

A switch that must ignore marked failures follows its alarm as that would be without them.
"""

from __future__ import annotations

from collections.abc import Mapping

from ssgovern.capabilities.telemetry import limits
from ssgovern.capabilities.telemetry.alarms.ledger import (
    EVERY,
    AlarmLedger,
    AlarmProgress,
    SwitchHold,
    TrackedAlarm,
    WatchedRule,
)
from ssgovern.capabilities.telemetry.alarms.readings import IntervalData
from ssgovern.capabilities.telemetry.alarms.wording import AlarmSentence
from ssgovern.collector.alarms.alarm_states import AlarmRules, PlacedSwitch


def _alarm_of(switch: PlacedSwitch, rules: AlarmRules) -> tuple[str, str] | None:
    """Return the alarm that controls a switch, as (service, alarm name); None if there is none.

    The service is `*` if the alarm of any service counts.
    """
    assert switch.rule.auto is not None, "only such switches are listed"
    namespace, name = switch.namespace, switch.rule.auto.alarm
    for service, alarm in ((switch.service, name), name.rpartition("/")[::2]):
        key = rules.key_of((namespace, service, alarm, ""))
        if service and key in rules.alarms:
            is_shared = key[1] == EVERY and rules.alarms[key].when.on == "machine"
            return EVERY if is_shared else service, alarm
    return (EVERY, name) if any(key[::2] == (namespace, name) for key in rules.alarms) else None


def _progress(
    alarm: TrackedAlarm, data: Mapping[str, IntervalData], *, marked: bool | None
) -> AlarmProgress:
    """Return the state of an alarm for the switches whose field `marked` has this value."""
    if marked is None:
        marked = alarm.namespace in data and alarm.service in data[alarm.namespace].marking
    return alarm.progress if marked else alarm.unmarked or alarm.progress


def update_holds(
    ledger: AlarmLedger, rules: AlarmRules, data: Mapping[str, IntervalData], now_ms: int
) -> None:
    """Record in the ledger which switches are being kept on by firing alarms.

    A switch names its alarm in the field `auto` of its rule. If that field has been removed, the
    switch is left as it is.
    """
    firing = {
        (tracked_alarm.namespace, service, tracked_alarm.name, marked)
        for tracked_alarm in ledger.alarms
        for marked in (True, False, None)
        if _progress(tracked_alarm, data, marked=marked).phase in ("firing", "clearing")
        for service in (tracked_alarm.service, EVERY)
    }
    before = {
        (switch_hold.namespace, switch_hold.group, switch_hold.rule_id): switch_hold
        for switch_hold in ledger.holds
    }
    # A hold records that an alarm keeps a switch on. Reserve room for the existing holds: if a new
    # one evicted an old one, the old one's switch would never be turned off.
    ledger.holds, room = [], limits.ALARMS_HOLDS_MAX - len(before)
    for switch in rules.switches:
        namespace, group, service, rule = switch
        assert rule.auto is not None, "only such switches are listed"
        alarm, hold = _alarm_of(switch, rules), before.get((namespace, group, rule.id))
        if alarm is not None and (namespace, *alarm, rule.auto.marked) in firing:
            if room > 0 if hold is None else hold.calm_since_ms:
                room -= hold is None
                hold = SwitchHold(
                    namespace=namespace,
                    group=group,
                    service=service,
                    rule_id=rule.id,
                    alarm=alarm[1],
                )
        elif hold is not None:
            hold.calm_since_ms = hold.calm_since_ms or now_ms
            is_over = now_ms - hold.calm_since_ms >= rule.auto.off_after_s * 1000
            hold.stage = "release" if is_over else "hold"
        if hold is not None:
            ledger.holds.append(hold)


def switches_without_alarm(rules: AlarmRules) -> list[WatchedRule]:
    """List the switches whose field `auto` names an alarm rule that does not exist."""
    return [
        WatchedRule(
            namespace=switch.namespace,
            service=switch.service,
            name=switch.rule.name,
            problem=AlarmSentence.NO_ALARM(switch.rule.auto.alarm),
        )
        for switch in rules.switches
        if switch.rule.auto is not None and _alarm_of(switch, rules) is None
    ]
