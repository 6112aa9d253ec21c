"""Authenticates the clients of one foreign protocol, by token, password or log-in ticket.

Invariants: a token is accepted wherever a protocol expects a password; only digests of passwords
are kept; a changed password invalidates both its cached digest and its tickets.
"""

from __future__ import annotations

import asyncio
import hashlib
import hmac
import logging
from base64 import b64decode
from collections.abc import Callable
from typing import NamedTuple

from ssgovern.errors import OverloadedError, TooManyAttemptsError, UnauthenticatedError
from ssgovern.runtime import Runtime
from ssgovern.server.api.foreign.tickets import SEALED_PREFIX, TICKET_PREFIX, Tickets
from ssgovern.server.api.http.port.attempts import Attempts
from ssgovern.server.api.http.port.auth import PasswordVerifier
from ssgovern.server.service.access import TOKEN_PREFIX, Access, Principal, wrong_login

_logger = logging.getLogger("ssgovern.node")

_FAILED_LOGIN_MS = 600_000
"""How long a port names a failed login when it rejects requests from the same address."""
_FAILED_LOGINS_MAX = 1_000
_HAS_LOGINS = "nacos"


class Caller(NamedTuple):
    """An authenticated client. `principal` is None while access control is off."""

    principal: Principal | None
    address: str


class Callers:
    """Turns credentials into a `Caller`. Invalid ones raise UnauthenticatedError."""

    def __init__(
        self,
        protocol: str,
        access: Access,
        passwords: PasswordVerifier,
        tickets: Tickets,
        runtime: Runtime,
        anonymous_roles: str,
        on_turned_away: Callable[[], None] = lambda: None,
    ) -> None:
        """`on_turned_away` is called if too many passwords are waiting to be checked."""
        self._on_turned_away = on_turned_away
        self._protocol = protocol
        self._access = access
        self._passwords = passwords
        self._tickets = tickets
        self._runtime = runtime
        self._anonymous_roles = anonymous_roles
        self._attempts = Attempts()
        self._digest_key = runtime.random_bytes(32)
        self._verified: dict[str, bytes] = {}
        """For each user, a digest of the last accepted password together with the stored hash.

        This cache avoids running argon2, which takes tens of milliseconds, on every request.
        """
        self._verifying: dict[str, asyncio.Event] = {}
        """For each user whose password is being checked, an event that is set afterwards."""
        self._failed_logins: dict[str, int] = {}
        """For each address whose last login failed, when that was first noticed; oldest first."""

    def by_token(self, token: str, address: str) -> Caller:
        """Authenticate a token or a ticket. An empty string means an anonymous client."""
        access = self._access
        if not access.enforced:
            return Caller(None, address)
        if token.startswith(TICKET_PREFIX):
            return Caller(access.user(self._tickets.user_of(token)), address)
        if token.startswith(SEALED_PREFIX):
            token = self._tickets.token_of(token)
        if token:
            return Caller(access.authenticate(token), address)
        if self._anonymous_roles:
            return Caller(access.anonymous(self._anonymous_roles), address)
        # After a failed login, Nacos's clients go on without credentials, and report only this.
        if self._has_failed_login(address):
            raise UnauthenticatedError(
                f"the login from {address} failed, so this client has no credentials: check its"
                " user name and password, and that each client in the process has them"
            )
        elsewhere = ", or a login failed at another node" * (self._protocol == _HAS_LOGINS)
        raise UnauthenticatedError(
            f"access control is on and no credentials were sent{elsewhere}: send them, or give such"
            f" clients roles with {self._protocol}.anonymous_roles"
        )

    async def by_header(self, authorization: str, address: str) -> Caller:
        """Authenticate the value of an `Authorization` header: Basic, Bearer or empty."""
        scheme, _, value = authorization.partition(" ")
        if scheme.lower() != "basic" or not self._access.enforced:
            return self.by_token(value.strip(), address)
        try:
            user, _, password = b64decode(value.strip(), validate=True).decode().partition(":")
        except ValueError:
            raise UnauthenticatedError("malformed Basic credentials") from None
        return await self.by_password(user, password, address)

    async def by_password(self, user: str, password: str, address: str) -> Caller:
        """Authenticate a user by password.

        Besides UnauthenticatedError, this may raise TooManyAttemptsError or OverloadedError.
        """
        if not self._access.enforced or _is_token(password):
            return self.by_token(password, address)
        # Many clients share a user. After a restart, one check fills the cache for all of them.
        if user not in self._verified and (checked := self._verifying.get(user)) is not None:
            await checked.wait()
        hashed = self._access.password_hash(user)
        digest = hmac.digest(
            self._digest_key, f"{hashed}\0{password}".encode(errors="replace"), hashlib.sha256
        )
        # Throttle before looking in the cache; otherwise a client could try any number of passwords
        # against the cache. For a user who is in the cache, only failures from the same address
        # count. Failed attempts from other addresses then cannot stop the user's real clients from
        # renewing their leases.
        attempt = self._attempts.begin(
            user, address, self._runtime.wall_ms(), is_known=user in self._verified
        )
        if not hmac.compare_digest(self._verified.get(user, b""), digest):
            checked = self._verifying.setdefault(user, asyncio.Event())
            try:
                is_right = await self._passwords.verify(hashed, password)
            except OverloadedError:
                self._attempts.take_back(attempt)
                self._on_turned_away()
                raise
            finally:
                self._verifying.pop(user, checked).set()
            # The password may have been changed during the wait.
            if not is_right or hashed != self._access.password_hash(user):
                raise self._access.refusal(wrong_login(password))
            self._verified[user] = digest
        self._attempts.was_right(attempt)
        return Caller(self._access.user(user), address)

    async def log_in(self, user: str, password: str, address: str, ttl_ms: int) -> str:
        """Verify a password and return a ticket for `by_token`, which every node accepts."""
        try:
            await self.by_password(user, password, address)
        except (UnauthenticatedError, TooManyAttemptsError) as error:
            if not self._has_failed_login(address):
                self._note_failed_login(address, error.message)
            raise
        self._failed_logins.pop(address, None)
        if _is_token(password):
            return self._tickets.seal(password, ttl_ms)
        return self._tickets.issue(user, ttl_ms)

    def _has_failed_login(self, address: str) -> bool:
        oldest_ms = self._runtime.wall_ms() - _FAILED_LOGIN_MS
        return self._failed_logins.get(address, oldest_ms) > oldest_ms

    def _note_failed_login(self, address: str, reason: str) -> None:
        failed = self._failed_logins
        failed.pop(address, None)
        failed[address] = self._runtime.wall_ms()
        if len(failed) > _FAILED_LOGINS_MAX:
            del failed[next(iter(failed))]
        # The user name is left out, because people sometimes type their password there.
        _logger.warning(
            "the login of a %s client at %s failed: %s", self._protocol, address, reason
        )


def _is_token(password: str) -> bool:
    return password.startswith(f"{TOKEN_PREFIX}_")
