"""The participant side of a release's two-phase commit: the prepared items of one shard.

Pure. Each item of a release goes through two steps, both idempotent. *Preparing* checks the new
version as a publish would, and holds it back. *Settling* publishes that version if the release has
committed, and discards it otherwise.

Between the two steps, the item's followers see a marker, and neither the item nor its counterpart
accepts another version. The counterpart of an item is its schema; the counterpart of a schema is
the item that it describes.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple, Protocol

from ssgovern.capabilities.configuration.item import CONFIG, PREPARED, PRESENT, Item, topics_of
from ssgovern.capabilities.configuration.releasing.releases import (
    Attempt,
    ReleaseAttempt,
    Releases,
    attempt_from_wire,
    attempt_to_wire,
)
from ssgovern.core.registry.parts import EntryDescription
from ssgovern.errors import InvalidArgumentError, NotFoundError, RevisionConflictError
from ssgovern.model import DONE, LogPosition, Outcome, ServiceKey
from ssgovern.model.topics import split_group, topic_of
from ssgovern.wire.codec import encode, key_from_wire, key_to_wire
from ssgovern.wire.pb import configuration_pb2 as pb


class _Items(Protocol):
    """The part of `log.Items` that releases use."""

    topics: dict[ServiceKey, Item]

    def get_or_create(self, key: ServiceKey) -> Item: ...

    def refusal(
        self, key: ServiceKey, counterpart: ServiceKey, entry: pb.ConfigPublished
    ) -> Outcome | None: ...

    def put(
        self, key: ServiceKey, revision: int, time_ms: int, entry: pb.ConfigPublished
    ) -> Outcome: ...

    def mark_prepared(self, key: ServiceKey, revision: int, marker: bytes | None) -> None: ...


class Prepared(NamedTuple):
    """A version that is published if its release commits."""

    attempt: Attempt
    member: pb.ConfigMember
    published: pb.ConfigPublished

    def __str__(self) -> str:
        return f"{self.member.item} is being published with release {self.attempt.release}"


class PreparedItems:
    """One shard's state in the two-phase commit of releases.

    It holds the items whose new version is prepared but not yet published, and the releases that
    this shard coordinates.
    """

    def __init__(self, items: _Items) -> None:
        self._items = items
        self.releases = Releases()
        self.prepared: dict[ServiceKey, Prepared] = {}
        """The prepared version of each item, by topic."""

    def __repr__(self) -> str:
        return f"<PreparedItems prepared={len(self.prepared)} {self.releases!r}>"

    def find_prepared(self, *keys: ServiceKey) -> Prepared | None:
        """Return the first prepared version found among `keys`, or None if there is none."""
        return next((self.prepared[key] for key in keys if key in self.prepared), None)

    def apply(self, at: LogPosition, time_ms: int, entry: pb.ConfigReleaseEntry) -> Outcome:
        """Apply one step of a release."""
        match entry.WhichOneof("step"):
            case "begun":
                return Outcome(error=self.releases.begin(at, entry.begun))
            case "prepared":
                return self._prepare(at, entry.prepared)
            case "decided":
                return Outcome(error=self.releases.decide(time_ms, entry.decided))
            case "settled":
                return self._settle(at.revision, time_ms, entry.settled)
            case _:
                raise AssertionError(f"{at!r}: unknown kind of release step")

    def _prepare(self, at: LogPosition, entry: pb.ConfigPrepared) -> Outcome:
        published, attempt = entry.published, attempt_from_wire(entry.attempt)
        key, counterpart = topics_of(*key_from_wire(published.item))
        existing = self.find_prepared(key, counterpart)
        if existing is not None and existing.attempt != attempt:
            return Outcome(
                error=RevisionConflictError(str(existing), release=existing.attempt.release)
            )
        if existing is not None and key in self.prepared:
            # This is a retry of a prepare step that was already applied.
            return Outcome(encoded=encode(existing.member))
        if existing is not None:
            return Outcome(
                error=InvalidArgumentError(
                    f"{key.service} and {existing.member.item} are an item and its schema, which "
                    "cannot be released together: publish the schema first",
                    field="items",
                )
            )
        item = self._items.topics.get(key)
        present = 0 if item is None else item.number_of(PRESENT)
        if published.version.deleted and not present:
            error = NotFoundError(f"there is no {key.service}", name=key.service)
            return Outcome(error=error)
        refused = self._items.refusal(key, counterpart, published)
        if refused is not None:
            return refused
        member = pb.ConfigMember(
            item=key.service,
            version=self._items.get_or_create(key).last + 1,
            before=present,
            epoch=at.epoch,
            revision=at.revision,
            deleted=published.version.deleted,
        )
        self._put(key, Prepared(attempt, member, published), at.revision)
        return Outcome(encoded=encode(member))

    def _put(self, key: ServiceKey, prepared: Prepared, revision: int) -> None:
        self.prepared[key] = prepared
        marker = pb.ConfigVersion(id=PREPARED, prepared_for=prepared.attempt.release)
        self._items.mark_prepared(key, revision, encode(marker))

    def _settle(self, revision: int, time_ms: int, entry: pb.ConfigSettled) -> Outcome:
        key = topic_of(CONFIG, key_from_wire(entry.item))
        existing = self.prepared.get(key)
        if existing is None or existing.attempt != attempt_from_wire(entry.attempt):
            # Already settled, or never prepared.
            return DONE
        del self.prepared[key]
        if existing.member not in entry.release.members:
            self._items.mark_prepared(key, revision, None)
            return DONE
        published = pb.ConfigPublished()
        published.CopyFrom(existing.published)
        published.version.release.CopyFrom(entry.release)
        return self._items.put(key, revision, time_ms, published)

    # --- snapshots -------------------------------------------------------------------------

    def freeze(self) -> FrozenReleases:
        """Return a point-in-time view for a snapshot."""
        topics = self._items.topics
        prepared = ((key, topics[key].revision, version) for key, version in self.prepared.items())
        return FrozenReleases(tuple(prepared), self.releases.freeze())

    def restore(self, saved: pb.SnapshotConfigItem) -> None:
        """Restore a release or a prepared version. The item's versions must be restored first."""
        if saved.HasField("release"):
            self.releases.restore(saved.release)
            return
        stored = saved.prepared
        key = topic_of(CONFIG, key_from_wire(saved.item))
        prepared = Prepared(attempt_from_wire(stored.attempt), stored.member, stored.published)
        self._items.get_or_create(key).revision = saved.revision
        self._put(key, prepared, 0)

    def validate(self, now: int) -> None:
        """Assert every invariant."""
        self.releases.validate(now)
        for key, item in self._items.topics.items():
            assert (PREPARED in item.documents) == (key in self.prepared), item
        assert self.prepared.keys() <= self._items.topics.keys(), self


