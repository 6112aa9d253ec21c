"""The errors of log entries that change nothing. Pure: they depend on the state alone."""

from __future__ import annotations

from ssgovern.errors import (
    LimitExceededError,
    NotOwnerError,
    RevisionConflictError,
    SsGovernError,
)
from ssgovern.model import Outcome
from ssgovern.registry.entries import StoredInstance, revision_in
from ssgovern.wire.pb import native_pb2


def refused_by_limit(what: str, most: int) -> Outcome:
    """Return the outcome of an entry that would go beyond a limit."""
    return Outcome(error=LimitExceededError(f"at most {most} {what} are allowed", limit=most))


def refusal(
    entry: StoredInstance, mine: StoredInstance | None, *, any_owner: bool, if_revision: int
) -> Outcome | None:
    """Return why an instance may not be changed; `mine`: as whoever asks registered it."""
    if not any_owner and mine is None:
        return Outcome(
            error=NotOwnerError(
                f"instance {entry.id!r} was registered by another session; "
                "say any_owner to change it all the same",
                instance_id=entry.id,
            )
        )
    # An owner may name what it was told of its own registration, too.
    if if_revision and (mine is None or revision_in(mine) != if_revision):
        error = other_revision(entry, if_revision)
        if error is not None:
            return Outcome(error=error)
    return None


def unmet(
    condition: native_pb2.Condition, instance_id: str, there: StoredInstance | None, *, joins: bool
) -> SsGovernError | None:
    """Return why the condition of a registration does not hold."""
    if condition.none:
        if there is None or (joins and condition.or_joins):
            return None
        revision = revision_in(there)
        return RevisionConflictError(f"there is an instance {instance_id!r}", revision=revision)
    if there is None:
        return RevisionConflictError(f"there is no instance {instance_id!r}", revision=0)
    return other_revision(there, condition.revision) if condition.revision else None


def other_revision(entry: StoredInstance, wanted: int) -> SsGovernError | None:
    """Return why an instance is not what a request takes it for."""
    revision = revision_in(entry)
    if revision == wanted:
        return None
    return RevisionConflictError(
        f"instance {entry.id!r} is at revision {revision}, not {wanted}", revision=revision
    )
