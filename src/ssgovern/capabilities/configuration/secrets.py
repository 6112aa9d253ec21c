"""Keys for the content of secret items, and what they are used for.

Knows versions as far as they have a content. Invariants: the first key encrypts and every key
decrypts; a content that was encrypted for one item cannot be read as that of another; what is kept
of a secret does not tell whether a guess at it is right.
"""

from __future__ import annotations

import hashlib
import hmac
import logging
from collections import Counter
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import TYPE_CHECKING

from ssgovern.capabilities.configuration.log import Items
from ssgovern.errors import ConfigError, InvalidArgumentError
from ssgovern.model import ServiceKey
from ssgovern.node.config.values import secret_keys
from ssgovern.text import decode_text
from ssgovern.wire.pb import configuration_pb2 as pb

if TYPE_CHECKING:
    from cryptography.hazmat.primitives.ciphers.aead import AESGCM


_logger = logging.getLogger("ssgovern.config")

KEY_BYTES = 32
_NONCE_BYTES = 12
_HOW = "`ss-govern config new-key FILE` makes one; name the file as config.keys_file on every node"


class _Key:
    """One key."""

    def __init__(self, secret: bytes) -> None:
        # Only nodes that have keys need the library.
        from cryptography.hazmat.primitives.ciphers.aead import AESGCM

        self.cipher: AESGCM = AESGCM(secret)
        self.for_checksums = hmac.digest(secret, b"ss-govern config checksums", "sha256")


def id_of(secret: bytes) -> str:
    """Return by what a key is named beside what it encrypted. It is worth nothing to others."""
    return hmac.digest(secret, b"ss-govern config key", "sha256")[:4].hex()


class Keys:
    """The keys of one node. Those of a file are read again when the file changes."""

    def __init__(
        self, text: str = "", file: str = "", random_bytes: Callable[[int], bytes] = bytes
    ) -> None:
        """`text`: the keys, as the file has them; `random_bytes`: where nonces come from."""
        self._file = file
        self._random_bytes = random_bytes
        self._keys = _parsed(text)
        self._seen = self._look_at_file()

    def __repr__(self) -> str:
        return f"<Keys {' '.join(self._keys)}>"

    def __contains__(self, key_id: str) -> bool:
        self._look()
        return key_id in self._keys

    @property
    def first(self) -> str:
        """Id of the key that encrypts; empty: there is none."""
        self._look()
        return next(iter(self._keys), "")

    def seal(self, item: ServiceKey, version: pb.ConfigVersion, like: str = "") -> None:
        """Encrypt the content of a version. Raises InvalidArgumentError if there is no key.

        `like`: id of the key by which the checksum is made, if it is here.
        """
        key_id = self.first
        if not key_id:
            raise InvalidArgumentError(f"this node has no key for secrets: {_HOW}", field="secret")
        name = _name(item)
        content, nonce = version.content, self._random_bytes(_NONCE_BYTES)
        version.content = nonce + self._keys[key_id].cipher.encrypt(nonce, content, name)
        by = self._keys.get(like, self._keys[key_id])
        version.checksum = hmac.digest(by.for_checksums, name + content, "sha256")
        version.key_id = key_id
        version.secret = True

    def open(self, item: ServiceKey, version: pb.ConfigVersion) -> None:
        """Decrypt the content of a version. Raises ConfigError if its key is not here."""
        if not version.key_id:
            return
        if version.key_id not in self:
            raise ConfigError(
                f"version {version.version} of {item.service} is encrypted with the key "
                f"{version.key_id}, which this node does not have: add it to config.keys_file",
                key=version.key_id,
            )
        # Deferred for the same reason as in `_Key`.
        from cryptography.exceptions import InvalidTag

        nonce, sealed = version.content[:_NONCE_BYTES], version.content[_NONCE_BYTES:]
        try:
            version.content = self._keys[version.key_id].cipher.decrypt(nonce, sealed, _name(item))
        except InvalidTag as error:
            raise ConfigError(
                f"version {version.version} of {item.service} is not what was encrypted with the "
                f"key {version.key_id}: restore the item from an earlier version or a backup"
            ) from error
        version.checksum = hashlib.sha256(version.content).digest()
        version.ClearField("key_id")

    def _look(self) -> None:
        """Take what the file says now. What is wrong with it changes nothing."""
        seen = self._look_at_file()
        if seen == self._seen:
            return
        self._seen = seen
        try:
            found = _parsed(secret_keys(decode_text(Path(self._file).read_bytes())))
        except (OSError, ValueError) as error:
            _logger.error("%s: %s: the keys that were there before hold", self._file, error)
            return
        if found:
            self._keys = found
            _logger.info("keys for secrets from now on: %s", ", ".join(found))

    def _look_at_file(self) -> tuple[int, int]:
        if not self._file:
            return 0, 0
        try:
            found = Path(self._file).stat()
        except OSError:
            return 0, 0
        return found.st_mtime_ns, found.st_size


def _parsed(text: str) -> dict[str, _Key]:
    secrets = [bytes.fromhex(each) for each in text.split()]
    return {id_of(secret): _Key(secret) for secret in secrets}


def _name(item: ServiceKey) -> bytes:
    """Return what binds a content to its item."""
    return "\0".join((*item, "")).encode()


def used_keys(parts: Iterable[Items]) -> Counter[str]:
    """Count the versions that are encrypted, by the ids of their keys."""
    found: Counter[str] = Counter()
    for part in parts:
        for item in part.topics.values():
            found.update(item.key_ids.values())
        for _, proposals in part.proposals:
            found.update(each.key_id for each in proposals if each.key_id)
    return found
