"""Describes a change of users, tokens or roles for the audit log, without passwords or hashes."""

from __future__ import annotations

from collections.abc import Iterable
from typing import NamedTuple

from ssgovern.core.controller.access import AccessState, Grant, User
from ssgovern.server.service.audit import Changed
from ssgovern.wire.pb import access_pb2, native_pb2

NEW_PASSWORD: Changed = "password", "", "a new one"


class AuditedChange(NamedTuple):
    """What a request asks for."""

    action: str
    target: str
    changes: list[Changed]


def audited(request: native_pb2.AccessRequest, before: AccessState) -> AuditedChange:
    """Describe a request that has not been applied yet."""
    kind = request.WhichOneof("command")
    match kind:
        case "user":
            name = request.user.name
            user = before.users.get(name, User(name))
            return AuditedChange("set_user", name, _of_user(request.user, user))
        case "role":
            role = before.roles.get(request.role.name)
            old, new = grants_text(role.grants if role else ()), grants_text(request.role.grants)
            return AuditedChange("set_role", request.role.name, [("grants", old, new)])
        case "remove_user" | "remove_role" | "revoke_token":
            return AuditedChange(kind, str(getattr(request, kind)), [])
        case "token":
            token = request.token
            given = {"roles": ", ".join(token.roles), "note": token.note, "owner": token.owner}
            changes = [(name, "", value) for name, value in given.items() if value]
            return AuditedChange("create_token", token.id, changes)
        case _:
            return AuditedChange("access", "", [])


def grants_text(grants: Iterable[Grant | access_pb2.AccessGrant]) -> str:
    """Return grants as `--grant` spells them."""
    return "; ".join(f"{each.namespace} {each.service} {','.join(each.actions)}" for each in grants)


def _of_user(change: native_pb2.AccessUserChange, user: User) -> list[Changed]:
    found: list[Changed] = []
    if change.set_roles:
        found.append(("roles", ", ".join(user.roles), ", ".join(change.roles)))
    if change.HasField("disabled"):
        found.append(("disabled", str(user.disabled).lower(), str(change.disabled).lower()))
    if change.HasField("password"):
        found.append(NEW_PASSWORD if change.password else ("password", "", "none"))
    elif change.password_hash not in ("", user.password_hash):
        found.append(("password", "", "imported from Nacos"))
    return found
