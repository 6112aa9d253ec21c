"""The checks that only `doctor` runs."""

from __future__ import annotations

import logging
from typing import Any

import pytest
from support.health_reports import DAY_MS, NOW_MS, sound

from ssgovern.cli.doctor.connectivity import Reached, check_reached, closed_ports
from ssgovern.sdk.client.admin.administration import status_from_wire
from ssgovern.sdk.client.values import ClusterStatus
from ssgovern.server.health.checklist import check_access, check_denials, check_list
from ssgovern.server.health.nodes import facts_of
from ssgovern.server.node.health.redaction import RecentWarnings, scrubbed
from ssgovern.wire.pb import access_pb2, native_pb2
from ssgovern.wire.pb import health_pb2 as pb


def status(third: dict[str, Any] | None = None, **fields: Any) -> ClusterStatus:
    usual = {"copies": 3, "min_in_sync": 2, "cluster_id": b"ours"}
    found = native_pb2.ClusterStatusResponse(**usual | fields)
    for n in (1, 2, 3):
        own = {"name": f"n{n}", "address": f"10.0.0.{n}:7420", "zone": f"z{n}"}
        found.nodes.add(node_id=n, candidate=True, **own | (third or {} if n == 3 else {}))
    return status_from_wire(found)


def test_a_sound_cluster_gets_not_even_advice() -> None:
    """The defaults are sound."""
    assert list(check_list(status(), facts_of(sound()))) == []


@pytest.mark.parametrize(
    ("facts", "check"),
    [
        ({"machine": {"file_system": "tmpfs"}}, "data-dir"),
        ({"machine": {"file_system": "nfs4"}}, "data-dir"),
        ({"disk_free_bytes": 700 << 20}, "disk-space"),
        ({"descriptors_max": 960}, "descriptors"),
        ({"machine": {"memory_bytes_max": 100}, "status": {"resident_bytes": 90}}, "memory"),
        ({"machine": {"configuration_fault": "a.toml:3: typo"}}, "configuration-file"),
        ({"machine": {"changed_settings": ["log.level"]}}, "restart-pending"),
        ({"machine": {"exposed": ["tls.key"]}}, "file-permissions"),
        ({"machine": {"has_weak_secret": True}}, "weak-secret"),
        ({"machine": {"rejected_nodes": {4: "another secret"}}}, "rejected-node"),
        ({"certificates": [{"not_after_ms": NOW_MS + 2 * DAY_MS}]}, "certificate-expiry"),
        ({"settings": {"tls.cert": ""}}, "tls-off"),
        ({"settings": {"listen.insecure": "true"}}, "access-off"),
        ({"settings": {"sso.roles": "reader=a;admin=*"}}, "sso-roles"),
        ({"settings": {"http.trusted_proxies": "0.0.0.0/0"}}, "any-address"),
        ({"settings": {"cluster.acks": "primary"}}, "setting"),
        ({"settings": {"session.ttl_ms": "1000"}}, "setting"),
        ({"settings": {"limits.connections_per_address_max": "10"}}, "setting"),
        ({"settings": {"nacos.port": "8848"}}, "loopback"),
    ],
)
def test_a_mistake_on_two_nodes_is_one_warning(facts: dict[str, Any], check: str) -> None:
    """The finding names the mistake, and nothing else."""
    reports = sound()
    for report in reports[1:]:
        report.facts.MergeFrom(pb.NodeFacts(**facts))
    found = check_list(status(), facts_of(reports))
    assert [(finding.check, finding.level) for finding in found] == [(check, "warning")]


@pytest.mark.parametrize(
    ("cluster", "check"),
    [
        (status({"zone": ""}), "zones"),
        (status({"address": "127.0.0.1:7420"}), "loopback"),
        (status(min_in_sync=1), "cluster-setting"),
        (status(min_in_sync=3), "cluster-setting"),
    ],
)
def test_a_mistake_in_the_layout_is_a_warning(cluster: ClusterStatus, check: str) -> None:
    """These follow from the metadata."""
    found = check_list(cluster, facts_of(sound()))
    assert [(finding.check, finding.level) for finding in found] == [(check, "warning")]


def test_anonymous_roles_are_judged_by_their_rights_and_tokens_by_their_life() -> None:
    """An unknown role is a mistake too. A token that was meant to be short-lived is none."""
    reports = sound()
    for report, role in zip(reports, ("reader", "admin", "raeder"), strict=True):
        report.facts.settings.update({"nacos.port": "8848", "nacos.anonymous_roles": role})
    state = access_pb2.AccessChanged()
    for age_ms in (90 * DAY_MS, 0):
        state.tokens.add(created_at_ms=NOW_MS - age_ms, expires_at_ms=NOW_MS + DAY_MS)
    found = check_access(state, {"reader": ["read"], "admin": ["admin"]}, facts_of(reports), NOW_MS)
    assert [finding.level for finding in found] == [
        "advice",
        "warning",
        "warning",
        "warning",
        "advice",
    ]


def test_an_address_may_lead_nowhere_or_to_another_cluster() -> None:
    """A node that was started without its cluster's configuration answers all the same."""
    given = [Reached("10.0.0.1:7420", cluster_id=b"ours"), Reached("x:1", cluster_id=b"other")]
    found = check_reached(status(), given, [Reached("10.0.0.3:7420", "tls", "wrong name")])
    assert [(finding.check, finding.nodes) for finding in found] == [
        ("other-cluster", ()),
        ("reach-tls", (3,)),
    ]


