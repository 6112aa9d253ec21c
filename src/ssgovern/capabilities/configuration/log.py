"""The configuration centre's state machine: applies log entries to the items of one shard.

Pure. Conditions, schema versions and approvals are decided here, when an entry is applied. An item
with a version prepared for a release (`preparing`) accepts no other version until it is settled.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

from ssgovern import limits
from ssgovern.capabilities.configuration.comparing import (
    changed_beside,
    conflict,
    proposes_the_same,
    says_the_same,
)
from ssgovern.capabilities.configuration.item import (
    CONFIG,
    PREPARED,
    PRESENT,
    TRIAL,
    Item,
    PushedVersion,
    clear_content,
    pushed_version,
    restore_from,
    topics_of,
    without_content,
)
from ssgovern.capabilities.configuration.preparing import (
    FrozenReleases,
    Preparing,
    described_release,
)
from ssgovern.capabilities.configuration.proposals import Frozen, Proposals, proposal_of
from ssgovern.errors import (
    LimitExceededError,
    NotFoundError,
    OverloadedError,
    PermissionDeniedError,
    RevisionConflictError,
)
from ssgovern.model import DONE, LogPosition, Outcome, ServiceKey
from ssgovern.model.topics import split_group, topic_of
from ssgovern.registry.parts import Described, Part
from ssgovern.wire.codec import encode, key_from_wire, key_to_wire
from ssgovern.wire.pb import configuration_pb2 as pb
from ssgovern.wire.pb import model_pb2


class Items(Part):
    """All items of one shard."""

    topics: dict[ServiceKey, Item]  # type: ignore[assignment]

    def __init__(self) -> None:
        super().__init__()
        self.proposals = Proposals()
        self.preparing = Preparing(self)

    def apply(self, at: LogPosition, time_ms: int, body: bytes) -> Outcome:
        entry = pb.ConfigEntry.FromString(body)
        match entry.WhichOneof("change"):
            case "published":
                return self._published(at.revision, time_ms, entry.published)
            case "proposed":
                return self._proposed(at.revision, time_ms, entry.proposed)
            case "decided":
                return self._decided(at.revision, time_ms, entry.decided)
            case "resealed":
                return self._resealed(entry.resealed)
            case "release":
                return self.preparing.apply(at, time_ms, entry.release)
            case _:
                raise AssertionError(f"{at!r}: an entry of the configuration of an unknown kind")

    @staticmethod
    def describe(body: bytes) -> Described:
        entry = pb.ConfigEntry.FromString(body)
        match entry.WhichOneof("change"):
            case "resealed":
                return Described(key_from_wire(entry.resealed.item), "encrypted with another key")
            case "release":
                return described_release(entry.release)
            case "decided":
                decided = entry.decided
                verb = "refused" if decided.refused else "approved"
                said = f"proposal {decided.proposal} {verb} by {decided.author}"
                return Described(key_from_wire(decided.item), said)
            case kind:
                published = entry.proposed if kind == "proposed" else entry.published
                verb = "deleted" if published.version.deleted else "published"
                verb = f"proposed to be {verb}" if kind == "proposed" else verb
                by = f" by {published.version.author}" if published.version.author else ""
                return Described(key_from_wire(published.item), f"{verb}{by}")

    def _published(self, revision: int, time_ms: int, wanted: pb.ConfigPublished) -> Outcome:
        """Add a version, unless it is rejected or changes nothing."""
        name, version = wanted.item, wanted.version
        key, counterpart = topics_of(name.namespace, name.group, name.service)
        return self._early_outcome(key, counterpart, wanted, version) or self.put(
            key, revision, time_ms, wanted
        )

    def put(
        self, key: ServiceKey, revision: int, time_ms: int, wanted: pb.ConfigPublished
    ) -> Outcome:
        """Add a version that passed `refusal`, and trim old ones. Consumes `wanted`."""
        item = self.topics.get(key) or self.made(key)
        documents, version = item.documents, wanted.version
        document_id = version.id = TRIAL if version.HasField("audience") else PRESENT
        version.version = item.last + 1
        version.published_at_ms = time_ms
        version.revision = revision
        encoded = encode(version)
        present = documents.get(PRESENT)
        was = b"" if present is None else item.encoded(present.number)

        pushed = None if version.deleted else pushed_version(version, encoded)
        if pushed is not None:
            item.forget_superseded(document_id)
            self.note(item, revision, document_id, pushed.encoded)
            documents[document_id] = pushed
        if pushed is None or (document_id == PRESENT and len(documents) > 1):
            # A version for all programs ends a trial or a release; a deletion ends all documents.
            for ended in [each for each in documents if each != PRESENT or pushed is None]:
                item.forget_superseded(ended)
                self.note(item, revision, ended, None)
                del documents[ended]

        item.append(version, encoded)
        item.trim(wanted.versions_kept or 1, wanted.kept_after_ms)
        clear_content(version)
        return Outcome(encoded=version.SerializeToString(), before=was)

    def made(self, key: ServiceKey) -> Item:
        """Return an item, creating it if necessary."""
        item = self.topics.get(key)
        if item is None:
            item = self.topics[key] = Item(key)
        return item

    def _item(self, key: ServiceKey) -> Item | None:
        """Return an item that has been published."""
        item = self.topics.get(key)
        return item if item is not None and item.versions else None

    def _early_outcome(
        self,
        key: ServiceKey,
        counterpart: ServiceKey,
        wanted: pb.ConfigPublished,
        version: pb.ConfigVersion,
    ) -> Outcome | None:
        """Return the outcome of a publish that is rejected or changes nothing, else None."""
        item = self.topics.get(key)
        if item is not None and item.versions:
            last = item.versions[-1]
            # Searching for the checksum is cheaper than decoding, and usually settles it.
            if (version.restores or version.checksum in last) and item.newest:
                there = pb.ConfigVersion.FromString(last)
                if says_the_same(version, there):
                    # Also a retry, whose condition names the version before its own.
                    encoded = encode(without_content(there))
                    return Outcome(encoded=encoded, instance_revision=there.revision)
            if PRESENT not in item.documents and version.deleted:
                return Outcome(encoded=last, instance_revision=item.revision)
        if self.preparing.prepared and (waits := self.preparing.waiting(key, counterpart)):
            return Outcome(error=OverloadedError(f"{waits}: publish again in a moment"))
        return self.refusal(key, counterpart, wanted)

    def refusal(
        self, key: ServiceKey, counterpart: ServiceKey, wanted: pb.ConfigPublished
    ) -> Outcome | None:
        """Return why a version is rejected, or None. Fills in the content that it restores."""
        item = self._item(key)
        version = wanted.version
        if wanted.HasField("if_version"):
            newest = 0 if item is None else item.newest
            if wanted.if_version != newest:
                there = None if item is None else item.decoded(newest)
                return Outcome(error=conflict(key.service, wanted.if_version, there))
        other = self.topics.get(counterpart)
        compared_with = 0 if other is None else other.number_of(PRESENT)
        if wanted.compared_with != compared_with and not version.deleted:
            return Outcome(error=changed_beside(key.service, 0 if item is None else item.last))
        if item is None and version.deleted:
            name = wanted.item.service
            return Outcome(error=NotFoundError(f"there is no {name}", name=name))
        if version.restores:
            before = None if item is None else item.decoded(version.restores)
            if before is None or before.deleted:
                kept = "" if item is None else f": {item.oldest} is the oldest kept"
                return Outcome(
                    error=NotFoundError(
                        f"{wanted.item.service} has no version {version.restores}{kept}",
                        version=version.restores,
                    )
                )
            restore_from(version, before)
        if item is not None and item.is_secret and not version.secret:
            if version.deleted:
                version.secret = True
            elif not wanted.open:
                name = wanted.item.service
                return Outcome(
                    error=RevisionConflictError(
                        f"{name} was made secret at this moment: publish again", version=item.last
                    )
                )
        if (item is None or PRESENT not in item.documents) and version.HasField("audience"):
            name = wanted.item.service
            return Outcome(
                error=NotFoundError(
                    f"there is no {name} that others could keep: publish it to all first", name=name
                )
            )
        return None

    # --- proposals -------------------------------------------------------------------------

    def _proposed(self, revision: int, time_ms: int, wanted: pb.ConfigPublished) -> Outcome:
        """Keep a version until somebody else decides."""
        name, version = wanted.item, wanted.version
        key, counterpart = topics_of(name.namespace, name.group, name.service)
        early = self._early_outcome(key, counterpart, wanted, version)
        if early is not None:
            return early
        item = self._item(key)
        was = b"" if item is None else item.encoded(item.number_of(PRESENT))
        # What is approved is the difference that was looked at.
        wanted.if_version = 0 if item is None else item.newest
        for each in list(self.proposals.of(key)):
            there = each.wanted
            if there.person != wanted.person:
                continue
            is_for_this = (there.if_version, there.compared_with) == (
                wanted.if_version,
                wanted.compared_with,
            )
            if is_for_this and proposes_the_same(version, there.version):
                # Also a request that was sent again.
                encoded = encode(without_content(there.version))
                return Outcome(encoded=encoded, instance_revision=each.number)
            # Somebody thought better of it, or proposes the next state of a repository.
            self.proposals.remove(key, each.number)
        try:
            self.proposals.check_room(key)
        except LimitExceededError as error:
            return Outcome(error=error)
        version.proposal = version.revision = revision
        version.published_at_ms = time_ms
        self.proposals.put(key, proposal_of(wanted))
        return Outcome(encoded=encode(without_content(version)), before=was)

    def tell_prepared(self, key: ServiceKey, revision: int, told: bytes | None) -> None:
        """Have followers hear that an item waits for a release, or no longer; 0: they know."""
        item = self.made(key)
        if revision:
            self.note(item, revision, PREPARED, told)
        if told is None:
            del item.documents[PREPARED]
        else:
            item.documents[PREPARED] = PushedVersion(0, told)

    def _decided(self, revision: int, time_ms: int, decided: pb.ConfigDecided) -> Outcome:
        """Publish or forget a proposal."""
        key = topic_of(CONFIG, key_from_wire(decided.item))
        name, number = key.service, decided.proposal
        found = self.proposals.get(key, number)
        if found is None:
            item = self._item(key)
            last = None if item is None else item.decoded(item.last)
            if last is not None and last.proposal == number and not decided.refused:
                # The request was sent again.
                return Outcome(
                    encoded=encode(without_content(last)), instance_revision=last.revision
                )
            return Outcome(
                error=NotFoundError(
                    f"no proposal {number} for {name} waits: it was decided, or never made",
                    proposal=number,
                )
            )
        wanted = found.wanted
        if decided.refused:
            self.proposals.remove(key, number)
            return Outcome(encoded=encode(without_content(wanted.version)))
        if wanted.person == decided.person:
            return Outcome(
                error=PermissionDeniedError(
                    f"{decided.person} proposed this: somebody else has to approve it",
                    action="config-approve",
                )
            )
        wanted.version.approved_by = decided.author
        outcome = self._published(revision, time_ms, wanted)
        if isinstance(outcome.error, RevisionConflictError):
            return Outcome(
                error=RevisionConflictError(
                    f"{name} was changed since this was proposed: refuse it, and have it proposed "
                    "again",
                    **outcome.error.fields,
                )
            )
        if outcome.error is None:
            self.proposals.remove(key, number)
        return outcome

    def _resealed(self, resealed: pb.ConfigResealed) -> Outcome:
        """Take versions encrypted anew. Followers are told nothing: it is not theirs to see."""
        key = topic_of(CONFIG, key_from_wire(resealed.item))
        item = self.topics.get(key)
        for new in resealed.versions:
            version = None if item is None else item.decoded(new.version)
            if item is None or version is None:
                # There were newer ones meanwhile, and it is not kept any more.
                continue
            _reseal(version, new)
            item.replace(version)
        for new in resealed.proposals:
            found = self.proposals.get(key, new.proposal)
            if found is not None:
                wanted = found.wanted
                _reseal(wanted.version, new)
                self.proposals.put(key, proposal_of(wanted))
        return DONE

    # --- snapshots -------------------------------------------------------------------------

    def freeze(self) -> FrozenItems:
        items = tuple(
            (each.key, tuple(each.versions), each.revision)
            for each in self.topics.values()
            if each.versions
        )
        return FrozenItems(items, self.proposals.freeze(), self.preparing.freeze())

    def restore(self, piece: bytes) -> None:
        saved = pb.SnapshotConfigItem.FromString(piece)
        if saved.HasField("prepared") or saved.HasField("release"):
            self.preparing.restore(saved)
            return
        name = saved.item
        key, _ = topics_of(name.namespace, name.group, name.service)
        for encoded in saved.proposals:
            self.proposals.put(key, proposal_of(pb.ConfigPublished.FromString(encoded)))
        if saved.versions:
            item = self.made(key)
            item.revision = max(item.restore(saved.versions[:]), saved.revision)

    def validate(self, now: int) -> None:
        super().validate(now)
        self.preparing.validate(now)
        for item in self.topics.values():
            if not item.versions:
                continue
            kept = [pb.ConfigVersion.FromString(each) for each in item.versions]
            assert [each.version for each in kept] == list(range(item.oldest, item.last + 1)), item
            assert item.key_ids == {each.version: each.key_id for each in kept if each.key_id}, item
            version = kept[-1]
            assert version.deleted == (not item.documents.keys() - {PREPARED}), item
            assert version.revision <= item.revision, item


class FrozenItems(NamedTuple):
    """All items as they were."""

    items: tuple[tuple[ServiceKey, tuple[bytes, ...], int], ...]
    """Each with the revision of its last change."""
    proposals: Frozen
    releases: FrozenReleases

    def pieces(self) -> Iterator[bytes]:
        """Yield items, those with long versions in several pieces, and then proposals."""
        for key, versions, revision in self.items:
            piece = pb.SnapshotConfigItem(item=_name_of(key), revision=revision)
            filled_bytes = 0
            for version in versions:
                if filled_bytes and filled_bytes + len(version) > _PIECE_BYTES:
                    yield encode(piece)
                    del piece.versions[:]
                    filled_bytes = 0
                piece.versions.append(version)
                filled_bytes += len(version)
            yield encode(piece)
        for key, proposals in self.proposals:
            for each in proposals:
                yield encode(pb.SnapshotConfigItem(item=_name_of(key), proposals=[each.encoded]))
        yield from self.releases.pieces()

    def in_order(self) -> FrozenItems:
        """Return them in the order of their names."""
        return FrozenItems(
            tuple(sorted(self.items)), tuple(sorted(self.proposals)), self.releases.in_order()
        )


_PIECE_BYTES = limits.SNAPSHOT_CHUNK_BYTES


def _name_of(key: ServiceKey) -> model_pb2.ServiceKey:
    """Return an item's key as others write it."""
    return key_to_wire(key._replace(group=split_group(key.group)[1]))


def _reseal(version: pb.ConfigVersion, new: pb.ConfigVersion) -> None:
    version.key_id, version.content = new.key_id, new.content
    version.checksum = new.checksum
