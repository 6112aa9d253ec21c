"""A client's identity across reconnects.

A session's id is the hash of its secret, so any node can verify ownership without stored state, and
ids are safe to display.
"""

from __future__ import annotations

import hashlib
import hmac
from typing import NewType

SessionId = NewType("SessionId", bytes)

SESSION_ID_BYTES = 16
SESSION_SECRET_BYTES = 16


def session_id_of(secret: bytes) -> SessionId:
    """Return the id of the session that holds `secret`."""
    return SessionId(hashlib.sha256(b"ss-govern session\0" + secret).digest()[:SESSION_ID_BYTES])


def session_secret_matches(session_id: bytes, secret: bytes) -> bool:
    """Check in constant time whether `secret` belongs to the session."""
    return hmac.compare_digest(session_id, session_id_of(secret))
