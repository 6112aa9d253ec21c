"""Issues and verifies log-in tickets: `sst.USER.UNTIL_MS.SIGNATURES`.

A ticket has one signature for each key that was current when it was issued. The caller supplies the
keys. Invariants: a signature covers the user's password hash and `login_stamp`, so tickets end with
the user's logins, although none is stored; no ticket is valid for longer than `LIFE_MS_MAX`,
whatever it claims.

A login with a token gets a sealed token, `ssk.ID.UNTIL_MS.SECRET`, because Nacos's clients log
their ticket. The secret is encrypted with its own hash, so every node that knows the token can open
it, also after a restore. The hash alone, which backups contain, cannot make one.
"""

from __future__ import annotations

import hmac
import re
from base64 import urlsafe_b64decode, urlsafe_b64encode
from collections.abc import Callable, Sequence
from functools import lru_cache
from typing import NamedTuple

from ssgovern import limits
from ssgovern.core.controller.access import SIGNED_ON
from ssgovern.errors import UnauthenticatedError
from ssgovern.server.service.access import TOKEN_PREFIX, Access, token_hash

TICKET_PREFIX = "sst."
SEALED_PREFIX = "ssk."
LIFE_MS = 5 * 3_600_000
"""The life of a ticket, as in Nacos."""
LIFE_MS_MAX = LIFE_MS + 600_000
"""Allows for a node whose clock is ahead of this node's."""

_INVALID = "the log-in has expired or is not valid here: log in again"
_TOKEN = re.compile(rf"{TOKEN_PREFIX}_([0-9a-f]{{1,64}})_([0-9a-f]{{64}})")
_SEALED = re.compile(
    rf"(?P<claim>{re.escape(SEALED_PREFIX)}(?P<id>[0-9a-f]{{1,64}})\.(?P<until_ms>[0-9]{{1,16}}))"
    r"\.(?P<secret>[0-9a-f]{64})"
)

_IS_WEAK = {"": None, "weak": True, "strong": False}
"""What the ticket of an imported user says after its name, so that every node can show it."""

Keys = Callable[[], Sequence[bytes]]


class TicketHolder(NamedTuple):
    """The user whom a valid ticket names."""

    user: str
    has_weak_password: bool | None = None


class Tickets:
    """The tickets of one port."""

    def __init__(
        self,
        access: Access,
        wall_ms: Callable[[], int],
        current: Keys,
        accepted: Keys,
        *,
        has_imported_users: bool = False,
    ) -> None:
        self._has_imported_users = has_imported_users
        self._access = access
        self._wall_ms = wall_ms
        self._current = current
        self._accepted = accepted

    def hash_of(self, user: str) -> str:
        """Return the password hash of a user who may log in at this port, or ""."""
        imported = self._access.imported_hash(user) if self._has_imported_users else ""
        return imported or self._access.password_hash(user)

    def _signed_for(self, user: str) -> str:
        # Without a stamp, the signature is that of older nodes.
        return f"{self.hash_of(user)}{self._access.login_stamp(user) or ''}"

    def issue(self, user: str, ttl_ms: int, is_weak: bool | None = None) -> str:
        """Return a ticket for a user whose password has just been verified."""
        assert ttl_ms <= LIFE_MS, "no node would accept the ticket"
        holder = user if is_weak is None else f"{user} {'weak' if is_weak else 'strong'}"
        name = urlsafe_b64encode(holder.encode(errors="replace")).decode().rstrip("=")
        claim = f"{TICKET_PREFIX}{name}.{self._wall_ms() + ttl_ms}"
        hashed = self._signed_for(user)
        return f"{claim}.{'_'.join(_signature(key, hashed, claim) for key in self._current())}"

    def user_of(self, ticket: str) -> str:
        """Return the user of a valid ticket. Raises UnauthenticatedError, UnavailableError."""
        return self.holder_of(ticket).user

    def holder_of(self, ticket: str) -> TicketHolder:
        """Like `user_of`, with what the ticket says about the password."""
        if len(ticket) > limits.FOREIGN_TICKET_CHARS_MAX or not ticket.isascii():
            raise UnauthenticatedError(_INVALID)
        try:
            holder, until_ms = _claimed(ticket)
        except ValueError:
            raise UnauthenticatedError(_INVALID) from None
        hashed, left_ms = self.hash_of(holder.user), until_ms - self._wall_ms()
        is_signed = _is_signed(ticket, self._signed_for(holder.user), *self._accepted())
        # An unknown user, or one without a password, has an empty hash and never logged in.
        # Nor did a person who signs on, whose hash is no secret and so must not sign anything.
        has_password = hashed and not hashed.startswith(SIGNED_ON)
        if not (is_signed and has_password and 0 < left_ms <= LIFE_MS_MAX):
            raise self._access.refusal(_INVALID)
        return holder

    def seal(self, token: str, ttl_ms: int) -> str:
        """Return a ticket that stands for a token, or the token itself if it cannot be sealed."""
        parts = _TOKEN.fullmatch(token)
        if parts is None:
            return token
        id_, secret = parts.groups()
        claim = f"{SEALED_PREFIX}{id_}.{self._wall_ms() + ttl_ms}"
        return f"{claim}.{_masked(secret, token_hash(secret), claim)}"

    def token_of(self, ticket: str) -> str:
        """Open a sealed token. A forged one gives a wrong token, so authenticate the result.

        Raises UnauthenticatedError.
        """
        parts = _SEALED.fullmatch(ticket)
        if parts is None or not 0 < int(parts["until_ms"]) - self._wall_ms() <= LIFE_MS_MAX:
            raise UnauthenticatedError(_INVALID)
        hashed = self._access.hash_of_token(parts["id"])
        return f"{TOKEN_PREFIX}_{parts['id']}_{_masked(parts['secret'], hashed, parts['claim'])}"


@lru_cache(maxsize=8192)
def _masked(secret: str, hashed: bytes, claim: str) -> str:
    """Encrypt or decrypt a secret. The mask depends on the claim, so its end cannot be changed."""
    mask = hmac.digest(hashed, claim.encode(), "sha256")
    return f"{int(secret, 16) ^ int.from_bytes(mask):064x}"


@lru_cache(maxsize=8192)
def _claimed(ticket: str) -> tuple[TicketHolder, int]:
    """Return a ticket's user and its end, both unverified. Raises ValueError."""
    name, _, until_ms = ticket.rpartition(".")[0].removeprefix(TICKET_PREFIX).partition(".")
    user, _, strength = urlsafe_b64decode(name).decode().partition(" ")
    return TicketHolder(user, _IS_WEAK.get(strength)), int(until_ms)


@lru_cache(maxsize=8192)
def _is_signed(ticket: str, hashed: str, *keys: bytes) -> bool:
    """Verify a ticket. This is cached because a client sends its ticket with every request."""
    claim, _, signatures = ticket.rpartition(".")
    return any(
        hmac.compare_digest(expected, shown)
        for expected in (_signature(key, hashed, claim) for key in keys)
        for shown in signatures.split("_")
    )


def _signature(key: bytes, hashed: str, claim: str) -> str:
    of_user = hmac.digest(key, hashed.encode(), "sha256")
    return hmac.digest(of_user, claim.encode(), "sha256").hex()
