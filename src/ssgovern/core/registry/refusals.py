"""Errors for log entries that are rejected when applied. Pure: they depend only on the state."""

from __future__ import annotations

from ssgovern.core.registry.entries import StoredInstance, revision_in
from ssgovern.errors import (
    LimitExceededError,
    NotOwnerError,
    RevisionConflictError,
    SsGovernError,
)
from ssgovern.model import Outcome
from ssgovern.wire.pb import native_pb2


def refused_by_limit(what: str, most: int) -> Outcome:
    """Return the outcome of an entry that would go beyond a limit."""
    return Outcome(error=LimitExceededError(f"at most {most} {what} are allowed", limit=most))


def refusal(
    entry: StoredInstance, mine: StoredInstance | None, *, any_owner: bool, if_revision: int
) -> Outcome | None:
    """Return an error outcome if the ownership or revision check fails, else None.

    `mine` is the requester's own registration of the instance, if it has one.
    """
    if not any_owner and mine is None:
        return Outcome(
            error=NotOwnerError(
                f"instance {entry.id!r} was registered by another session; set any_owner to change"
                " it anyway",
                instance_id=entry.id,
            )
        )
    # An instance with several owners has one registration per owner. `if_revision` may match either
    # the registration that readers see (`entry`) or the requester's own (`mine`).
    if if_revision and (mine is None or revision_in(mine) != if_revision):
        error = other_revision(entry, if_revision)
        if error is not None:
            return Outcome(error=error)
    return None


def unmet(
    condition: native_pb2.Condition,
    instance_id: str,
    existing: StoredInstance | None,
    *,
    joins: bool,
) -> SsGovernError | None:
    """Return an error if a registration's condition does not hold."""
    if condition.none:
        if existing is None or (joins and condition.or_joins):
            return None
        revision = revision_in(existing)
        return RevisionConflictError(f"instance {instance_id!r} already exists", revision=revision)
    if existing is None:
        return RevisionConflictError(f"there is no instance {instance_id!r}", revision=0)
    return other_revision(existing, condition.revision) if condition.revision else None


def other_revision(entry: StoredInstance, wanted: int) -> SsGovernError | None:
    """Return an error if the instance is not at the expected revision."""
    revision = revision_in(entry)
    if revision == wanted:
        return None
    return RevisionConflictError(
        f"instance {entry.id!r} is at revision {revision}, not {wanted}", revision=revision
    )
