"""Runs, on the controller, those of `doctor`'s checks whose findings are sent to receivers.

Invariant: a check that fails or is slow is reported as unchecked, and does not affect the others.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Iterator
from dataclasses import replace

from ssgovern.capabilities.rules.doctor import documents, no_gateway, withheld
from ssgovern.capabilities.telemetry.alarms import LEDGER
from ssgovern.capabilities.telemetry.alarms.findings.open_findings import OpenFinding
from ssgovern.capabilities.telemetry.alarms.findings.outages import check_outage
from ssgovern.capabilities.telemetry.alarms.items import read_record
from ssgovern.capabilities.telemetry.alarms.ledger import AlarmLedger
from ssgovern.capabilities.telemetry.doctor import about_collector, check_running
from ssgovern.capabilities.telemetry.queries import CollectorsQuery
from ssgovern.capabilities.telemetry.service import TelemetryService
from ssgovern.capabilities.telemetry.settings import TelemetrySettings
from ssgovern.cli.doctor.bridges import bridge_reports
from ssgovern.cli.doctor.visit import namespaces_of
from ssgovern.core.controller.access_codec import state_to_show
from ssgovern.errors import SsGovernError, UnavailableError
from ssgovern.sdk.rules.language.items import DocumentName
from ssgovern.server.health.causes import with_causes
from ssgovern.server.health.checklist import DISK_FREE_BYTES_LOW
from ssgovern.server.health.findings import Finding, found, named
from ssgovern.server.health.restores import check_restores
from ssgovern.server.health.tokens import check_tokens
from ssgovern.server.node.lifecycle import RunContext

log = logging.getLogger("ssgovern.alarms")

_OUTAGE_S = 300
"""How long a past outage stays a finding, so that a receiver that was down too still gets it."""
_CHECK_S = 15.0
_LIST_EVERY_ROUNDS = 6
"""Listing the rules reads all namespaces, so it is not done in every round."""
_NAMESPACES_MAX = 100
_WHILE_CHANGING = ("settings-differ", "secrets-differ")
"""Every rolling change of the nodes' settings passes through these."""


