"""Runs all of `doctor`'s checks. Invariant: a check that cannot run is itself a fault.

The exception is a check that could only give advice.
"""

from __future__ import annotations

import asyncio
import time
from collections import Counter
from collections.abc import AsyncIterator
from dataclasses import dataclass, field, replace
from statistics import median_low

from ssgovern.cli.cluster.health import ask_health, status_of
from ssgovern.cli.components import CommandComponents
from ssgovern.cli.connection import connected
from ssgovern.cli.doctor import connectivity
from ssgovern.cli.doctor.visit import DoctorCheck, DoctorVisit, namespaces_of
from ssgovern.cli.options import Target
from ssgovern.components import with_component
from ssgovern.errors import PermissionDeniedError, SsGovernError, UnsupportedTypeError
from ssgovern.limits import AUDIT_PAGE_MAX
from ssgovern.sdk.client.admin.access import AccessAdministration
from ssgovern.sdk.client.admin.audit import audit_page
from ssgovern.sdk.client.connections.credentials import token_of
from ssgovern.sdk.client.registry import Registry
from ssgovern.sdk.client.values import ClusterStatus
from ssgovern.server.health.backups import backup_age
from ssgovern.server.health.causes import with_causes
from ssgovern.server.health.checklist import check_access, check_denials, check_list
from ssgovern.server.health.findings import LEVELS, Finding, Health, from_wire, span
from ssgovern.server.health.nodes import facts_of
from ssgovern.server.health.placement import health_of
from ssgovern.server.service.roles import BUILT_IN
from ssgovern.wire.pb import health_pb2 as pb

_NAMESPACES_MAX = 100
_OWN_SKEW_MS_MAX = 60_000


@dataclass(slots=True)
class Diagnosis:
    """All that `doctor` has learnt. `status` and `health` are None if no node answered."""

    findings: list[Finding]
    status: ClusterStatus | None = None
    health: Health | None = None
    reports: list[pb.NodeReport] = field(default_factory=list)
    notes: dict[str, str] = field(default_factory=dict)

    @property
    def faults(self) -> int:
        """The number of findings that are more than advice."""
        return sum(finding.level != "advice" for finding in self.findings)


async def examine(target: Target, depth: pb.HealthDepth) -> Diagnosis:
    """Examine the cluster to which most of the target's addresses lead."""
    # An unreadable token is the caller's mistake, and must not count against the nodes.
    token_of(target.token, b"")
    given = await connectivity.reach_all(target, connectivity.given_addresses(target))
    clusters = Counter(result.cluster_id for result in given if not result.failed)
    if not clusters:
        return Diagnosis(
            [replace(result.finding("given with --server"), level="bad") for result in given]
        )
    cluster_id = max(clusters, key=lambda cluster: (bool(cluster), clusters[cluster]))
    servers = [
        result.address for result in given if not result.failed and result.cluster_id == cluster_id
    ]
    async with connected(replace(target, server=",".join(servers))) as registry:
        found, is_admin = await _ask_nodes(registry, depth)
        status, facts = found.status, facts_of(found.reports)
        assert status is not None, "a node has answered"
        known = {result.address for result in given}
        if joining := [result.address for result in given if result.is_joining]:
            # The cluster may have formed since these nodes were asked.
            given = [result for result in given if not result.is_joining]
            given += await connectivity.reach_all(target, joining)
        # A node that stands alone advertises no address.
        advertised = [n.address for n in status.nodes if n.live and n.address not in known]
        others = await connectivity.reach_all(target, filter(None, advertised))
        found.findings += connectivity.check_reached(status, given, others)
        found.findings += await connectivity.check_other_ports(status, facts)
        if is_admin and status.nodes:
            found.findings += check_list(status, facts)
            found.findings += await _check_contents(registry, status, found)
    found.findings = sorted(
        with_causes(found.findings), key=lambda finding: LEVELS.index(finding.level)
    )
    return found


