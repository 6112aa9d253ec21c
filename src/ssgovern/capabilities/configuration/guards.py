"""The guards of the operations on configuration items, and so on traffic rules."""

from __future__ import annotations

from ssgovern.model import ServiceKey
from ssgovern.server.service.audit import READ_SECRET
from ssgovern.server.service.guards import Actor, Guard, Permit
from ssgovern.wire.pb import configuration_pb2 as pb

PUBLISH, DELETE, RELEASE = (
    Guard(f"config.{verb}", "config-publish") for verb in ("publish", "delete", "release")
)
APPROVE = Guard("config.approve", "config-approve")
REFUSE = Guard("config.refuse", APPROVE.right, PUBLISH.right)
PURGE, ROTATE_KEY = Guard("config.purge", "admin"), Guard("config.rotate_key", "admin")
NAME_NAMESPACE = Guard(PUBLISH.operation, "admin")
"""Every change of an item that names a namespace also passes this guard."""
REVEAL = Guard(READ_SECRET, "config-read-secret")


def of_version(version: pb.ConfigVersion) -> Guard:
    """Return the guard for publishing a version."""
    return DELETE if version.deleted else PUBLISH


def on_published(permit: Permit, response: pb.PublishConfigResponse) -> None:
    """Tell a change from a repetition, and from a proposal."""
    permit.has_effect = not response.unchanged
    if not response.version.version:
        permit.operation = "config.propose"


def admit_decision(actor: Actor, key: ServiceKey, *, approve: bool, is_own: bool) -> Permit:
    """Begin a decision. An author who may still read the item can withdraw its proposal."""
    if approve or not is_own:
        return (APPROVE if approve else REFUSE).admit(actor, key)
    held = (right for right in (REFUSE.right, "config-read") if actor.allows(right, key))
    return REFUSE.admit(actor, key, right=next(held, REFUSE.other_right))
