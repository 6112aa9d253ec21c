"""Raft for the cluster's metadata log. Pure.

`Raft` handles events (`tick`, `step`, `propose`, `change_members`, `read`, `transfer`, `compact`)
and returns the resulting work as a `Ready` batch. The driver does all I/O and supplies ticks and
jitter.
"""

from ssgovern.core.raft.core import Raft, RaftRole, Ready
from ssgovern.core.raft.log import RaftLog
from ssgovern.core.raft.membership import RaftConfig
from ssgovern.core.raft.messages import HardState, Message, RaftEntry, Snapshot, describe
from ssgovern.core.raft.state import Accepted, RaftSettings, Refusal, SafetyViolationError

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
