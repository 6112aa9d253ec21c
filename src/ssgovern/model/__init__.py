"""Immutable values shared by all layers: names, instances, slots and positions."""

from ssgovern.model.instance import (
    Instance,
    Status,
    check_instance,
    check_metadata,
    check_weight,
    instance_id,
)
from ssgovern.model.names import (
    DEFAULT_GROUP,
    DEFAULT_NAMESPACE,
    Pattern,
    ServiceKey,
    check_instance_id,
    check_key,
    check_name,
    check_prefix,
    check_text,
    valid_key,
)
from ssgovern.model.outcome import DONE, Outcome
from ssgovern.model.position import ORIGIN, LogPosition
from ssgovern.model.reach import Demand, Reach
from ssgovern.model.session import SessionId, session_id_of, session_secret_matches
from ssgovern.model.shard_map import NodeId, ShardAssignment, ShardMap
from ssgovern.model.slots import SHARDS, SLOTS, ShardId, Slot, shard_of, slot_of

__all__ = [
    "DEFAULT_GROUP",
    "DEFAULT_NAMESPACE",
    "DONE",
    "ORIGIN",
    "SHARDS",
    "SLOTS",
    "Demand",
    "Instance",
    "LogPosition",
    "NodeId",
    "Outcome",
    "Pattern",
    "Reach",
    "ServiceKey",
    "SessionId",
    "ShardAssignment",
    "ShardId",
    "ShardMap",
    "Slot",
    "Status",
    "check_instance",
    "check_instance_id",
    "check_key",
    "check_metadata",
    "check_name",
    "check_prefix",
    "check_text",
    "check_weight",
    "instance_id",
    "session_id_of",
    "session_secret_matches",
    "shard_of",
    "slot_of",
    "valid_key",
]
