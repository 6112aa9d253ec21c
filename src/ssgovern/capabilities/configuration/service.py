"""A node's configuration use cases: publish, read, list, approve and purge.

Shares the log and placement of `RegistryService`. Independent of connections and protocols.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterator, Mapping
from typing import NamedTuple

from ssgovern import limits
from ssgovern.capabilities.configuration import item_search
from ssgovern.capabilities.configuration.conflicts import is_same_proposal, proposal_conflict
from ssgovern.capabilities.configuration.content import text_search
from ssgovern.capabilities.configuration.content.audit_diff import changes_between
from ssgovern.capabilities.configuration.encryption import Sealing
from ssgovern.capabilities.configuration.item import (
    CONFIG,
    PREPARED,
    PRESENT,
    TRIAL,
    Item,
    Location,
    locate,
    restore_from,
    without_content,
)
from ssgovern.capabilities.configuration.log import Items
from ssgovern.capabilities.configuration.namespace_directory import NamespaceDirectory
from ssgovern.capabilities.configuration.proposal_reads import ProposalReads
from ssgovern.capabilities.configuration.releasing.release_steps import ReleaseSteps
from ssgovern.capabilities.configuration.releasing.releases import attempt_from_wire
from ssgovern.capabilities.configuration.requests import check_search, copy_checked, copy_kept
from ssgovern.capabilities.configuration.secrets import Keys, used_keys
from ssgovern.capabilities.configuration.validating.formats import (
    Compilation,
    FormatClaim,
    claim_on,
)
from ssgovern.capabilities.configuration.validating.group_schemas import GroupSchemas, text_of
from ssgovern.capabilities.configuration.validating.validation import WITH_SCHEMA, Text, Validation
from ssgovern.core.replication.proposals import Waiter
from ssgovern.errors import (
    InvalidArgumentError,
    NotFoundError,
    PermissionDeniedError,
    RevisionConflictError,
)
from ssgovern.model import (
    SHARDS,
    Outcome,
    Pattern,
    Reach,
    ServiceKey,
    ShardId,
    check_name,
    check_prefix,
    check_text,
    shard_of,
)
from ssgovern.model.authors import person_of
from ssgovern.model.topics import SCHEMA, home_of, split_group, topic_of
from ssgovern.sdk.configuration import limits as config_limits
from ssgovern.sdk.configuration.content import INVALID_AS
from ssgovern.server.service import validation
from ssgovern.server.service.audit import Changed
from ssgovern.server.service.placement import ALL_SHARDS, check_holds, mask_from_wire
from ssgovern.server.service.registry import RegistryService
from ssgovern.wire.codec import key_from_wire
from ssgovern.wire.pb import configuration_pb2 as pb
from ssgovern.wire.pb import health_pb2

_logger = logging.getLogger("ssgovern.config")

_ANY_GROUP = topic_of(CONFIG, ServiceKey("", "", "")).group


class VersionDraft(NamedTuple):
    """A version that has not been proposed to the log yet."""

    location: Location
    shard: ShardId
    entry: pb.ConfigEntry
    """The log entry; the version is in its `published` field."""
    validation: Validation | None
    """The syntax and schema check, if any, that the caller must run before proposing the entry."""
    has_trial: bool = False


class ConfigService:
    """Serves one node's configuration requests: reads items and proposes changes to the log."""

    def __init__(self, registry: RegistryService) -> None:
        self._registry = registry
        self.group_schemas = GroupSchemas(registry)
        self.keys = Keys()
        self.namespaces = NamespaceDirectory()
        self.secrets_unfit_s = 0
        """How long the ports of an unfit node go on serving secrets."""
        self.proposals = ProposalReads(registry)
        self.sealing = Sealing(registry, lambda: self.keys, self._propose)
        self.releases = ReleaseSteps(registry, self._propose)
        self.is_protected: Callable[[ServiceKey], bool] = lambda _: False
        """Whether publishing an item requires a second person's approval."""
        self.versions_kept = 100
        self.kept_after_ms: Callable[[], int] = lambda: 0
        """Returns a cut-off time. Newer versions are kept even if they exceed `versions_kept`."""
        self.wall_ms: Callable[[], int] = lambda: 0
        self.publishes = 0
        """Number of versions proposed to the log."""
        self.reads = 0

    @property
    def item_count(self) -> int:
        """Number of items in this node's shards."""
        return len(self._registry.directories.like(_ANY_GROUP))

    def draft(self, request: pb.PublishConfigRequest, author: str, now_ms: float) -> VersionDraft:
        """Build the log entry for a request, with the validation that it must pass.

        Changes nothing. Raises NotCachedError if the group's schema must be fetched first.
        """
        name, sent = request.item, request.version
        location = locate(name.namespace, name.group, name.service)
        key, counterpart, _ = location
        shard = shard_of(*key)
        if sent.key_id:
            self.keys.open(key, sent)
        # Fill the entry in place for speed. Nested protobuf constructors would each copy the
        # content.
        entry = pb.ConfigEntry()
        published = entry.published
        published.item.CopyFrom(name)
        # Drop unknown protobuf fields from the name. No size limit covers them.
        published.item.DiscardUnknownFields()
        version = published.version
        copy_checked(sent, version)
        version.author = author
        published.versions_kept = self.versions_kept
        published.kept_after_ms = self.kept_after_ms()
        if request.HasField("if_version"):
            published.if_version = request.if_version
        self._registry.placement.check_write(shard)
        items = self._items(shard)
        item = items.get(key)
        needs_newest = sent.HasField("keep") or INVALID_AS in version.labels
        if needs_newest and item is not None and (newest := item.decoded(item.last)):
            copy_kept(sent.keep, newest, version)
        other, has_trial = items.get(counterpart), item is not None and TRIAL in item.documents
        claim = claim_on(key.service)
        is_plain = version.type == "text" and claim is None and not key.service.endswith(SCHEMA)
        if other is None and is_plain:
            return VersionDraft(location, shard, entry, None, has_trial)
        compared_with = None if other is None else other.present
        if compared_with is not None:
            published.compared_with = compared_with.version
        if claim is None or version.deleted:
            validation = self._validation(request, location, version, compared_with, now_ms)
        else:
            validation = self._compilation(claim, request, location, version, compared_with)
        return VersionDraft(location, shard, entry, validation, has_trial)

    def _compilation(
        self,
        claim: FormatClaim,
        request: pb.PublishConfigRequest,
        location: Location,
        version: pb.ConfigVersion,
        schema: pb.ConfigVersion | None,
    ) -> Validation | None:
        """Return the validation of an item whose format another capability defines.

        The group's default schema does not apply to such an item.
        """
        key, counterpart, name = location
        item = self._item(key)
        source: pb.ConfigVersion | None = version
        if version.restores:
            source = None if item is None else item.decoded(version.restores)
        if _is_secret(item, request) or (source is not None and source.secret):
            raise InvalidArgumentError(
                f"{key.service} cannot be secret: its service's callers read it", field="secret"
            )
        service = self._registry.state_of(key).topic(ServiceKey(*home_of(*key)))
        version.service_revision = 0 if service is None else service.revision
        text = text_of(key, source)
        if source is None or text is None:
            # No validation is needed: the version to restore is missing or is a deletion, so the
            # state machine will reject the entry.
            return None
        if item is not None and version.restores and version.restores == item.number_of(PRESENT):
            version.compiled = source.compiled
            return None
        format_ = claim.format()
        if format_.labels and not version.restores:
            version.labels.update(format_.labels(name))
        siblings: tuple[bytes, ...] = ()
        # Siblings are the other items with the claimed prefix, such as a service's other rule
        # documents. A restore is not checked against them: it must succeed even if they have
        # changed since the restored version.
        if not (request.force or version.restores):
            siblings = self.siblings(name, claim.prefix)
        compilation = Compilation(format_, name, siblings)
        return Validation(text, self._decrypted_text(counterpart, schema), compilation=compilation)

    def _claimed(self, topic: ServiceKey, prefix: str) -> Iterator[Item]:
        pattern = Pattern(topic.namespace, topic.group, prefix)
        keys = self._registry.directories.like(topic.group).matching(pattern)
        return filter(None, map(self._item, keys))

    def siblings(
        self, name: ServiceKey, prefix: str, release: pb.ConfigAttempt | None = None
    ) -> tuple[bytes, ...]:
        """Return the compiled siblings of an item, as a release that is being prepared has them."""
        key = topic_of(CONFIG, name)
        versions = {item.key: item.present for item in self._claimed(key, prefix)}
        if release is not None and (part := self._part(shard_of(*key))) is not None:
            for other, prepared in part.preparing.prepared.items():
                is_sibling = other[:2] == key[:2] and other.service.startswith(prefix)
                if is_sibling and prepared.attempt == attempt_from_wire(release):
                    versions[other] = prepared.published.version
        versions.pop(key, None)
        return tuple(
            version.compiled for version in versions.values() if version and version.compiled
        )

    def revocation_records(self, name: ServiceKey, claim: FormatClaim) -> list[Item]:
        """Return an item and its siblings, deleted ones too, if they record revocations."""
        records, topic = claim.format().records_revocations, topic_of(CONFIG, name)
        if not records(name.service):
            return []
        # The directory does not list deleted items.
        return [
            item
            for key, item in self._items(shard_of(*topic)).items()
            if key.service.startswith(claim.prefix) and key[:2] == topic[:2]
            if records(key.service)
        ]

    def in_force(self, name: ServiceKey, prefix: str) -> dict[ServiceKey, list[pb.ConfigVersion]]:
        """Return the present and trial versions of a claimed item and its siblings, by name."""
        return {
            name._replace(service=item.key.service): [
                version
                for role in (PRESENT, TRIAL)
                if (version := item.decoded(item.number_of(role))) and version.compiled
            ]
            for item in self._claimed(topic_of(CONFIG, name), prefix)
        }

    def _validation(
        self,
        request: pb.PublishConfigRequest,
        location: Location,
        version: pb.ConfigVersion,
        compared_with: pb.ConfigVersion | None,
        now_ms: float,
    ) -> Validation | None:
        key, counterpart, _ = location
        shard = shard_of(*key)
        item = self._items(shard).get(key)
        is_secret = _is_secret(item, request)
        if is_secret and key.service.endswith(SCHEMA):
            raise InvalidArgumentError(
                f"{key.service} is a schema, which cannot be secret", field="secret"
            )
        source = _source_of(item, version)
        text = self._decrypted_text(key, source)
        if source is None or text is None:
            return None
        # An item that is not secret now may still have secret versions to restore.
        is_secret = is_secret or source.secret
        is_stored = bool(version.restores) or (item is not None and _repeats(item, version))
        compared = self._decrypted_text(counterpart, compared_with)
        if key.service.endswith(SCHEMA):
            # Other tools use this suffix too. A schema in force never turns into text, because
            # that would leave its item unguarded.
            in_force = None if item is None else item.present
            may_be_text = key.service != SCHEMA and (
                in_force is None or in_force.deleted or in_force.type == "text"
            )
            if may_be_text and source.type == "text" and INVALID_AS in source.labels:
                return None
            is_secret = compared_with is not None and compared_with.secret
            present = None if request.force else compared
            return Validation(
                text,
                present=present,
                secret=is_secret,
                is_stored=is_stored,
                may_be_text=may_be_text,
            )
        if compared is not None and compared.type == "text":
            compared = None
        if compared is None and text.type in WITH_SCHEMA:
            compared = self.group_schemas.of(key, now_ms)
        return Validation(
            text,
            schema=compared,
            secret=is_secret,
            is_stored=is_stored,
            may_be_text=compared is None,
        )

    def _decrypted_text(self, key: ServiceKey, version: pb.ConfigVersion | None) -> Text | None:
        if version is not None:
            self.keys.open(key, version)
        return text_of(key, version)

    def publish(
        self, request: pb.PublishConfigRequest, draft: VersionDraft, waiter: Waiter
    ) -> None:
        """Propose a validated draft to the log.

        If the item is protected, the version is not published until a second person approves it.
        """
        self._finish(request, draft)
        location, shard, entry, *_ = draft
        if self.is_protected(location.name) and not request.approved:
            entry.published.person = person_of(entry.published.version.author)
            if request.version.keep.proposal:
                self._check_keeps_proposal(draft)
            entry = pb.ConfigEntry(proposed=entry.published, closed_kept=self._closed_kept)
        self._propose(shard, entry, waiter)
        self.publishes += 1

    def _check_keeps_proposal(self, draft: VersionDraft) -> None:
        """Raise if a draft would replace a different proposal for the version that it edits."""
        part, new = self._part(draft.shard), draft.entry.published
        for proposal in () if part is None else part.proposals.of(draft.location.topic):
            old = proposal.published
            is_replaced = (old.person, old.if_version) == (new.person, new.if_version)
            if is_replaced and not is_same_proposal(new.version, old.version):
                raise proposal_conflict(key_from_wire(new.item), proposal.number)

    def prepare(
        self, request: pb.PrepareConfigRequest, draft: VersionDraft, waiter: Waiter
    ) -> None:
        """Propose a validated draft as part of a release."""
        item, published = request.publish.item, draft.entry.published
        if published.version.HasField("audience"):
            raise InvalidArgumentError("a release cannot have an audience", field="audience")
        if self.is_protected(key_from_wire(item)):
            raise PermissionDeniedError(
                f"somebody else has to approve changes to {item.service}: publish it by itself, "
                "not in a release",
                action="config-approve",
            )
        check_name("release", request.attempt.release)
        self._finish(request.publish, draft)
        prepared = pb.ConfigPrepared(published=published, attempt=request.attempt)
        release = pb.ConfigReleaseEntry(prepared=prepared)
        self._propose(draft.shard, pb.ConfigEntry(release=release), waiter)
        self.publishes += 1

    def _finish(self, request: pb.PublishConfigRequest, draft: VersionDraft) -> None:
        """Encrypt a draft if it is secret."""
        key, shard = draft.location.topic, draft.shard
        # Check again that this node may write the shard, which may have moved during validation.
        self._registry.placement.check_write(shard)
        item = self._items(shard).get(key)
        version, present = draft.entry.published.version, item and item.present
        if _is_secret(item, request):
            if version.HasField("audience") and present and not present.secret:
                raise InvalidArgumentError(
                    f"a trial cannot make {key.service} secret, because its present version would"
                    " stay in clear: publish it as a secret to all programs first",
                    field="secret",
                )
            self._seal(key, item, version)
        elif request.HasField("secret"):
            draft.entry.published.open = True

    def _seal(self, key: ServiceKey, item: Item | None, version: pb.ConfigVersion) -> None:
        """Encrypt the content of a new version."""
        if version.restores:
            before = None if item is None else item.decoded(version.restores)
            if before is None or before.deleted or before.secret:
                # There is nothing to encrypt. The state machine copies a secret version's
                # ciphertext, and rejects restoring a missing version or a deletion.
                return
            restore_from(version, before)
        elif version.deleted:
            return
        newest = None if item is None else item.decoded(item.last)
        # Compute the checksum with the previous version's key. Otherwise, after a key rotation,
        # unchanged content would get a different checksum and create a new version.
        self.keys.seal(key, version, "" if newest is None else newest.key_id)

    def changes_of(self, name: ServiceKey, outcome: Outcome) -> list[Changed]:
        """Return what a just-applied publication changed in an item, for the audit log."""
        key = topic_of(CONFIG, name)
        result = pb.ConfigVersion.FromString(outcome.encoded)
        item = self._item(key)
        version = None if item is None or not result.version else item.decoded(result.version)
        if not result.version:
            part = self._part(shard_of(*key))
            found = None if part is None else part.proposals.get(key, result.proposal)
            version = None if found is None else found.published.version
        before = pb.ConfigVersion.FromString(outcome.before) if outcome.before else None
        return [] if version is None else changes_between(before, version)

    def read(self, request: pb.ReadConfigRequest) -> pb.ReadConfigResponse:
        """Return one version, or a page of version metadata. Secret content stays encrypted."""
        self.reads += 1
        named = request.item
        key, _, _ = locate(named.namespace, named.group, named.service)
        shard = shard_of(*key)
        self._registry.placement.check_read(shard, replica_too=False)
        item = self._items(shard).get(key)
        name = key.service
        if item is None or not item.stored:
            raise NotFoundError(f"there is no {name}", name=name)
        state = self._registry.state_at(shard)
        response = pb.ReadConfigResponse(
            epoch=state.position.epoch,
            revision=state.position.revision,
            oldest=item.oldest,
            present=item.number_of(PRESENT),
            trial=item.number_of(TRIAL),
            prepared=PREPARED in item.documents,
        )
        if request.before:
            _add_history(response, item, request.before, request.page_size)
            return response
        version = item.shown(request.version) if request.version else item.present
        if version is None:
            reason = f"has no version {request.version}" if request.version else "was deleted"
            raise NotFoundError(
                f"{name} {reason}; versions {response.oldest} to {item.last} are kept",
                name=name,
                oldest=response.oldest,
                newest=item.last,
            )
        response.versions.append(version)
        return response

    def item_named(self, name: ServiceKey) -> Item | None:
        """Return an item from this node's shards."""
        return self._item(topic_of(CONFIG, name))

    def newest_of(self, name: ServiceKey) -> pb.ConfigVersion | None:
        """Return an item's last version, which may be a deletion, from this node's shards."""
        item = self.item_named(name)
        return None if item is None else item.decoded(item.last)

    def own_version(self, topic: ServiceKey, number: int, revision: int) -> pb.ConfigVersion | None:
        """Return a version if this node has it. A version never changes, so any copy will do."""
        item = self._items(shard_of(*topic)).get(topic)
        version = None if item is None else item.shown(number)
        return version if version is not None and version.revision == revision else None

    def groups(self, namespace: str, reach: Reach | None) -> list[str]:
        """Return the groups of a namespace that have a visible item on this node.

        An item is visible if the caller's rights (`reach`) cover it.
        """
        check_name("namespace", namespace)
        directory = self._registry.directories.like(_ANY_GROUP).part(reach)
        return [split_group(group)[1] for group in directory.groups(namespace)]

    def namespaces_with_items(self, reach: Reach | None) -> list[str]:
        """Return the namespaces that have a visible item on this node."""
        directory = self._registry.directories.like(_ANY_GROUP).part(reach)
        return list(directory.namespaces("", ""))

    def list_items(
        self, request: pb.ListConfigRequest, reach: Reach | None
    ) -> pb.ListConfigResponse:
        """Return a page of the matching items that the caller may see (`reach`), sorted by name.

        This node must hold all requested shards. An empty shard mask requests all shards.
        """
        check_name("namespace", request.namespace)
        check_name("group", request.group)
        check_prefix("prefix", request.prefix)
        check_search(request.search)
        shards = mask_from_wire(request.shards) or ALL_SHARDS
        check_holds(self._registry.placement, shards)
        size = min(request.page_size or limits.LIST_PAGE_MAX, limits.LIST_PAGE_MAX)
        group = topic_of(CONFIG, ServiceKey("", request.group, "")).group
        start = max(request.prefix, f"{request.page_token}\0" if request.page_token else "")
        response = pb.ListConfigResponse()
        filled_bytes = searched_bytes = 0
        directory = self._registry.directories.like(group).part(reach)
        for scanned, key in enumerate(directory.after(ServiceKey(request.namespace, group, start))):
            if key[:2] != (request.namespace, group) or not key.service.startswith(request.prefix):
                break
            if shards == ALL_SHARDS or shards >> shard_of(*key) & 1:
                item = self._item(key)
                assert item is not None, f"{key} is in the directory"
                version = item.present
                found, left_out = None, ""
                if version is not None and request.search:
                    found, why, cost_bytes = text_search.search_version(version, request.search)
                    searched_bytes += cost_bytes
                    left_out = why if request.with_left_out else ""
                # An item that is only prepared for a release has no version.
                if version is not None and (found is not None or left_out or not request.search):
                    line = response.items.add(version=without_content(version))
                    line.item.namespace, line.item.group = request.namespace, request.group
                    line.item.service = key.service
                    line.trial, line.left_out = item.number_of(TRIAL), left_out
                    if found is not None:
                        line.found_line, line.found_text = found
                    filled_bytes += line.ByteSize()
            if (
                len(response.items) == size
                or scanned == limits.LIST_SCAN_MAX
                or filled_bytes > config_limits.CONFIG_PAGE_BYTES_MAX
                or searched_bytes > config_limits.CONFIG_SEARCH_BYTES_MAX
            ):
                response.next_page_token = key.service
                break
        return response

    def find_items(
        self, request: pb.FindConfigRequest, reach: Reach | None
    ) -> pb.FindConfigResponse:
        """Like `list_items`, across namespaces and groups, and by any part of the name."""
        return item_search.find_items(self._registry, request, reach)

    def count_items(
        self, request: pb.CountConfigRequest, reach: Reach | None
    ) -> pb.CountConfigResponse:
        """Count the items that the caller may see (`reach`), by namespace and group."""
        return item_search.count_items(self._registry, self.proposals, request, reach)

    # --- proposals ---------------------------------------------------------------------------

    def decide(self, request: pb.DecideConfigRequest, author: str, waiter: Waiter) -> None:
        """Submit to the log a decision to approve or refuse a pending proposal."""
        key = topic_of(CONFIG, validation.service_key(request.item))
        check_text(
            "comment", request.comment.replace("\n", " "), config_limits.CONFIG_COMMENT_BYTES_MAX
        )
        shard = shard_of(*key)
        self._registry.placement.check_write(shard)
        proposer, kept = self.proposals.author_of(request), self._closed_kept
        if proposer and not request.refused and self.proposals.has_left(proposer):
            raise RevisionConflictError(
                f"{proposer} proposed this, and has since been removed or disabled: refuse it, or "
                "propose its text yourself",
                outdated=request.proposal,
            )
        decided = pb.ConfigDecided(
            item=request.item,
            proposal=request.proposal,
            refused=request.refused,
            author=author,
            person=person_of(author),
            comment=request.comment,
        )
        self._propose(shard, pb.ConfigEntry(decided=decided, closed_kept=kept), waiter)

    @property
    def _closed_kept(self) -> pb.ConfigClosedKept:
        return pb.ConfigClosedKept(
            proposals=config_limits.CONFIG_CLOSED_PROPOSALS_KEPT,
            age_ms=config_limits.CONFIG_CLOSED_PROPOSALS_KEPT_MS,
        )

    # --- purging -----------------------------------------------------------------------------

    def purge(self, request: pb.ConfigPurged, waiter: Waiter) -> None:
        """Propose to drop an item's old versions. No program is affected, so nobody approves."""
        key = topic_of(CONFIG, validation.service_key(request.item))
        shard = shard_of(*key)
        self._registry.placement.check_write(shard)
        if (claim := claim_on(key.service)) and claim.format().records_revocations(key.service):
            raise InvalidArgumentError(
                f"{key.service} cannot be purged: its old versions keep revoked keys from "
                "becoming valid again",
                field="item",
            )
        purged = pb.ConfigPurged(item=request.item, before=request.before)
        purged.DiscardUnknownFields()
        self._propose(shard, pb.ConfigEntry(purged=purged), waiter)

    # --- keys --------------------------------------------------------------------------------

    def missing_keys(self) -> dict[str, int]:
        """Return the number of versions encrypted with each key that this node lacks, by key id."""
        used = used_keys(filter(None, map(self._part, range(SHARDS))))
        return {key_id: count for key_id, count in used.items() if key_id not in self.keys}

    def add_facts(self, facts: health_pb2.NodeFacts) -> None:
        """Report the ids of this node's keys, and of those that its shards need."""
        holds = self._registry.placement.holds
        parts = (self._part(shard) for shard in range(SHARDS) if holds(ShardId(shard)))
        facts.keys.held.extend(self.keys.ids)
        facts.keys.used.update(used_keys(filter(None, parts)))
        if self.keys.fault:
            facts.rejected_files["config.keys_file"] = self.keys.fault

    def _propose(self, shard: ShardId, entry: pb.ConfigEntry, waiter: Waiter) -> None:
        body = entry.SerializeToString(deterministic=True)
        self._registry.propose_encoded(shard, len(body), CONFIG, body, waiter)

    def _part(self, shard: int) -> Items | None:
        part = self._registry.state_at(ShardId(shard)).parts.get(CONFIG)
        assert part is None or isinstance(part, Items), f"{part!r} is not a configuration part"
        return part

    def _items(self, shard: ShardId) -> Mapping[ServiceKey, Item]:
        part = self._registry.state_at(shard).parts.get(CONFIG)
        return part.topics if isinstance(part, Items) else {}

    def _item(self, key: ServiceKey) -> Item | None:
        return self._items(shard_of(*key)).get(key)


