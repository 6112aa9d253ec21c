"""Authenticates the clients of one foreign protocol, by token, password or log-in ticket.

Invariants: a token is accepted wherever a protocol expects a password; only digests of passwords
are kept; a changed password invalidates both its cached digest and its tickets. On a port that
accepts plain connections beside TLS, a caller is an admin only if the protocol passes `is_tls`.
"""

from __future__ import annotations

import asyncio
import hashlib
import hmac
import logging
from base64 import b64decode
from collections.abc import Callable
from typing import NamedTuple

from ssgovern import limits
from ssgovern.core.controller.access import ANONYMOUS_OF_NACOS
from ssgovern.errors import (
    InvalidArgumentError,
    NotOwnerError,
    OverloadedError,
    TooManyAttemptsError,
    UnauthenticatedError,
)
from ssgovern.model.authors import person_of
from ssgovern.runtime import Runtime
from ssgovern.server.api.foreign.tickets import SEALED_PREFIX, TICKET_PREFIX, TicketHolder, Tickets
from ssgovern.server.api.http.port.attempts import Attempts
from ssgovern.server.api.http.port.auth import PasswordVerifier
from ssgovern.server.service.access import (
    TOKEN_PREFIX,
    Access,
    Principal,
    is_weak_password,
)
from ssgovern.server.service.audit import Audit
from ssgovern.server.service.guards import Actor, Permit

_logger = logging.getLogger("ssgovern.node")

NO_LOGIN = "AUTH_DISABLED"
"""The token that Nacos gives out while it checks no logins."""
_FAILED_LOGIN_MS = 600_000
"""How long a port names a failed login when it rejects requests from the same address."""
_FAILED_LOGINS_MAX = 1_000
_HAS_LOGINS = "nacos"


class Caller(NamedTuple):
    """An authenticated client. `principal` is None while access control is off."""

    principal: Principal | None
    address: str

    def as_actor(self, protocol: str, access: Access, audit: Audit, operation: str = "") -> Actor:
        """Return this client for a guard. `operation` is audited instead of the guard's own."""

        def write(permit: Permit) -> None:
            # After these, a protocol may try again: with the content as text, or as an operator.
            if not isinstance(permit.error, InvalidArgumentError | NotOwnerError):
                action, permit.operation = permit.verb, operation or permit.operation
                permit.write(audit, self.address, protocol, action.replace("_", "-"))

        return Actor(access, self.principal, write)

    def check_valid(self) -> None:
        """Raise UnauthenticatedError if the credential has been revoked since the login."""
        if self.principal is not None and self.principal.refusal:
            raise UnauthenticatedError(self.principal.refusal)


