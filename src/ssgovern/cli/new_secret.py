"""Generates a cluster secret."""

from __future__ import annotations

import secrets

_SECRET_BYTES = 32


def new_secret() -> str:
    """Return a cryptographically random secret."""
    return secrets.token_urlsafe(_SECRET_BYTES)
