"""Founds the cluster once all candidates are up. Runs on the leader of an empty metadata log."""

from __future__ import annotations

import logging
from collections.abc import Callable, Mapping
from contextlib import suppress

from ssgovern.core.controller.access import EMPTY_ACCESS, AccessState
from ssgovern.core.controller.codec import encode_entry
from ssgovern.core.controller.controller import decide_founding
from ssgovern.core.controller.nodes import NodeRegistration
from ssgovern.core.controller.settings import check_settings
from ssgovern.core.controller.state import AccessChanged, ClusterSettings
from ssgovern.errors import ConfigError, SsGovernError
from ssgovern.model import NodeId, ShardMap
from ssgovern.runtime import Runtime
from ssgovern.server.node.candidate.founding import (
    Claim,
    FoundAs,
    TransferToFounder,
    Waits,
    decide_founding_step,
)
from ssgovern.server.node.candidate.interfaces import ConsensusLog
from ssgovern.server.node.membership.metadata import Metadata

log = logging.getLogger("ssgovern.controller")

_CLUSTER_ID_BYTES = 16


class Founder:
    """Founds the cluster. The Raft leader calls `maybe_found` until the cluster exists."""

    def __init__(
        self,
        me: NodeId,
        consensus: ConsensusLog,
        metadata: Metadata,
        runtime: Runtime,
        *,
        settings: ClusterSettings,
        claims: Callable[[], Mapping[NodeId, Claim]],
        inherited: Callable[[], tuple[NodeRegistration, ShardMap] | None] = lambda: None,
        access: AccessState = EMPTY_ACCESS,
    ) -> None:
        """Prepare to found a cluster with `settings`, and the users, tokens and roles in `access`.

        The new cluster places its shards once all candidates have joined. `claims` returns the
        cluster ids of every connected candidate, including this one.

        If this node used to run as a single node, `inherited` returns its registration and shard
        map from that time. It returns None otherwise, and also if the node has not read them yet.
        `inherited` raises ConfigError if the cluster would lack a required admin.
        """
        check_settings(settings)
        self.trouble = ""
        """Why the cluster is not founded yet. Empty after founding, or if the reason is unknown."""
        self.is_stuck = False
        """Whether founding is blocked until an operator intervenes."""
        self._me = me
        self._log = consensus
        self._metadata = metadata
        self._runtime = runtime
        self._settings = settings
        self._claims = claims
        self._inherited = inherited
        self._access = access

    async def maybe_found(self) -> None:
        """Found the cluster if all candidates are connected and none is in a cluster already."""
        step = decide_founding_step(
            self._me,
            self._log.candidates,
            self._claims(),
            self._runtime.random_bytes(_CLUSTER_ID_BYTES),
        )
        match step:
            case Waits():
                self._report_trouble(step.why, loud=step.for_ever)
            case TransferToFounder():
                self._report_trouble(
                    f"node {step.node} has single-node data, so it must found the cluster",
                    loud=False,
                )
                with suppress(SsGovernError):
                    await self._log.transfer(step.node)
            case FoundAs():
                await self._found_as(step)

    async def _found_as(self, step: FoundAs) -> None:
        try:
            inherited = self._inherited()
        except ConfigError as error:
            self._report_trouble(str(error), loud=True)
            return
        if step.inherits and inherited is None:
            self._report_trouble("waiting for this node's data to be loaded", loud=False)
            return
        decision = decide_founding(
            self._metadata.state, step.cluster_id, self._settings, inherited, self._access
        )
        brought = [
            record for record in decision.records if isinstance(record.change, AccessChanged)
        ]
        try:
            for records in (*((record,) for record in brought), decision.records[len(brought) :]):
                body = encode_entry(records, self._runtime.wall_ms())
                await self._log.append(body, after=self._metadata.index)
        except SsGovernError as error:
            self._report_trouble(f"the cluster is not founded yet: {error}", loud=False)
        else:
            self.trouble, self.is_stuck = "", False
            log.info(decision.sentence)

    def _report_trouble(self, why: str, *, loud: bool) -> None:
        if why != self.trouble:
            log.log(logging.ERROR if loud else logging.INFO, "no cluster yet: %s", why)
        self.trouble, self.is_stuck = why, loud
