"""Honours `?consistent` for the reads that a node answers from its own copy.

Invariant: when `catch_up` returns, the copy has every change that was committed before the call.
"""

from __future__ import annotations

import asyncio

from ssgovern import limits
from ssgovern.errors import UnavailableError
from ssgovern.model import Pattern, ServiceKey
from ssgovern.sdk.client.admin.listing import list_services
from ssgovern.server.api.foreign.port_topics import CachedServices
from ssgovern.server.api.http.backend import Backend
from ssgovern.wire.codec import key_to_wire
from ssgovern.wire.frames import MessageType
from ssgovern.wire.pb import native_pb2, raw_pb2


async def catch_up(backend: Backend, followed: CachedServices) -> None:
    """Wait until a subscription is as new as its primaries. Raises UnavailableError."""
    backend.serving_status.check_not_alone()
    target, timeout_s = followed.target, limits.HTTP_FORWARD_MS / 1000.0
    try:
        async with asyncio.timeout(timeout_s):
            if not isinstance(target, Pattern):
                await _catch_up_service(backend, followed, target)
                return
            session = await backend.cluster_client.session()
            listed = await list_services(session, target.namespace, target.group, "", timeout_s)
            for summary in listed:
                while followed.copy_of(summary.key).revision < summary.revision:
                    await followed.changed()
            unlisted = {copy.key for copy in followed.copies()} - {
                service.key for service in listed
            }
            for key in sorted(unlisted):
                await _catch_up_service(backend, followed, key)
    except TimeoutError:
        raise UnavailableError("this node cannot confirm a consistent read: ask another") from None


async def _catch_up_service(backend: Backend, followed: CachedServices, key: ServiceKey) -> None:
    request = native_pb2.GetRequest(service=key_to_wire(key))
    found = await backend.cluster_client.call(
        MessageType.GET, request, raw_pb2.RawGetResponse, repeatable=True, key=key
    )
    # Nodes disagree on the revision of an empty service.
    while (copy := followed.copy_of(key)).revision < (found.service_revision or found.revision):
        if copy.is_empty and not found.instances:
            return
        await followed.changed()
