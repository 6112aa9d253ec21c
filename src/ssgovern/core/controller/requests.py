"""The requests that `Controller.decide` accepts, and their outcomes. Pure."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import NamedTuple, assert_never

from ssgovern.core.controller.access import ChangeAccess, decide_access
from ssgovern.core.controller.nodes import (
    NodeRegistration,
    NodeStopping,
    decide_candidates,
    decide_leave,
    decide_registration,
    decide_stay,
    decide_stopping,
)
from ssgovern.core.controller.replicas import (
    InSyncRequest,
    Resigned,
    decide_in_sync,
    decide_resigned,
    decide_transfer,
    decide_unclean,
)
from ssgovern.core.controller.safety import Decision, SafetyRules, named
from ssgovern.core.controller.settings import decide_settings
from ssgovern.core.controller.soft import SoftState
from ssgovern.core.controller.state import AccessChanged, ClusterSettings, ClusterState, Record
from ssgovern.errors import SsGovernError
from ssgovern.model import NodeId, ShardId
from ssgovern.wire.records import APPLY_VERSION_WITH_ENDED_LOGINS

_SHARDS = "\0"
"""Placeholder for the shard numbers in a log line."""


@dataclass(frozen=True, slots=True)
class Leave:
    node: NodeId


@dataclass(frozen=True, slots=True)
class Stay:
    node: NodeId


@dataclass(frozen=True, slots=True)
class Transfer:
    shard: ShardId
    to: NodeId


@dataclass(frozen=True, slots=True)
class ChangeSettings:
    """A request to change cluster settings. Fields that are None keep their current value."""

    copies: int | None = None
    min_in_sync: int | None = None
    moves_max: int | None = None
    fence_after_ms: int | None = None
    lost_after_ms: int | None = None


@dataclass(frozen=True, slots=True)
class Unclean:
    shard: ShardId
    node: NodeId


@dataclass(frozen=True, slots=True)
class Candidates:
    """A request to record which nodes are now the Raft voters of the metadata log."""

    nodes: tuple[NodeId, ...]


Request = (
    NodeRegistration
    | InSyncRequest
    | Resigned
    | NodeStopping
    | Leave
    | Stay
    | Transfer
    | ChangeSettings
    | Unclean
    | Candidates
    | ChangeAccess
)


class BatchDecision(NamedTuple):
    """The records of a batch of requests, and the outcome of each request."""

    records: tuple[Record, ...]
    outcomes: tuple[Decision | SsGovernError, ...]


def sentences(
    requests: Sequence[Request], outcomes: Sequence[Decision | SsGovernError]
) -> list[str]:
    """Return the log lines for a batch, merging lines that differ only in the shard."""
    shards: dict[str, list[ShardId]] = {}
    for request, outcome in zip(requests, outcomes, strict=True):
        if isinstance(outcome, SsGovernError) or not outcome.records:
            continue
        if isinstance(request, InSyncRequest | Resigned):
            named_shard = named([request.shard], "shard")
            shards.setdefault(outcome.sentence.replace(named_shard, _SHARDS, 1), []).append(
                request.shard
            )
        else:
            shards.setdefault(outcome.sentence, [])
    return [
        sentence.replace(_SHARDS, named(found, "shard")) if found else sentence
        for sentence, found in shards.items()
    ]


def dispatch(
    state: ClusterState, soft: SoftState, rules: SafetyRules, request: Request, now_ms: float
) -> Decision:
    """Route one request to its decision function, which raises to reject it."""
    match request:
        case NodeRegistration():
            return decide_registration(state, soft, rules, request, now_ms)
        case InSyncRequest():
            return decide_in_sync(state, rules, request)
        case Resigned():
            return decide_resigned(state, soft, rules, request)
        case NodeStopping():
            return decide_stopping(state, soft, rules, request)
        case Leave():
            return decide_leave(state, request.node)
        case Stay():
            return decide_stay(state, request.node)
        case Transfer():
            return decide_transfer(state, request.shard, request.to)
        case ChangeSettings():
            return decide_settings(state, _changed(state, request))
        case Unclean():
            return decide_unclean(state, rules, request.shard, request.node)
        case Candidates():
            return decide_candidates(state, request.nodes)
        case ChangeAccess():
            change, sentence = decide_access(
                state.access,
                request.command,
                request.time_ms,
                request.built_in,
                has_older_nodes=state.settings.apply_version < APPLY_VERSION_WITH_ENDED_LOGINS,
            )
            if change is None:
                return Decision((), sentence)
            return Decision((Record(sentence, AccessChanged(change)),), sentence)
    assert_never(request)


def _changed(state: ClusterState, wanted: ChangeSettings) -> ClusterSettings:
    settings = state.settings
    if wanted.copies is not None:
        settings = replace(settings, copies=wanted.copies)
    if wanted.min_in_sync is not None:
        settings = replace(settings, min_in_sync=wanted.min_in_sync)
    if wanted.moves_max is not None:
        settings = replace(settings, moves_max=wanted.moves_max)
    if wanted.fence_after_ms is not None:
        settings = replace(settings, fence_after_ms=wanted.fence_after_ms)
    if wanted.lost_after_ms is not None:
        settings = replace(settings, lost_after_ms=wanted.lost_after_ms)
    return settings
