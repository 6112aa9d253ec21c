"""Reads the `Retry-After` header (RFC 9110, section 10.2.3). Pure."""

from __future__ import annotations

import re
from email.utils import mktime_tz, parsedate_tz

_CHARS_MAX = 64
# Some APIs send fractions of a second, which the RFC does not allow.
_is_seconds = re.compile(r"[0-9]+(?:\.[0-9]+)?").fullmatch


def retry_after_s(header: str, wall_s: float) -> float:
    """Return the seconds that the header asks to wait; 0 if it is neither seconds nor a date."""
    header = header.strip()
    if len(header) > _CHARS_MAX:
        return 0.0
    if _is_seconds(header):
        return float(header)
    date = parsedate_tz(header)
    try:
        return 0.0 if date is None else max(0.0, mktime_tz(date) - wall_s)
    except ValueError, OverflowError:
        return 0.0
