"""Converts the trace ids of SkyWalking's agents, which are free text, to those that are stored.

Pure. Collectors convert the ids that arrive, and nodes convert the ids that users search for.
Invariant: the conversion never changes, or stored traces could no longer be found.
"""

from __future__ import annotations

import hashlib
import re

PRINTED_ID = r"(?:TID: ?)?(?:[0-9a-fA-F]{32}(?:\.[0-9]{1,20}\.[0-9]{1,20})?|[0-9a-fA-F]{16})"
"""A trace id as applications print it: OpenTelemetry's, or that of one of SkyWalking's agents."""
ID_FORMS = "16 or 32 hexadecimal digits, or the form that SkyWalking's agent prints"

_is_hexadecimal = re.compile("[0-9a-f]{32}").fullmatch


def stored_id(agents_id: str) -> bytes:
    """Return the 16 bytes for an agent's trace id. Ids of 32 digits and UUIDs keep their digits."""
    text = agents_id.lower()
    if _is_hexadecimal(digits := text.replace("-", "")):
        return bytes.fromhex(digits)
    return hashlib.sha256(text.encode()).digest()[:16]


def searched_id(printed: str) -> str:
    """Return the hexadecimal digits for a text that matches `PRINTED_ID`."""
    text = printed.rpartition(":")[2].strip()
    return stored_id(text).hex() if "." in text else text
