"""The shipped deployment and monitoring files refer only to things that exist."""

from __future__ import annotations

import json
import re
import shlex
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from ssgovern.cli.server import server
from ssgovern.server.node.config.keys import LimitsConfig

ROOT = Path(__file__).parents[4]
RULES = ROOT / "deploy/prometheus/ss-govern.rules.yml"
UNIT = ROOT / "deploy/systemd/ss-govern.service"
DASHBOARD = ROOT / "deploy/grafana/ss-govern.json"
SOURCES = [
    *sorted((ROOT / "src/ssgovern/server/node/metrics").glob("*.py")),
    ROOT / "src/ssgovern/server/node/http.py",
    *sorted((ROOT / "src/ssgovern/capabilities").glob("*/metrics.py")),
]

_MADE = re.compile(r'\b(gauge|counter|labelled|histogram|_of_shards)\(\s*"(\w+)"')
_WHOLE = re.compile(r'(Gauge|Counter)MetricFamily\(\s*"((?:process|ssgovern)_\w+)"')
_ASKED = re.compile(r"\b(?:ssgovern|process)_\w+")


def exported() -> set[str]:
    """Return every name that a sample can have."""
    names = {"ssgovern_node_info"}
    for source in SOURCES:
        text = source.read_text("utf-8")
        for kind, name in _MADE.findall(text):
            suffixes = {"counter": ["_total"], "histogram": ["_bucket", "_sum", "_count"]}
            names |= {f"ssgovern_{name}{suffix}" for suffix in suffixes.get(kind, [""])}
        for kind, name in _WHOLE.findall(text):
            names.add(name + "_total" * (kind == "Counter"))
    return names


def expressions() -> Iterator[str]:
    for line in RULES.read_text("utf-8").splitlines():
        if line.strip().startswith("expr: "):
            yield line.partition("expr: ")[2]
    dashboard = json.loads(DASHBOARD.read_text("utf-8"))
    for panel in dashboard["panels"]:
        yield from (target["expr"] for target in panel.get("targets", ()))
    yield from (variable["query"]["query"] for variable in dashboard["templating"]["list"][1:])


def test_there_is_something_to_check() -> None:
    """The scans for metric names and for expressions both still find results."""
    assert len(exported()) > 50
    assert len(list(expressions())) > 40


@pytest.mark.parametrize("expression", sorted(set(expressions())))
def test_every_metric_that_is_asked_for_exists(expression: str) -> None:
    """Every metric used by an alert or the dashboard is exported."""
    assert {*_ASKED.findall(expression)} <= exported()
    assert expression.count("(") == expression.count(")")


def test_the_panels_of_the_dashboard_do_not_cover_each_other() -> None:
    """Dashboard panels have unique ids and do not overlap."""
    panels: list[dict[str, Any]] = json.loads(DASHBOARD.read_text("utf-8"))["panels"]
    assert len({panel["id"] for panel in panels}) == len(panels)
    taken: set[tuple[int, int]] = set()
    for panel in panels:
        at = panel["gridPos"]
        cells = {
            (x, y)
            for x in range(at["x"], at["x"] + at["w"])
            for y in range(at["y"], at["y"] + at["h"])
        }
        assert at["x"] + at["w"] <= 24
        assert not cells & taken, panel["title"]
        taken |= cells


@pytest.mark.stage("e2e")
@pytest.mark.skipif(shutil.which("promtool") is None, reason="promtool is not installed")
def test_promtool_accepts_the_rules() -> None:
    """The alert rules pass `promtool check rules`."""
    done = subprocess.run(
        ["promtool", "check", "rules", str(RULES)], capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stdout + done.stderr


def unit_value(key: str) -> str:
    """Return the value of a key that occurs once in the systemd unit."""
    (value,) = re.findall(rf"^{key}=(.*)$", UNIT.read_text("utf-8"), re.MULTILINE)
    return str(value)


def test_the_unit_starts_a_node_that_may_have_all_its_clients() -> None:
    """The unit's command line parses, and its file limit exceeds the connection limit."""
    program, command, *arguments = shlex.split(unit_value("ExecStart"))
    assert (Path(program).name, command) == ("ss-govern", "server")
    assert server.make_context(command, arguments).params["config_file"]
    assert int(unit_value("LimitNOFILE")) > LimitsConfig().connections_max


@pytest.mark.stage("e2e")
@pytest.mark.skipif(shutil.which("systemd-analyze") is None, reason="systemd is not installed")
def test_systemd_accepts_the_unit(tmp_path: Path) -> None:
    """`systemd-analyze verify` reports no problem in the unit."""
    unit = tmp_path / UNIT.name
    program = shlex.split(unit_value("ExecStart"))[0]
    unit.write_text(UNIT.read_text("utf-8").replace(program, "/bin/true"), "utf-8")
    done = subprocess.run(
        ["systemd-analyze", "verify", str(unit)], capture_output=True, text=True, check=False
    )
    ours = [line for line in done.stderr.splitlines() if UNIT.name in line]
    assert not ours, done.stderr