def test_warnings_keep_no_arguments_from_outside_the_core() -> None:
    """A capability's or a library's message may quote users' content."""
    kept = RecentWarnings()
    for name, text, arguments in (("ssgovern.config", "bad: %s", ("hush",)), ("lib", "hush", ())):
        kept.handle(logging.LogRecord(name, logging.ERROR, __file__, 7, text, arguments, None))
    assert len(kept.lines) == 2
    assert "hush" not in " ".join(kept.lines)
    assert scrubbed("ssg_0123abcd_hush at https://u:hush@a.example/hush?k=hush") == (
        "… at https://a.example/…"
    )


@pytest.mark.parametrize(
    ("first", "second"),
    [("nacos.port", "the gRPC port (nacos.port + 1000)"), ("dns.port", "dns.port over UDP")],
)
def test_half_of_a_protocol_behind_a_firewall_is_a_fault(first: str, second: str) -> None:
    """A protocol that is closed altogether may be meant for other machines."""
    closed, open_ = {1: "no", 2: "no"}, {1: "", 2: ""}
    assert [finding.level for finding in closed_ports({first: open_, second: closed})] == [
        "warning"
    ]
    assert [finding.level for finding in closed_ports({first: closed, second: closed})] == [
        "advice"
    ] * 2
    assert [finding.level for finding in closed_ports({first: {1: "", 2: "no"}})] == ["warning"]


def test_a_node_of_a_forming_cluster_is_not_told_to_move_its_data() -> None:
    """Regression: an id that was not set yet was taken for that of another cluster."""
    (finding,) = check_reached(status(), [Reached("10.0.0.1:7420", is_joining=True)], [])
    assert (finding.check, finding.nodes) == ("forming", (1,))
    assert "data_dir" not in finding.remedy


@pytest.mark.parametrize(("count", "expected"), [(1, []), (500, [("token-refused", "warning")])])
def test_a_revoked_token_is_a_fault_while_a_program_keeps_trying_it(
    count: int, expected: list[tuple[str, str]]
) -> None:
    """Regression: `doctor` found no fault, although a revocation had taken a service out."""
    reports, state = sound(), access_pb2.AccessChanged()
    state.tokens.add(id="t", revoked=True)
    reports[1].facts.expired_tokens["t"].CopyFrom(pb.TokenRefusals(count=count, last_ms=NOW_MS))
    found = check_access(state, {}, facts_of(reports), NOW_MS)
    assert [(finding.check, finding.level) for finding in found] == expected


@pytest.mark.parametrize(
    ("owner", "count", "ago_ms", "expected"),
    [
        ("", 1, 0, [("token-refused", "warning")]),
        ("", 500, DAY_MS, [("token-expiry", "advice")]),
        ("alice", 2, 0, []),
        ("alice", 500, 0, [("token-refused", "warning")]),
    ],
)
def test_an_expired_token_is_a_fault_while_a_program_is_refused(
    owner: str, count: int, ago_ms: int, expected: list[tuple[str, str]]
) -> None:
    """Regression: it was advice, although it had taken a service out."""
    reports, state = sound(), access_pb2.AccessChanged()
    state.tokens.add(id="t", owner=owner, expires_at_ms=NOW_MS - 2 * DAY_MS)
    refusals = pb.TokenRefusals(count=count, last_ms=NOW_MS - ago_ms)
    reports[1].facts.expired_tokens["t"].CopyFrom(refusals)
    found = check_access(state, {}, facts_of(reports), NOW_MS)
    assert [(finding.check, finding.level) for finding in found] == expected


@pytest.mark.parametrize(("action", "way"), [("list_config", "native"), ("GET /rules", "console")])
def test_denials_that_our_own_tools_cause_are_not_named(action: str, way: str) -> None:
    """Regression: after a successful `rules apply`, the advice was to widen the team's role."""
    entry = native_pb2.AuditEntry(
        who="team", action=action, way=way, outcome="permission_denied", time_ms=NOW_MS
    )
    assert list(check_denials([entry] * 5, NOW_MS)) == []


def test_repeated_denials_are_advice() -> None:
    """Single and old ones are not named, and names stay in the detail."""
    entries = [
        native_pb2.AuditEntry(who=who, action="register", outcome=outcome, time_ms=NOW_MS - age_ms)
        for who, outcome, age_ms, times in (
            ("shop", "permission_denied", 0, 3),
            ("once", "permission_denied", 0, 1),
            ("old", "permission_denied", DAY_MS, 3),
            ("fine", "ok", 0, 3),
        )
        for _ in range(times)
    ]
    found = check_denials(entries, NOW_MS)
    assert [(finding.level, finding.detail) for finding in found] == [
        ("advice", "shop: register, 3 times")
    ]


@pytest.mark.parametrize("key", ["listen.trusted_network", "listen.published_locally"])
def test_a_trusted_network_needs_no_tls(key: str) -> None:
    """Regression: `doctor` failed for an untouched compose file."""
    reports = sound()
    for report in reports:
        report.facts.settings.update({"tls.cert": "", key: "true"})
    found = check_list(status(), facts_of(reports))
    assert [(finding.check, finding.level) for finding in found] == [("tls-off", "advice")]
