"""The cluster secrets that a node accepts: one, or two during a rotation.

The secret file is reloaded when it changes, so rotation needs no restart. The operator distributes
the new secret, and nodes report short fingerprints to show progress. Invariants: a change that
keeps none of the current secrets is rejected, because it would isolate the node; a rejected change
has no effect and is reported.
"""

from __future__ import annotations

import asyncio
import hmac
import logging
from collections.abc import Callable
from pathlib import Path

from ssgovern import limits
from ssgovern.errors import ConfigError, InvalidArgumentError
from ssgovern.runtime.file_reader import FileReader
from ssgovern.server.node.config import values
from ssgovern.server.node.config.keys import SECRET_ALLOWED, ServerConfig
from ssgovern.text import decode_text

log = logging.getLogger("ssgovern.node")

Secrets = tuple[bytes, ...]
"""One secret, or two during a rotation with the older one first."""

_CHARS_MIN = 20
_DIFFERENT_MIN = 10
_HOW = "`ss-govern cluster secret` makes a good one"


def is_weak(secret: bytes) -> bool:
    """Return whether a secret is easy to guess."""
    return len(secret) < _CHARS_MIN or len(dict.fromkeys(secret)) < _DIFFERENT_MIN


def check_strength(config: ServerConfig, *, founds: bool) -> None:
    """Reject a weak secret for a new cluster; only warn for an existing one.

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
    """Return a short fingerprint of a secret that is safe to display."""
    return hmac.digest(secret, b"ss-govern mark of a secret", "sha256")[:3].hex()


def read_file(file: str) -> str:
    """Read a secret file. Raises OSError, or ValueError if it is not text."""
    return decode_text(Path(file).read_bytes()).strip()


class ClusterSecrets:
    """The secrets that this node accepts. If they come from a file, `run` reloads it."""

    def __init__(self, config: ServerConfig) -> None:
        self.accepted: Secrets = config.cluster_secrets
        self.file = config.cluster.secret_file
        self.fault = ""
        """Why the file's current content was rejected; empty if it is in use."""
        self.on_change: Callable[[Secrets], None] = lambda _: None
        self._applied = " ".join(map(bytes.decode, self.accepted))
        self._seen = (self._applied, "")
        self._reader = FileReader(self._read)

    def __repr__(self) -> str:
        return f"<ClusterSecrets {self.marks}>"

    @property
    def marks(self) -> list[str]:
        """The fingerprints of the accepted secrets."""
        return list(map(mark_of, self.accepted))

    async def run(self) -> None:
        """Poll the file until cancelled."""
        while True:
            await asyncio.sleep(limits.TLS_POLL_MS / 1000.0)
            self.poll()

    def poll(self) -> None:
        """Check the file and apply a change once two consecutive polls read the same content."""
        try:
            seen = self._reader.read()
        except TimeoutError as error:
            self.fault = f"cannot be read: {error.strerror}"
            return
        if seen != self._seen:
            self._seen = seen
            return
        text, fault = seen
        if not fault and text != self._applied:
            fault = self._apply(text)
        if fault and fault != self.fault:
            log.error("%s %s; keeping the previous secrets", self.file, fault)
        self.fault = fault

    def _read(self) -> tuple[str, str]:
        """Return the file's content and an error message, if any."""
        try:
            return " ".join(read_file(self.file).split()), ""
        except OSError as error:
            return "", f"cannot be read: {error.strerror or type(error).__name__}"
        except ValueError:
            return "", f"must contain {SECRET_ALLOWED}"

    def _apply(self, text: str) -> str:
        """Apply the file's content, or return why it is rejected."""
        try:
            secrets = changed(self.accepted, text)
        except InvalidArgumentError as error:
            return error.message
        self._applied = text
        self.accepted = secrets
        self.on_change(secrets)
        log.info("cluster secrets accepted from now on: %s", ", ".join(self.marks))
        return ""


def changed(before: Secrets, text: str) -> Secrets:
    """Validate the new text of the secret file, and return the secrets in it.

    Raises InvalidArgumentError.
    """
    try:
        secrets = split(values.secret(text))
    except ValueError:
        secrets = ()
    if not secrets:
        raise InvalidArgumentError(f"must contain {SECRET_ALLOWED}")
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
    """Split the configured value into its individual secrets."""
    return tuple(map(str.encode, text.split()))
