"""The configuration centre's state machine: applies log entries to the items of one shard.

Pure. Conditions, schema versions and approvals are decided here, when an entry is applied. While an
item has a version prepared for a release (see `participant`), the item accepts no other version.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import chain, product
from typing import NamedTuple

from ssgovern import limits
from ssgovern.capabilities.configuration.conflicts import (
    counterpart_conflict,
    is_same_proposal,
    is_unchanged,
    version_conflict,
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
from ssgovern.capabilities.configuration.proposals import (
    FrozenProposals,
    Proposals,
    Status,
    StoredProposal,
    proposal_of,
)
from ssgovern.capabilities.configuration.releasing.participant import (
    FrozenReleases,
    PreparedItems,
    describe_release,
)
from ssgovern.capabilities.configuration.validating.formats import claim_on
from ssgovern.capabilities.configuration.version_blocks import (
    unpack_all,
)
from ssgovern.core.registry.parts import EntryDescription, Part
from ssgovern.errors import (
    InvalidArgumentError,
    LimitExceededError,
    NotFoundError,
    OverloadedError,
    PermissionDeniedError,
    RevisionConflictError,
)
from ssgovern.model import DONE, LogPosition, Outcome, ServiceKey
from ssgovern.model.topics import home_of, split_group, topic_of
from ssgovern.wire.codec import encode, key_from_wire, key_to_wire
from ssgovern.wire.pb import configuration_pb2 as pb
from ssgovern.wire.pb import model_pb2


class Items(Part):
    """All items of one shard."""

    topics: dict[ServiceKey, Item]  # type: ignore[assignment]

    def __init__(self) -> None:
        super().__init__()
        self.proposals = Proposals()
        self.closed_proposals = Proposals()
        self.preparing = PreparedItems(self)
        self.maybe_in_clear: dict[ServiceKey, None] = {}
        """Soft state: the secret items that `sealing` has yet to search for content in clear."""

    def apply(self, at: LogPosition, time_ms: int, body: bytes) -> Outcome:
        entry = pb.ConfigEntry.FromString(body)
        match entry.WhichOneof("change"):
            case "published":
                return self._published(at.revision, time_ms, entry.published)
            case "proposed":
                return self._proposed(at.revision, time_ms, entry.proposed, entry.closed_kept)
            case "decided":
                return self._decided(at.revision, time_ms, entry.decided, entry.closed_kept)
            case "resealed":
                return self._resealed(entry.resealed)
            case "purged":
                return self._purged(entry.purged)
            case "release":
                return self.preparing.apply(at, time_ms, entry.release)
            case _:
                raise AssertionError(f"{at!r}: unknown kind of configuration entry")

    @staticmethod
    def describe(body: bytes) -> EntryDescription:
        entry = pb.ConfigEntry.FromString(body)
        match entry.WhichOneof("change"):
            case "resealed":
                return EntryDescription(key_from_wire(entry.resealed.item), "versions encrypted")
            case "purged":
                return EntryDescription(key_from_wire(entry.purged.item), "old versions purged")
            case "release":
                return describe_release(entry.release)
            case "decided":
                decided = entry.decided
                verb = "refused" if decided.refused else "approved"
                summary = f"proposal {decided.proposal} {verb} by {decided.author}"
                return EntryDescription(key_from_wire(decided.item), summary)
            case kind:
                published = entry.proposed if kind == "proposed" else entry.published
                verb = "deleted" if published.version.deleted else "published"
                verb = f"proposed to be {verb}" if kind == "proposed" else verb
                by = f" by {published.version.author}" if published.version.author else ""
                return EntryDescription(key_from_wire(published.item), f"{verb}{by}")

    def _published(self, revision: int, time_ms: int, entry: pb.ConfigPublished) -> Outcome:
        """Add a version, unless it is rejected or changes nothing."""
        name, version = entry.item, entry.version
        key, counterpart = topics_of(name.namespace, name.group, name.service)
        return self._early_outcome(key, counterpart, entry, version) or self.put(
            key, revision, time_ms, entry
        )

    def put(
        self, key: ServiceKey, revision: int, time_ms: int, entry: pb.ConfigPublished
    ) -> Outcome:
        """Add a version and trim old ones. Mutates `entry`.

        The caller must first have checked the entry with `refusal`.
        """
        item = self.topics.get(key) or self.get_or_create(key)
        documents, version = item.documents, entry.version
        document_id = version.id = TRIAL if version.HasField("audience") else PRESENT
        version.version = item.last + 1
        version.published_at_ms = time_ms
        version.revision = revision
        encoded = encode(version)
        present = documents.get(PRESENT)
        previous = b"" if present is None else item.encoded(present.number)

        pushed = None if version.deleted else pushed_version(version, encoded)
        if pushed is not None:
            item.forget_superseded(document_id)
            self.note(item, revision, document_id, pushed.encoded)
            documents[document_id] = pushed
        if pushed is None or (document_id == PRESENT and len(documents) > 1):
            # Subscribers get a separate document for an item's present version, its trial and its
            # prepared release. Publishing a version to everyone ends the trial and the prepared
            # release, so remove those two documents. A deletion also removes the document of the
            # present version.
            for ended in [
                document for document in documents if document != PRESENT or pushed is None
            ]:
                item.forget_superseded(ended)
                self.note(item, revision, ended, None)
                del documents[ended]
        self.update_companion(item)

        item.append(version, encoded)
        item.compact(entry.versions_kept or 1, entry.kept_after_ms)
        if item.is_secret:
            self.maybe_in_clear[key] = None
        clear_content(version)
        return Outcome(encoded=version.SerializeToString(), before=previous)

    def get_or_create(self, key: ServiceKey) -> Item:
        """Return an item, creating it if necessary."""
        item = self.topics.get(key)
        if item is None:
            item = self.topics[key] = Item(key)
            if claim_on(key.service) is not None:
                self.accompany(ServiceKey(*home_of(*key)), key)
        return item

    def _item(self, key: ServiceKey) -> Item | None:
        """Return an item, or None if it has never been published."""
        item = self.topics.get(key)
        return item if item is not None and item.stored else None

    def _early_outcome(
        self,
        key: ServiceKey,
        counterpart: ServiceKey,
        entry: pb.ConfigPublished,
        version: pb.ConfigVersion,
    ) -> Outcome | None:
        """Return the outcome of a publish that is rejected or changes nothing, else None."""
        item = self.topics.get(key)
        if item is not None and item.stored:
            last = item.stored[-1]
            if (version.restores or version.checksum == item.checksum) and item.newest:
                existing = pb.ConfigVersion.FromString(last)
                if is_unchanged(version, existing):
                    # Succeed without checking `if_version`: this may be a retry of a publish that
                    # already advanced the version.
                    encoded = encode(without_content(existing))
                    return Outcome(encoded=encoded, instance_revision=existing.revision)
            if PRESENT not in item.documents and version.deleted:
                return Outcome(encoded=last, instance_revision=item.revision)
        if self.preparing.prepared and (prepared := self.preparing.find_prepared(key, counterpart)):
            return Outcome(error=OverloadedError(f"{prepared}: publish again in a moment"))
        return self.refusal(key, counterpart, entry)

    def refusal(
        self, key: ServiceKey, counterpart: ServiceKey, entry: pb.ConfigPublished
    ) -> Outcome | None:
        """Return an error outcome if the entry's version must be rejected, else None.

        For a restore, also copies the earlier version's content into the entry.
        """
        item = self._item(key)
        version = entry.version
        if entry.HasField("if_version"):
            newest = 0 if item is None else item.newest
            if entry.if_version != newest:
                existing = None if item is None else item.decoded(newest)
                return Outcome(error=version_conflict(key.service, entry.if_version, existing))
        other = self.topics.get(counterpart)
        compared_with = 0 if other is None else other.number_of(PRESENT)
        if entry.compared_with != compared_with and not version.deleted:
            return Outcome(
                error=counterpart_conflict(key.service, 0 if item is None else item.last)
            )
        if item is None and version.deleted:
            name = entry.item.service
            return Outcome(error=NotFoundError(f"there is no {name}", name=name))
        if version.restores:
            before = None if item is None else item.decoded(version.restores)
            if before is None or before.deleted:
                kept = "" if item is None else f": {item.oldest} is the oldest kept"
                return Outcome(
                    error=NotFoundError(
                        f"{entry.item.service} has no version {version.restores}{kept}",
                        version=version.restores,
                    )
                )
            restore_from(version, before)
        if item is not None and item.is_secret and not version.secret:
            if version.deleted:
                version.secret = True
            elif not entry.open:
                name = entry.item.service
                return Outcome(
                    error=RevisionConflictError(
                        f"{name} was made secret concurrently: publish again", version=item.last
                    )
                )
        if (item is None or PRESENT not in item.documents) and version.HasField("audience"):
            name = entry.item.service
            return Outcome(
                error=NotFoundError(
                    f"a trial of {name} needs a present version: publish it to all first", name=name
                )
            )
        return None

    # --- proposals -------------------------------------------------------------------------

    def _proposed(
        self, revision: int, time_ms: int, entry: pb.ConfigPublished, kept: pb.ConfigClosedKept
    ) -> Outcome:
        """Store a version as a proposal, pending another person's decision."""
        name, version = entry.item, entry.version
        key, counterpart = topics_of(name.namespace, name.group, name.service)
        early = self._early_outcome(key, counterpart, entry, version)
        if early is not None:
            return early
        item = self._item(key)
        previous = b"" if item is None else item.encoded(item.number_of(PRESENT))
        # Record the item's newest version. The approval fails if the item has changed by then, so
        # that an approval covers exactly the diff that was reviewed.
        entry.if_version = 0 if item is None else item.newest
        for proposal in list(self.proposals.of(key)):
            existing = proposal.published
            if existing.person != entry.person:
                continue
            has_same_base = (existing.if_version, existing.compared_with) == (
                entry.if_version,
                entry.compared_with,
            )
            if has_same_base and is_same_proposal(version, existing.version):
                # The same proposal is already pending (perhaps this is a retry), so return it.
                encoded = encode(without_content(existing.version))
                return Outcome(encoded=encoded, instance_revision=proposal.number)
            # A person's new proposal replaces their earlier one.
            replaced = Status(
                state=Status.WITHDRAWN, by=version.author, at_ms=time_ms, replaced_by=revision
            )
            self._close(key, proposal, replaced, kept)
        try:
            self.proposals.check_capacity(key)
        except LimitExceededError as error:
            return Outcome(error=error)
        version.proposal = version.revision = revision
        version.published_at_ms = time_ms
        self.proposals.put(key, proposal_of(entry))
        return Outcome(encoded=encode(without_content(version)), before=previous)

    def _close(
        self, key: ServiceKey, proposal: StoredProposal, status: Status, kept: pb.ConfigClosedKept
    ) -> None:
        """End a pending proposal. Entries from before format 10 keep no closed ones."""
        self.proposals.remove(key, proposal.number)
        if not kept.proposals:
            return
        entry = proposal.published
        entry.status.CopyFrom(status)
        if status.state == Status.APPROVED:
            clear_content(entry.version)
        self.closed_proposals.put(key, proposal_of(entry))
        self.closed_proposals.trim(key, kept, status.at_ms)
        if entry.open:
            self.maybe_in_clear[key] = None

    def all_proposals(self) -> Iterator[tuple[ServiceKey, StoredProposal]]:
        """Yield the pending proposals and then the closed ones, each with its item."""
        for key, proposals in chain(self.proposals, self.closed_proposals):
            yield from ((key, proposal) for proposal in proposals)

    def mark_prepared(self, key: ServiceKey, revision: int, marker: bytes | None) -> None:
        """Set or clear the marker that an item is prepared for a release.

        Subscribers are notified of the change, unless `revision` is 0, which it is while a snapshot
        is being loaded.
        """
        item = self.get_or_create(key)
        if revision:
            self.note(item, revision, PREPARED, marker)
        if marker is None:
            del item.documents[PREPARED]
        else:
            item.documents[PREPARED] = PushedVersion(0, marker)
        self.update_companion(item)

    def _decided(
        self, revision: int, time_ms: int, decided: pb.ConfigDecided, kept: pb.ConfigClosedKept
    ) -> Outcome:
        """Publish, refuse or withdraw a proposal."""
        key = topic_of(CONFIG, key_from_wire(decided.item))
        name, number = key.service, decided.proposal
        found = self.proposals.get(key, number)
        if found is None:
            item = self._item(key)
            last = None if item is None else item.decoded(item.last)
            if last is not None and last.proposal == number and not decided.refused:
                # The proposal is already published, so this is a retried approval. Report success.
                return Outcome(
                    encoded=encode(without_content(last)), instance_revision=last.revision
                )
            return Outcome(
                error=NotFoundError(
                    f"no proposal {number} for {name} is pending: it was decided, or never made",
                    proposal=number,
                )
            )
        entry = found.published
        status = Status(by=decided.author, at_ms=time_ms, comment=decided.comment)
        if decided.refused:
            status.state = Status.WITHDRAWN if entry.person == decided.person else Status.REFUSED
            self._close(key, found, status, kept)
            return Outcome(encoded=encode(without_content(entry.version)))
        if entry.person == decided.person:
            return Outcome(
                error=PermissionDeniedError(
                    f"{decided.person} proposed this: somebody else has to approve it",
                    action="config-approve",
                )
            )
        entry.version.approved_by = decided.author
        outcome = self._published(revision, time_ms, entry)
        if isinstance(outcome.error, RevisionConflictError):
            return Outcome(
                error=RevisionConflictError(
                    f"{name} was changed since this was proposed: refuse it, or propose its text "
                    "again",
                    **outcome.error.fields,
                    outdated=number,
                )
            )
        if outcome.error is None:
            status.state = Status.APPROVED
            status.version = pb.ConfigVersion.FromString(outcome.encoded).version
            self._close(key, found, status, kept)
        return outcome

    def _resealed(self, resealed: pb.ConfigResealed) -> Outcome:
        """Store versions that were encrypted with another key, or for the first time.

        Subscribers need no push, because they never receive the encrypted form of a version.
        """
        key = topic_of(CONFIG, key_from_wire(resealed.item))
        item = self.topics.get(key)
        for new in resealed.versions:
            version = None if item is None else item.decoded(new.version)
            if item is None or version is None:
                # The version was trimmed after this entry was built.
                continue
            _reseal(version, new)
            item.replace(version)
        for new, proposals in product(resealed.proposals, (self.proposals, self.closed_proposals)):
            found = proposals.get(key, new.proposal)
            if found is not None:
                entry = found.published
                _reseal(entry.version, new)
                proposals.put(key, proposal_of(entry))
        return DONE

    def _purged(self, purged: pb.ConfigPurged) -> Outcome:
        """Drop old versions. Subscribers need no push, because their versions are kept."""
        key = topic_of(CONFIG, key_from_wire(purged.item))
        item, name = self._item(key), key.service
        closed = list(self.closed_proposals.of(key))
        if item is None and not closed:
            return Outcome(error=NotFoundError(f"there is no {name}", name=name))
        in_use = 0 if item is None else item.number_of(PRESENT) or item.last
        if item is not None and purged.before > in_use:
            return Outcome(
                error=InvalidArgumentError(
                    f"version {in_use} of {name} is current, and cannot be purged: publish another "
                    "version or delete the item first",
                    field="before",
                )
            )
        response = pb.PurgeConfigResponse(proposals=len(closed))
        for proposal in closed:
            self.closed_proposals.remove(key, proposal.number)
        if item is not None:
            response.versions, response.oldest = item.purge(purged.before or in_use), item.oldest
            # An outdated proposal cannot be approved, and may repeat what was purged.
            for proposal in list(self.proposals.of(key)):
                if proposal.published.if_version != item.newest:
                    self.proposals.remove(key, proposal.number)
                    response.proposals += 1
        return Outcome(encoded=encode(response))

    # --- snapshots -------------------------------------------------------------------------

    def freeze(self) -> FrozenItems:
        items = tuple(
            (item.key, tuple(item.stored), item.oldest, item.revision)
            for item in self.topics.values()
            if item.stored
        )
        return FrozenItems(
            items, self.proposals.freeze(), self.closed_proposals.freeze(), self.preparing.freeze()
        )

    def restore(self, piece: bytes) -> None:
        saved = pb.SnapshotConfigItem.FromString(piece)
        if saved.HasField("prepared") or saved.HasField("release"):
            self.preparing.restore(saved)
            return
        name = saved.item
        key, _ = topics_of(name.namespace, name.group, name.service)
        for encoded in saved.proposals:
            self.proposals.put(key, proposal_of(pb.ConfigPublished.FromString(encoded)))
        for encoded in saved.closed_proposals:
            self.closed_proposals.put(key, proposal_of(pb.ConfigPublished.FromString(encoded)))
        if saved.versions:
            item = self.get_or_create(key)
            item.revision = max(item.restore(saved.versions[:]), saved.revision)
            self.update_companion(item)
            if item.is_secret:
                self.maybe_in_clear[key] = None

    def validate(self, now: int) -> None:
        super().validate(now)
        self.preparing.validate(now)
        for item in self.topics.values():
            if not item.stored:
                continue
            kept = [pb.ConfigVersion.FromString(encoded) for encoded in item.versions]
            assert [config_version.version for config_version in kept] == list(
                range(item.oldest, item.last + 1)
            ), item
            assert item.key_ids == {
                config_version.version: config_version.key_id
                for config_version in kept
                if config_version.key_id
            }, item
            version = kept[-1]
            assert version.deleted == (not item.documents.keys() - {PREPARED}), item
            assert version.revision <= item.revision, item
            assert version.checksum == item.checksum, item


