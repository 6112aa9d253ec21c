"""The state machine of one alarm. Pure: it advances by one interval at a time.

    ok -> pending -> firing <-> clearing -> ok          any phase <-> no-data

A reading covers a window of several intervals, so one spike meets the condition for the length of
the window. Such a reading is *fading*: the window meets the condition, but its newest interval does
not. It counts towards `for` and towards `clear-after`, but never fires or resolves an alarm.

Invariants: an alarm fires only after all readings have met the condition for the time `for`, and is
resolved only after all have failed it or faded for the time `clear-after`; an interval without a
reading neither meets nor fails the condition; an alarm's changes repeat in this order: `firing`, at
most one `no-data`, `resolved`.
"""

from __future__ import annotations

from ssgovern.capabilities.telemetry import limits
from ssgovern.capabilities.telemetry.alarms.ledger import AlarmChange, AlarmProgress

STEP_S = 10


def advance(
    alarm: AlarmProgress,
    is_met: bool | None,
    for_s: float,
    clear_after_s: float,
    *,
    is_fading: bool = False,
    over_s: float = 0.0,
) -> AlarmChange | None:
    """Update an alarm's state with the result of one interval.

    `is_met` says whether the alarm's condition held, and is None if there was no reading. Readings
    may be `over_s` apart. Returns the change that receivers should be told about, if any.
    """
    if is_met is None:
        return _without_reading(alarm, over_s)
    # If readings are sparse, such as one a minute, each reading also counts for the empty intervals
    # since the previous reading.
    spanned_s = STEP_S + alarm.quiet_s if alarm.streak_s else STEP_S
    alarm.streak_s = 0 if is_met == alarm.is_open and not is_fading else alarm.streak_s + spanned_s
    alarm.quiet_s = 0
    change: AlarmChange | None = None
    if not is_fading and alarm.streak_s >= max(STEP_S, clear_after_s if alarm.is_open else for_s):
        change = "firing" if is_met else "resolved"
        alarm.is_open, alarm.streak_s, alarm.has_lost_data = is_met, 0, False
    if alarm.is_open:
        alarm.phase = "firing" if is_met else "clearing"
    else:
        alarm.phase = "pending" if is_met else "ok"
    return change


def _without_reading(alarm: AlarmProgress, over_s: float) -> AlarmChange | None:
    alarm.quiet_s += STEP_S
    if alarm.quiet_s < max(limits.ALARMS_NO_DATA_S, over_s):
        return None
    alarm.phase, alarm.streak_s = "no-data", 0
    if not alarm.is_open or alarm.has_lost_data:
        return None
    alarm.has_lost_data = True
    return "no-data"
