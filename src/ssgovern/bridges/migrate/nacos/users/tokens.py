"""Finds the key of Nacos's tokens, and keeps it in the cluster until `migrate finish`.

Invariants: a well-known key is stored only with an end; a finished move never issues tokens again;
no message quotes a key.
"""

from __future__ import annotations

import re
from dataclasses import replace
from datetime import UTC, datetime
from typing import NamedTuple

from ssgovern.errors import InvalidArgumentError, NotFoundError
from ssgovern.protocols.nacos.old_tokens import (
    KEY_ITEM,
    LIFE_S,
    NEVER_MS,
    TokenKey,
    is_old_token,
    secrets_of,
    well_known_secrets,
)
from ssgovern.runtime.real import RealRuntime
from ssgovern.sdk.client.capability import in_namespace
from ssgovern.sdk.client.registry import Registry
from ssgovern.sdk.configuration.configuration import Configuration

KEY_SETTING = "nacos.core.auth.plugin.nacos.token.secret.key"
_KEY_NAMES = (KEY_SETTING, "nacos.core.auth.default.token.secret.key", "NACOS_AUTH_TOKEN")
_LIFE_NAMES = (
    r"nacos\.core\.auth\.[\w.]+\.token\.expire\.seconds",
    "NACOS_AUTH_TOKEN_EXPIRE_SECONDS",
)
_KEY_BYTES_MIN = 32


class KeyChoice(NamedTuple):
    """What the operator has given, and what the two sides show."""

    text: str
    """The key, or a file of Nacos's settings that has it; may be empty."""
    sample: str
    """A token that the running server has just issued; may be empty."""
    stored: TokenKey | None
    well_known_ms: int
    """How long to accept a well-known key; 0 refuses it."""


def choose_key(choice: KeyChoice, now_ms: int) -> TokenKey | None:
    """Return the key to store; None if there is none to be found. Raises InvalidArgumentError."""
    text, sample, stored, well_known_ms = choice
    sample = sample if is_old_token(sample) else ""
    if text:
        secrets = secrets_of(_written_key(text))
    else:
        secrets = [stored.secret] if stored else []
        secrets += well_known_secrets() if sample else []
    secret = next(
        (candidate for candidate in secrets if not sample or TokenKey(candidate).verifies(sample)),
        None,
    )
    if secret is None and (text or stored):
        raise InvalidArgumentError(
            f"the {'given' if text else 'stored'} key has not signed the token that Nacos has just"
            f" issued: pass the server's {KEY_SETTING} with --token-key-file"
        )
    if secret is None:
        return None
    if len(secret) < _KEY_BYTES_MIN:
        raise InvalidArgumentError(f"this is too short to be the server's {KEY_SETTING}")
    key = stored if stored is not None and stored.secret == secret else TokenKey(secret)
    if key.issuing_until_ms != NEVER_MS:
        return key
    lives_s = [int(life) for name in _LIFE_NAMES if (life := _value(name, text)).isdecimal()]
    if claim := key.claim_in(sample):
        # Rounded up to whole hours, so that a repeated import finds nothing to change.
        lives_s.append(-((now_ms + 60_000 - claim.until_ms) // 3_600_000) * 3_600)
    key = replace(key, life_s=max(LIFE_S, key.life_s, *lives_s))
    if secret not in well_known_secrets():
        return key
    if not well_known_ms and key.expires_at_ms == NEVER_MS:
        raise InvalidArgumentError(
            "Nacos signs its tokens with a well-known key, so anybody can forge the login of any"
            " imported user. Change that key in Nacos first; or accept the risk for a limited time,"
            " with --accept-well-known-key 2d; or pass --without-tokens. Nothing was changed"
        )
    return replace(key, expires_at_ms=now_ms + well_known_ms) if well_known_ms else key


def _written_key(text: str) -> str:
    found = next(filter(None, (_value(re.escape(name), text) for name in _KEY_NAMES)), text.strip())
    if re.search(r"\s|^\$\{|^(nacos\.|NACOS_)", found):
        raise InvalidArgumentError(
            f"--token-key-file must hold only the key, or a line {KEY_SETTING}=KEY. In a container,"
            " the key is the variable NACOS_AUTH_TOKEN"
        )
    return found


def _value(name: str, text: str) -> str:
    """Return a setting's last value in a file of properties or variables; "" if it has none."""
    values = re.findall(rf"(?m)^[ \t]*(?:export )?{name}[ \t]*[=:](.*)", text)
    return str(values[-1]).strip().strip("'\"").replace("\\=", "=") if values else ""


def state_of(key: TokenKey, now_ms: int) -> str:
    """Describe what the Nacos port does with the old server's tokens."""
    if now_ms >= key.expires_at_ms:
        return f"Nacos's tokens have been refused since {_when(key.expires_at_ms)}."
    if not key.is_issuing(now_ms):
        end_ms = min(key.issuing_until_ms + key.life_s * 1000, key.expires_at_ms)
        return f"Logins get our own tickets. Nacos's tokens work until {_when(end_ms)} at most."
    both = "Imported users' tokens are valid on both sides until `migrate finish`"
    if key.expires_at_ms == NEVER_MS:
        return f"{both}."
    return f"{both}, or {_when(key.expires_at_ms)}. Until then, anybody can forge them."


def _when(time_ms: int) -> str:
    return datetime.fromtimestamp(time_ms / 1000, UTC).strftime("%Y-%m-%d %H:%M UTC")


async def stored_key(registry: Registry) -> TokenKey | None:
    """Return the cluster's key, if it has one. This needs an admin."""
    return (await read_key(registry))[0]


async def read_key(registry: Registry) -> tuple[TokenKey | None, int | None]:
    """Like `stored_key`, with the version of the item."""
    try:
        found = await _items(registry).get(KEY_ITEM.service)
    except NotFoundError:
        return None, None
    try:
        return TokenKey.decoded(found.content or b""), found.version
    except ValueError as error:
        raise InvalidArgumentError(str(error)) from None


async def store_key(registry: Registry, key: TokenKey, if_version: int | None) -> None:
    """Store a key, which the nodes then load. Raises RevisionConflictError after a rival."""
    await _items(registry).publish(
        KEY_ITEM.service, key.encoded(), type="json", secret=True, if_version=if_version
    )


async def stop_issuing(registry: Registry) -> str:
    """End the issuing of the old server's tokens for good; return a sentence about the state."""
    now_ms = RealRuntime().wall_ms()
    key, version = await read_key(registry)
    if key is None:
        return "This cluster has issued no tokens of Nacos's kind."
    if key.issuing_until_ms == NEVER_MS:
        key = replace(key, issuing_until_ms=now_ms)
        await store_key(registry, key, version)
    return state_of(key, max(now_ms, key.issuing_until_ms))


def _items(registry: Registry) -> Configuration:
    return in_namespace(registry, KEY_ITEM.namespace).configuration
