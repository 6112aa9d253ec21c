"""Compares a new version with an existing one, and builds the conflict errors. Pure."""

from __future__ import annotations

from ssgovern.errors import RevisionConflictError
from ssgovern.model import ServiceKey
from ssgovern.model.topics import SCHEMA
from ssgovern.wire.pb import configuration_pb2 as pb


def is_unchanged(new: pb.ConfigVersion, present: pb.ConfigVersion) -> bool:
    """Whether publishing `new` would change nothing for readers."""
    if new.deleted or new.HasField("audience") != present.HasField("audience"):
        return False
    if new.audience != present.audience:
        return False
    if new.restores:
        return new.restores == present.restores
    return (
        new.checksum == present.checksum
        and new.type == present.type
        and new.secret == present.secret
        and new.description == present.description
        and dict(new.labels) == dict(present.labels)
    )


def counterpart_conflict(name: str, version: int) -> RevisionConflictError:
    """Return the error for a publish that must be repeated because its validation is outdated.

    Publishing an item validates it against its schema, and publishing a schema validates its item.
    The result is outdated if the other of the two has changed in the meantime.
    """
    other = "the item that it describes" if name.endswith(SCHEMA) else "its schema"
    return RevisionConflictError(
        f"{name}: {other} changed during validation: publish again", version=version
    )


def is_same_proposal(new: pb.ConfigVersion, existing: pb.ConfigVersion) -> bool:
    """Whether two proposals would have the same effect."""
    if new.deleted or existing.deleted:
        return new.deleted and existing.deleted
    return is_unchanged(new, existing)


def proposal_conflict(item: ServiceKey, number: int) -> RevisionConflictError:
    """Return the error for an edit that would discard its author's pending proposal."""
    withdraw = (
        f"ss-govern config refuse {item.service} {number} -n {item.namespace} -g {item.group}"
    )
    return RevisionConflictError(
        f"this change would discard your pending proposal {number} for {item.service}: have that "
        f"approved first, publish a text with both changes, or withdraw it with `{withdraw}`",
        proposal=number,
        command=withdraw,
    )


def version_conflict(
    name: str, if_version: int, present: pb.ConfigVersion | None
) -> RevisionConflictError:
    """Return the error for an `if_version` that is not the newest version."""
    existing = "there is none" if present is None else f"it is at version {present.version}"
    if present is not None and present.HasField("audience"):
        existing = f"version {present.version} is on trial"
    expected = f"version {if_version}" if if_version else "none"
    return RevisionConflictError(
        f"{name}: {expected} was expected, {existing}: read it and publish again",
        version=0 if present is None else present.version,
    )
