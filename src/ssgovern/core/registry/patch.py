"""Changing single fields of a registered instance. Pure."""

from __future__ import annotations

from typing import NamedTuple

from ssgovern import limits
from ssgovern.errors import LimitExceededError, SsGovernError
from ssgovern.wire.pb import model_pb2, native_pb2
from ssgovern.wire.records import APPLY_VERSION_WITH_LARGE_INSTANCES


class UpdateLimits(NamedTuple):
    """How large an update may make an instance."""

    pairs_max: int
    bytes_max: int


def update_limits(apply_version: int) -> UpdateLimits:
    """Return the limits for a log entry. Older entries keep the outcome that they always had."""
    if apply_version >= APPLY_VERSION_WITH_LARGE_INSTANCES:
        return UpdateLimits(limits.METADATA_PAIRS_MAX, limits.INSTANCE_BYTES_MAX)
    return UpdateLimits(64, 16 << 10)


def patch_instance(
    instance: model_pb2.Instance, change: native_pb2.InstanceChange, allowed: UpdateLimits
) -> SsGovernError | None:
    """Apply a change to `instance` in place, or return an error.

    The values were validated when the request arrived; the checks here depend on the instance's
    current content.
    """
    metadata = instance.metadata
    if change.metadata_clear:
        metadata.clear()
    for key in change.metadata_remove:
        metadata.pop(key, None)
    metadata.update(change.metadata_set)
    if len(metadata) > allowed.pairs_max:
        return LimitExceededError(
            f"{len(metadata)} metadata pairs: at most {allowed.pairs_max} are allowed",
            field="metadata",
            limit=allowed.pairs_max,
        )
    if change.HasField("weight"):
        instance.weight = change.weight
    if change.HasField("status"):
        instance.status = change.status
    if change.HasField("out_of_service"):
        instance.out_of_service = change.out_of_service
    # Check the size only if the change sets metadata. The fields that the node adds can push an
    # instance over the limit, and it must still be possible to change the weight or status of such
    # an instance.
    if change.metadata_set and instance.ByteSize() > allowed.bytes_max:
        return LimitExceededError(
            f"the instance would be longer than {allowed.bytes_max} bytes",
            field="instance",
            limit=allowed.bytes_max,
        )
    return None
