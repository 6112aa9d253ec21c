"""Connects single sign-on to a node's settings, users and tokens."""

from __future__ import annotations

import logging

from ssgovern.core.controller.access import User
from ssgovern.errors import ConfigError, InvalidArgumentError
from ssgovern.runtime import Runtime
from ssgovern.server.api.http.port.auth import SIGN_ON_PATH, Gate
from ssgovern.server.api.http.sign_on.flow import CALLBACK_PATH, SignOn
from ssgovern.server.api.http.sign_on.people import open_to_everyone
from ssgovern.server.api.http.sign_on.provider import Provider
from ssgovern.server.node.access.commands import AccessCommands
from ssgovern.server.node.config.keys import ServerConfig
from ssgovern.server.node.config.values import roles_by_group
from ssgovern.transport.tls_context import dialling_context
from ssgovern.wire.pb import native_pb2

log = logging.getLogger("ssgovern.node")


def offer_sign_on(
    gate: Gate, config: ServerConfig, commands: AccessCommands, runtime: Runtime
) -> None:
    """Let a gate offer single sign-on. Raises ConfigError, but never contacts the provider."""
    sso, console = config.sso, config.http.public_url
    try:
        trust = dialling_context(sso.ca or None, None)
    except InvalidArgumentError as error:
        raise ConfigError(f"sso.ca: {error.message}") from None

    async def store(user: User) -> None:
        is_known = user.name in gate.access.state.users
        change = native_pb2.AccessUserChange(name=user.name, set_roles=True, roles=user.roles)
        if is_known:
            change.if_password_hash = user.password_hash
        else:
            change.create, change.password_hash = True, user.password_hash
        await commands.commit(native_pb2.AccessRequest(user=change, time_ms=runtime.wall_ms()))

    scopes = " ".join(dict.fromkeys(["openid", *sso.scopes.replace(",", " ").split()]))
    provider = Provider(
        sso.issuer,
        sso.client_id,
        sso.client_secret,
        scopes,
        console + CALLBACK_PATH,
        trust,
        sso.client_auth,
    )
    roles = roles_by_group(sso.roles)
    if warning := open_to_everyone(sso.issuer, roles):
        log.warning(warning)
    flow = SignOn(gate, provider, runtime, sso.name_claim, sso.groups_claim, roles, store)
    gate.sign_on, gate.sign_on_url = flow.serve, console + SIGN_ON_PATH
