"""Turns a provider's claims into a user. Pure.

A person is a user whose `password_hash` holds a digest of issuer and subject, so tokens, approvals
and the audit treat both kinds of user alike. Invariant: a sign-on never changes a user with a
password or with another subject, whatever name the provider reports.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Mapping, Sequence
from dataclasses import replace

from ssgovern import limits
from ssgovern.core.controller.access import ANY, SIGNED_ON, AccessState, User
from ssgovern.errors import PermissionDeniedError
from ssgovern.server.service.roles import role_named

Claims = Mapping[str, object]
_GROUPS_SHOWN = 20
_PUBLIC_ISSUERS = re.compile(
    r"https://((accounts\.google|appleid\.apple|(www\.)?facebook|gitlab|jihulab|login\.live|slack"
    r"|login\.salesforce|www\.linkedin)\.com|codeberg\.org"
    # The last tenant holds Microsoft's personal accounts.
    r"|login\.microsoftonline\.com/(common|organizations|consumers|9188040d-[-0-9a-f]+))(/.*)?",
    re.IGNORECASE,
)
"""Well-known providers at which anyone can open an account."""


def open_to_everyone(issuer: str, roles: Sequence[tuple[str, str]]) -> str:
    """Return a warning if `sso.roles` gives a role to every account of a public provider."""
    given = [role for role, group in roles if group == ANY]
    if not (given and _PUBLIC_ISSUERS.fullmatch(issuer)):
        return ""
    return (
        f"sso.roles has {given[0]}=*, and anyone can open an account at {issuer}: unless the"
        " provider limits this client to your organization, everyone gets that role. Name a group"
        " instead"
    )


def groups_in(claims: Claims, claim: str) -> list[str] | None:
    """Return the groups in a claim, whose name may be a dotted path; None if it is missing."""
    found = claims.get(claim)
    if found is None:
        found = claims
        for part in claim.split("."):
            found = found.get(part) if isinstance(found, Mapping) else None
    if isinstance(found, str):
        return [found]
    if isinstance(found, Mapping):
        return [name for name, value in found.items() if value]
    return [value for value in found if isinstance(value, str)] if isinstance(found, list) else None


def name_in(claims: Claims, claim: str) -> str:
    """Return the name for a new user; empty if the claims have none."""
    values = [
        claims.get(claim_name)
        for claim_name in ([claim] if claim else ["preferred_username", "email"])
    ]
    name = next((value for value in values if isinstance(value, str) and value), "")
    allowed = "".join(char if char.isalnum() or char in "-_.@" else "_" for char in name)
    return allowed.encode()[: limits.ACCESS_NAME_BYTES_MAX].decode(errors="ignore")


def user_for(
    state: AccessState,
    claims: Claims,
    name: str,
    groups: Sequence[str],
    roles_by_group: Sequence[tuple[str, str]],
) -> User:
    """Return a person's user, perhaps without roles. Raises PermissionDeniedError."""
    subject = f"{claims['iss']} {claims['sub']}".encode(errors="replace")
    mark = SIGNED_ON + hashlib.sha256(subject).hexdigest()
    # The first name stays, or a disabled person could return by changing it at the provider.
    known = next((user for user in state.users.values() if user.password_hash == mark), None)
    if known is not None and known.disabled:
        raise PermissionDeniedError(f"user {known.name} is disabled")
    if known is None and not name:
        raise PermissionDeniedError(
            "the provider sent no name: an admin must set sso.name_claim or sso.scopes"
        )
    if known is None and name in state.users:
        raise PermissionDeniedError(
            f"the name {name} belongs to another user: an admin must remove that one first"
        )
    given = {role for role, group in roles_by_group if group == ANY or group in groups}
    # A misspelt or removed role must not keep the person from gaining or losing the other roles.
    roles = {role for role in given if role_named(state, role)}
    return replace(known or User(name, mark), roles=tuple(sorted(roles)))


def without_role(name: str, groups: Sequence[str] | None, claim: str) -> PermissionDeniedError:
    """Return the error for a person whose groups give no role."""
    if groups is None:
        why = (
            f"the provider sent no claim {claim!r}: either {name} is in no group, or an admin must"
            " add it to the ID token, or set sso.groups_claim or sso.scopes"
        )
    else:
        shown = "; ".join(groups[:_GROUPS_SHOWN]) or "none as text"
        why = f"sso.roles gives no existing role to the groups that the provider sent ({shown})"
    return PermissionDeniedError(f"{name} has no role, because {why}")
