"""The users that a single node sets up at its start, so that a container needs no earlier step.

Invariants: an admin is created only where the node would otherwise refuse to start. Its credentials
go into files of the data directory, never into the log, and are on disk before they are valid.
"""

from __future__ import annotations

import logging
from base64 import urlsafe_b64encode

from ssgovern.controller.access import (
    ADMIN,
    AccessChange,
    AccessState,
    AddToken,
    SetUser,
    Token,
    decide_access,
)
from ssgovern.errors import ConfigError, InvalidArgumentError
from ssgovern.node.access import store
from ssgovern.node.access.passwords import hash_now, verify_now
from ssgovern.node.config.keys import ServerConfig
from ssgovern.runtime import Disk, Runtime
from ssgovern.service.access import Access, new_token
from ssgovern.service.roles import BUILT_IN
from ssgovern.storage.files import create_durably

log = logging.getLogger("ssgovern.node")

_APPLICATION_ROLES = ("registrar", "config-reader")


def with_admin(
    state: AccessState, user: str, password: str, runtime: Runtime
) -> tuple[AccessState, str]:
    """Add an admin and an admin's token; return the new state and the token."""
    made = new_token(runtime.random_bytes)
    token = Token(made.id, made.hash, "", (ADMIN,), "access init", runtime.wall_ms())
    state = _changed(state, AddToken(token), runtime)
    admin = SetUser(user, user not in state.users, hash_now(password), (ADMIN,), disabled=False)
    return _changed(state, admin, runtime), made.text


async def set_up_users(config: ServerConfig, access: Access, root: Disk, runtime: Runtime) -> None:
    """Create a container's first admin, and the applications' user. Raises ConfigError."""
    state = stored = store.load(root)
    if config.in_container and access.required and not (state or config.admin_tokens):
        password = urlsafe_b64encode(runtime.random_bytes(15)).decode()
        state, token = with_admin(state, "admin", password, runtime)
        for name, line in (("admin.password", password), ("admin.token", token)):
            await create_durably(root, name, [f"{line}\n".encode()])
        log.warning(
            "created the user admin: its password is in %s/admin.password, beside admin.token",
            config.data_dir,
        )
    if name := config.access.app_user:
        password, user = config.access.app_password, state.users.get(name)
        try:
            if user is None or not verify_now(user.password_hash, password):
                roles = _APPLICATION_ROLES if user is None else None
                command = SetUser(name, user is None, hash_now(password), roles)
                state = _changed(state, command, runtime)
        except InvalidArgumentError as error:
            raise ConfigError(f"access.app_user and app_password: {error.message}") from None
    if state is not stored:
        await store.save(root, state)


def _changed(state: AccessState, command: AddToken | SetUser, runtime: Runtime) -> AccessState:
    return state.changed(
        decide_access(state, command, runtime.wall_ms(), BUILT_IN).change or AccessChange()
    )
