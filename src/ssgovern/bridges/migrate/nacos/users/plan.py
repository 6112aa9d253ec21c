"""Decides what an import of Nacos's users would store, and names what it cannot. Pure.

Invariants: a plan removes no user and no role, and touches no user that did not come from Nacos.
"""

from __future__ import annotations

import hashlib
import re
from collections import defaultdict
from dataclasses import dataclass, field
from typing import Literal, NamedTuple

from ssgovern import limits
from ssgovern.bridges.migrate.nacos.users.accounts import NacosAccounts
from ssgovern.bridges.migrate.nacos.users.grants import OF_ADMIN, grants_of, merged
from ssgovern.core.controller.access import (
    BCRYPT_HASH,
    CONVERTED_ROLES,
    IMPORTED,
    ROLES_OF_NACOS,
    AccessState,
    Grant,
    Role,
    User,
)
from ssgovern.core.controller.access_codec import change_from_wire
from ssgovern.model import DEFAULT_NAMESPACE
from ssgovern.wire.pb import access_pb2

ImportStep = Literal["add", "change", "keep"]

_ADMIN_ROLE = "ROLE_ADMIN"
_LDAP_PREFIX = "LDAP_"
"""Nacos stores these users with one well-known password, which is not theirs."""
_NAME = re.compile(r"[\w.@-]+")
_SHORT_NAME = re.compile(r"[\w.-]{1,48}", re.ASCII)
_OWN_LOGIN = "give its applications a user or token of ss-govern before the switch"
_GRANTS_PER_ROLE = 32
"""Fixed, so that a repeated import splits a role as the first one did."""


class ImportRemark(NamedTuple):
    """Something that an import leaves out, or that behaves differently afterwards."""

    subject: str
    text: str
    remedy: str
    is_refusal: bool
    """Whether an application may lose its login or a right."""


class PlannedUser(NamedTuple):
    """A user as it is to be stored."""

    name: str
    password_hash: str
    roles: tuple[str, ...]
    step: ImportStep


class PlannedRole(NamedTuple):
    """A role as it is to be stored."""

    role: Role
    step: ImportStep


@dataclass(slots=True)
class ImportPlan:
    """The outcome of an import. Store the roles first."""

    roles: list[PlannedRole] = field(default_factory=list)
    users: list[PlannedUser] = field(default_factory=list, repr=False)
    remarks: list[ImportRemark] = field(default_factory=list)


def plan_import(
    accounts: NacosAccounts,
    ours: access_pb2.AccessChanged | None = None,
    public: str = DEFAULT_NAMESPACE,
) -> ImportPlan:
    """Plan an import into a cluster. Changed passwords show only if `ours` has the hashes.

    `public` is the namespace that stands for Nacos's `public`.
    """
    state = AccessState() if ours is None else AccessState().changed(change_from_wire(ours))
    shown = {user.name for user in ours.users if user.imported} if ours else set()
    imported = shown | {name for name, user in state.users.items() if user.is_imported}
    planner = _Planner(accounts, state, imported, public)
    for name in sorted(accounts.users):
        planner.add_user(name)
    for name in sorted(imported - accounts.users.keys()):
        remedy = f"run `ss-govern access users remove {name}`"
        planner.note(f"user {name}", "is gone from Nacos, and stays here", remedy)
    for name in sorted({user for user, _ in accounts.roles} - accounts.users.keys()):
        text = "has roles in Nacos, but does not exist there"
        planner.note(f"user {name}", text, "delete those roles, or check that a dump is whole")
    return planner.plan


