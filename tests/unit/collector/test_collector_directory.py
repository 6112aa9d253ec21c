"""A new directory sizes its disk budget once, and an existing one keeps what it had."""

from __future__ import annotations

import json
import os
from contextlib import closing
from pathlib import Path

import pytest

from ssgovern.cli.processes.child import values_of
from ssgovern.collector.store.directory import CollectorDirectory, budget_for
from ssgovern.errors import ConfigError
from ssgovern.server.node.config.keys import with_all_sections
from ssgovern.server.node.config.load import load_config

GIB = 1 << 30


def budget_in(path: Path) -> int:
    with closing(CollectorDirectory(path, os.urandom)) as directory:
        return directory.budget_bytes


@pytest.mark.parametrize(
    ("free_bytes", "budget_bytes"),
    [(0, 64 << 20), (2 * GIB, GIB // 2), (10 * GIB, 4 * GIB), (1000 * GIB, 32 * GIB)],
)
def test_the_budget_leaves_room_for_metrics_and_the_node(
    free_bytes: int, budget_bytes: int
) -> None:
    assert budget_for(free_bytes, 2 * GIB) == budget_bytes


def test_only_a_new_directory_is_sized(tmp_path: Path) -> None:
    file = tmp_path / "collector.json"
    assert budget_in(tmp_path) == json.loads(file.read_text())["disk_bytes"] >= 64 << 20
    for fields, budget_bytes in [({"disk_bytes": 7 * GIB}, 7 * GIB), ({}, 0), ({"format": 1}, 0)]:
        file.write_text(json.dumps({"format": 2, "id": "a", **fields}))
        assert [budget_in(tmp_path), budget_in(tmp_path)] == [budget_bytes] * 2
    file.write_text(json.dumps({"format": 2, "id": "a", "disk_bytes": "much"}))
    with pytest.raises(ConfigError, match="damaged"):
        budget_in(tmp_path)


@pytest.mark.parametrize("given", [None, str(4 * GIB)])
def test_a_supervised_node_knows_whether_the_budget_was_set(given: str | None) -> None:
    config = load_config(None, {}, {"telemetry.disk_bytes": given})
    received = with_all_sections().model_validate(values_of(config)).section("telemetry")
    assert ("disk_bytes" in received.model_fields_set) == bool(given)
