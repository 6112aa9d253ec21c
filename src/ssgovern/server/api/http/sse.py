"""Encodes server-sent events (HTML standard, 9.2)."""

from __future__ import annotations

import json

from ssgovern.errors import SsGovernError

_RETRY_MS = 2_000


def event_bytes(name: str, payload: dict[str, object], position: str = "") -> bytes:
    """Encode an event. Compact JSON has no line breaks, so one data line suffices."""
    head = f"event: {name}\n" + (f"id: {position}\n" if position else "")
    return (
        f"{head}data: {json.dumps(payload, ensure_ascii=False, separators=(',', ':'))}\n\n".encode()
    )


def failure(error: SsGovernError) -> bytes:
    """Encode the error that ends a stream, as both an `error` and a `failure` event.

    Browsers also fire `error` for a lost connection, so pages listen for `failure`. Other clients
    read `error`.
    """
    payload: dict[str, object] = {"detail": error.message, "code": int(error.code)}
    return event_bytes("error", payload) + event_bytes("failure", payload)


def not_now(error: SsGovernError) -> bytes:
    """Return a complete event stream that holds only a retry delay and an error.

    It is sent with status 200, because after any other status a browser's EventSource stops
    reconnecting.
    """
    return f"retry: {_RETRY_MS}\n".encode() + failure(error)