async def _ask_nodes(registry: Registry, depth: pb.HealthDepth) -> tuple[Diagnosis, bool]:
    denied = []
    try:
        answer = await ask_health(registry, depth)
    except PermissionDeniedError as error:
        answer = await ask_health(registry, pb.HEALTH_VERDICT)
        problem, remedy = (
            "most checks were skipped, because they need the right admin",
            "pass an admin's token.",
        )
        denied.append(Finding("not-checked", "warning", problem, remedy, error.message))
    status = await status_of(registry)
    health = health_of(status, from_wire(answer.findings), dict(answer.versions))
    findings = [*health.findings, *denied]
    if facts := facts_of(answer.reports):
        ahead_ms = time.time() * 1000 - median_low(node.answered_ms for node in facts.values())
        if abs(ahead_ms) > _OWN_SKEW_MS_MAX:
            problem = f"the nodes' clocks and this machine's differ by {span(ahead_ms)}"
            findings.append(Finding("clock-skew", "warning", problem, "synchronize them."))
    notes = {}
    if (age := backup_age(facts)) != "unknown":
        notes["backup"] = "none yet" if age == "never" else f"{span(age)} ago"
    return Diagnosis(findings, status, health, list(answer.reports), notes), not denied


async def _check_contents(
    registry: Registry, status: ClusterStatus, found: Diagnosis
) -> list[Finding]:
    facts = facts_of(found.reports)
    times = [node.answered_ms for node in facts.values()] or [int(time.time() * 1000)]
    try:
        names = await namespaces_of(registry)
    except SsGovernError as error:
        return [_not_checked("namespaces", error)]
    clients = [registry._scoped(name, None) for name in names[:_NAMESPACES_MAX]]
    visit = DoctorVisit(clients, status, facts, median_low(times), found.notes.__setitem__)
    checks: dict[str, DoctorCheck] = {"access": _access, "denials": _denials}
    checks |= {
        c.name or "registry": check
        for c, check in with_component(CommandComponents, lambda c: c.doctor)
    }
    async with asyncio.TaskGroup() as group:
        tasks = [group.create_task(_run(name, check, visit)) for name, check in checks.items()]
    findings = [finding for task in tasks for finding in task.result()]
    if len(names) > _NAMESPACES_MAX:
        problem = f"only {_NAMESPACES_MAX} namespaces were checked"
        findings.append(
            Finding(
                "not-checked", "advice", problem, "to check another namespace, name it with -n."
            )
        )
    return findings


async def _run(name: str, check: DoctorCheck, visit: DoctorVisit) -> list[Finding]:
    try:
        return [finding async for finding in check(visit)]
    except SsGovernError as error:
        return [_not_checked(name, error)]


def _not_checked(name: str, error: SsGovernError) -> Finding:
    problem = f"the checks of {name} could not run"
    if isinstance(error, UnsupportedTypeError):
        return Finding("not-checked", "advice", problem, "finish the upgrade.", error.message)
    remedy = "fix the other faults, and run `doctor` again."
    return Finding("not-checked", "warning", problem, remedy, error.message)


async def _access(visit: DoctorVisit) -> AsyncIterator[Finding]:
    state = (await AccessAdministration(visit.namespaces[0]).show()).state
    built_in = {
        name: [action for grant in role.grants for action in grant.actions]
        for name, role in BUILT_IN.items()
    }
    for finding in check_access(state, built_in, visit.facts, visit.now_ms):
        yield finding


async def _denials(visit: DoctorVisit) -> AsyncIterator[Finding]:
    registry = visit.namespaces[0]
    deadline = registry._deadline(None)
    try:
        page = await audit_page(
            registry._session, with_files=False, limit=AUDIT_PAGE_MAX, deadline=deadline
        )
    except SsGovernError as error:
        yield replace(_not_checked("the audit log", error), level="advice")
        return
    for denial in check_denials(page.entries, visit.now_ms):
        yield denial
