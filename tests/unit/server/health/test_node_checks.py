"""The checks of the nodes' facts, and the rating that follows."""

from __future__ import annotations

from collections.abc import Callable

import pytest
from support.health_reports import DAY_MS, NOW_MS, Reports, sound

from ssgovern.server.health.findings import Health, rated
from ssgovern.server.health.nodes import check_nodes
from ssgovern.wire.pb import health_pb2 as pb


def health_of(reports: Reports, live: tuple[int, ...] = (1, 2, 3)) -> Health:
    return rated(check_nodes(reports, live), {}, "fine")


def with_keys(*held: str, used: str = "") -> Reports:
    reports = sound()
    for report, keys in zip(reports, held, strict=True):
        report.facts.keys.CopyFrom(pb.KeyFacts(held=list(keys), used=dict.fromkeys(used, 1)))
    return reports


def test_a_sound_cluster_has_no_findings() -> None:
    """Settings that belong to one node may differ."""
    assert health_of(sound()) == ("good", "fine", (), {}, "unknown")


@pytest.mark.parametrize(
    ("held", "used", "word"),
    [
        (("a", "a", "b"), "", "degraded"),
        (("a", "a", "b"), "a", "bad"),
        (("a", "a", ""), "a", "bad"),
        (("b", "b", "b"), "a", "bad"),
        (("ba", "a", "a"), "a", "degraded"),
        # The steps of a rotation, and of giving nodes their first key.
        (("ab", "a", "a"), "a", "good"),
        (("ba", "ab", "ab"), "ab", "good"),
        (("b", "ba", "ba"), "b", "good"),
        (("a", "", ""), "", "good"),
    ],
)
def test_keys_change_the_rating_only_if_a_secret_can_be_unreadable(
    held: tuple[str, ...], used: str, word: str
) -> None:
    """Every difference is named."""
    health = health_of(with_keys(*held, used=used))
    assert health.word == word
    assert [finding.check[:5] for finding in health.findings] == ["keys-"]


def certificate(position: int, age_ms: int, left_ms: int) -> Callable[[pb.NodeReport], None]:
    def change(report: pb.NodeReport) -> None:
        one = report.facts.certificates[position]
        one.not_before_ms, one.not_after_ms = NOW_MS - age_ms, NOW_MS + left_ms

    return change


def reported(**fields: object) -> Callable[[pb.NodeReport], None]:
    return lambda report: report.MergeFrom(pb.NodeReport(**fields))  # type: ignore[arg-type]


@pytest.mark.parametrize(
    ("change", "word", "problem"),
    [
        (certificate(0, 90 * DAY_MS, 8_000), "degraded", "certificate of node 3 expires in 8 s"),
        (certificate(0, 90 * DAY_MS, -1), "bad", "certificate of node 3 has expired"),
        (certificate(1, 900 * DAY_MS, 3 * DAY_MS), "degraded", "CA certificate of node 3"),
        (certificate(0, DAY_MS // 2, DAY_MS // 2), "good", "fine"),
        (reported(ahead_ms_min=660_000, ahead_ms_max=660_009), "degraded", "3 is 11 min ahead"),
        (reported(ahead_ms_min=-30_009, ahead_ms_max=-30_000), "degraded", "3 is 30 s behind"),
        (reported(ahead_ms_min=-3_000, ahead_ms_max=9_000), "good", "fine"),
        (reported(facts={"status": {"writes_refused": "full"}}), "bad", "disk of node 3 is full"),
        (reported(facts={"disk_free_bytes": 100 << 20}), "degraded", "only 100 MiB free"),
        (reported(facts={"disk_fault": "gone"}), "degraded", "directory of node 3 is unusable"),
        (reported(facts={"descriptors_open": 65_000}), "degraded", "file descriptors"),
        (reported(facts={"status": {"connections": 99_000}}), "degraded", "limit of connections"),
        (reported(facts={"rejected_files": {"tls.cert": "x"}}), "degraded", "file of tls.cert"),
        (reported(facts={"links": [{"node_id": 1, "failure": "x"}]}), "degraded", "node 1 cannot"),
        (reported(error="timed out"), "degraded", "node 3 does not answer"),
    ],
)
def test_what_fails_requests_or_soon_will_changes_the_rating(
    change: Callable[[pb.NodeReport], None], word: str, problem: str
) -> None:
    """A short-lived certificate and a slow response are no faults."""
    reports = sound()
    change(reports[2])
    health = health_of(reports)
    assert health.word == word
    assert problem in health.sentence


def test_an_upgrade_and_a_rolling_change_of_settings_stay_good() -> None:
    """Scripts wait for a good cluster before they restart the next node."""
    reports = sound()
    reports[0].facts.settings["session.ttl_ms"] = "9000"
    reports[0].facts.settings["a.newer_key"] = "1"
    reports[2].facts.status.version = "0.9.0"
    health = health_of(reports)
    assert health.word == "good"
    assert [(finding.check, finding.detail) for finding in health.findings] == [
        ("settings-differ", "node 1: 9000; nodes 2, 3: 5000"),
        ("versions-differ", "nodes 1, 2: 1.0; node 3: 0.9.0"),
    ]


def test_ports_may_differ_in_number_but_not_in_being_open() -> None:
    """A machine's further processes open no foreign port, and are not compared."""
    reports = sound()
    for report, port in zip(reports, ("8848", "8858", "0"), strict=True):
        report.facts.settings["nacos.port"] = port
    assert [finding.detail for finding in health_of(reports).findings] == [
        "nodes 1, 2: on; node 3: off"
    ]
    for report in reports[1:]:
        report.facts.settings["node.machine"] = "shared"
    assert health_of(reports).findings == ()
