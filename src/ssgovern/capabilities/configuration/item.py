"""A configuration item: its kept versions, and the documents that its followers receive.

Pure. Followers receive the present version and, during a trial, also the trial version. Publishing
a version without an audience ends the trial.

Invariants: versions are numbered from 1 without gaps, and a deletion counts as a version. The
present version is kept however old it is. Secret content is stored encrypted and is never pushed.
The earlier versions of a secret item are secret too, even before they have been encrypted.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from functools import lru_cache
from types import MappingProxyType
from typing import NamedTuple

from ssgovern.capabilities.configuration.version_blocks import (
    BLOCK_VERSIONS,
    pack_superseded,
    unpack,
    unpack_all,
)
from ssgovern.core.registry.topics import Topic
from ssgovern.model import ServiceKey, valid_key
from ssgovern.model.topics import SCHEMA, topic_of
from ssgovern.sdk.configuration import limits
from ssgovern.wire.codec import encode
from ssgovern.wire.pb import configuration_pb2 as pb

CONFIG = "config"
"""Name of the capability."""
PRESENT = ""
"""Document id of the present version, which programs use unless they are in a trial."""
TRIAL = "trial"
"""Document id of the version on trial."""
PREPARED = "prepared"
"""Document id of the marker that is set while an item is prepared for an unfinished release."""

_UNENCRYPTED: Mapping[int, str] = MappingProxyType({})


class Location(NamedTuple):
    """The keys under which an item and its schema are looked up.

    The shard is deliberately not included. These tuples are cached, and a cached shard would become
    wrong when the simulator changes how keys map to shards.
    """

    topic: ServiceKey
    counterpart: ServiceKey
    """The topic of the item's schema; for a schema, the topic of the item that it describes."""
    name: ServiceKey
    """The item's key as clients and access rules write it, without the capability prefix."""


@lru_cache(maxsize=16_384)
def locate(namespace: str, group: str, name: str) -> Location:
    """Return the location of an item that a request names. Raises if a name is invalid."""
    key = valid_key(namespace, group, name)
    topic, counterpart = topics_of(namespace, group, name)
    return Location(topic, counterpart, key)


@lru_cache(maxsize=16_384)
def topics_of(namespace: str, group: str, name: str) -> tuple[ServiceKey, ServiceKey]:
    """Return the topics of an item and of its schema, without validating the names.

    If the item is itself a schema, the second topic is that of the item which it describes.
    """
    namespace, group, _ = _group_topic(namespace, group)
    other = name.removesuffix(SCHEMA) if name.endswith(SCHEMA) else name + SCHEMA
    return ServiceKey(namespace, group, name), ServiceKey(namespace, group, other)


@lru_cache(maxsize=1_024)
def _group_topic(namespace: str, group: str) -> ServiceKey:
    # The result is cached to save memory, so that all items of a group share the same namespace and
    # group strings.
    return topic_of(CONFIG, ServiceKey(namespace, group, ""))


class PushedVersion(NamedTuple):
    """A version as followers receive it."""

    number: int
    encoded: bytes


