"""The guards of the operations on users, tokens and roles. No password or hash is audited."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from ssgovern.core.controller.access import ADMIN, EMPTY_ACCESS, Grant, User
from ssgovern.errors import InvalidArgumentError
from ssgovern.model.namespaces import REVIEWER_ACTIONS, role_name
from ssgovern.server.service.access import TOKEN_PREFIX
from ssgovern.server.service.audit import Changed
from ssgovern.server.service.guards import Actor, Guard, Permit
from ssgovern.wire.pb import access_pb2, native_pb2

NEW_PASSWORD: Changed = "password", "", "a new one"
LOG_OUT = "access.log_out"


SET_USER, REMOVE_USER, SET_ROLE, REMOVE_ROLE, CREATE_TOKEN, REVOKE_TOKEN, BACK_UP = (
    Guard(f"access.{verb}", ADMIN)
    for verb in (
        *("set_user", "remove_user", "set_role", "remove_role"),
        *("create_token", "revoke_token", "back_up_access"),
    )
)


def admit_to_access(actor: Actor, request: native_pb2.AccessRequest) -> Permit:
    """Begin a change. Once a token is made, its `subject` is the response's sentence."""
    before = EMPTY_ACCESS if actor.access is None else actor.access.state
    changes: list[Changed] = []
    match request.WhichOneof("command"):
        case "user":
            guard, name = SET_USER, request.user.name
            changes = _of_user(request.user, before.users.get(name, User(name)))
        case "role":
            guard, name = SET_ROLE, request.role.name
            old = before.roles[name].grants if name in before.roles else ()
            changes = [("grants", grants_text(old), grants_text(request.role.grants))]
            if (namespace := _switched(name, request.role.grants)) and not _switched(name, old):
                changes.append(("approval", "", namespace))
        case "token":
            guard, name, token = CREATE_TOKEN, request.token.id, request.token
            given = {"roles": ", ".join(token.roles), "note": token.note, "owner": token.owner}
            changes = [(field, "", value) for field, value in given.items() if value]
        case "remove_user":
            guard, name = REMOVE_USER, request.remove_user
        case "remove_role":
            guard, name = REMOVE_ROLE, request.remove_role
            if name in before.roles and (namespace := _switched(name, before.roles[name].grants)):
                changes = [("approval", namespace, "")]
        case "revoke_token":
            if request.revoke_token.startswith(f"{TOKEN_PREFIX}_"):
                # Of a whole token, neither the response nor the audit log may show the secret.
                request.revoke_token = request.revoke_token.split("_")[1]
            guard, name = REVOKE_TOKEN, request.revoke_token
        case "log_out" if actor.access is not None:
            # Anybody may end their own login. As a revocation, an older controller knows it too.
            request.revoke_token = actor.access.login_token_of(actor.principal)
            return Permit(actor, LOG_OUT, request.revoke_token)
        case _:
            raise InvalidArgumentError("unknown command", field="command")
    permit = guard.admit(actor, None, name)
    permit.changes = changes
    return permit


def grants_text(grants: Iterable[Grant | access_pb2.AccessGrant]) -> str:
    """Return grants as `--grant` spells them."""
    return "; ".join(
        f"{grant.namespace} {grant.service} {','.join(grant.actions)}" for grant in grants
    )


def _switched(role: str, grants: Sequence[Grant | access_pb2.AccessGrant]) -> str:
    """Return the namespace whose switch for approval this role is, if any."""
    if len(grants) != 1 or role != role_name(grants[0].namespace, "reviewer"):
        return ""
    is_switch = grants[0].service == "*" and {*grants[0].actions} == {*REVIEWER_ACTIONS}
    return grants[0].namespace if is_switch else ""


def _of_user(change: native_pb2.AccessUserChange, user: User) -> list[Changed]:
    found: list[Changed] = []
    if change.convert and user.is_imported:
        found.append(("imported", "true", "false"))
    if change.set_roles:
        found.append(("roles", ", ".join(user.roles), ", ".join(change.roles)))
    if change.HasField("disabled"):
        found.append(("disabled", str(user.disabled).lower(), str(change.disabled).lower()))
    if change.HasField("password"):
        found.append(NEW_PASSWORD if change.password else ("password", "", "none"))
    elif change.password_hash not in ("", user.password_hash):
        found.append(("password", "", "imported from Nacos"))
    return found