class FrozenReleases(NamedTuple):
    """A point-in-time view of releases and prepared versions."""

    prepared: tuple[tuple[ServiceKey, int, Prepared], ...]
    """A (topic, item revision, prepared version) tuple for each prepared item."""
    releases: tuple[tuple[ServiceKey, ReleaseAttempt], ...]

    def pieces(self) -> Iterator[bytes]:
        """Yield the encoded snapshot pieces."""
        for key, revision, prepared in self.prepared:
            piece = pb.SnapshotConfigItem(
                item=key_to_wire(key._replace(group=split_group(key.group)[1])),
                revision=revision,
                prepared=pb.SnapshotConfigPrepared(
                    attempt=attempt_to_wire(prepared.attempt),
                    member=prepared.member,
                    published=prepared.published,
                ),
            )
            yield encode(piece)
        for key, (attempt, released) in self.releases:
            release = pb.SnapshotConfigRelease(
                key=key_to_wire(key), attempt=attempt_to_wire(attempt), released=released
            )
            yield encode(pb.SnapshotConfigItem(release=release))

    def in_order(self) -> FrozenReleases:
        """Return a copy sorted by name."""
        return FrozenReleases(
            tuple(sorted(self.prepared, key=lambda entry: entry[0])),
            tuple(sorted(self.releases, key=lambda entry: entry[0])),
        )


def describe_release(entry: pb.ConfigReleaseEntry) -> EntryDescription:
    """Describe a release entry for an operator."""
    match entry.WhichOneof("step"):
        case "begun":
            return EntryDescription(key_from_wire(entry.begun.release), "release begun")
        case "decided":
            story = "release published" if entry.decided.members else "release abandoned"
            return EntryDescription(key_from_wire(entry.decided.release), story)
        case "prepared":
            story = f"prepared for release {entry.prepared.attempt.release}"
            return EntryDescription(key_from_wire(entry.prepared.published.item), story)
        case _:
            verb = "published" if entry.settled.HasField("release") else "abandoned"
            story = f"{verb} with release {entry.settled.attempt.release}"
            return EntryDescription(key_from_wire(entry.settled.item), story)
