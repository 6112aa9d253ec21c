"""An independent model of the configuration state machine.

Judges compare it with the nodes' state and with the responses that clients received. It stores
versions as plain values and has no documents, topics or snapshots.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import NamedTuple

from ssgovern.capabilities.configuration.item import Item
from ssgovern.capabilities.configuration.log import Items
from ssgovern.core.registry.parts import Part
from ssgovern.model import ServiceKey
from ssgovern.model.topics import topic_of
from ssgovern.wire.codec import key_from_wire
from ssgovern.wire.pb import configuration_pb2 as pb


class Published(NamedTuple):
    """A version of an item. A deletion has no content."""

    revision: int
    content: bytes | None
    restores: int = 0
    is_trial: bool = False
    release: str = ""
    """Name of the release that published it, if any."""


class Waiting(NamedTuple):
    """A version that is prepared for a release, and waits for the release to be decided.

    `began` identifies the release attempt: it is the revision at which the attempt began.
    """

    release: str
    began: int
    version: Published


class ExpectedRelease(NamedTuple):
    """The expected state of one attempt to publish a release.

    `began` is the revision at which the attempt began. `versions` is empty until the attempt has
    been decided.
    """

    began: int
    versions: Mapping[str, int]


class ItemsLedger:
    """The full version history of a shard's items, and the releases that it coordinates."""

    def __init__(self) -> None:
        self.items: dict[ServiceKey, list[Published]] = {}
        self.waiting: dict[ServiceKey, Waiting] = {}
        self.releases: dict[ServiceKey, ExpectedRelease] = {}
        self._revision = 0

    def apply(self, revision: int, body: bytes) -> None:
        """Apply the next configuration entry."""
        self._revision = revision
        entry = pb.ConfigEntry.FromString(body)
        if not entry.HasField("release"):
            self._published(revision, entry.published)
            return
        step = entry.release
        if step.HasField("begun"):
            key = key_from_wire(step.begun.release)
            if key not in self.releases or not self.releases[key].versions:
                self.releases[key] = ExpectedRelease(revision, {})
        elif step.HasField("decided"):
            self._decided(step.decided)
        elif step.HasField("prepared"):
            self._prepared(revision, step.prepared)
        else:
            self._settled(revision, step.settled)

    def _decided(self, message: pb.ConfigReleaseDecided) -> None:
        key = key_from_wire(message.release)
        existing = self.releases.get(key)
        if existing is None or existing.began != message.attempt.revision or existing.versions:
            return
        if message.members:
            versions = {member.item: member.version for member in message.members}
            self.releases[key] = ExpectedRelease(existing.began, versions)
        else:
            del self.releases[key]

    def _prepared(self, revision: int, message: pb.ConfigPrepared) -> None:
        published = message.published
        key = key_from_wire(published.item)
        versions = self.items.get(key, [])
        exists = bool(versions) and versions[-1].content is not None
        number = len(versions) if exists else 0
        if key in self.waiting or (published.version.deleted and not exists):
            return
        if published.HasField("if_version") and published.if_version != number:
            return
        content = self._content(key, published)
        if content is None and not published.version.deleted:
            return
        name = message.attempt.release
        version = Published(revision, content, published.version.restores, release=name)
        self.waiting[key] = Waiting(name, message.attempt.revision, version)

    def _settled(self, revision: int, message: pb.ConfigSettled) -> None:
        key = key_from_wire(message.item)
        waiting = self.waiting.get(key)
        if waiting is None or waiting[:2] != (message.attempt.release, message.attempt.revision):
            return
        del self.waiting[key]
        prepared = waiting.version.revision
        if any(
            (key.service, prepared) == (member.item, member.revision)
            for member in message.release.members
        ):
            self.items.setdefault(key, []).append(waiting.version._replace(revision=revision))

    def _content(self, key: ServiceKey, published: pb.ConfigPublished) -> bytes | None:
        """Return the content that an entry publishes; None for a deletion or an invalid restore."""
        message, versions = published.version, self.items.get(key, [])
        if not message.restores:
            return None if message.deleted else message.content
        oldest = max(1, min(len(versions) - published.versions_kept + 1, self.present(key)))
        is_kept = oldest <= message.restores <= len(versions)
        return versions[message.restores - 1].content if is_kept else None

    def _published(self, revision: int, published: pb.ConfigPublished) -> None:
        key = key_from_wire(published.item)
        versions = self.items.get(key, [])
        newest = versions[-1] if versions and versions[-1].content is not None else None
        message = published.version
        is_trial = message.HasField("audience")
        if newest is not None and not message.deleted and newest.is_trial == is_trial:
            # There is no need to compare audiences, because all simulated trials use the same
            # audience.
            again = newest.restores == message.restores
            if again if message.restores else newest.content == message.content:
                return
        if message.deleted and newest is None:
            return
        if key in self.waiting:
            return
        number = len(versions) if newest is not None else 0
        if published.HasField("if_version") and published.if_version != number:
            return
        if is_trial and newest is None:
            return
        content = self._content(key, published)
        if content is None and not message.deleted:
            return
        fresh = Published(revision, content, message.restores, is_trial)
        self.items.setdefault(key, versions).append(fresh)

    def present(self, key: ServiceKey) -> int:
        """Return the number of the newest non-trial version, which may be a deletion."""
        versions = self.items.get(key, [])
        for number in range(len(versions), 0, -1):
            if not versions[number - 1].is_trial:
                return number
        return 0

    def faults(self, part: Part | None, revision: int) -> Iterator[str]:
        """Yield the differences between a node's items and the model.

        Old versions that the node no longer keeps do not count as differences.
        """
        held = {} if part is None else part.topics
        if isinstance(part, Items) and revision >= self._revision:
            waiting = {topic_of("config", key) for key in self.waiting}
            if part.preparing.prepared.keys() != waiting:
                yield f"{[*part.preparing.prepared]} wait for releases, not {[*self.waiting]}"
        for key in self.items:
            expected = self.at(key, revision)
            item = held.get(topic_of("config", key))
            assert item is None or isinstance(item, Item)
            found = [] if item is None else item.versions
            contents = [
                None if version.deleted else version.content
                for version in (pb.ConfigVersion.FromString(encoded) for encoded in found)
            ]
            if contents != [
                publication.content for publication in expected[len(expected) - len(found) :]
            ] or (expected and not found):
                yield f"{key} is {contents}, not {expected}"

    def at(self, key: ServiceKey, revision: int) -> list[Published]:
        """Return the versions that an item had at a revision."""
        return [
            publication
            for publication in self.items.get(key, ())
            if publication.revision <= revision
        ]
