"""The real Sentinel takes a node for its dashboard, and every call is counted exactly once."""

from __future__ import annotations

import html
import json
import re
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import httpx
import pytest
from harness.programs import (
    HAS_JAVA,
    ISOLATED,
    START_S_MAX,
    Program,
    Terminals,
    is_listening,
    until_all,
)
from support.waiting import wait_until

pytestmark = pytest.mark.skipif(
    not (HAS_JAVA and ISOLATED), reason="needs Java and a network namespace"
)
_RULES = """
kind: limit
service: shop
rules: [{name: closed, match: {path: "/orders/{id}"}, concurrency: 0}]
---
kind: alarm
service: shop
rules: [{name: refusals, when: {metric: refused-ratio, above: 10%}, for: 0s}]
"""
_NODE = "http://127.0.0.1:7421"
_SHOP = "http://127.0.0.1:8035"
_INBOUND = "__total_inbound_traffic__"


@pytest.fixture
def terminals(tmp_path: Path) -> Iterator[Terminals]:
    with Terminals("sentinel", tmp_path) as opened:
        yield opened


@pytest.fixture
def http() -> Iterator[httpx.Client]:
    with httpx.Client(trust_env=False, timeout=60.0) as client:
        yield client


def start_node(terminals: Terminals) -> Program:
    node = terminals.start("", "Start a node", SS_GOVERN_SENTINEL_PORT="8858")
    wait_until(lambda: all(map(is_listening, (7421, 8848, 8858))), node.log.read_text)
    return node


@pytest.mark.timeout(900)
def test_a_node_shows_sentinel_s_figures(terminals: Terminals, http: httpx.Client) -> None:
    """They reach rules, alarms and the console, and a node's restart repeats and loses none."""

    def run(command: str) -> str:
        done = terminals.run(command)
        assert done.returncode == 0, done.stderr
        return done.stdout

    def counts() -> dict[str, Any]:
        found = http.get(f"{_NODE}/api/v1/telemetry/rules?service=shop").json().get("counts", ())
        return {resource["resource"]: tuple(resource["points"][0][1:4]) for resource in found}

    node = start_node(terminals)
    run(f"ss-govern rules apply - <<'END'\n{_RULES}\nEND")
    dashboard = {"SPRING_CLOUD_SENTINEL_TRANSPORT_DASHBOARD": "127.0.0.1:8858"}
    shop = terminals.start("java", "Sentinel", **dashboard, SPRING_CLOUD_SENTINEL_EAGER="true")
    wait_until(lambda: is_listening(8035) and is_listening(8719), shop.log.read_text, START_S_MAX)
    wait_until(lambda: "shop has no instance at 127.0.0.1" in node.log.read_text())
    assert http.get("http://127.0.0.1:8719/setRules?type=flow&data=[]").status_code == 400

    # Sentinel does not index the second in which its metric log was opened, so it never reports
    # that second's calls.
    time.sleep(1.0)
    instance = {"host": "127.0.0.1", "port": 8035, "ephemeral": False}
    address = f"{_NODE}/api/v1/namespaces/default/services/default/shop/instances/one"
    assert http.put(address, json=instance).is_success
    assert [http.get(f"{_SHOP}/orders/{n}").status_code for n in range(7)] == [429] * 7
    assert [http.get(f"{_SHOP}/orders?ms=200").status_code for _ in range(5)] == [200] * 5
    assert [http.get(f"{_SHOP}/pay?fail=true").text for _ in range(2)] == ["failed"] * 2
    wanted = {"/orders/{id}": (0, 7, 0), "/orders": (5, 0, 0), "/pay": (2, 0, 0)}
    wanted |= {"payments": (2, 0, 2), _INBOUND: (7, 7, 0)}
    until_all({"counts": counts}, wanted)

    [rule] = json.loads(run("ss-govern telemetry rules shop --json"))["rules"]
    assert (rule["id"], rule["refused"]) == ("shop.limit#closed", 7)
    mean = re.search(r"/orders +5 +0 +0 +(\d+) ms", run("ss-govern telemetry rules shop"))
    assert mean
    assert int(mean[1]) >= 200
    wait_until(lambda: "refusals" in run("ss-govern alarms history"))

    page = ""

    def has_rows() -> bool:
        nonlocal page
        page = http.get(f"{_NODE}/telemetry/rules?service=shop").text
        return "New breaker" in page

    wait_until(has_rows, lambda: page)
    assert "no data source" not in page
    [link] = re.findall(r'href="([^"]*set-path=%2Fpay[^"]*)"', page)
    assert 'value="/pay"' in http.get(_NODE + html.unescape(link)).text

    node.kill()
    assert http.get(f"{_SHOP}/orders").status_code == 200
    start_node(terminals)
    until_all({"counts": counts}, wanted | {"/orders": (6, 0, 0), _INBOUND: (8, 7, 0)})