class ClusterSurvey:
    """The checks of one controller."""

    def __init__(self, context: RunContext[TelemetryService, TelemetrySettings]) -> None:
        self._context = context
        self._rounds = 0
        self._entries: list[tuple[str, str, DocumentName]] = []
        self._withheld: list[Finding] = []
        self._rounds_of_rules = 0
        self._silent: set[int] = set()
        self._findings: dict[str, list[Finding]] = {}

    async def check(self) -> dict[str, list[Finding]]:
        """Return the findings of each source that could be checked."""
        self._findings = {}
        async with asyncio.TaskGroup() as group:
            group.create_task(self._run("nodes", self._nodes))
            group.create_task(self._run("collectors", self._collectors))
            group.create_task(self._run("storage", self._storage))
            group.create_task(self._run("alarms", self._alarms))
            group.create_task(self._run("gateways", self._gateways))
            group.create_task(self._run("rules", self._rules))
            group.create_task(self._run("bridges", self._bridges))
        return self._findings

    def is_unchecked(self, finding: OpenFinding) -> bool:
        """Whether the last round lacks the evidence that a finding has ended."""
        return finding.source not in self._findings or not self._silent.isdisjoint(finding.nodes)

    async def _run(self, source: str, check: Callable[[], Awaitable[list[Finding]]]) -> None:
        try:
            async with asyncio.timeout(_CHECK_S):
                self._findings[source] = await check()
        except (SsGovernError, TimeoutError) as error:
            log.debug("the %s were not checked for notices: %r", source, error)

    async def _nodes(self) -> list[Finding]:
        context, monitor = self._context, self._context.health
        health, facts = await monitor.health(is_admin=True), monitor.known_facts
        if not health.versions:
            raise UnavailableError("no facts have been collected")
        self._silent = {node.node_id for node in monitor.status().nodes} - health.versions.keys()
        low = [
            found("disk-space", "warning", [node], free=f"{DISK_FREE_BYTES_LOW >> 30} GiB")
            for node, node_facts in facts.items()
            if node_facts.disk_free_bytes < DISK_FREE_BYTES_LOW and not node_facts.disk_fault
        ]
        since_ms = context.runtime.wall_ms() - 1000 * (context.settings.notice_after_s + _OUTAGE_S)
        voters = [node.node_id for node in monitor.status().nodes if node.candidate]
        access = state_to_show(context.access.state)
        return [
            *for_people(list(with_causes(health.findings))),
            *low,
            *check_outage(facts, voters, since_ms),
            *check_tokens(access.tokens, facts, context.runtime.wall_ms()),
            *check_restores(access),
        ]

    async def _collectors(self) -> list[Finding]:
        listed = await self._context.service.collectors(self._context.cluster)
        return list(check_running(listed, self._context.health.known_facts))

    async def _storage(self) -> list[Finding]:
        service, cluster = self._context.service, self._context.cluster
        if not await service.collectors(cluster):
            return []
        answer = await service.ask(cluster, CollectorsQuery(), None)
        full = [collector for collector in answer.collectors if collector.problem]
        return [
            about_collector("collector-storage", collector.id, collector.problem)
            for collector in full
        ]

    async def _alarms(self) -> list[Finding]:
        registry = await self._context.cluster.registry(LEDGER.namespace)
        ledger = await read_record(registry, LEDGER, AlarmLedger)
        findings = [about_collector("collector-late", ledger.evaluator)] if ledger.is_late else []
        if detail := "; ".join(ledger.limits_hit):
            findings.append(about_collector("collector-limit", ledger.evaluator, detail))
        return findings

    async def _gateways(self) -> list[Finding]:
        cluster = self._context.cluster
        if self._rounds % _LIST_EVERY_ROUNDS == 0:
            self._entries = [
                (namespace, group, name)
                for namespace in (await namespaces_of(await cluster.registry()))[:_NAMESPACES_MAX]
                async for group, name in documents(await cluster.registry(namespace))
                if name.kind == "entry"
            ]
        self._rounds += 1
        findings = []
        for namespace, group, name in self._entries:
            items = (await cluster.registry(namespace)).configuration
            following = await items.followers(name.item, group=group)
            if not following.subscribers:
                if following.unanswered:
                    raise UnavailableError(f"{named(following.unanswered)} may have the gateway")
                findings.append(no_gateway(namespace, group, name))
        if findings:
            # The entries may have been deleted together with their gateway.
            self._rounds = 0
        return findings

    async def _rules(self) -> list[Finding]:
        cluster, now_ms = self._context.cluster, self._context.runtime.wall_ms()
        if self._rounds_of_rules % _LIST_EVERY_ROUNDS == 0:
            self._withheld = [
                finding
                for namespace in await namespaces_of(await cluster.registry())
                async for finding in withheld(await cluster.registry(namespace), now_ms)
            ]
        self._rounds_of_rules += 1
        return self._withheld

    async def _bridges(self) -> list[Finding]:
        reports = await bridge_reports(await self._context.cluster.registry())
        now_ms = self._context.runtime.wall_ms()
        return [finding for report in reports for finding in report.findings(now_ms)]


def for_people(findings: list[Finding]) -> Iterator[Finding]:
    """Reduce the health findings to one message for each thing that needs attention."""
    is_any_away = any(finding.check == "node-away" for finding in findings)
    why_away = {
        finding.nodes: finding
        for finding in findings
        if finding.check == "unreachable" and not (finding.changes_rating or finding.cause)
    }
    for finding in findings:
        if finding.check == "node-away":
            # The rating only counts the nodes that are away.
            detail = why_away[finding.nodes].detail if finding.nodes in why_away else finding.detail
            yield replace(finding, problem=f"{named(finding.nodes)} is away", detail=detail)
        elif finding.check == "copies-missing" and is_any_away:
            yield replace(finding, level="advice")
        elif finding.check not in _WHILE_CHANGING and finding not in why_away.values():
            yield finding
