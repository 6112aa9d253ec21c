"""Enforces the size limits of instances and services before a write reaches the log.

Pure. Invariant: an existing instance can be re-registered or changed as long as it does not grow,
even in a service that is already over the limit.
"""

from __future__ import annotations

from ssgovern import limits
from ssgovern.core.registry.entries import own_document, owned_by
from ssgovern.core.registry.state import ShardState
from ssgovern.errors import LimitExceededError
from ssgovern.model import ServiceKey
from ssgovern.wire.pb import native_pb2
from ssgovern.wire.records import InstanceToRegister


def check_instance_size(size_bytes: int, bytes_max: int) -> None:
    """Raise LimitExceededError if an instance, or a change to one, exceeds the node's setting."""
    if size_bytes > bytes_max:
        raise LimitExceededError(
            f"the instance has {size_bytes} bytes, and at most {bytes_max} are allowed: shorten "
            "its metadata, or raise limits.instance_bytes_max on every node",
            field="instance",
            limit=bytes_max,
        )


def check_registered(state: ShardState, record: InstanceToRegister) -> None:
    """Raise LimitExceededError if a registration would put its service over the size limit.

    Even at the limit, an existing instance may gain a second owner, because a restarted process may
    register before its old session expires.
    """
    service = state.services.get(record.key)
    added_bytes = len(record.instance)
    if service is None or service.size_bytes + added_bytes <= limits.SERVICE_BYTES_MAX:
        return
    existing = service.instances.get(record.instance_id)
    if existing is not None:
        owners = service.owners_of(existing)
        is_one_more = owned_by(record.session_id, owners) is None
        if added_bytes <= len(existing.encoded) and not (is_one_more and len(owners) > 1):
            return
    raise _too_long(record.key, service.size_bytes)


def check_changed(
    state: ShardState, key: ServiceKey, instance_id: str, change: native_pb2.InstanceChange
) -> None:
    """Raise LimitExceededError if there is no room for the metadata that a change adds."""
    service = state.services.get(key)
    if (
        service is None
        or not change.metadata_set
        or service.size_bytes + change.ByteSize() <= limits.SERVICE_BYTES_MAX
    ):
        return
    existing = service.instances.get(instance_id)
    before = {} if existing is None else own_document(existing).metadata
    if any(
        len(value.encode()) > len(before.get(name, "").encode())
        for name, value in change.metadata_set.items()
    ):
        raise _too_long(key, service.size_bytes)


def _too_long(key: ServiceKey, size_bytes: int) -> LimitExceededError:
    most = limits.SERVICE_BYTES_MAX
    return LimitExceededError(
        f"the instances of {key} have {size_bytes} bytes, and the limit per service is {most}: "
        "shorten their metadata, remove some, or split the service",
        field="instance",
        limit=most,
    )
