"""Keeps an instance registered between a worker that exits and the worker that replaces it.

The exiting worker adds a lease as a further owner of the instance. The next worker ends that lease
once it has registered, and so does any drain. Nothing renews the lease, so it expires if no worker
follows.
"""

from __future__ import annotations

import hashlib
from contextlib import suppress

from ssgovern.errors import NotOwnerError
from ssgovern.model.session import SESSION_SECRET_BYTES
from ssgovern.sdk.client.registrations.owned_instances import registration
from ssgovern.sdk.client.registrations.registrar import LeaseGrant
from ssgovern.sdk.client.registrations.registration import Registration
from ssgovern.sdk.client.registry import Registry
from ssgovern.wire.codec import error_from_message, key_to_wire
from ssgovern.wire.frames import MessageType
from ssgovern.wire.pb import native_pb2

HANDOVER_MS = 30_000
"""The time that the next worker has to load its application; gunicorn's default time-out."""
_REQUEST_S = 2.0


async def begin_handover(registry: Registry, held: Registration) -> None:
    """Keep the instance registered for `HANDOVER_MS` after its session. Raises SsGovernError."""
    request = native_pb2.RegisterRequest(
        registrations=[registration(held.key, held.instance)], lease=_lease(held)
    )
    response = await registry._session.call(
        MessageType.REGISTER,
        request,
        native_pb2.RegisterResponse,
        registry._deadline(_REQUEST_S),
        repeatable=True,
        key=held.key,
    )
    for result in response.results:
        if result.HasField("error"):
            raise error_from_message(result.error)


async def end_handover(registry: Registry, held: Registration) -> None:
    """End the lease that an earlier worker left, if there is one. Raises SsGovernError."""
    request = native_pb2.DeregisterRequest(
        service=key_to_wire(held.key), instance_id=held.instance.id, lease=_lease(held)
    )
    with suppress(NotOwnerError):
        await registry._session.call(
            MessageType.DEREGISTER,
            request,
            native_pb2.DeregisterResponse,
            registry._deadline(_REQUEST_S),
            repeatable=True,
            key=held.key,
        )


def _lease(held: Registration) -> native_pb2.Lease:
    # Workers share no memory, so each derives the secret. It need not be private: a client that may
    # write this service can replace the instance anyway.
    name = "\0".join(["handover", *held.key, held.instance.id])
    secret = hashlib.sha256(name.encode()).digest()[:SESSION_SECRET_BYTES]
    return LeaseGrant(secret, HANDOVER_MS).to_wire()
