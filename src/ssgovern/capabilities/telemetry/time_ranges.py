"""Parses the `since` and `until` of a query. The commands use it too, so it needs no pydantic."""

from __future__ import annotations

import re
from datetime import UTC, datetime

from ssgovern.errors import InvalidArgumentError

TIME_FORMS = "a time ago (90s, 15m, 24h, 7d), RFC 3339, or seconds or milliseconds since 1970"
TIME_MS_MAX = 10**13

_AGO = re.compile(r"(?:now)?-?([0-9]{1,7}) ?([smhdw])")
_UNIT_S = {"s": 1, "m": 60, "h": 3_600, "d": 86_400, "w": 604_800}


def range_ms(since: str, until: str, now_ms: int) -> tuple[int, int]:
    """Return the start and the exclusive end of a range. Raises InvalidArgumentError."""
    until_ms = _time_ms("until", until, now_ms) if until else now_ms + 1
    since_ms = _time_ms("since", since, now_ms) if since else 0
    if since_ms >= until_ms:
        raise InvalidArgumentError("since must be earlier than until", field="since")
    return since_ms, until_ms


def _time_ms(field: str, text: str, now_ms: int) -> int:
    text = text.strip()
    if text.lower() == "now":
        return now_ms
    if ago := _AGO.fullmatch(text.lower()):
        return max(0, now_ms - int(ago[1]) * _UNIT_S[ago[2]] * 1000)
    try:
        if text.isdigit():
            found = int(text) * (1000 if len(text) <= 10 else 1)
        else:
            # An unescaped `+` before the offset arrives as a space.
            when = datetime.fromisoformat(re.sub(r"(:\d\d[.\d]*) (?=\d)", r"\1+", text.upper()))
            found = int(when.replace(tzinfo=when.tzinfo or UTC).timestamp() * 1000)
    except ValueError, OverflowError:
        found = -1
    if not 0 <= found < TIME_MS_MAX:
        raise InvalidArgumentError(f"{field} is not understood: give {TIME_FORMS}", field=field)
    return found
