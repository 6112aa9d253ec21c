"""What the manual of the previous release shows keeps working, or the changelog names the break.

Each `rules.jsonl` holds the rule documents of a release's manual, with their canonical forms.
"""

from __future__ import annotations

import json
import os
import re
import subprocess
import sys
import urllib.request
from pathlib import Path

import pytest
from support.archives import PREVIOUS_SOURCE, extract
from support.ports import free_port
from support.processes import NodeProcess
from support.waiting import wait_until

from ssgovern.capabilities.rules.checking.documents import check_text
from ssgovern.version import PREVIOUS_RELEASE

ROOT = Path(__file__).resolve().parents[3]
UPGRADE_STEPS = (ROOT / "CHANGELOG.md").read_text().split("### Upgrading")[1].split("\n#")[0]
RULE_FILES = sorted((ROOT / "tests/formats").glob("*/rules.jsonl"))


@pytest.fixture(scope="module")
def released(tmp_path_factory: pytest.TempPathFactory) -> Path:
    extract(PREVIOUS_SOURCE, folder := tmp_path_factory.mktemp("released"))
    return folder


def words_in(text: str) -> set[str]:
    return {*re.findall(r"[\w-]+", text)}


def unannounced(gone: set[str], released: Path) -> list[str]:
    """Return those of the lost names that the manual showed, and that no upgrade step names."""
    pages = released / "README.md", *released.glob("docs/en/**/*.md")
    shown = words_in("\n".join(page.read_text() for page in pages))
    code = " ".join(re.findall("`([^`]+)`", UPGRADE_STEPS))
    announced = {word.rpartition(".")[2] for word in re.split(r"[\s=(),]+", code)}
    # A line ends with the name, unless it goes on with an argument's position or a list.
    names = {line: re.findall(r"[\w-]+", re.split(" at | requires ", line)[0])[-1] for line in gone}
    return sorted(line for line, name in names.items() if name in shown - announced)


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
        return {line for line in read("/metrics").splitlines() if line.startswith("# TYPE ssg")}
    finally:
        node.kill()


def test_no_documented_name_is_gone_unannounced(released: Path) -> None:
    """That covers exports, arguments, commands, flags, routes, fields of bodies and settings."""
    earlier = public_names(released / "src")
    assert f"version {PREVIOUS_RELEASE}" in earlier
    gone = earlier - public_names(ROOT / "src") - {f"version {PREVIOUS_RELEASE}"}
    assert unannounced(gone, released) == []


def test_a_lost_name_counts_only_if_the_manual_showed_it(released: Path) -> None:
    gone = {"command ss-govern rollout start --ignore", "python ssgovern.connect has tls at 3"}
    assert unannounced({*gone, "http get /rollouts response.told_strikes"}, released) == sorted(
        gone
    )


def test_no_metric_is_gone_unannounced(released: Path, tmp_path: Path) -> None:
    """Each metric keeps its name and its type."""
    earlier = metric_types(released / "src", tmp_path / "earlier")
    assert len(earlier) > 20
    gone = earlier - metric_types(ROOT / "src", tmp_path / "current")
    assert [line for line in gone if f"`{line.split()[2]}" not in UPGRADE_STEPS] == []


@pytest.mark.parametrize("file", RULE_FILES, ids=lambda file: file.parent.name)
def test_the_released_rule_files_keep_their_meaning(file: Path) -> None:
    """Each document is still accepted, and clients receive it in the same form."""
    documents = [*map(json.loads, file.read_bytes().splitlines())]
    assert documents
    for document in documents:
        assert json.loads(check_text(document["text"]).canonical) == document["canonical"]
