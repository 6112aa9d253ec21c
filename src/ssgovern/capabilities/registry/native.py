"""The registry's handlers for the native protocol.

Each registry request has its own message type, and registration responses use a specialized
encoder. There are two reasons: registration is the hot path, and older clients depend on these
types. Other capabilities share one message type (`server.api.native.capabilities`).
"""

from __future__ import annotations

from ssgovern.server.api.native import audit, connection, services

HANDLERS = audit.noting(
    {
        **connection.INSTANCE_HANDLERS,
        **services.HANDLERS,
    }
)
