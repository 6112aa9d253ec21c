"""Reads a node's proposals, each with its status.

Whether a pending proposal is outdated is not stored. It follows from the item, its schema and the
users at the time of the read, so it is also right for proposals from before format 10.
"""

from __future__ import annotations

from collections.abc import Callable

from ssgovern.capabilities.configuration.item import (
    CONFIG,
    PRESENT,
    Item,
    clear_content,
    topics_of,
)
from ssgovern.capabilities.configuration.log import Items
from ssgovern.capabilities.configuration.proposals import Status, StoredProposal
from ssgovern.errors import NotFoundError
from ssgovern.model import SHARDS, Reach, ServiceKey, ShardId, check_prefix, shard_of
from ssgovern.model.names import SYSTEM_NAMESPACE
from ssgovern.model.topics import topic_of
from ssgovern.sdk.configuration import limits
from ssgovern.server.service import validation
from ssgovern.server.service.placement import ALL_SHARDS, check_holds, mask_from_wire
from ssgovern.server.service.registry import RegistryService
from ssgovern.wire.codec import key_from_wire
from ssgovern.wire.pb import configuration_pb2 as pb


class ProposalReads:
    """Lists and reads the proposals in one node's shards."""

    def __init__(self, registry: RegistryService) -> None:
        self._registry = registry
        self.has_left: Callable[[str], bool] = lambda _: False
        """Whether a person was a user who is now removed or disabled."""

    def page(
        self, request: pb.ConfigProposalsRequest, reach: Reach | None, person: str
    ) -> pb.ConfigProposalsResponse:
        """Return a page of proposals for a person, without content, in shard order."""
        check_prefix("namespace", request.namespace)
        check_prefix("group", request.group)
        shards = mask_from_wire(request.shards) or ALL_SHARDS
        check_holds(self._registry.placement, shards)
        group = request.group and topic_of(CONFIG, ServiceKey("", request.group, "")).group

        def is_wanted(key: ServiceKey) -> bool:
            # The caller's `reach` does not express that the system's namespace is closed.
            is_closed = key.namespace == SYSTEM_NAMESPACE
            return (
                request.namespace in (key.namespace, key.namespace if is_closed else "")
                and group in ("", key.group)
                and request.name in ("", key.service)
                and (reach is None or reach.matches(key))
            )

        begin = int(request.page_token) if request.page_token.isdecimal() else 0
        response = pb.ConfigProposalsResponse()
        filled_bytes = 0
        for shard in range(begin, SHARDS):
            if filled_bytes > limits.CONFIG_PAGE_BYTES_MAX:
                response.next_page_token = str(shard)
                break
            if not shards >> shard & 1 or (part := self._part(shard)) is None:
                continue
            closed = part.closed_proposals if request.closed else ()
            found = [
                proposal for key, all_ in part.proposals if is_wanted(key) for proposal in all_
            ]
            found += [
                proposal
                for key, all_ in closed
                for proposal in all_
                if (request.closed == request.ALL or proposal.person == person) and is_wanted(key)
            ]
            for proposal in found:
                line = self.described(part, proposal)
                clear_content(line.version)
                response.proposals.append(line)
                filled_bytes += line.ByteSize()
        return response

    def read(self, request: pb.ReadConfigProposalRequest) -> pb.ConfigProposal:
        """Return a proposal with its content. Secret content stays encrypted."""
        key = topic_of(CONFIG, validation.service_key(request.item))
        shard, number = shard_of(*key), request.proposal
        self._registry.placement.check_read(shard, replica_too=False)
        part = self._part(shard) or Items()
        found = (
            part.proposals.get(key, number) if number else next(iter(part.proposals.of(key)), None)
        )
        if found is None and request.closed:
            found = part.closed_proposals.get(key, number)
        if found is None:
            raise NotFoundError(
                f"no proposal {number} for {key.service} is pending: it was decided, or never made",
                proposal=number,
            )
        return self.described(part, found)

    def author_of(self, request: pb.DecideConfigRequest) -> str | None:
        """Return the person behind a pending proposal; None if it is not pending."""
        key = topic_of(CONFIG, validation.service_key(request.item))
        part = self._part(shard_of(*key))
        found = None if part is None else part.proposals.get(key, request.proposal)
        return None if found is None else found.person

    def described(self, part: Items, proposal: StoredProposal) -> pb.ConfigProposal:
        """Return a proposal with its content and status. It is secret while its item is."""
        entry = proposal.published
        status = entry.status if entry.HasField("status") else self._status(part, entry)
        item = part.topics.get(topic_of(CONFIG, key_from_wire(entry.item)))
        is_secret = item is not None and item.is_secret
        entry.version.secret = entry.version.secret or is_secret
        return pb.ConfigProposal(
            item=entry.item,
            version=entry.version,
            base=entry.if_version,
            status=status,
            makes_public=is_secret and entry.open,
        )

    def _status(self, part: Items, entry: pb.ConfigPublished) -> Status:
        """Find out whether `Items.refusal`, or the author's absence, would stop an approval."""
        name = entry.item
        item, other = map(part.topics.get, topics_of(name.namespace, name.group, name.service))
        if entry.if_version != (0 if item is None else item.newest):
            return _outdated_by(item, Status.ITEM_CHANGED)
        compared_with = 0 if other is None else other.number_of(PRESENT)
        if entry.compared_with != compared_with and not entry.version.deleted:
            return _outdated_by(other, Status.SCHEMA_CHANGED)
        if self.has_left(entry.person):
            return Status(state=Status.OUTDATED, cause=Status.AUTHOR_LEFT)
        return Status()

    def _part(self, shard: int) -> Items | None:
        part = self._registry.state_at(ShardId(shard)).parts.get(CONFIG)
        return part if isinstance(part, Items) else None


def _outdated_by(item: Item | None, cause: Status.Cause) -> Status:
    newest = None if item is None else item.decoded(item.last)
    assert newest is not None, "an item that has changed keeps at least its last version"
    return Status(
        state=Status.OUTDATED,
        cause=cause,
        by=newest.author,
        at_ms=newest.published_at_ms,
        version=newest.version,
    )
