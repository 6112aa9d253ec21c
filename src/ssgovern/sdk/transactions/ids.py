"""The ids of transactions, and the shards that they live in. Pure; clients use it too.

A saga or message has an id that its initiator chose, and that is hashed to a shard. A transaction
that branches join has an xid, `HOST:PORT:NUMBER`. It lives in the shard of its domain, with all row
locks of that domain, and the lowest byte of its number names that shard.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from functools import lru_cache
from itertools import count
from zlib import crc32

from ssgovern.model import SHARDS, ServiceKey, ShardId, shard_of
from ssgovern.model.topics import topic_of
from ssgovern.wire.pb import transactions_pb2 as pb

TRANSACTIONS = "transactions"
DEFAULT_DOMAIN = "default"
NO_ADDRESS = "0.0.0.0:0"
"""Starts the xids that no Seata port began. Seata's clients need an address there."""
NUMBER_STEP = 256
BEGIN, SERVE = "transactions-begin", "transactions-serve"
READ, SETTLE = "transactions-read", "transactions-settle"

_LANE_TAG = "lane="
_XID = re.compile(r".+:[0-9]{1,5}:([0-9]{16,19})")


def is_xid(transaction_id: str) -> bool:
    """Whether an id has the form of an xid."""
    return _XID.fullmatch(transaction_id) is not None


def key_of(namespace: str, transaction_id: str) -> str:
    """Return the key of a transaction in its shard. A namespace never contains a space."""
    return f"{namespace} {transaction_id}"


def lane_tag(lane: str) -> str:
    """Return the text by which a saga, a message or a branch stores its lane."""
    return lane and _LANE_TAG + lane


def lane_of(transaction: pb.Transaction, branch: pb.Branch) -> str:
    """Return the lane of a branch's orders; "" if they are in none."""
    tag = branch.process if transaction.pattern == pb.JOINED else transaction.domain
    return tag.removeprefix(_LANE_TAG) if tag.startswith(_LANE_TAG) else ""


def checksum_of(check_resource: str, steps: Iterable[pb.Step]) -> int:
    """Return the number that tells a repeat of an id from its use for other steps."""
    checksum = crc32(check_resource.encode())
    for step in steps:
        checksum = crc32(step.SerializeToString(), checksum)
    return checksum


def shard_of_id(namespace: str, transaction_id: str) -> ShardId:
    """Return the shard of a transaction."""
    if xid := _XID.fullmatch(transaction_id):
        return ShardId(int(xid[1]) % SHARDS)
    return ShardId(crc32(key_of(namespace, transaction_id).encode()) % SHARDS)


def shard_of_domain(namespace: str, domain: str) -> ShardId:
    """Return the shard of a domain's transactions and locks."""
    return ShardId(crc32(key_of(namespace, domain or DEFAULT_DOMAIN).encode()) % SHARDS)


def number_min(shard: ShardId, wall_ms: int) -> int:
    """Return the least number for a new xid or branch. It follows the clock, so that a cluster
    that is restored from a backup reuses none.
    """
    return wall_ms * 8_192 * NUMBER_STEP + shard


@lru_cache(maxsize=256)
def route_to(shard: ShardId) -> ServiceKey:
    """Return a key by which a client's request reaches the primary of a shard."""
    keys = (ServiceKey("default", "shard", str(number)) for number in count())
    return next(key for key in keys if shard_of(*topic_of(TRANSACTIONS, key)) == shard)