class Item(Topic[PushedVersion]):
    """One configuration item and its version history.

    The history is empty if the item was prepared for a release but has never been published.
    """

    __slots__ = ("checksum", "is_secret", "key_ids", "last", "published_at_ms", "stored")

    def __init__(self, key: ServiceKey) -> None:
        super().__init__(key)
        self.stored: list[bytes] = []
        """Encoded ConfigVersions, oldest first.

        Any entry but the last may be a block that holds several versions; see `version_blocks`.
        """
        self.last = 0
        """Number of the newest version, or 0 if there is none."""
        self.published_at_ms = 0
        """When the newest version was published, to find recent changes without decoding."""
        self.checksum = b""
        """Checksum of the newest version, to detect new content without decoding that version."""
        self.key_ids = _UNENCRYPTED
        """The key id of each encrypted version, by version number."""
        self.is_secret = False
        """Whether the next version is secret by default."""

    def __repr__(self) -> str:
        return f"<Item {self.key} versions={len(self.stored)} revision={self.revision}>"

    @property
    def is_needed(self) -> bool:
        return bool(self.stored or self.documents or self.history)

    @property
    def versions(self) -> list[bytes]:
        """All kept versions, encoded, oldest first."""
        return list(unpack_all(self.stored, self.oldest))

    @property
    def oldest(self) -> int:
        """Number of the oldest kept version."""
        return self.last - len(self.stored) + 1

    @property
    def present(self) -> pb.ConfigVersion | None:
        """The version that programs use outside a trial, or None if the item is deleted."""
        return self.decoded(self.number_of(PRESENT))

    @property
    def newest(self) -> int:
        """The number of the newest version, or 0 if the item is deleted.

        A conditional publish succeeds only if its `if_version` equals this number.
        """
        return self.last if PRESENT in self.documents or TRIAL in self.documents else 0

    def number_of(self, document_id: str) -> int:
        """Return the number of the `PRESENT` or `TRIAL` version, or 0 if there is none."""
        pushed = self.documents.get(document_id)
        return 0 if pushed is None else pushed.number

    def encoded(self, number: int) -> bytes:
        """Return a version, or empty bytes if it is not kept."""
        age = self.last - number
        return unpack(self.stored[-1 - age], number) if 0 <= age < len(self.stored) else b""

    def decoded(self, number: int) -> pb.ConfigVersion | None:
        """Return a version, or None if it is not kept."""
        encoded = self.encoded(number)
        return pb.ConfigVersion.FromString(encoded) if encoded else None

    def shown(self, number: int) -> pb.ConfigVersion | None:
        """Like `decoded`, for a reader: a version is marked as secret if the item has become so."""
        version = self.decoded(number)
        if version is not None and self.conceals(number):
            version.secret = True
        return version

    def conceals(self, number: int) -> bool:
        """Whether the item's secrecy covers a version. The present one is pushed as it is."""
        return self.is_secret and number != self.number_of(PRESENT)

    def append(self, version: pb.ConfigVersion, encoded: bytes) -> None:
        """Store the next version. The caller updates the documents."""
        self.stored.append(encoded)
        self.last = version.version
        self.published_at_ms = version.published_at_ms
        self.checksum = version.checksum
        self.is_secret = version.secret
        if self.is_secret and version.key_id:
            self.key_ids = {**self.key_ids, self.last: version.key_id}

    def replace(self, version: pb.ConfigVersion) -> None:
        """Replace a stored version with its encrypted copy."""
        self.stored[version.version - self.oldest] = encode(version)
        self.key_ids = {**self.key_ids, version.version: version.key_id}
        if version.version == self.last:
            self.checksum = version.checksum

    def restore(self, versions: Sequence[bytes]) -> int:
        """Append versions from a snapshot (at least one); return the last version's revision."""
        for_all = None
        for encoded in versions:
            version = pb.ConfigVersion.FromString(encoded)
            self.append(version, encoded)
            if not version.HasField("audience"):
                for_all = version, encoded
        if for_all is not None:
            self.documents.clear()
            if not for_all[0].deleted:
                self.documents[PRESENT] = pushed_version(*for_all)
        if version.HasField("audience"):
            self.documents[TRIAL] = pushed_version(version, encoded)
        return version.revision

    def compact(self, kept: int, kept_after_ms: int) -> None:
        """Drop old versions and pack superseded ones. Call after each `append`.

        This keeps the newest `kept` versions, the versions published after `kept_after_ms`, and the
        present version, up to `limits.CONFIG_VERSIONS_MAX` in total.
        """
        versions = self.stored
        if TRIAL in self.documents and PRESENT in self.documents:
            kept = max(kept, self.last - self.number_of(PRESENT) + 1)
        count = len(versions) - kept
        if kept_after_ms:
            for index in range(count):
                encoded = self.encoded(self.oldest + index)
                if pb.ConfigVersion.FromString(encoded).published_at_ms > kept_after_ms:
                    count = index
                    break
        if count > 0:
            del versions[:count]
        if len(versions) > limits.CONFIG_VERSIONS_MAX:
            del versions[: -limits.CONFIG_VERSIONS_MAX]
        if self.key_ids:
            oldest = self.oldest
            self.key_ids = {n: key_id for n, key_id in self.key_ids.items() if n >= oldest}
        if self.last % BLOCK_VERSIONS == 1:
            pack_superseded(versions)

    def purge(self, before: int) -> int:
        """Drop the versions older than `before`, which must be kept; return their number."""
        count = max(0, before - self.oldest)
        # Unpack the kept versions, because a shared block would keep purged bytes in memory.
        self.stored = self.versions[count:]
        if self.key_ids:
            self.key_ids = {n: key_id for n, key_id in self.key_ids.items() if n >= before}
        return count

    def forget_superseded(self, document_id: str) -> None:
        """Drop the content from a document's last history entry. Call before adding a newer one.

        That content is no longer needed, because a follower that is behind receives only the newest
        change of each document.
        """
        history = self.history
        index = len(history)
        while index:
            index -= 1
            revision, changed, before = history[index]
            if changed == document_id:
                history[index] = revision, changed, None if before is None else b""
                return


def pushed_version(version: pb.ConfigVersion, encoded: bytes) -> PushedVersion:
    """Return a version as followers receive it: without its content if that is long or secret."""
    if version.size_bytes <= limits.CONFIG_PUSH_BYTES_MAX and not version.secret:
        return PushedVersion(version.version, encoded)
    pushed = without_content(version)
    pushed.content_elsewhere = True
    return PushedVersion(version.version, encode(pushed))


def without_content(version: pb.ConfigVersion) -> pb.ConfigVersion:
    """Return a copy of a version without its content."""
    described = pb.ConfigVersion()
    described.CopyFrom(version)
    clear_content(described)
    return described


def clear_content(version: pb.ConfigVersion) -> None:
    """Remove the content of a version."""
    version.content = version.compiled = b""
    if version.secret:
        # Clear the checksum too, because it would let a reader verify a guess at the secret.
        version.checksum = b""
        version.key_id = ""


def restore_from(version: pb.ConfigVersion, before: pb.ConfigVersion) -> None:
    """Copy the content of `before` into `version`, unless `version` is already encrypted."""
    if version.key_id:
        return
    version.type = before.type
    version.content = before.content
    version.size_bytes = before.size_bytes
    version.checksum = before.checksum
    version.secret = before.secret
    version.key_id = before.key_id
    version.description = before.description
    version.labels.clear()
    version.labels.update(before.labels)
