"""Which cluster secrets a node accepts: one, or two while one takes the place of the other.

Those of a file are read again when the file changes, so that no node has to be restarted. It is
the operator who brings a new secret to each machine; nodes tell an admin how far that is, by a few
digits of a hash. Invariants: a change that has no secret in common with what held before is not
taken, because this node would talk to nobody; what is not taken changes nothing, and is told of.
"""

from __future__ import annotations

import asyncio
import hmac
import logging
from collections.abc import Callable
from pathlib import Path

from ssgovern import limits
from ssgovern.errors import ConfigError, InvalidArgumentError
from ssgovern.node.config import values
from ssgovern.node.config.keys import SECRET_ALLOWED, ServerConfig
from ssgovern.text import decode_text

log = logging.getLogger("ssgovern.node")

Secrets = tuple[bytes, ...]
"""The older one first."""

_CHARS_MIN = 20
_DIFFERENT_MIN = 10
_HOW = "`ss-govern cluster secret` makes a good one"


def is_weak(secret: bytes) -> bool:
    """Tell whether somebody might find a secret by trying."""
    return len(secret) < _CHARS_MIN or len(dict.fromkeys(secret)) < _DIFFERENT_MIN


def check_strength(config: ServerConfig, *, founds: bool) -> None:
    """Refuse a weak secret for a cluster that is to be founded; of one that is there warn.

    Raises ConfigError.
    """
    if not any(map(is_weak, config.cluster_secrets)):
        return
    if founds:
        raise ConfigError(
            f"cluster.secret is easily guessed: a new cluster needs one of {_CHARS_MIN} characters "
            f"or more, {_DIFFERENT_MIN} of them different; {_HOW}. A node that is to join a "
            "cluster has cluster.join instead of cluster.candidates"
        )
    log.warning(
        "cluster.secret is easily guessed: change it, `ss-govern cluster secret --rotate` leads "
        "through that"
    )


def mark_of(secret: bytes) -> str:
    """Return by what people tell a secret from another one. It is worth nothing to others."""
    return hmac.digest(secret, b"ss-govern mark of a secret", "sha256")[:3].hex()


def read_file(file: str) -> str:
    """Return what a secret's file holds. Raises OSError, ValueError if it is no text."""
    return decode_text(Path(file).read_bytes()).strip()


class ClusterSecrets:
    """See the module. `run` is its task, needed if the secret is in a file."""

    def __init__(self, config: ServerConfig) -> None:
        self.accepted: Secrets = config.cluster_secrets
        self.file = config.cluster.secret_file
        self.fault = ""
        """Why the file, as it is, is not what holds."""
        self.on_change: Callable[[Secrets], None] = lambda _: None
        self._taken = " ".join(map(bytes.decode, self.accepted))
        self._seen = (self._taken, "")

    def __repr__(self) -> str:
        return f"<ClusterSecrets {self.marks}>"

    @property
    def marks(self) -> list[str]:
        """By what people tell the accepted secrets apart."""
        return list(map(mark_of, self.accepted))

    async def run(self) -> None:
        """Look at the file for ever."""
        while True:
            await asyncio.sleep(limits.TLS_LOOK_MS / 1000.0)
            self.look()

    def look(self) -> None:
        """Look once. What changed is taken when a second look finds it the same."""
        seen = self._read()
        if seen != self._seen:
            self._seen = seen
            return
        text, fault = seen
        if not fault and text != self._taken:
            fault = self._take(text)
        if fault and fault != self.fault:
            log.error("%s %s; what held before holds", self.file, fault)
        self.fault = fault

    def _read(self) -> tuple[str, str]:
        """Return what the file holds, and why it cannot be read."""
        try:
            return " ".join(read_file(self.file).split()), ""
        except OSError as error:
            return "", f"cannot be read: {error.strerror or type(error).__name__}"
        except ValueError:
            return "", f"holds other than {SECRET_ALLOWED}"

    def _take(self, text: str) -> str:
        """Accept what the file holds, or return why not."""
        try:
            secrets = changed(self.accepted, text)
        except InvalidArgumentError as error:
            return error.message
        self._taken = text
        self.accepted = secrets
        self.on_change(secrets)
        log.info("cluster secrets accepted from now on: %s", ", ".join(self.marks))
        return ""


def changed(before: Secrets, text: str) -> Secrets:
    """Return what holds after a file was changed. Raises InvalidArgumentError if that cannot be."""
    try:
        secrets = split(values.secret(text))
    except ValueError:
        secrets = ()
    if not secrets:
        raise InvalidArgumentError(f"holds other than {SECRET_ALLOWED}")
    new = [secret for secret in secrets if secret not in before]
    if len(new) == len(secrets):
        raise InvalidArgumentError(
            "has no secret in common with before: add the new one as a second line, and take the "
            "old one away when every node accepts both (`ss-govern cluster secret --rotate`)"
        )
    if any(map(is_weak, new)):
        raise InvalidArgumentError(f"the new secret is easily guessed: {_HOW}")
    return secrets


def split(text: str) -> Secrets:
    """Return the secrets that a configuration names."""
    return tuple(map(str.encode, text.split()))