def _is_secret(item: Item | None, request: pb.PublishConfigRequest) -> bool:
    """Whether the new version is secret. By default the item keeps its current setting."""
    if request.HasField("secret"):
        return request.secret
    # A forwarding node has encrypted the version if the item was secret a moment ago.
    return request.version.secret or (item is not None and item.is_secret)


def _source_of(item: Item | None, version: pb.ConfigVersion) -> pb.ConfigVersion | None:
    """Return the version whose content must be validated, if any."""
    if not version.restores:
        return version
    if item is None or version.restores == item.number_of(PRESENT):
        # Restoring the present version is always allowed, even if the item's schema has changed
        # since.
        return None
    return item.decoded(version.restores)


def _repeats(item: Item, version: pb.ConfigVersion) -> bool:
    """Whether a new version has the content and type of the item's newest one."""
    newest = item.decoded(item.last) if version.checksum == item.checksum else None
    return newest is not None and newest.type == version.type


def _add_history(response: pb.ReadConfigResponse, item: Item, before: int, size: int) -> None:
    """Add the metadata of versions older than `before` to a response, newest first."""
    newest, most = min(before - 1, item.last), config_limits.CONFIG_VERSIONS_PAGE_MAX
    oldest = max(item.oldest, newest - min(size or most, most) + 1)
    filled_bytes = 0
    for number in range(newest, oldest - 1, -1):
        version = item.shown(number)
        assert version is not None, "versions have no gaps"
        response.versions.append(without_content(version))
        filled_bytes += response.versions[-1].ByteSize()
        if filled_bytes > config_limits.CONFIG_PAGE_BYTES_MAX:
            return
