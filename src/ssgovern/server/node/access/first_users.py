"""The users that a single node sets up at its start, so that a container needs no earlier step.

Invariants: a start creates an admin only if the node would otherwise refuse to start. Credentials
go into files of the data directory, never into the log, and are on disk before they are valid.
`access.app_user` never makes applications admins, and a new name removes the previous user.
"""

from __future__ import annotations

import logging
from base64 import b64encode, urlsafe_b64encode

from ssgovern.core.controller.access import (
    ADMIN,
    AccessChange,
    AccessCommand,
    AccessState,
    AddToken,
    RemoveUser,
    SetUser,
    Token,
    User,
    decide_access,
)
from ssgovern.core.storage.files import create_durably
from ssgovern.errors import ConfigError, InvalidArgumentError
from ssgovern.runtime import Disk, Runtime
from ssgovern.server.node.access import store
from ssgovern.server.node.access.passwords import hash_now, verify_now
from ssgovern.server.node.config.keys import AccessConfig, ServerConfig
from ssgovern.server.service.access import Access, new_token
from ssgovern.server.service.roles import BUILT_IN, role_named

log = logging.getLogger("ssgovern.node")

_APPLICATION_ROLES = ("registrar", "config-reader")
_APP_USER_MARK = b"app-user:"
"""The start of the salt of `access.app_password`; whole base64 groups, so that it shows in a hash.

There, the mark survives a restore and a change of roles, and ends when an admin sets a password.
"""


def with_admin(
    state: AccessState, user: str, password: str, runtime: Runtime
) -> tuple[AccessState, str]:
    """Add an admin and an admin's token; return the new state and the token."""
    state, token = _with_admin_token(state, "access init", runtime)
    admin = SetUser(user, user not in state.users, hash_now(password), (ADMIN,), disabled=False)
    return _changed(state, admin, runtime), token


async def add_token_file(root: Disk, runtime: Runtime) -> None:
    """Give a restored directory a new `admin.token`, because a backup holds only hashes."""
    state, token = _with_admin_token(store.load(root), "restore", runtime)
    await create_durably(root, "admin.token", [f"{token}\n".encode()])
    await store.save(root, state)


def _with_admin_token(state: AccessState, note: str, runtime: Runtime) -> tuple[AccessState, str]:
    made = new_token(runtime.random_bytes)
    token = Token(made.id, made.hash, "", (ADMIN,), note, runtime.wall_ms())
    return _changed(state, AddToken(token), runtime), made.text


async def set_up_users(config: ServerConfig, access: Access, root: Disk, runtime: Runtime) -> None:
    """Create a container's first admin, and the applications' user. Raises ConfigError."""
    state = stored = store.load(root)
    files: dict[str, str] = {}
    if config.in_container and access.required and not (state or config.admin_tokens):
        password = urlsafe_b64encode(runtime.random_bytes(15)).decode()
        state, token = with_admin(state, "admin", password, runtime)
        files = {"admin.password": password, "admin.token": token}
    try:
        state = _with_app_user(state, config.access, runtime)
    except InvalidArgumentError as error:
        raise ConfigError(f"access.app_user and app_password: {error.message}") from None
    for name, line in files.items():
        await create_durably(root, name, [f"{line}\n".encode()])
    if state is not stored:
        await store.save(root, state)
    if files:
        log.warning(
            "created the user admin: its password is in %s/admin.password, beside admin.token",
            config.data_dir,
        )
    for user in _former_app_users(stored, config.access):
        if user.name in state.users:
            log.warning(
                "access.app_user is no longer set, but its user %s can still log in: run"
                " `ss-govern access users remove %s`, or keep it with `users set %s --password`",
                *(user.name,) * 3,
            )
        else:
            log.warning(
                "removed the user %s with the roles %s, because access.app_user is now %s",
                *(user.name, ", ".join(user.roles), config.access.app_user),
            )


def check_app_user(state: AccessState, settings: AccessConfig) -> None:
    """Raise ConfigError if `app_user` names an admin, or would replace a person's password."""
    user = state.users.get(settings.app_user)
    if user is None or _is_app_user(user):
        return
    roles = filter(None, (role_named(state, name) for name in user.roles))
    is_admin = any(ADMIN in grant.actions for role in roles for grant in role.grants)
    is_ordinary = set(user.roles) == set(_APPLICATION_ROLES)
    if is_admin or not (is_ordinary or verify_now(user.password_hash, settings.app_password)):
        raise ConfigError(
            f"access.app_user = {user.name!r}: this user exists with its own password and the roles"
            f" {', '.join(user.roles) or '(none)'}, which applications would get. Name a new user,"
            " such as apps",
            key="access.app_user",
        )


def _with_app_user(state: AccessState, settings: AccessConfig, runtime: Runtime) -> AccessState:
    name, password = settings.app_user, settings.app_password
    if not name:
        return state
    check_app_user(state, settings)
    user = state.users.get(name)
    if user is None or not (_is_app_user(user) and verify_now(user.password_hash, password)):
        hashed = hash_now(password, salt=_APP_USER_MARK + runtime.random_bytes(16))
        roles = _APPLICATION_ROLES if user is None else None
        state = _changed(state, SetUser(name, user is None, hashed, roles), runtime)
    for former in _former_app_users(state, settings):
        state = _changed(state, RemoveUser(former.name), runtime)
    return state


def _former_app_users(state: AccessState, settings: AccessConfig) -> list[User]:
    return [
        user
        for user in state.users.values()
        if _is_app_user(user) and user.name != settings.app_user
    ]


def _is_app_user(user: User) -> bool:
    """Whether `access.app_password` set the user's current password."""
    return f"${b64encode(_APP_USER_MARK).decode()}" in user.password_hash


def _changed(state: AccessState, command: AccessCommand, runtime: Runtime) -> AccessState:
    return state.changed(
        decide_access(state, command, runtime.wall_ms(), BUILT_IN).change or AccessChange()
    )
