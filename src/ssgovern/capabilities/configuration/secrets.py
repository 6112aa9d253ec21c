"""Encrypts and decrypts the content of secret items.

Invariants: new content is encrypted with the first key, and the other keys only decrypt; ciphertext
copied to another item does not decrypt; checksums are HMACs, so they cannot be used to verify a
guess at the content.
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
from ssgovern.capabilities.configuration.settings import secret_keys
from ssgovern.errors import ConfigError, InvalidArgumentError
from ssgovern.input_problems import InputProblem
from ssgovern.model import ServiceKey
from ssgovern.runtime.file_reader import FileReader
from ssgovern.text import decode_text
from ssgovern.wire.pb import configuration_pb2 as pb

if TYPE_CHECKING:
    from cryptography.hazmat.primitives.ciphers.aead import AESGCM


_logger = logging.getLogger("ssgovern.config")

_NONCE_BYTES = 12
_NEW_KEY_HINT = (
    "`ss-govern config new-key FILE` makes one; name the file as config.keys_file on every node"
)


class _Key:
    """The cipher and the checksum key derived from one secret."""

    def __init__(self, secret: bytes) -> None:
        # Imported lazily, because only nodes with encryption keys need `cryptography`.
        from cryptography.hazmat.primitives.ciphers.aead import AESGCM

        self.cipher: AESGCM = AESGCM(secret)
        self.for_checksums = hmac.digest(secret, b"ss-govern config checksums", "sha256")


def id_of(secret: bytes) -> str:
    """Return the id that is stored with a key's ciphertext. It does not reveal the key."""
    return hmac.digest(secret, b"ss-govern config key", "sha256")[:4].hex()


class Keys:
    """The keys of one node. A key file is reloaded when it changes."""

    def __init__(
        self, text: str = "", file: str = "", random_bytes: Callable[[int], bytes] = bytes
    ) -> None:
        """`text` holds the keys in hexadecimal; `random_bytes` supplies nonces."""
        self._file = file
        self._random_bytes = random_bytes
        self._text, self._keys = text, _parsed(text)
        self._reader = FileReader(Path(file).read_bytes)
        self.fault = ""
        """Why the file's present content is not in use; empty if it is."""

    def __repr__(self) -> str:
        return f"<Keys {' '.join(self._keys)}>"

    def __contains__(self, key_id: str) -> bool:
        self._maybe_reload()
        return key_id in self._keys

    @property
    def ids(self) -> list[str]:
        """The ids of all keys, in the file's order."""
        self._maybe_reload()
        return list(self._keys)

    @property
    def first(self) -> str:
        """The id of the key with which new secrets are encrypted; empty if the node has no key."""
        self._maybe_reload()
        return next(iter(self._keys), "")

    def seal(self, item: ServiceKey, version: pb.ConfigVersion, checksum_key_id: str = "") -> None:
        """Encrypt the content of a version. Raises InvalidArgumentError if there is no key.

        The version also gets a keyed checksum of its content. The checksum is made with the key
        `checksum_key_id` if this node has that key, and otherwise with the key that encrypts.
        """
        key_id = self.first
        if not key_id:
            raise InvalidArgumentError(InputProblem.NO_SECRET_KEY(_NEW_KEY_HINT), field="secret")
        associated = _associated_data(item)
        content, nonce = version.content, self._random_bytes(_NONCE_BYTES)
        version.content = nonce + self._keys[key_id].cipher.encrypt(nonce, content, associated)
        checksum_key = self._keys.get(checksum_key_id, self._keys[key_id])
        version.checksum = hmac.digest(checksum_key.for_checksums, associated + content, "sha256")
        version.key_id = key_id
        version.secret = True

    def open(self, item: ServiceKey, version: pb.ConfigVersion) -> None:
        """Decrypt the content of a version. Raises ConfigError if its key is missing."""
        if not version.key_id:
            return
        if version.key_id not in self:
            raise ConfigError(
                f"version {version.version} of {item.service} is encrypted with the key "
                f"{version.key_id}, which this node does not have: add it to config.keys_file",
                key=version.key_id,
            )
        # Imported lazily, because only nodes with encryption keys need `cryptography`.
        from cryptography.exceptions import InvalidTag

        nonce, sealed = version.content[:_NONCE_BYTES], version.content[_NONCE_BYTES:]
        try:
            version.content = self._keys[version.key_id].cipher.decrypt(
                nonce, sealed, _associated_data(item)
            )
        except InvalidTag as error:
            raise ConfigError(
                f"version {version.version} of {item.service} fails to decrypt with the "
                f"key {version.key_id}: restore the item from an earlier version or a backup"
            ) from error
        version.checksum = hashlib.sha256(version.content).digest()
        version.ClearField("key_id")

    def _maybe_reload(self) -> None:
        """Reload the file if it changed. An invalid or empty file leaves the keys unchanged."""
        if not self._file:
            return
        try:
            text = secret_keys(decode_text(self._reader.read()))
        except (OSError, ValueError) as error:
            why = error.strerror if isinstance(error, OSError) else "expected 64 hex digits a line"
            if self.fault != (fault := f"{self._file}: {why}"):
                self.fault = fault
                _logger.error("%s: keeping the previous keys", fault)
            return
        self.fault = "" if text else f"{self._file} is empty"
        if text and text != self._text:
            self._text, self._keys = text, _parsed(text)
            _logger.info("reloaded the keys for secrets: %s", ", ".join(self._keys))


def _parsed(text: str) -> dict[str, _Key]:
    secrets = [bytes.fromhex(part) for part in text.split()]
    return {id_of(secret): _Key(secret) for secret in secrets}


def _associated_data(item: ServiceKey) -> bytes:
    """Return the associated data that binds ciphertext to its item."""
    return "\0".join((*item, "")).encode()


def used_keys(parts: Iterable[Items]) -> Counter[str]:
    """Count encrypted versions, proposals and prepared versions by key id."""
    found: Counter[str] = Counter()
    for part in parts:
        for item in part.topics.values():
            found.update(item.key_ids.values())
        found.update(proposal.key_id for _, proposal in part.all_proposals() if proposal.key_id)
        prepared = (version.published.version for version in part.preparing.prepared.values())
        found.update(version.key_id for version in prepared if version.key_id)
    return found
