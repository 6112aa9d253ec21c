"""Items of one shard that wait for a release, and what becomes of them.

Pure. A version is prepared when all that a publish looks at holds; then the item, and what it is
compared with, take no other version until the item learns what was decided. Followers hear that it
waits. Everything may be asked for again: what is done already is not done twice.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple, Protocol

from ssgovern.capabilities.configuration.item import CONFIG, PREPARED, PRESENT, Item, topics_of
from ssgovern.capabilities.configuration.releases import (
    Attempt,
    Release,
    Releases,
    attempt_from_wire,
    attempt_to_wire,
)
from ssgovern.errors import InvalidArgumentError, NotFoundError, RevisionConflictError
from ssgovern.model import DONE, LogPosition, Outcome, ServiceKey
from ssgovern.model.topics import split_group, topic_of
from ssgovern.registry.parts import Described
from ssgovern.wire.codec import encode, key_from_wire, key_to_wire
from ssgovern.wire.pb import configuration_pb2 as pb


class _Items(Protocol):
    """The part of `log.Items` that releases use."""

    topics: dict[ServiceKey, Item]

    def made(self, key: ServiceKey) -> Item: ...

    def refusal(
        self, key: ServiceKey, counterpart: ServiceKey, wanted: pb.ConfigPublished
    ) -> Outcome | None: ...

    def put(
        self, key: ServiceKey, revision: int, time_ms: int, wanted: pb.ConfigPublished
    ) -> Outcome: ...

    def tell_prepared(self, key: ServiceKey, revision: int, told: bytes | None) -> None: ...


class Prepared(NamedTuple):
    """A version that is to appear with a release."""

    attempt: Attempt
    member: pb.ConfigMember
    published: pb.ConfigPublished

    def __str__(self) -> str:
        return f"{self.member.item} is being published with release {self.attempt.release}"


class Preparing:
    """All releases and items that wait for one."""

    def __init__(self, items: _Items) -> None:
        self._items = items
        self.releases = Releases()
        self.prepared: dict[ServiceKey, Prepared] = {}
        """By the topics of the items."""

    def __repr__(self) -> str:
        return f"<Preparing prepared={len(self.prepared)} {self.releases!r}>"

    def waiting(self, *keys: ServiceKey) -> Prepared | None:
        """Return what is prepared of one of some items."""
        return next((self.prepared[key] for key in keys if key in self.prepared), None)

    def apply(self, at: LogPosition, time_ms: int, entry: pb.ConfigReleaseEntry) -> Outcome:
        """Take the next step of a release."""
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
                raise AssertionError(f"{at!r}: a step of a release of an unknown kind")

    def _prepare(self, at: LogPosition, entry: pb.ConfigPrepared) -> Outcome:
        wanted, attempt = entry.published, attempt_from_wire(entry.attempt)
        key, counterpart = topics_of(*key_from_wire(wanted.item))
        there = self.waiting(key, counterpart)
        if there is not None and there.attempt != attempt:
            return Outcome(error=RevisionConflictError(str(there), release=there.attempt.release))
        if there is not None and key in self.prepared:
            # The request was sent again.
            return Outcome(encoded=encode(there.member))
        if there is not None:
            return Outcome(
                error=InvalidArgumentError(
                    f"{key.service} and {there.member.item} are compared with each other, so they "
                    "are not released together: publish the schema first",
                    field="items",
                )
            )
        item = self._items.topics.get(key)
        present = 0 if item is None else item.number_of(PRESENT)
        if wanted.version.deleted and not present:
            error = NotFoundError(f"there is no {key.service}", name=key.service)
            return Outcome(error=error)
        refused = self._items.refusal(key, counterpart, wanted)
        if refused is not None:
            return refused
        member = pb.ConfigMember(
            item=key.service,
            version=self._items.made(key).last + 1,
            before=present,
            epoch=at.epoch,
            revision=at.revision,
            deleted=wanted.version.deleted,
        )
        self._put(key, Prepared(attempt, member, wanted), at.revision)
        return Outcome(encoded=encode(member))

    def _put(self, key: ServiceKey, prepared: Prepared, revision: int) -> None:
        self.prepared[key] = prepared
        told = pb.ConfigVersion(id=PREPARED, prepared_for=prepared.attempt.release)
        self._items.tell_prepared(key, revision, encode(told))

    def _settle(self, revision: int, time_ms: int, entry: pb.ConfigSettled) -> Outcome:
        key = topic_of(CONFIG, key_from_wire(entry.item))
        there = self.prepared.get(key)
        if there is None or there.attempt != attempt_from_wire(entry.attempt):
            # Somebody else was faster.
            return DONE
        del self.prepared[key]
        if there.member not in entry.release.members:
            self._items.tell_prepared(key, revision, None)
            return DONE
        wanted = pb.ConfigPublished()
        wanted.CopyFrom(there.published)
        wanted.version.release.CopyFrom(entry.release)
        return self._items.put(key, revision, time_ms, wanted)

    # --- snapshots -------------------------------------------------------------------------

    def freeze(self) -> FrozenReleases:
        """Return all there is."""
        topics = self._items.topics
        prepared = ((key, topics[key].revision, each) for key, each in self.prepared.items())
        return FrozenReleases(tuple(prepared), self.releases.freeze())

    def restore(self, saved: pb.SnapshotConfigItem) -> None:
        """Add one that was saved, behind the versions of its item."""
        if saved.HasField("release"):
            self.releases.restore(saved.release)
            return
        said = saved.prepared
        key = topic_of(CONFIG, key_from_wire(saved.item))
        prepared = Prepared(attempt_from_wire(said.attempt), said.member, said.published)
        self._items.made(key).revision = saved.revision
        self._put(key, prepared, 0)

    def validate(self, now: int) -> None:
        """Assert every invariant."""
        self.releases.validate(now)
        for key, item in self._items.topics.items():
            assert (PREPARED in item.documents) == (key in self.prepared), item
        assert self.prepared.keys() <= self._items.topics.keys(), self


class FrozenReleases(NamedTuple):
    """Releases, and what waits for them, as they were."""

    prepared: tuple[tuple[ServiceKey, int, Prepared], ...]
    """Each with the revision of its item."""
    releases: tuple[tuple[ServiceKey, Release], ...]

    def pieces(self) -> Iterator[bytes]:
        """Yield them as a snapshot keeps them."""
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
        """Return them in the order of their names."""
        return FrozenReleases(
            tuple(sorted(self.prepared, key=lambda each: each[0])),
            tuple(sorted(self.releases, key=lambda each: each[0])),
        )


def described_release(entry: pb.ConfigReleaseEntry) -> Described:
    """Return what a step of a release is about."""
    match entry.WhichOneof("step"):
        case "begun":
            return Described(key_from_wire(entry.begun.release), "release begun")
        case "decided":
            story = "release published" if entry.decided.members else "release abandoned"
            return Described(key_from_wire(entry.decided.release), story)
        case "prepared":
            story = f"prepared for release {entry.prepared.attempt.release}"
            return Described(key_from_wire(entry.prepared.published.item), story)
        case _:
            verb = "published" if entry.settled.HasField("release") else "abandoned"
            story = f"{verb} with release {entry.settled.attempt.release}"
            return Described(key_from_wire(entry.settled.item), story)