class _Planner:
    """Builds a plan, user by user. A role is planned when its first user needs it."""

    def __init__(
        self, accounts: NacosAccounts, state: AccessState, imported: set[str], public: str
    ) -> None:
        self.plan = ImportPlan()
        self._accounts, self._state, self._imported = accounts, state, imported
        self._public = public
        self._roles_of = defaultdict[str, list[str]](list)
        for user, role in sorted(set(accounts.roles)):
            self._roles_of[user].append(role)
        self._our_roles: dict[str, list[str]] = {}
        self._room_for_users = limits.ACCESS_USERS_MAX - len(state.users)
        self._room_for_roles = limits.ACCESS_ROLES_MAX - len(state.roles)

    def note(self, subject: str, text: str, remedy: str) -> None:
        self.plan.remarks.append(ImportRemark(subject, text, remedy, is_refusal=False))

    def refuse(self, subject: str, text: str, remedy: str) -> None:
        self.plan.remarks.append(ImportRemark(subject, text, remedy, is_refusal=True))

    def add_user(self, name: str) -> None:
        subject, before = f"user {name}", self._state.users.get(name)
        if before is not None and any(role.startswith(CONVERTED_ROLES) for role in before.roles):
            self.note(subject, "was converted, and no longer follows Nacos", "change it here")
            return
        if obstacle := self._obstacle(name, before):
            self.refuse(subject, *obstacle)
            return
        roles = [
            role for role in (before.roles if before else ()) if not role.startswith(ROLES_OF_NACOS)
        ]
        roles += [grant for role in self._roles_of[name] for grant in self._translated(role)]
        if len(roles) > (most := limits.ACCESS_ROLES_EACH_MAX):
            text = f"is left out, because it would have {len(roles)} roles"
            self.refuse(subject, text, f"join its roles in Nacos into at most {most}")
            return
        hashed = IMPORTED + self._accounts.users[name]
        step: ImportStep = "add"
        if before is None:
            self._room_for_users -= 1
        else:
            stored = before.password_hash
            if stored and not BCRYPT_HASH.fullmatch(stored.removeprefix(IMPORTED)):
                hashed = stored
                text = "keeps the password that was set here"
                self.note(subject, text, "to get Nacos's again, remove the user and import again")
            is_same = stored in ("", hashed) and set(before.roles) == set(roles)
            step = "keep" if is_same else "change"
        self.plan.users.append(PlannedUser(name, hashed, tuple(roles), step))

    def _obstacle(self, name: str, before: User | None) -> tuple[str, str] | None:
        if before is not None and name not in self._imported:
            remedy = (
                "if applications use it, add our user under another name, run `ss-govern access"
                f" users remove {name}`, and import again"
            )
            return "is left out, because one of our own users has that name", remedy
        if name.startswith(_LDAP_PREFIX):
            return "is left out, because its password is in LDAP", _OWN_LOGIN
        if not _NAME.fullmatch(name) or len(name.encode()) > limits.ACCESS_NAME_BYTES_MAX:
            most = limits.ACCESS_NAME_BYTES_MAX
            return (
                f"is left out: a name has up to {most} bytes of letters, digits and -_.@",
                _OWN_LOGIN,
            )
        if not BCRYPT_HASH.fullmatch(self._accounts.users[name]):
            remedy = "import from a dump if the server hides hashes, or set its password in Nacos"
            return "is left out, because it has no bcrypt hash with a cost of 4 to 14", remedy
        if before is None and self._room_for_users <= 0:
            text = f"is left out, because a cluster has at most {limits.ACCESS_USERS_MAX} users"
            return text, "delete unused users"
        return None

    def _translated(self, role: str) -> list[str]:
        """Return our names for a role. One with many grants becomes several."""
        if role not in self._our_roles:
            grants, most = self._grants(role), _GRANTS_PER_ROLE
            parts = [
                Role(_role_name(role, start // most), tuple(grants[start : start + most]))
                for start in range(0, len(grants), most)
            ]
            self._our_roles[role] = [part.name for part in parts if self._add_role(role, part)]
        return self._our_roles[role]

    def _grants(self, role: str) -> list[Grant]:
        if role == _ADMIN_ROLE:
            self.note(
                f"role {role}",
                "covers instances and ordinary items, at the Nacos port only: no rules or other `@`"
                " items, no secrets but Nacos's, and no administration",
                "convert people's users with `ss-govern access users convert`, and add roles",
            )
            return [OF_ADMIN]
        grants = []
        for permission in (
            nacos_permission
            for nacos_permission in self._accounts.permissions
            if nacos_permission.role == role
        ):
            grants += (some := grants_of(permission, self._public))
            if not some:
                self.refuse(
                    f"role {role}",
                    f"loses `{permission.action}` on `{permission.resource}`,"
                    " which no grant can express",
                    "make a role with `ss-govern access roles set`, and add it to the users",
                )
        return merged(grants)

    def _add_role(self, theirs: str, role: Role) -> bool:
        before = self._state.roles.get(role.name)
        holders = (user for user in self._state.users.values() if role.name in user.roles)
        if any(user.name not in self._imported for user in holders) or any(
            role.name in token.roles for token in self._state.tokens.values()
        ):
            text = f"is left out, because our own users or tokens have a role {role.name}"
            self.refuse(f"role {theirs}", text, "give them a role with another name")
            return False
        if before is None and self._room_for_roles <= 0:
            text = f"is left out, because a cluster has at most {limits.ACCESS_ROLES_MAX} roles"
            self.refuse(f"role {theirs}", text, "delete unused roles")
            return False
        self._room_for_roles -= before is None
        step: ImportStep = "add" if before is None else "keep" if before == role else "change"
        self.plan.roles.append(PlannedRole(role, step))
        return True


def _role_name(role: str, part: int) -> str:
    """Return a valid name that no other role or part has: only we put `@` into one."""
    if not _SHORT_NAME.fullmatch(role):
        readable = re.sub(r"[^\w.-]", "_", role).encode()[:36].decode(errors="ignore")
        role = f"{readable}@x{hashlib.sha256(role.encode(errors='replace')).hexdigest()[:10]}"
    return f"{ROLES_OF_NACOS}{role}@{part + 1}" if part else f"{ROLES_OF_NACOS}{role}"
