"""Drains an instance: take it out of traffic, wait for its subscribers, then remove it.

This module defines only the order of the steps. The requests themselves come from `Registry`, which
acts as a session, or from `LeaseRegistrar`, which acts as a lease.

Invariants: an instance is removed only after every live subscriber has applied the change; an
instance that was registered under the same id in the meantime is not removed.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from dataclasses import replace
from typing import NamedTuple

from ssgovern.errors import (
    NotOwnerError,
    RevisionConflictError,
)
from ssgovern.model import (
    Instance,
    LogPosition,
)
from ssgovern.sdk.client.admin.subscribers import (
    Delivery,
)
from ssgovern.wire.pb import model_pb2, native_pb2

REMOVALS_MAX = 3
"""How often a drain tries to remove an instance that keeps changing, before it gives up."""


class DrainSteps(NamedTuple):
    """The requests that a drain makes for one instance."""

    update: Callable[[native_pb2.InstanceChange], Awaitable[native_pb2.UpdateResponse]]
    wait: Callable[[LogPosition], Awaitable[Delivery]]
    """Waits until subscribers have applied a position, or time is up."""
    pause: Callable[[Delivery], Awaitable[None]]
    """Allows time for calls in flight, and for the callers that cannot confirm."""
    remove: Callable[[int], Awaitable[native_pb2.DeregisterResponse | None]]
    """Removes the instance if it is still at the given revision; otherwise returns None."""
    read: Callable[[], Awaitable[Instance | None]]
    """Reads the instance from its primary."""


async def drain_instance(
    steps: DrainSteps, *, as_owner: bool, deregister: bool
) -> tuple[Delivery, native_pb2.DeregisterResponse | None]:
    """Drain an instance; return the result of the wait, and any deregister response."""
    if as_owner:
        # An owner changes the status rather than setting the `out_of_service` flag. The flag would
        # survive a new registration, and so would keep the instance out of traffic even after its
        # process has restarted.
        change = native_pb2.InstanceChange(status=model_pb2.STATUS_STOPPING)
    else:
        change = native_pb2.InstanceChange(out_of_service=True)
    updated = await steps.update(change)
    delivery = await steps.wait(LogPosition(updated.epoch, updated.revision))
    delivery = replace(delivery, disabled_for_s=updated.disabled_for_ms / 1000.0)
    if not delivery.complete:
        return delivery, None
    await steps.pause(delivery)
    return delivery, await _remove_unless_replaced(steps, updated.instance) if deregister else None


async def _remove_unless_replaced(
    steps: DrainSteps, drained: model_pb2.Instance
) -> native_pb2.DeregisterResponse | None:
    revision = drained.revision
    for _ in range(REMOVALS_MAX):
        try:
            return await steps.remove(revision)
        except NotOwnerError:
            return None
        except RevisionConflictError:
            current = await steps.read()
        if current is not None:
            if current.registered_at_ms != drained.registered_at_ms or current.available:
                return None
            revision = current.revision
    return None
