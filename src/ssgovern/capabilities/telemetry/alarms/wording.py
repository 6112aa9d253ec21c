"""Describes alarms in one line, for messages and the command line. Pure."""

from __future__ import annotations

from ssgovern.capabilities.telemetry.alarms.ledger import EVERY, AlarmEvent, AlarmFacts

_SHARES = ("error-ratio", "refused-ratio", "cpu", "memory", "disk", "load")
_DURATIONS = ("p50", "p95", "p99", "loop-lag", "gc-pause")


def amount_text(metric: str, value: float) -> str:
    """Format a value of a metric in the unit that rules use."""
    if metric in _SHARES:
        return f"{round(value * 100, 2):g}%"
    if metric in _DURATIONS:
        return f"{round(value, 2):g}s" if value >= 1 else f"{value * 1000:.4g}ms"
    return f"{round(value, 2):g}{'/s' if metric == 'rate' else ''}"


def place_text(alarm: AlarmFacts) -> str:
    """Return the service that an alarm is about, followed by its instance or machine, if any."""
    return " on ".join(each for each in (alarm.service, alarm.subject) if each not in ("", EVERY))


def reading_text(alarm: AlarmFacts) -> str:
    """Describe the latest reading and the threshold."""
    if not alarm.metric:
        return ""
    value = "unknown" if alarm.value is None else amount_text(alarm.metric, alarm.value)
    more = f"; scale out by {alarm.scale_out}" if alarm.scale_out else ""
    return f"{alarm.metric} is {value} (fires {alarm.condition}){more}"


def title_text(event: AlarmEvent) -> str:
    """Return an event's title: the change, such as FIRING, and the alarm's name and service."""
    level = f" {event.level}" if event.change == "firing" else ""
    return f"{event.change.upper()}{level}: {event.name}, {event.namespace}/{place_text(event)}"


def summary_text(event: AlarmEvent) -> str:
    """Return an event's summary: its `detail` or else the latest reading.

    If the alarm is firing, the hint from its rule is appended.
    """
    hint = event.hint if event.change == "firing" else ""
    return ". ".join(filter(None, (event.detail or reading_text(event), hint)))
