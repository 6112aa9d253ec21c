"""When the cluster's findings begin and end, and what receivers are told."""

from __future__ import annotations

import asyncio
from dataclasses import replace
from unittest.mock import AsyncMock, Mock

import pytest
from support.health_reports import sound

from ssgovern.capabilities.telemetry.alarms.findings import periodic_checks
from ssgovern.capabilities.telemetry.alarms.findings.open_findings import FindingWatch, ToldFindings
from ssgovern.capabilities.telemetry.alarms.findings.periodic_checks import for_people
from ssgovern.capabilities.telemetry.alarms.ledger import AlarmLedger, decode, encode
from ssgovern.capabilities.telemetry.doctor import cannot_query, check_notices, check_running
from ssgovern.cli.doctor.visit import DoctorVisit
from ssgovern.server.health.findings import Finding, found
from ssgovern.server.health.nodes import facts_of
from ssgovern.wire.pb.telemetry_pb2 import CollectorAddress

DISK = found("disk-full.soon", "degraded", [2], "/secret/path", free=400)


class Rounds:
    """Checks every 10 s, with a hold of 30 s."""

    def __init__(self) -> None:
        self.watch, self.now_ms = FindingWatch(30_000), 0

    def run(
        self, count: int, *findings: Finding, is_checked: bool = True, accepts: bool = True
    ) -> list[str]:
        """Return the titles that the receiver is sent."""
        titles = []
        for _ in range(count):
            self.now_ms += 10_000
            self.watch.on_checked({"s": findings}, lambda _: not is_checked, self.now_ms, 1)
            due = self.watch.due("ops", 1)
            titles += [notice.title[0] for notice in due]
            if accepts:
                self.watch.on_sent("ops", due)
        return titles


def test_a_finding_is_sent_when_it_begins_and_when_it_ends() -> None:
    """Neither a short fault, a changing number nor a short recovery is sent."""
    rounds = Rounds()
    assert rounds.run(3, DISK) + rounds.run(1) + rounds.run(3, DISK) == []
    assert rounds.run(1, DISK) == ["DEGRADED: the disk of node 2 has only 400 MiB free"]
    assert rounds.run(3) + rounds.run(9, found("disk-full.soon", "degraded", [2], free=9)) == []
    assert rounds.run(9) == ["RESOLVED: the disk of node 2 has only 400 MiB free"]


def test_a_finding_that_gets_worse_is_sent_again() -> None:
    """The receiver may page only for the graver level."""
    rounds = Rounds()
    rounds.run(4, DISK)
    assert rounds.run(9, found("disk-full", "bad", [2])) == ["BAD: the disk of node 2 is full"]


def test_nothing_ends_without_evidence() -> None:
    """A node that dies does not free its disk, and a token is not mended by expiring."""
    rounds = Rounds()
    rounds.run(4, DISK)
    assert rounds.run(9, is_checked=False) + rounds.run(9, replace(DISK, level="advice")) == []
    assert Rounds().run(9, replace(DISK, level="advice")) == []


def test_a_fault_that_remains_on_some_nodes_is_not_resolved() -> None:
    """Certificates are renewed one at a time."""
    rounds = Rounds()
    rounds.run(4, found("certificate-expiry", "degraded", [1, 2], left="9 d"))
    sent = rounds.run(9, found("certificate-expiry", "degraded", [2], left="9 d"))
    assert sent == ["DEGRADED: the certificate of node 2 expires in 9 d"]
    assert {line.split(":")[0] for line in rounds.run(9)} == {"RESOLVED"}


def test_a_token_that_expires_and_is_refused_is_not_resolved() -> None:
    """The warning ends only together with the fault that it announced."""
    soon, refused = (
        replace(found(wording, "warning", token="t", time="1 d"), subject="t")
        for wording in ("token-expiry", "token-refused")
    )
    rounds = Rounds()
    rounds.run(4, soon)
    assert [line.split(":")[0] for line in rounds.run(9, refused)] == ["WARNING"]
    assert [line.split(":")[0] for line in rounds.run(9)] == ["RESOLVED", "RESOLVED"]


def test_a_notice_is_due_until_its_receiver_accepts_it() -> None:
    """Other receivers do not depend on that."""
    rounds = Rounds()
    assert len(rounds.run(5, DISK, accepts=False)) == 2
    assert len(rounds.run(5, DISK)) == len(rounds.watch.due("other", 1)) == 1