class CallerLogin(NamedTuple):
    """How a caller has logged in, for display."""

    user: str
    """The user's name, or `token ID`; empty for a caller without credentials."""
    has_weak_password: bool | None
    """None while the caller holds only a token of the old server, which does not show that."""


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
        *,
        has_plain_beside_tls: bool = False,
    ) -> None:
        """`on_turned_away` is called if too many passwords are waiting to be checked."""
        self._on_turned_away = on_turned_away
        self._protocol = protocol
        self._access = access
        self._passwords = passwords
        self._tickets = tickets
        self._runtime = runtime
        self._anonymous_roles = anonymous_roles
        self.has_plain_beside_tls = has_plain_beside_tls
        self._is_open = ANONYMOUS_OF_NACOS in anonymous_roles.split(",")
        """Whether the port replaces a Nacos without logins, whose clients may send any."""
        self.holder_of_old_token: Callable[[str], TicketHolder | None] = lambda _token: None
        """Returns the user of a valid token of the server that this port replaces."""
        self._attempts = Attempts()
        self._digest_key = runtime.random_bytes(32)
        self._verified: dict[str, bytes] = {}
        """For each user, a digest of the last accepted password together with the stored hash.

        This cache avoids running argon2, which takes tens of milliseconds, on every request.
        """
        self._wrong: dict[bytes, None] = {}
        """The digests of rejected passwords, with the least recently sent first."""
        self._verifying: dict[str | bytes, asyncio.Event] = {}
        """For each user and digest that is being checked, an event that is set afterwards."""
        self._is_weak: dict[str, tuple[str, bool]] = {}
        """For each imported user, its hash, and whether the password with that hash is weak."""
        self._failed_logins: dict[str, int] = {}
        """For each address whose last login failed, when that was first noticed; oldest first."""

    def by_token(self, token: str, address: str, *, is_tls: bool = False) -> Caller:
        """Authenticate a token or a ticket. An empty string means an anonymous client."""
        principal = self._principal_of(token, address) if self._access.enforced else None
        return self._caller(principal, address, is_tls=is_tls)

    def _principal_of(self, token: str, address: str) -> Principal | None:
        access = self._access
        if token.startswith(TICKET_PREFIX):
            return self._user(self._tickets.holder_of(token))
        if token.startswith(SEALED_PREFIX):
            token = self._tickets.token_of(token)
        elif token and not _is_token(token):
            try:
                if holder := self.holder_of_old_token(token):
                    return self._user(holder)
            except UnauthenticatedError:
                if not self._is_open:
                    raise
            token = "" if self._is_open else token
        if token:
            return access.authenticate(token)
        if self._anonymous_roles:
            return access.anonymous(self._anonymous_roles)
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

    def _user(self, holder: TicketHolder) -> Principal:
        user, is_weak = holder
        principal = self._access.user(user)
        if is_weak is not None and user not in self._is_weak:
            self._is_weak[user] = self._tickets.hash_of(user), is_weak
        return principal

    def _caller(self, principal: Principal | None, address: str, *, is_tls: bool) -> Caller:
        if is_tls or not self.has_plain_beside_tls:
            return Caller(principal, address)
        if principal is None:
            raise UnauthenticatedError(
                "access control is off, so a plain connection would have the right admin: use TLS,"
                " or run `ss-govern access init`"
            )
        return Caller(self._access.without_admin(principal), address)

    def _has_old_login(self, principal: Principal) -> bool:
        return principal.is_from_nacos or bool(self._access.imported_hash(principal.name))

    def login_of(self, caller: Caller) -> CallerLogin:
        """Return a caller's user, and what this node knows about its password."""
        principal = caller.principal
        if principal is None or principal.credential.startswith("roles:"):
            return CallerLogin("", has_weak_password=False)
        if not self._has_old_login(principal):
            return CallerLogin(person_of(principal.name), has_weak_password=False)
        hashed, is_weak = self._is_weak.get(principal.name, ("", None))
        if hashed != self._tickets.hash_of(principal.name):
            self._is_weak.pop(principal.name, None)
            is_weak = None
        return CallerLogin(principal.name, is_weak)

    async def by_header(self, authorization: str, address: str, *, is_tls: bool = False) -> Caller:
        """Authenticate the value of an `Authorization` header: Basic, Bearer or empty."""
        scheme, _, value = authorization.partition(" ")
        if scheme.lower() != "basic" or not self._access.enforced:
            return self.by_token(value.strip(), address, is_tls=is_tls)
        try:
            user, _, password = b64decode(value.strip(), validate=True).decode().partition(":")
        except ValueError:
            raise UnauthenticatedError("malformed Basic credentials") from None
        return await self.by_password(user, password, address, is_tls=is_tls)

    async def by_password(
        self, user: str, password: str, address: str, *, is_tls: bool = False
    ) -> Caller:
        """Authenticate a user by password.

        Besides UnauthenticatedError, this may raise TooManyAttemptsError or OverloadedError.
        """
        if not self._access.enforced or _is_token(password):
            return self.by_token(password, address, is_tls=is_tls)
        if self._is_open and user not in self._access.state.users:
            self._access.check_up_to_date()
            return self.by_token("", address, is_tls=is_tls)
        await self._check_password(user, password, address)
        principal = self._access.user(user)
        is_at_home = self._protocol == _HAS_LOGINS and self._has_old_login(principal)
        if not is_at_home and self._access.needs_new_password(user, password):
            raise UnauthenticatedError(
                "this password from Nacos is too weak: log in to the console to choose a new one"
            )
        if self._has_old_login(principal):
            self._is_weak[user] = self._tickets.hash_of(user), is_weak_password(user, password)
        return self._caller(principal, address, is_tls=is_tls)

    async def _check_password(self, user: str, password: str, address: str) -> None:
        while True:
            hashed = self._tickets.hash_of(user)
            claim = f"{len(user)}\0{user}{hashed}\0{password}".encode(errors="replace")
            digest = hmac.digest(self._digest_key, claim, hashlib.sha256)
            # Many clients share a user. After a restart, one check fills the cache for all of them.
            checked = self._verifying.get(digest if user in self._verified else user)
            if checked is None:
                break
            await checked.wait()
        if digest in self._wrong:
            # A repeat is no new guess. If it counted, one misconfigured client would lock out all
            # clients that share its user and, behind a load balancer, its address.
            self._note_wrong(digest)
            raise self._access.wrong_login(password)
        # Throttle before looking in the cache; otherwise a client could try any number of passwords
        # against the cache. For a user who is in the cache, only failures from the same address
        # count. Failed attempts from other addresses then cannot stop the user's real clients from
        # renewing their leases.
        attempt = self._attempts.begin(
            user, address, self._runtime.wall_ms(), is_known=user in self._verified
        )
        if not hmac.compare_digest(self._verified.get(user, b""), digest):
            checked = self._verifying[digest] = self._verifying[user] = asyncio.Event()
            try:
                is_right = await self._passwords.verify(hashed, password)
            except OverloadedError:
                self._attempts.take_back(attempt)
                self._on_turned_away()
                raise
            finally:
                self._verifying.pop(digest, None)
                self._verifying.pop(user, None)
                checked.set()
            if not is_right:
                self._note_wrong(digest)
            # The password may have been changed during the wait.
            if not is_right or hashed != self._tickets.hash_of(user):
                raise self._access.wrong_login(password)
            self._verified[user] = digest
        self._attempts.was_right(attempt)

    def _note_wrong(self, digest: bytes) -> None:
        self._wrong.pop(digest, None)
        self._wrong[digest] = None
        if len(self._wrong) > limits.HTTP_LOGIN_ATTEMPTS_MAX:
            del self._wrong[next(iter(self._wrong))]

    async def log_in(
        self, user: str, password: str, address: str, ttl_ms: int, *, is_tls: bool = False
    ) -> str:
        """Verify a password and return a ticket for `by_token`, which every node accepts."""
        try:
            caller = await self.by_password(user, password, address, is_tls=is_tls)
        except (UnauthenticatedError, TooManyAttemptsError) as error:
            if not self._has_failed_login(address):
                self._note_failed_login(address, error.message)
            raise
        self._failed_logins.pop(address, None)
        if _is_token(password):
            return self._tickets.seal(password, ttl_ms)
        login = self.login_of(caller)
        if caller.principal is None or (login.user and not self._has_old_login(caller.principal)):
            return self._tickets.issue(user, ttl_ms)
        return (
            self._tickets.issue(user, ttl_ms, login.has_weak_password) if login.user else NO_LOGIN
        )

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