class FrozenItems(NamedTuple):
    """A point-in-time view of a shard's items."""

    items: tuple[tuple[ServiceKey, tuple[bytes, ...], int, int], ...]
    """One tuple for each item: (key, stored versions, oldest version number, last revision)."""
    proposals: FrozenProposals
    closed_proposals: FrozenProposals
    releases: FrozenReleases

    def pieces(self) -> Iterator[bytes]:
        """Yield snapshot pieces: items (split if large), then proposals, then releases."""
        for key, stored, oldest, revision in self.items:
            piece = pb.SnapshotConfigItem(item=_name_of(key), revision=revision)
            filled_bytes = 0
            for version in unpack_all(stored, oldest):
                if filled_bytes and filled_bytes + len(version) > _PIECE_BYTES:
                    yield encode(piece)
                    del piece.versions[:]
                    filled_bytes = 0
                piece.versions.append(version)
                filled_bytes += len(version)
            yield encode(piece)
        for key, proposals in self.proposals:
            for proposal in proposals:
                yield encode(
                    pb.SnapshotConfigItem(item=_name_of(key), proposals=[proposal.encoded])
                )
        for key, proposals in self.closed_proposals:
            for proposal in proposals:
                piece = pb.SnapshotConfigItem(
                    item=_name_of(key), closed_proposals=[proposal.encoded]
                )
                yield encode(piece)
        yield from self.releases.pieces()

    def in_order(self) -> FrozenItems:
        """Return a copy sorted by name."""
        return FrozenItems(
            tuple(sorted(self.items)),
            tuple(sorted(self.proposals)),
            tuple(sorted(self.closed_proposals)),
            self.releases.in_order(),
        )


_PIECE_BYTES = limits.SNAPSHOT_CHUNK_BYTES


def _name_of(key: ServiceKey) -> model_pb2.ServiceKey:
    """Return an item's key as clients name it, without the capability prefix."""
    return key_to_wire(key._replace(group=split_group(key.group)[1]))


def _reseal(version: pb.ConfigVersion, new: pb.ConfigVersion) -> None:
    version.key_id, version.content = new.key_id, new.content
    version.checksum, version.secret = new.checksum, True