def test_the_next_controller_sends_the_end_but_not_the_beginning() -> None:
    """The stored state lacks the details."""
    first, second = Rounds(), Rounds()
    first.run(4, DISK)
    assert "secret" not in first.watch.told.model_dump_json()
    second.watch.restore(decode(ToldFindings, encode(first.watch.told)))
    assert second.run(9, DISK) == []
    assert [line.split(":")[0] for line in second.run(9)] == ["RESOLVED"]


def test_a_dead_node_is_one_message_that_names_it() -> None:
    """Its missing copies and its closed port are consequences, but a known cause is sent too."""
    away = replace(found("node-away", "degraded", [3], name="n3", lost=""), problem="1 node away")
    below = found("copies-missing", "degraded", shards="9 shards are", n=9, copies=3)
    closed = found("unreachable.away", "warning", [3], "connection refused")
    faults = [finding for finding in for_people([away, below, closed]) if finding.level != "advice"]
    assert [(finding.problem, finding.detail) for finding in faults] == [
        ("node 3 is away", "connection refused")
    ]
    with_cause = replace(closed, cause="secret")
    assert with_cause in for_people([away, with_cause])


@pytest.mark.parametrize(
    ("receivers", "problem", "levels"),
    [
        (("a", "a", "a"), "", []),
        (("", "", ""), "", ["advice"]),
        (("a", "a", ""), "", ["warning"]),
        (("a", "a", "a"), "x", ["warning"]),
    ],
)
def test_doctor_names_a_candidate_that_would_stay_silent(
    receivers: tuple[str, ...], problem: str, levels: list[str]
) -> None:
    """The file is needed on whichever becomes the controller."""
    reports = sound()
    for report, names in zip(reports, receivers, strict=True):
        report.facts.notices.SetInParent()
        report.facts.notices.receivers.extend(names)
    reports[0].facts.notices.problems.extend(problem)
    visit = DoctorVisit([], Mock(candidates=(1, 2, 3), nodes=reports), facts_of(reports), 0)
    assert [finding.level for finding in check_notices(visit)] == levels


@pytest.mark.parametrize(
    ("listed", "words"),
    [
        ([], ["has just joined"]),
        ([CollectorAddress(id="node-1")], ["hangs"]),
        ([CollectorAddress(id="node-1", port=4318)], ["deregister"]),
        ([CollectorAddress(id="node-1", port=4318, is_available=True)], []),
    ],
)
def test_a_collector_that_is_starting_is_told_from_a_dead_one(
    listed: list[CollectorAddress], words: list[str]
) -> None:
    """Regression: right after the founding, the advice was to set a key that was set."""
    reports = sound()
    reports[0].facts.settings["telemetry.start"] = "always"
    for finding, word in zip(check_running(listed, facts_of(reports)), words, strict=True):
        assert word in finding.remedy


@pytest.mark.parametrize("port", [0, 4318])
@pytest.mark.parametrize(
    ("source", "target", "is_cut_off"), [(1, 2, True), (2, 1, True), (2, 3, False), (1, 4, False)]
)
def test_a_collector_behind_a_broken_link_may_be_running(
    port: int, source: int, target: int, is_cut_off: bool
) -> None:
    """Regression: the advice was to start it. A link to the dead node 4 explains nothing."""
    reports = sound()
    reports[source - 1].facts.links.add(node_id=target, failure="does not answer")
    listed, facts = [CollectorAddress(id="node-1", port=port)], facts_of(reports)
    assert ("link" in cannot_query({2: "no answer"}, listed, facts).remedy) == is_cut_off
    (finding,) = check_running(listed, facts)
    assert ("repair the link" in finding.remedy) == is_cut_off
    assert finding.subject == "collector-down node-1", "receivers get no second notice"


@pytest.mark.parametrize("is_late", [False, True])
def test_late_alarms_are_a_finding(is_late: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    """Regression: only the console and `doctor` said so, and no receiver was told."""
    ledger = AlarmLedger(evaluator="node-1", is_late=is_late)
    monkeypatch.setattr(periodic_checks, "read_record", AsyncMock(return_value=ledger))
    survey = periodic_checks.ClusterSurvey(AsyncMock())
    for other in ("_nodes", "_collectors", "_storage", "_gateways", "_rules", "_bridges"):
        monkeypatch.setattr(survey, other, AsyncMock(return_value=[]))
    problems = [finding.problem for finding in asyncio.run(survey.check())["alarms"]]
    assert problems == ["the collector node-1 evaluates the alarms over a minute late"] * is_late
