"""The registry's handlers for the native protocol.

Each request has its own message type, and registration responses use a specialized encoder: this is
the hot path, and older clients depend on these types. Other capabilities share one message type
(`api.native.capabilities`).
"""

from __future__ import annotations

from ssgovern.api.native import audit, changes, connection, leases, namespaces, questions

HANDLERS = audit.noting(
    {
        **connection.OF_INSTANCES,
        **questions.OF_SERVICES,
        **leases.HANDLERS,
        **namespaces.HANDLERS,
        **changes.HANDLERS,
    }
)
