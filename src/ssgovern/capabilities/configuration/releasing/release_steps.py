"""Proposes the log entries that begin, decide and settle a release.

The entry that prepares an item is proposed by the module `service` instead, because it needs the
same validation as a publish. Outcomes are decided when the entries are applied (see `releases` and
`participant`).
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator
from contextlib import suppress

from ssgovern.capabilities.configuration.item import CONFIG
from ssgovern.capabilities.configuration.log import Items
from ssgovern.capabilities.configuration.releasing.participant import PreparedItems
from ssgovern.capabilities.configuration.releasing.releases import attempt_to_wire
from ssgovern.core.replication.proposals import Waiter
from ssgovern.errors import LimitExceededError, SsGovernError
from ssgovern.model import SHARDS, ServiceKey, ShardId, check_name, check_text, shard_of
from ssgovern.model.topics import topic_of
from ssgovern.sdk.configuration import limits
from ssgovern.server.service import validation
from ssgovern.server.service.registry import RegistryService
from ssgovern.wire.pb import configuration_pb2 as pb
from ssgovern.wire.pb import model_pb2

Propose = Callable[[ShardId, pb.ConfigEntry, Waiter], None]


class ReleaseSteps:
    """The release operations of one node."""

    def __init__(self, registry: RegistryService, propose: Propose) -> None:
        self._registry = registry
        self._propose = propose

    def begin(self, request: pb.ConfigBegun, waiter: Waiter) -> None:
        """Propose to begin a release. The entry's log position identifies the attempt."""
        self._write(request.release, pb.ConfigReleaseEntry(begun=request), waiter)

    def decide(self, request: pb.ConfigReleaseDecided, author: str, waiter: Waiter) -> None:
        """Propose to publish a release, or to abandon it if the request has no members."""
        check_text("comment", request.comment.replace("\n", " "), limits.CONFIG_COMMENT_BYTES_MAX)
        _check(request.attempt, request.members)
        decided = pb.ConfigReleaseDecided()
        decided.CopyFrom(request)
        decided.author = author
        self._write(request.release, pb.ConfigReleaseEntry(decided=decided), waiter)

    def settle(self, request: pb.ConfigSettled, waiter: Waiter) -> None:
        """Propose to apply a release's decision to one item."""
        _check(request.attempt, request.release.members)
        self._write(request.item, pb.ConfigReleaseEntry(settled=request), waiter)

    def _write(
        self, key: model_pb2.ServiceKey, entry: pb.ConfigReleaseEntry, waiter: Waiter
    ) -> None:
        shard = _shard_of(validation.service_key(key))
        self._registry.placement.check_write(shard)
        self._propose(shard, pb.ConfigEntry(release=entry), waiter)

    def read(self, request: pb.ReadConfigReleaseRequest) -> pb.ReadConfigReleaseResponse:
        """Return the state of a release, with the log position at which it was read."""
        key = validation.service_key(request.release)
        shard = _shard_of(key)
        self._registry.placement.check_read(shard, replica_too=False)
        position = self._registry.state_at(shard).position
        response = pb.ReadConfigReleaseResponse(epoch=position.epoch, revision=position.revision)
        part = self._part(shard)
        release = None if part is None else part.preparing.releases.get(key)
        if release is not None:
            response.attempt.CopyFrom(attempt_to_wire(release.attempt))
            if release.released is not None:
                response.released.CopyFrom(release.released)
        return response

    def unsettled(self) -> Iterator[PreparedItems]:
        """Yield the release state of each writable shard that has a release in progress."""
        for shard in map(ShardId, range(SHARDS)):
            part = self._part(shard)
            preparing = None if part is None else part.preparing
            if preparing and (preparing.prepared or preparing.releases.undecided):
                with suppress(SsGovernError):
                    self._registry.placement.check_write(shard)
                    yield preparing

    def _part(self, shard: ShardId) -> Items | None:
        part = self._registry.state_at(shard).parts.get(CONFIG)
        assert part is None or isinstance(part, Items), f"{part!r} has no items"
        return part


def _shard_of(key: ServiceKey) -> ShardId:
    return shard_of(*topic_of(CONFIG, key))


def _check(attempt: pb.ConfigAttempt, members: Collection[pb.ConfigMember]) -> None:
    """Check the number of items in a release, its name, and the names of its items.

    These must be limited because each version in a release is sent to its followers together with
    all these names.
    """
    limit = limits.CONFIG_RELEASE_ITEMS_MAX
    if len(members) > limit:
        raise LimitExceededError(
            f"a release of {len(members)} items: at most {limit} are allowed",
            field="items",
            limit=limit,
        )
    for name in (attempt.release, *(member.item for member in members)):
        check_name("name", name)
