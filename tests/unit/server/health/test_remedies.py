"""The remedy fits the cause."""

from __future__ import annotations

from pathlib import Path

import pytest
from support.health_reports import sound

from ssgovern.cli.doctor.connectivity import Reached
from ssgovern.errors import Cause, PeerRefusedError
from ssgovern.server.health.causes import with_causes
from ssgovern.server.health.findings import found, from_wire, to_wire
from ssgovern.server.health.nodes import check_nodes
from ssgovern.server.node.config.load import load_config
from ssgovern.server.node.health.machine import describe
from ssgovern.server.node.health.redaction import settings_of
from ssgovern.transport.refusals import Refusals


@pytest.mark.parametrize(
    ("cause", "words"),
    [(Cause.EXPIRED, "tls init"), (Cause.SECRET, "cluster's secret"), (Cause.STRANGER, "a new id")],
)
def test_a_node_that_runs_is_mended_rather_than_replaced(cause: Cause, words: str) -> None:
    """Regression: the remedies were "replace it" and "start it"."""
    reports = sound()[:2]
    reports[0].facts.links.add(node_id=3, failure="any words", cause=cause)
    away = found("node-away.candidate", "degraded", [3], name="n3", lost="")
    sent = from_wire([to_wire(finding) for finding in check_nodes(reports, (1, 2))])
    findings = list(with_causes([away, *sent]))
    assert [(finding.level, words in finding.remedy) for finding in findings] == [
        ("degraded", True),
        ("warning", True),
    ]
    assert list(with_causes([away])) == [away]


def test_an_expired_certificate_is_not_blamed_on_the_operators_ca() -> None:
    """Regression: the remedy was to pass --tls-ca."""
    assert "renew" in Reached("a:1", "tls", cause=Cause.EXPIRED).finding("given").remedy


def test_a_node_that_only_some_reach_points_at_the_network() -> None:
    """Its own settings cannot be the cause."""
    reports = sound()
    reports[1].facts.links.add(node_id=1, failure="any words", cause=Cause.SILENT)
    reports[2].facts.links.add(node_id=1)
    (finding,) = check_nodes(reports, (1, 2, 3))
    assert finding.detail.endswith("it answers node 3")
    assert "firewalls and routes" in finding.remedy


def test_a_rejection_says_when_it_was_last_seen() -> None:
    """It is still reported for a while after its cause has been mended."""
    refusals = Refusals(iter((0, 2_500)).__next__)
    refusals.note(3, PeerRefusedError("wrong", cause=Cause.SECRET))
    assert refusals.causes() == {3: "secret"}
    assert refusals.recent() == {3: "wrong (last seen 2 s ago)"}


@pytest.mark.parametrize(
    ("folder", "file", "exposed"),
    [(0o755, 0o644, ["data_dir"]), (0o755, 0o600, []), (0o750, 0o644, [])],
)
def test_readable_data_is_named(
    folder: int, file: int, exposed: list[str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Regression: only a writable data directory was."""
    monkeypatch.delenv("KUBERNETES_SERVICE_HOST", raising=False)
    (tmp_path / "ticket-keys").touch()
    (tmp_path / "ticket-keys").chmod(file)
    tmp_path.chmod(folder)
    config = load_config(None, {"SS_GOVERN_DATA_DIR": str(tmp_path)}, {})
    assert list(describe(config, settings_of(config)).exposed) == exposed
