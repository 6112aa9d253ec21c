"""Asks all live nodes for their facts, and checks them, for the command line, HTTP and the console.

Invariants: nothing is collected unless a caller asks; callers share one collection, so a reader
cannot multiply the load; only an admin gets details, or findings that leave the rating unchanged.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from functools import partial

from ssgovern.errors import SsGovernError
from ssgovern.model import NodeId
from ssgovern.sdk.client.admin.administration import status_from_wire
from ssgovern.sdk.client.admin.all_nodes import ask_nodes, split_errors
from ssgovern.sdk.client.values import ClusterStatus
from ssgovern.server.api.cluster_client import ClusterClient
from ssgovern.server.health.backups import backup_age
from ssgovern.server.health.causes import rejections
from ssgovern.server.health.findings import Finding, Health, found, to_wire
from ssgovern.server.health.nodes import Facts, check_nodes, check_withdrawn, facts_of, versions_of
from ssgovern.server.health.placement import health_of
from ssgovern.server.node.health.facts import OwnFacts
from ssgovern.wire.frames import MessageType
from ssgovern.wire.pb import health_pb2 as pb
from ssgovern.wire.pb import native_pb2

_ANSWER_MS = 4_000
_THOROUGH_ANSWER_MS = 10_000
_FRESH_S = 0.5
_STALE_S = 60.0
_PUBLIC = ("versions-differ",)

Status = Callable[[native_pb2.ClusterStatusRequest], native_pb2.ClusterStatusResponse]


class HealthMonitor:
    """A node's view of its cluster's health."""

    def __init__(self, own: OwnFacts, status: Status, client: ClusterClient) -> None:
        self._own = own
        self._status = status
        self._client = client
        self._findings: list[Finding] = []
        self._versions: dict[int, str] = {}
        self.known_facts: Facts = {}
        """The facts of the nodes that answered the latest collection for a rating."""
        self._collected_s = float("-inf")
        self._collecting: asyncio.Event | None = None

    async def facts(self, request: pb.HealthRequest) -> pb.NodeFacts:
        """Return this node's own facts."""
        return await self._own.collect(request.depth)

    def status(self, *, shards: bool = False) -> ClusterStatus:
        """Return the cluster as this node knows it."""
        return status_from_wire(self._status(native_pb2.ClusterStatusRequest(shards=shards)))

    def has_left(self, node: int) -> bool:
        """Whether a node has left the cluster for good."""
        cluster = self._own.cluster
        return cluster is not None and node in cluster.metadata.state.retired

    async def health(
        self, *, is_admin: bool, age_s_max: float = _FRESH_S, wait_s: float | None = None
    ) -> Health:
        """Return the rating. The placement is current; the facts may be `age_s_max` old.

        After `wait_s` the collection goes on, and this call uses the previous one.
        """
        findings = await self._recent(age_s_max, wait_s)
        health = health_of(self.status(shards=True), _visible(findings, is_admin), self._versions)
        return health._replace(backup_age=backup_age(self.known_facts))

    async def answer(self, request: pb.HealthRequest, is_admin: bool) -> pb.HealthResponse:
        """Answer a native request. The caller has checked the right that its depth needs."""
        reports: list[pb.NodeReport] = []
        if request.depth:
            reports, findings = await self._collect(request)
            versions = versions_of(reports)
        else:
            findings = await self._recent(_FRESH_S, None)
            versions = self._versions
        shown = map(to_wire, _visible(findings, is_admin))
        return pb.HealthResponse(findings=shown, versions=versions, reports=reports)

    async def _recent(self, age_s_max: float, wait_s: float | None) -> list[Finding]:
        loop = asyncio.get_running_loop()
        if loop.time() - self._collected_s > age_s_max:
            if self._collecting is None:
                done = asyncio.Event()
                self._own.server.offloader.begin(self._refresh(done))
                self._collecting = done
            with suppress(TimeoutError):
                async with asyncio.timeout(wait_s):
                    await self._collecting.wait()
        if loop.time() - self._collected_s > _STALE_S:
            return [found("pending", "advice")]
        return self._findings

    async def _refresh(self, done: asyncio.Event) -> None:
        try:
            reports, self._findings = await self._collect(pb.HealthRequest())
            self._versions, self.known_facts = versions_of(reports), facts_of(reports)
            self._collected_s = asyncio.get_running_loop().time()
        finally:
            self._collecting = None
            done.set()

    async def _collect(
        self, request: pb.HealthRequest
    ) -> tuple[list[pb.NodeReport], list[Finding]]:
        me, before = self._live()
        asked = map(NodeId, sorted({me, *before}))
        answers = await ask_nodes(asked, partial(self._report, request, me))
        reports = [
            pb.NodeReport(node_id=node, error=answer.message)
            if isinstance(answer, SsGovernError)
            else answer
            for node, answer in answers.items()
        ]
        findings = list(check_nodes(reports, [n for n in self._live()[1] if n in before]))
        rejected = rejections(facts_of(reports))
        absent = (node.node_id for node in self.status().nodes if not node.live)
        findings += [rejected[node] for node in absent if node in rejected]
        # A node that has given up its roles is not live, and only that node knows why.
        links = (link for report in reports if report.node_id == me for link in report.facts.links)
        away = [
            NodeId(link.node_id)
            for link in links
            if not link.failure and link.node_id not in before
        ]
        cluster, ask = self._own.cluster, partial(self._report, pb.HealthRequest(), me)
        running = [node for node in away if cluster is not None and cluster.links.is_open(node)]
        withdrawn, _ = split_errors(await ask_nodes(running, ask))
        return reports, [*findings, *check_withdrawn(list(withdrawn.values()))]

    def _live(self) -> tuple[int, list[int]]:
        status = self._status(native_pb2.ClusterStatusRequest())
        return status.node_id, [node.node_id for node in status.nodes if node.live]

    async def _report(self, request: pb.HealthRequest, me: int, node: NodeId) -> pb.NodeReport:
        if node == me:
            return pb.NodeReport(node_id=node, facts=await self.facts(request))
        timeout_ms = _THOROUGH_ANSWER_MS if request.depth else _ANSWER_MS
        # The first request opens the connection, whose delay would widen the bounds of the clock.
        await self._client.ask(
            node,
            MessageType.STATUS,
            native_pb2.StatusRequest(),
            native_pb2.StatusResponse,
            timeout_ms=_ANSWER_MS,
        )
        sent_ms = self._own.wall_ms()
        facts = await self._client.ask(
            node, MessageType.NODE_FACTS, request, pb.NodeFacts, timeout_ms=timeout_ms
        )
        return pb.NodeReport(
            node_id=node,
            facts=facts,
            ahead_ms_min=facts.answered_ms - self._own.wall_ms(),
            ahead_ms_max=facts.received_ms - sent_ms,
        )


def _visible(findings: list[Finding], is_admin: bool) -> list[Finding]:
    if is_admin:
        return findings
    return [
        finding if finding.check in _PUBLIC else replace(finding, detail="")
        for finding in findings
        if finding.changes_rating or finding.check in (*_PUBLIC, "pending")
    ]
