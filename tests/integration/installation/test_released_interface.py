"""Programs, scripts, rule files and dashboards that were written for a release keep working.

The folders of 0.5.0 (c3fb523f), 0.6.0 (09809db6), 0.7.0 (22724d8e) and 0.8.0 (f37f5beb) hold the
release's source, and the rule documents of its manual and examples, each with the canonical form
that it computed.
"""

from __future__ import annotations

import json
import os
import subprocess
import sys
import urllib.request
from pathlib import Path

import pytest
from support.archives import extract
from support.ports import free_port
from support.processes import NodeProcess
from support.waiting import wait_until

from ssgovern.capabilities.rules.checking.documents import check_text

ROOT = Path(__file__).resolve().parents[3]
VERSIONS = {"7-0.5.0": "0.5.0", "7-0.6.0": "0.6.0", "8": "0.7.0", "9-0.8.0": "0.8.0"}


@pytest.fixture(scope="module", params=list(VERSIONS))
def release(request: pytest.FixtureRequest) -> Path:
    return ROOT / "tests/formats" / request.param


@pytest.fixture(scope="module")
def released(release: Path, tmp_path_factory: pytest.TempPathFactory) -> Path:
    extract(release / "source.tar.xz", folder := tmp_path_factory.mktemp("released"))
    return folder / "src"


def public_names(source: Path) -> set[str]:
    command = [sys.executable, "-P", ROOT / "tests/support/public_names.py"]
    env = {**os.environ, "PYTHONPATH": str(source)}
    return set(subprocess.check_output(command, env=env, text=True).splitlines())


def metric_types(source: Path, data_dir: Path) -> set[str]:
    port = free_port()
    node = NodeProcess(data_dir, "--http-port", str(port), launcher=("env", f"PYTHONPATH={source}"))

    def read(path: str) -> str:
        with urllib.request.urlopen(f"http://127.0.0.1:{port}{path}", timeout=60) as response:
            return response.read().decode()

    node.start()
    try:
        wait_until(lambda: bool(read("/healthz/ready")), node.said)
        return {each for each in read("/metrics").splitlines() if each.startswith("# TYPE ssg")}
    finally:
        node.kill()


def test_no_public_name_is_gone(release: Path, released: Path) -> None:
    """Exports, arguments, commands, flags, routes, fields of bodies and settings all remain."""
    version = VERSIONS[release.name]
    assert public_names(released) - public_names(ROOT / "src") == {f"version {version}"}


def test_no_metric_of_a_node_is_gone(released: Path, tmp_path: Path) -> None:
    """Each metric keeps its name and its type."""
    earlier = metric_types(released, tmp_path / "earlier")
    assert len(earlier) > 20
    assert earlier <= metric_types(ROOT / "src", tmp_path / "current")


def test_the_released_rule_files_keep_their_meaning(release: Path) -> None:
    """Each document is still accepted, and clients receive it in the same form."""
    documents = [*map(json.loads, (release / "rules.jsonl").read_bytes().splitlines())]
    assert documents
    for each in documents:
        assert json.loads(check_text(each["text"]).canonical) == each["canonical"]
