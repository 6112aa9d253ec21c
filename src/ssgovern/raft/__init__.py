"""Raft among the candidates, for the metadata of the cluster. Pure.

`Raft` takes events (`tick`, `step`, `propose`, `change_members`, `read`, `transfer`, `compact`)
and decides; its owner does what it says, in the order that `Ready` states. No clock, no disk,
no network, no randomness: ticks and jitter are handed in.
"""

from ssgovern.raft.core import Raft, RaftRole, Ready
from ssgovern.raft.log import RaftLog
from ssgovern.raft.membership import RaftConfig
from ssgovern.raft.messages import HardState, Message, RaftEntry, Snapshot, describe
from ssgovern.raft.state import Accepted, RaftSettings, Refusal, SafetyViolationError

__all__ = [
    "Accepted",
    "HardState",
    "Message",
    "Raft",
    "RaftConfig",
    "RaftEntry",
    "RaftLog",
    "RaftRole",
    "RaftSettings",
    "Ready",
    "Refusal",
    "SafetyViolationError",
    "Snapshot",
    "describe",
]
