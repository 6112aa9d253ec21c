"""Map services to slots and slots to shards.

Keys hash to 16384 slots with CRC16-XMODEM, as in Redis Cluster. Each shard is an equal range of
slots. Both counts are fixed for the life of a cluster.
"""

from __future__ import annotations

from binascii import crc_hqx
from functools import lru_cache
from typing import NewType

from ssgovern import limits
from ssgovern.model.topics import home_of

Slot = NewType("Slot", int)
ShardId = NewType("ShardId", int)

SLOTS = 16384
SHARDS = 256
SLOTS_PER_SHARD = SLOTS // SHARDS


def slot_of(namespace: str, group: str, service: str) -> Slot:
    """Return the slot of a service, or of another topic."""
    key = "@@".join(home_of(namespace, group, service))
    return Slot(crc_hqx(key.encode(), 0) & (SLOTS - 1))


@lru_cache(maxsize=limits.NAMES_CACHED_MAX)
def shard_of(namespace: str, group: str, service: str) -> ShardId:
    """Return the shard that holds a service, or another topic."""
    key = "@@".join(home_of(namespace, group, service))
    return ShardId((crc_hqx(key.encode(), 0) & (SLOTS - 1)) // SLOTS_PER_SHARD)
