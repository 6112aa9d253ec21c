"""How the results of an instance's checks decide its health. Pure.

An instance is `unhealthy` if its last owner is gone or one of its checks is critical. If a critical
check is the only cause, `failing` is set as well. A check's headers, body and origin are stored
outside the instance, in its *definitions*, so that subscribers never receive them.
"""

from __future__ import annotations

from ssgovern.wire.codec import encode
from ssgovern.wire.pb import model_pb2


def has_lost_owner(instance: model_pb2.Instance) -> bool:
    """Whether a persistent instance has outlived its last owner."""
    return instance.unhealthy and not instance.failing


def split_definitions(document: model_pb2.Instance) -> bytes:
    """Remove the private fields from an instance's checks, so that subscribers do not see them.

    Return the encoded definitions of the checks, which include the private fields.
    """
    definitions = model_pb2.Instance(checks=document.checks)
    for check in definitions.checks:
        for name in ("state", "output", "revision"):
            check.ClearField(name)
    for check in document.checks:
        for name in ("headers", "body", "origin"):
            check.ClearField(name)
    return encode(definitions)


def full_checks(encoded: bytes, definitions: bytes) -> list[model_pb2.Check]:
    """Return the checks of a stored instance with both their results and their private fields."""
    checks = list(model_pb2.Instance.FromString(definitions).checks)
    for check, shown in zip(checks, model_pb2.Instance.FromString(encoded).checks, strict=True):
        check.state, check.output, check.revision = shown.state, shown.output, shown.revision
    return checks


def carry_results(
    document: model_pb2.Instance,
    definitions: bytes,
    before: model_pb2.Instance,
    definitions_before: bytes,
    revision: int,
) -> None:
    """Carry the results of health checks over from `before`, the instance's previous version.

    A check inherits the result of the earlier check with the same id and kind. It also keeps that
    check's revision if its definition is unchanged. Otherwise it gets `revision`.
    """
    old = model_pb2.Instance.FromString(definitions_before).checks
    earlier = {
        old_check.id: (old_check, shown)
        for old_check, shown in zip(old, before.checks, strict=False)
    }
    new = model_pb2.Instance.FromString(definitions).checks
    for definition, check in zip(new, document.checks, strict=True):
        check.revision = revision
        if check.id in earlier:
            was, shown = earlier[check.id]
            if was.kind == check.kind:
                check.state, check.output = shown.state, shown.output
            if was == definition:
                check.revision = shown.revision


def settle_health(document: model_pb2.Instance, before: model_pb2.Instance, time_ms: int) -> None:
    """Set an instance's health from its checks. `before` is the instance's previous version."""
    if has_lost_owner(document):
        return
    failing = any(check.state == model_pb2.CHECK_STATE_CRITICAL for check in document.checks)
    since_ms = before.unhealthy_since_ms if before.unhealthy and before.failing else time_ms
    document.unhealthy = document.failing = failing
    document.unhealthy_since_ms = since_ms if failing else 0


def without_checks(document: model_pb2.Instance) -> model_pb2.Instance:
    """Remove an instance's checks and their effect on its health, and return the instance.

    The instance must still have an owner.
    """
    for name in ("checks", "unhealthy", "failing", "unhealthy_since_ms"):
        document.ClearField(name)
    return document
