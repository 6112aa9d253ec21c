"""What the entries of the configuration mean, read a second time and differently.

Judges compare it with what nodes make of the same entries and with what clients were told. Knows
whole versions by plain values, and no documents, topics or snapshots.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import NamedTuple

from ssgovern.capabilities.configuration.item import Item
from ssgovern.capabilities.configuration.log import Items
from ssgovern.model import ServiceKey
from ssgovern.model.topics import topic_of
from ssgovern.registry.parts import Part
from ssgovern.wire.codec import key_from_wire
from ssgovern.wire.pb import configuration_pb2 as pb


class Published(NamedTuple):
    """A version of an item; without content it was deleted."""

    revision: int
    content: bytes | None
    restores: int = 0
    to_some: bool = False
    """It was on trial with some programs."""
    release: str = ""
    """It was published with others."""


class Waiting(NamedTuple):
    """A version that waits for a release; `began`: by where that did in its shard."""

    release: str
    began: int
    version: Published


class Release(NamedTuple):
    """A release by where it began; without versions of items it is not decided."""

    began: int
    versions: Mapping[str, int]


class ItemsLedger:
    """All versions that the items of a shard ever had, and the releases that are decided in it."""

    def __init__(self) -> None:
        self.items: dict[ServiceKey, list[Published]] = {}
        self.waiting: dict[ServiceKey, Waiting] = {}
        self.releases: dict[ServiceKey, Release] = {}
        self._revision = 0

    def apply(self, revision: int, body: bytes) -> None:
        """Read the next entry of the configuration."""
        self._revision = revision
        entry = pb.ConfigEntry.FromString(body)
        if not entry.HasField("release"):
            self._published(revision, entry.published)
            return
        step = entry.release
        if step.HasField("begun"):
            key = key_from_wire(step.begun.release)
            if key not in self.releases or not self.releases[key].versions:
                self.releases[key] = Release(revision, {})
        elif step.HasField("decided"):
            self._decided(step.decided)
        elif step.HasField("prepared"):
            self._prepared(revision, step.prepared)
        else:
            self._settled(revision, step.settled)

    def _decided(self, said: pb.ConfigReleaseDecided) -> None:
        key = key_from_wire(said.release)
        there = self.releases.get(key)
        if there is None or there.began != said.attempt.revision or there.versions:
            return
        if said.members:
            versions = {each.item: each.version for each in said.members}
            self.releases[key] = Release(there.began, versions)
        else:
            del self.releases[key]

    def _prepared(self, revision: int, said: pb.ConfigPrepared) -> None:
        wanted = said.published
        key = key_from_wire(wanted.item)
        versions = self.items.get(key, [])
        is_there = bool(versions) and versions[-1].content is not None
        number = len(versions) if is_there else 0
        if key in self.waiting or (wanted.version.deleted and not is_there):
            return
        if wanted.HasField("if_version") and wanted.if_version != number:
            return
        content = self._content(key, wanted)
        if content is None and not wanted.version.deleted:
            return
        name = said.attempt.release
        version = Published(revision, content, wanted.version.restores, release=name)
        self.waiting[key] = Waiting(name, said.attempt.revision, version)

    def _settled(self, revision: int, said: pb.ConfigSettled) -> None:
        key = key_from_wire(said.item)
        waiting = self.waiting.get(key)
        if waiting is None or waiting[:2] != (said.attempt.release, said.attempt.revision):
            return
        del self.waiting[key]
        prepared = waiting.version.revision
        if any(
            (key.service, prepared) == (each.item, each.revision) for each in said.release.members
        ):
            self.items.setdefault(key, []).append(waiting.version._replace(revision=revision))

    def _content(self, key: ServiceKey, wanted: pb.ConfigPublished) -> bytes | None:
        """Return the content of what is published; None: it has none, or cannot be restored."""
        said, versions = wanted.version, self.items.get(key, [])
        if not said.restores:
            return None if said.deleted else said.content
        oldest = max(1, min(len(versions) - wanted.versions_kept + 1, self.present(key)))
        is_kept = oldest <= said.restores <= len(versions)
        return versions[said.restores - 1].content if is_kept else None

    def _published(self, revision: int, wanted: pb.ConfigPublished) -> None:
        key = key_from_wire(wanted.item)
        versions = self.items.get(key, [])
        newest = versions[-1] if versions and versions[-1].content is not None else None
        said = wanted.version
        to_some = said.HasField("audience")
        if newest is not None and not said.deleted and newest.to_some == to_some:
            # Audiences are all the same here.
            again = newest.restores == said.restores
            if again if said.restores else newest.content == said.content:
                return
        if said.deleted and newest is None:
            return
        if key in self.waiting:
            return
        number = len(versions) if newest is not None else 0
        if wanted.HasField("if_version") and wanted.if_version != number:
            return
        if to_some and newest is None:
            return
        content = self._content(key, wanted)
        if content is None and not said.deleted:
            return
        fresh = Published(revision, content, said.restores, to_some)
        self.items.setdefault(key, versions).append(fresh)

    def present(self, key: ServiceKey) -> int:
        """Return the number of the version that holds for all; the newest, if that ended it."""
        versions = self.items.get(key, [])
        for number in range(len(versions), 0, -1):
            if not versions[number - 1].to_some:
                return number
        return 0

    def faults(self, part: Part | None, revision: int) -> Iterator[str]:
        """Yield items that are not what they should be; the oldest versions may be gone."""
        held = {} if part is None else part.topics
        if isinstance(part, Items) and revision >= self._revision:
            waiting = {topic_of("config", key) for key in self.waiting}
            if part.preparing.prepared.keys() != waiting:
                yield f"{[*part.preparing.prepared]} wait for releases, not {[*self.waiting]}"
        for key in self.items:
            right = self.at(key, revision)
            item = held.get(topic_of("config", key))
            assert item is None or isinstance(item, Item)
            found = [] if item is None else item.versions
            contents = [
                None if version.deleted else version.content
                for version in (pb.ConfigVersion.FromString(each) for each in found)
            ]
            if contents != [each.content for each in right[len(right) - len(found) :]] or (
                right and not found
            ):
                yield f"{key} is {contents}, not {right}"

    def at(self, key: ServiceKey, revision: int) -> list[Published]:
        """Return the versions that an item had at a revision."""
        return [each for each in self.items.get(key, ()) if each.revision <= revision]
