"""Encrypts stored versions and proposals: with a new key, or because their item became secret.

The primary encrypts, and logs the ciphertext in batches of one item. Readers do not wait for this:
`Item.shown` conceals a secret item's history at once, and also while an older node is a member.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from itertools import chain
from typing import NamedTuple

from ssgovern.capabilities.configuration.item import CONFIG
from ssgovern.capabilities.configuration.log import Items
from ssgovern.capabilities.configuration.releasing.release_steps import Propose
from ssgovern.capabilities.configuration.secrets import Keys
from ssgovern.core.replication.proposals import Proposal, Waiter
from ssgovern.errors import SsGovernError
from ssgovern.model import SHARDS, Outcome, ServiceKey, ShardId
from ssgovern.model.topics import split_group
from ssgovern.sdk.configuration import limits
from ssgovern.server.service.placement import ALL_SHARDS, check_holds, mask_from_wire
from ssgovern.server.service.registry import RegistryService
from ssgovern.wire.codec import key_to_wire
from ssgovern.wire.pb import configuration_pb2 as pb
from ssgovern.wire.records import APPLY_VERSION_WITH_SEALED_HISTORY

_logger = logging.getLogger("ssgovern.config")

_SCAN_INTERVAL_S = 5.0


class Resealing(NamedTuple):
    """Encrypted versions and their shard."""

    shard: ShardId
    resealed: pb.ConfigResealed


class _Commit:
    """Lets a task wait for the outcome of its proposal."""

    def __init__(self) -> None:
        self.outcome: asyncio.Future[Outcome] = asyncio.get_running_loop().create_future()

    def on_outcome(self, _proposal: Proposal, outcome: Outcome, /) -> None:
        if not self.outcome.done():
            self.outcome.set_result(outcome)


class Sealing:
    """Encrypts what the shards of one node store."""

    def __init__(
        self, registry: RegistryService, keys: Callable[[], Keys], propose: Propose
    ) -> None:
        self._registry, self._keys, self._propose = registry, keys, propose
        self.is_due = asyncio.Event()
        """Set when an item may have become secret. A scan finds the others, as after a failover."""

    async def run(self) -> None:
        """Encrypt the history of each item that has become secret, until cancelled."""
        while True:
            with suppress(TimeoutError):
                async with asyncio.timeout(_SCAN_INTERVAL_S):
                    await self.is_due.wait()
            self.is_due.clear()
            if self._registry.placement.apply_version < APPLY_VERSION_WITH_SEALED_HISTORY:
                continue
            for shard in map(ShardId, range(SHARDS)):
                if (part := self._part(shard)) and part.maybe_in_clear and self._leads(shard):
                    try:
                        await self._seal_histories(shard, part)
                    except SsGovernError as error:
                        _logger.warning("a secret item's history is still in clear: %s", error)

    async def _seal_histories(self, shard: ShardId, part: Items) -> None:
        while (key := next(iter(part.maybe_in_clear), None)) and part is self._part(shard):
            resealed = self._batch(key, _in_clear(part, key))
            if not (resealed.versions or resealed.proposals):
                del part.maybe_in_clear[key]
                continue
            self.propose(Resealing(shard, resealed), commit := _Commit())
            if error := (await commit.outcome).error:
                raise error

    def next_rotation(self, request: pb.RotateConfigKeyRequest) -> Resealing | None:
        """Re-encrypt the next batch of versions that are still encrypted with an old key.

        The current key is the first in the node's list of keys. Returns None if no such version is
        left in the requested shards, which this node must hold. Raises ConfigError if a version
        cannot be decrypted.
        """
        shards = mask_from_wire(request.shards) or ALL_SHARDS
        check_holds(self._registry.placement, shards)
        first = self._keys().first
        begin = int(request.page_token) if request.page_token.isdecimal() else 0
        for shard in map(ShardId, range(begin, SHARDS)):
            if not shards >> shard & 1 or (part := self._part(shard)) is None:
                continue
            for key, item in part.topics.items():
                if old := [number for number, key_id in item.key_ids.items() if key_id != first]:
                    return Resealing(shard, self._batch(key, filter(None, map(item.decoded, old))))
            for key, proposal in part.all_proposals():
                if proposal.key_id not in ("", first):
                    return Resealing(shard, self._batch(key, [proposal.published.version]))
        return None

    def propose(self, resealing: Resealing, waiter: Waiter) -> None:
        """Propose encrypted versions to the log."""
        self._registry.placement.check_write(resealing.shard)
        self._propose(resealing.shard, pb.ConfigEntry(resealed=resealing.resealed), waiter)

    def _batch(self, key: ServiceKey, versions: Iterable[pb.ConfigVersion]) -> pb.ConfigResealed:
        """Encrypt as many of an item's versions and proposals as fit into one entry."""
        resealed = pb.ConfigResealed(
            item=key_to_wire(key._replace(group=split_group(key.group)[1]))
        )
        filled_bytes = 0
        for version in versions:
            if filled_bytes and filled_bytes + version.ByteSize() > limits.CONFIG_CONTENT_BYTES_MAX:
                break
            filled_bytes += version.ByteSize()
            self._keys().open(key, version)
            self._keys().seal(key, version)
            (resealed.versions if version.version else resealed.proposals).add(
                version=version.version,
                proposal=version.proposal,
                key_id=version.key_id,
                content=version.content,
                checksum=version.checksum,
            )
        return resealed

    def _leads(self, shard: ShardId) -> bool:
        try:
            self._registry.placement.check_write(shard)
        except SsGovernError:
            return False
        return True

    def _part(self, shard: ShardId) -> Items | None:
        part = self._registry.state_at(shard).parts.get(CONFIG)
        return part if isinstance(part, Items) else None


def _in_clear(part: Items, key: ServiceKey) -> Iterator[pb.ConfigVersion]:
    """Return the versions and proposals of a secret item whose content is not encrypted."""
    item = part.topics.get(key)
    if item is None or not item.is_secret:
        return iter(())
    numbers = (
        n for n in range(item.oldest, item.last) if n not in item.key_ids and item.conceals(n)
    )
    # An approval must be able to publish the content of a proposal to end the secrecy.
    pending = (stored.published for stored in part.proposals.of(key) if not stored.key_id)
    closed = (stored.published for stored in part.closed_proposals.of(key) if not stored.key_id)
    versions = chain(
        filter(None, map(item.decoded, numbers)),
        (
            entry.version
            for entry in pending
            if not (entry.open and entry.if_version == item.newest)
        ),
        (entry.version for entry in closed),
    )
    return (version for version in versions if version.content)
