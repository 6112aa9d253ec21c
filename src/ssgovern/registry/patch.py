"""Changing single fields of a registered instance. Pure."""

from __future__ import annotations

from ssgovern import limits
from ssgovern.errors import LimitExceededError, SsGovernError
from ssgovern.wire.pb import model_pb2, native_pb2


def patch_instance(
    instance: model_pb2.Instance, change: native_pb2.InstanceChange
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
    if len(metadata) > limits.METADATA_PAIRS_MAX:
        return LimitExceededError(
            f"{len(metadata)} metadata pairs: at most {limits.METADATA_PAIRS_MAX} are allowed",
            field="metadata",
            limit=limits.METADATA_PAIRS_MAX,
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
    if change.metadata_set and instance.ByteSize() > limits.INSTANCE_BYTES_MAX:
        return LimitExceededError(
            f"the instance would be longer than {limits.INSTANCE_BYTES_MAX} bytes",
            field="instance",
            limit=limits.INSTANCE_BYTES_MAX,
        )
    return None
