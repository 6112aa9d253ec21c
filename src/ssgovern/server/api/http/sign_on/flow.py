"""The two pages of a sign-on: one sends the browser to the provider, the other receives it back.

Between them the node keeps nothing. A cookie holds a random seed, from which state, nonce and PKCE
verifier follow, so only the browser that began a sign-on can end it, and on any node.
"""

from __future__ import annotations

import asyncio
import hmac
import logging
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass
from html import escape
from urllib.parse import parse_qsl, urlencode

from ssgovern import limits
from ssgovern.core.controller.access import User
from ssgovern.errors import (
    InvalidArgumentError,
    SsGovernError,
    UnauthenticatedError,
    UnavailableError,
)
from ssgovern.runtime import Runtime
from ssgovern.server.api.http.port.auth import COMMAND, SIGN_ON_PATH, Gate, Reply, page_wanted
from ssgovern.server.api.http.problems import STATUSES
from ssgovern.server.api.http.request import cookie_in
from ssgovern.server.api.http.sign_on import people
from ssgovern.server.api.http.sign_on.provider import FlowSecrets, Provider
from ssgovern.server.service.roles import role_named

log = logging.getLogger("ssgovern.http")

CALLBACK_PATH = f"{SIGN_ON_PATH}/callback"
_POLL_S = 0.05
_COOKIE_BYTES_MAX = 2048
"""Browsers drop a cookie of over 4 KiB, and nginx rejects 8 KiB of them."""


@dataclass(frozen=True, slots=True)
class SignOn:
    """Serves the paths under `SIGN_ON_PATH`."""

    gate: Gate
    provider: Provider
    runtime: Runtime
    name_claim: str
    groups_claim: str
    roles_by_group: Sequence[tuple[str, str]]
    store: Callable[[User], Awaitable[None]]

    async def serve(
        self, path: str, headers: Mapping[str, str], origin: str, query: bytes
    ) -> Reply:
        """Answer a GET. A failure leads to the log-in form, which local users can still use."""
        wanted: dict[str, str] = {}
        try:
            fields = _fields(query.decode("latin-1"))
            if path != CALLBACK_PATH:
                wanted = fields
                return await self._begin(wanted)
            wanted = _fields(cookie_in(headers, self._cookie_name(fields.get("state", ""))))
            return await self._end(wanted, origin, fields)
        except SsGovernError as error:
            if isinstance(error, UnavailableError):
                log.warning("single sign-on failed: %s", error.message)
            self.gate.note_log_in("", origin, error)
            message = f"Single sign-on failed / 单点登录失败: {error.message}"
            command = wanted.get("command", "")
            command = command if COMMAND.fullmatch(command) else ""
            return self.gate.form(STATUSES[error.code], message, _page(wanted), command)

    async def _begin(self, wanted: dict[str, str]) -> Reply:
        seed = self.runtime.random_bytes(32).hex()
        command = wanted.get("command", "")
        if command and not COMMAND.fullmatch(command):
            raise InvalidArgumentError("the link is incomplete: copy all of it")
        secrets = _secrets(seed)
        kept = urlencode({"seed": seed, "next": _page(wanted), "command": command})
        if len(kept) > _COOKIE_BYTES_MAX:
            kept = urlencode({"seed": seed, "command": command})
        headers = {
            "location": await self.provider.address(secrets),
            "set-cookie": self._cookie(secrets.state, kept, limits.SIGN_ON_MS),
            "cache-control": "no-store",
        }
        return Reply(303, headers, b"")

    async def _end(self, wanted: dict[str, str], origin: str, answer: dict[str, str]) -> Reply:
        state = answer.get("state", "")
        secrets = _secrets(wanted.get("seed", ""))
        if "seed" not in wanted or not hmac.compare_digest(secrets.state.encode(), state.encode()):
            raise UnauthenticatedError("it took too long, or began in another browser: try again")
        if "code" not in answer:
            why = answer.get("error_description") or answer.get("error", "no code")
            raise UnauthenticatedError(f"the provider answered: {why:.300}")
        claims = await self.provider.claims(answer["code"], secrets, self._has_all)
        user = await self._admit(claims, origin)
        self.gate.note_log_in(user.name, origin)
        if COMMAND.fullmatch(command := wanted.get("command", "")):
            return await self.gate.hand_over(user.name, origin, command)
        # A redirect would count as coming from the provider's site, and lack the strict cookie.
        page = escape(_page(wanted))
        reply = self.gate.page(
            200,
            f'<p><a href="{page}">Continue / 继续</a></p>',
            head=f'<meta http-equiv="refresh" content="0;url={page}">',
        )
        cookie = self.gate.begin_log_in(user.name)
        return reply._replace(headers={**reply.headers, "set-cookie": cookie})

    def _has_all(self, claims: people.Claims) -> bool:
        has_groups = people.groups_in(claims, self.groups_claim) is not None
        return has_groups and bool(people.name_in(claims, self.name_claim))

    async def _admit(self, claims: people.Claims, origin: str) -> User:
        """Store the person's roles; raise if there are none."""
        access = self.gate.access
        groups = people.groups_in(claims, self.groups_claim)
        name = people.name_in(claims, self.name_claim)
        user = people.user_for(access.state, claims, name, groups or (), self.roles_by_group)
        known = access.state.users.get(user.name)
        if missing := {
            role for role, _ in self.roles_by_group if not role_named(access.state, role)
        }:
            log.warning("sso.roles names roles that do not exist: %s", ", ".join(sorted(missing)))
        # Lost roles are stored too, which ends the rights of the person's tokens.
        if user != known and (user.roles or known):
            await self.store(user)
            until_ms = self.runtime.wall_ms() + limits.SIGN_ON_PROVIDER_MS
            while not _is_stored(access.state.users.get(user.name), user):
                if self.runtime.wall_ms() > until_ms:
                    raise UnavailableError("this node lags behind its cluster: try again")
                await asyncio.sleep(_POLL_S)
            roles = ("roles", ", ".join(known.roles if known else ()), ", ".join(user.roles))
            self.gate.note_sign_on(user.name, origin, "set_user", [roles])
        if not user.roles:
            raise people.without_role(user.name, groups, self.groups_claim)
        return user

    def _cookie_name(self, state: str) -> str:
        # One cookie for each sign-on, because several tabs may begin one at the same time.
        return f"{'__Host-' if self.gate.secure else ''}ssgovern-sign-on-{state[:8]}"

    def _cookie(self, state: str, value: str, ms: int) -> str:
        attributes = f"Path=/; HttpOnly; SameSite=Lax; Max-Age={ms // 1000}"
        return f"{self._cookie_name(state)}={value}; {attributes}{'; Secure' * self.gate.secure}"


def _is_stored(stored: User | None, user: User) -> bool:
    return stored is not None and (stored.password_hash, stored.roles) == (
        user.password_hash,
        user.roles,
    )


def _page(wanted: Mapping[str, str]) -> str:
    return page_wanted(urlencode({"next": wanted.get("next", "")}).encode())


def _secrets(seed: str) -> FlowSecrets:
    key = seed.encode(errors="replace")
    return FlowSecrets(
        *(hmac.digest(key, use.encode(), "sha256").hex() for use in FlowSecrets._fields)
    )


def _fields(text: str) -> dict[str, str]:
    try:
        return dict(parse_qsl(text, max_num_fields=16))
    except ValueError:
        raise InvalidArgumentError("the address has too many fields") from None
