"""The keys that sign log-in tickets, and the file `ticket-keys`, which no backup contains.

The current keys follow from the cluster secret, so all nodes agree on them; a node without a secret
makes its own.

Invariant: a key that is no longer current is accepted until its last ticket has expired, also after
a restart, because most Nacos clients do not log in again when a ticket is rejected (ADR 128).
"""

from __future__ import annotations

import asyncio
import hmac
import json
import logging
from collections.abc import Callable, Sequence
from functools import lru_cache

from ssgovern.core.storage.files import create_durably
from ssgovern.errors import ConfigError, DiskFullError
from ssgovern.runtime import Disk, Runtime
from ssgovern.server.api.foreign.tickets import LIFE_MS_MAX

log = logging.getLogger("ssgovern.node")

FILE = "ticket-keys"
_KEY_BYTES = 32
_POLL_S = 1.0
_CURRENT = 0
"""In place of the end of a key that is still current."""


class TicketKeys:
    """The keys of one node. Await `refresh` before the first use, then keep `run` running."""

    def __init__(
        self,
        disk: Disk,
        runtime: Runtime,
        secrets: Callable[[], Sequence[bytes]],
    ) -> None:
        """Load the keys. Raises ConfigError."""
        self._disk = disk
        self._wall_ms = runtime.wall_ms
        self._secrets = secrets
        own, self._until_ms = _load(disk)
        self._saved = dict(self._until_ms)
        self._own = own or runtime.random_bytes(_KEY_BYTES)
        self._is_full = False

    def current(self) -> list[bytes]:
        """Return the keys with which to sign."""
        return list(map(_key_of, self._secrets())) or [self._own]

    def accepted(self) -> Sequence[bytes]:
        """Return the keys that a valid ticket may have."""
        keys = self.current()
        for key, end in self._until_ms.items():
            if key not in keys and (end == _CURRENT or self._wall_ms() < end):
                keys.append(key)
        return keys

    async def run(self) -> None:
        """Follow changes of the secret, until cancelled."""
        while True:
            await asyncio.sleep(_POLL_S)
            await self.refresh()

    async def refresh(self) -> None:
        """Give an end to keys that are no longer current, and save. Raises StorageFailedError."""
        now_ms = self._wall_ms()
        self._until_ms = {
            key: now_ms + LIFE_MS_MAX if end == _CURRENT else end
            for key, end in self._until_ms.items()
            if end == _CURRENT or now_ms < end
        } | dict.fromkeys(self.current(), _CURRENT)
        if self._until_ms == self._saved:
            return
        until_ms = {key.hex(): end for key, end in self._until_ms.items()}
        content = json.dumps({"own": self._own.hex(), "until_ms": until_ms}).encode()
        try:
            await create_durably(self._disk, FILE, [content])
        except DiskFullError:
            if not self._is_full:
                log.warning("no space to write %s: a restart now may end Nacos log-ins", FILE)
            self._is_full = True
        else:
            self._saved, self._is_full = self._until_ms, False


@lru_cache(maxsize=8)
def _key_of(secret: bytes) -> bytes:
    return hmac.digest(secret, b"ss-govern tickets", "sha256")


def _load(disk: Disk) -> tuple[bytes, dict[bytes, int]]:
    """Return the node's own key, or an empty one, and the end of every known key."""
    if FILE not in disk.names():
        return b"", {}
    try:
        fields = json.loads(disk.read(FILE))
        until_ms = {bytes.fromhex(key): int(end) for key, end in fields["until_ms"].items()}
        # A stored file may list the empty key, with which anybody could sign.
        until_ms.pop(b"", None)
        return bytes.fromhex(fields["own"]), until_ms
    except ValueError, KeyError, TypeError, AttributeError:
        raise ConfigError(
            f"the file {FILE} in the data directory is damaged: delete it; Nacos clients may then "
            "have to log in again"
        ) from None
