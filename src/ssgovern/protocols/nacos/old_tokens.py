"""Signs and verifies the tokens of a Nacos server, which are JWTs with a shared key. Pure.

Nacos compares a token's header with three fixed texts, so a general JWT library does not fit.
Invariant: once `issuing_until_ms` has passed, the key is worthless here after one `life_s`.
"""

from __future__ import annotations

import hmac
import json
import re
from base64 import b64decode, b64encode, urlsafe_b64decode, urlsafe_b64encode
from dataclasses import dataclass, field
from functools import lru_cache
from typing import NamedTuple

from ssgovern.model import DEFAULT_GROUP, ServiceKey
from ssgovern.model.names import SYSTEM_NAMESPACE

KEY_ITEM = ServiceKey(SYSTEM_NAMESPACE, DEFAULT_GROUP, "ssg-migrate/nacos-token-key")
"""The secret item that holds the `TokenKey`."""
LIFE_S = 18_000
"""Nacos's default life of a token."""
NEVER_MS = 1 << 53

_HS256 = "eyJhbGciOiJIUzI1NiJ9"
_DIGESTS = {_HS256: "sha256", "eyJhbGciOiJIUzM4NCJ9": "sha384", "eyJhbGciOiJIUzUxMiJ9": "sha512"}
_TOKEN = re.compile(r"([\w-]{20})\.([\w-]{1,512})\.([\w-]{43,86})", re.ASCII)
_CLOCKS_MS = 600_000
"""Allows for an old server whose clock is ahead of ours."""
_DEFAULT = "SecretKey" + "0123456789" * 6
_WELL_KNOWN = (
    _DEFAULT,
    b64encode(_DEFAULT.encode()).decode(),
    b64encode(b"ThisIsMyCustomSecretKey012345678").decode(),
)
"""The keys in Nacos's own settings, tests and examples, as they are written there."""


class OldClaim(NamedTuple):
    """What a token says."""

    user: str
    until_ms: int
    has_weak_password: bool | None
    """Only the tokens that we issue say this. Nacos ignores it."""
    login_stamp: int | None = None
    """Likewise, the user's `login_stamp` at the login."""


@dataclass(frozen=True, slots=True)
class TokenKey:
    """The old server's key, and the state of the move."""

    secret: bytes = field(repr=False)
    life_s: int = LIFE_S
    issuing_until_ms: int = NEVER_MS
    """The time of `migrate finish`."""
    expires_at_ms: int = NEVER_MS
    """When a well-known key ends, with all its tokens."""

    def is_issuing(self, now_ms: int) -> bool:
        """Whether logins get tokens that the old server accepts."""
        return now_ms < min(self.issuing_until_ms, self.expires_at_ms)

    def verifies(self, token: str) -> bool:
        """Whether this key has signed a token, which may have expired."""
        return self.claim_in(token) is not None

    def claim_in(self, token: str) -> OldClaim | None:
        """Return the claim of a token that this key has signed."""
        is_formed = is_old_token(token) and _TOKEN.fullmatch(token)
        return _verified(token, self.secret) if is_formed else None

    def accepted(self, token: str, now_ms: int) -> OldClaim | None:
        """Return the claim of a token that is valid now."""
        claim = self.claim_in(token)
        last_ms = self.issuing_until_ms + self.life_s * 1000 + _CLOCKS_MS
        if claim is None or not now_ms <= claim.until_ms <= last_ms:
            return None
        return claim if now_ms < self.expires_at_ms else None

    def sign(self, claim: OldClaim) -> str:
        """Return a token. Every version of Nacos accepts HS256, whatever the key's length."""
        fields = {"sub": claim.user, "exp": claim.until_ms // 1000, "weak": claim.has_weak_password}
        fields["login"] = claim.login_stamp
        signed = f"{_HS256}.{_base64(json.dumps(fields, separators=(',', ':')).encode())}"
        return f"{signed}.{_base64(hmac.digest(self.secret, signed.encode(), 'sha256'))}"

    def encoded(self) -> bytes:
        """Return the content of `KEY_ITEM`."""
        times = {name: getattr(self, name) for name in _TIMES}
        return json.dumps({"secret": self.secret.hex(), **times}).encode()

    @classmethod
    def decoded(cls, content: bytes) -> TokenKey:
        """The inverse of `encoded`. Raises ValueError, which quotes nothing."""
        try:
            fields = json.loads(content)
            return cls(bytes.fromhex(fields["secret"]), *(int(fields[name]) for name in _TIMES))
        except ValueError, KeyError, TypeError, OverflowError:
            raise ValueError(f"the item {KEY_ITEM} is damaged: delete it") from None


_TIMES = ("life_s", "issuing_until_ms", "expires_at_ms")


def is_old_token(token: str) -> bool:
    """Whether a text has the form of a Nacos server's token."""
    return token.partition(".")[0] in _DIGESTS


def secrets_of(written: str) -> list[bytes]:
    """Return the keys that Nacos's setting may stand for, the usual one first.

    Nacos decodes it as Base64, and drops a single character at the end. Versions 2.1 to 2.2.0 use a
    text that is not Base64 as it is.
    """
    digits = written.rstrip("=")
    if not re.fullmatch(r"[A-Za-z0-9+/]+", digits):
        return [written.encode()]
    return [b64decode(digits[: len(digits) - (len(digits) % 4 == 1)] + "=="), written.encode()]


def well_known_secrets() -> list[bytes]:
    """Return the keys with which anybody can sign."""
    return [secret for written in _WELL_KNOWN for secret in secrets_of(written)]


def is_forgeable(token: str) -> bool:
    """Whether one of Nacos's well-known keys has signed a token."""
    return any(TokenKey(secret).verifies(token) for secret in well_known_secrets())


@lru_cache(maxsize=8192)
def _verified(token: str, secret: bytes) -> OldClaim | None:
    """Verify and parse a token. It is cached because a client sends one with every request."""
    header, payload, signature = token.split(".")
    expected = hmac.digest(secret, f"{header}.{payload}".encode(), _DIGESTS[header])
    if not hmac.compare_digest(_base64(expected), signature):
        return None
    try:
        fields = json.loads(urlsafe_b64decode(payload))
    except ValueError:
        return None
    match fields:
        case {"sub": str(user), "exp": int(until_s)}:
            is_weak, stamp = fields.get("weak"), fields.get("login")
            return OldClaim(
                user,
                until_s * 1000,
                is_weak if isinstance(is_weak, bool) else None,
                stamp if isinstance(stamp, int) else None,
            )
        case _:
            return None


def _base64(raw: bytes) -> str:
    return urlsafe_b64encode(raw).decode().rstrip("=")
