"""`ss-govern migrate check` as a command. tests/compat runs it against the original servers."""

from __future__ import annotations

import asyncio
import json
import time
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

import httpx
import pytest
from support.forked import run_forked
from support.listing_nacos import ListingNacos, listing_nacos
from support.migrating import user_of, wait_serving
from support.nacos_clients import nacos_port
from support.nacos_moves import write_quiet_log
from support.planted import (
    PLANTED,
    checked,
    compare_other,
    equal_data,
    fill,
    found_in,
    planted_data,
)
from support.ports import free_port
from support.processes import NodeProcess

import ssgovern
from ssgovern.bridges.migrate.nacos.check.steps import NacosCheck
from ssgovern.bridges.migrate.nacos.client import OldNacosClient
from ssgovern.bridges.migrate.sides.http import OldRegistryHttp, parse_servers
from ssgovern.protocols.nacos.names import NacosNames
from ssgovern.server.api.cluster_client import ClusterClient

pytestmark = pytest.mark.slow


class OurNode(NamedTuple):
    process: NodeProcess
    url: str
    http: httpx.Client


@pytest.fixture
def ours(tmp_path: Path) -> Iterator[OurNode]:
    port = nacos_port()
    node = NodeProcess(tmp_path / "ours", "--http-port", "0", "--nacos-port", str(port))
    node.start()
    try:
        wait_serving(node, port)
        url = f"http://127.0.0.1:{port}/nacos"
        with httpx.Client(base_url=url, trust_env=False, timeout=60) as http:
            yield OurNode(node, url, http)
    finally:
        node.kill()


@pytest.fixture
def old() -> Iterator[ListingNacos]:
    with listing_nacos(equal_data()) as server:
        yield server


def obstacles(old: ListingNacos, ours: OurNode) -> str:
    async def ask() -> list[str]:
        cluster = ClusterClient(lambda: ssgovern.connect(ours.process.address))
        http = OldRegistryHttp("Nacos", parse_servers(old.url, 0, ""), 30.0, None)
        try:
            logs = [write_quiet_log(ours.process.log.with_name("access_log.log"))]
            check = NacosCheck(OldNacosClient(http, ""), NacosNames("default"), cluster, logs, 0)
            return await check.obstacles_to_finish(print)
        finally:
            await cluster.close()
            await http.close()

    return "\n".join(asyncio.run(ask()))


def test_every_planted_difference_is_found(old: ListingNacos, ours: OurNode) -> None:
    """Seventeen kinds are found, and nothing else; the port's answers show what clients see."""
    fill(ours.http, planted_data(), old.server_port)
    code, report = checked(old.url, "-s", ours.process.address)
    assert (code, found_in(report, "difference")) == (1, PLANTED)
    _, report = checked(old.url, "-s", ours.process.address, "--our-url", ours.url)
    assert found_in(report, "difference") - PLANTED == {
        *(("answer-list", name) for name in ("lost", "traffic")),
        *(("answer-item", name) for name in ("lost", "content")),
    }
    assert "only Nacos has this item" in obstacles(old, ours)


def test_equal_sides_may_finish_once_no_client_is_left(old: ListingNacos, ours: OurNode) -> None:
    """Each kind of client is an obstacle, and so is a server whose clients were not listed."""
    fill(ours.http, equal_data(), old.server_port)
    code, report = checked(old.url, "-s", ours.process.address, "--our-url", ours.url)
    assert (code, report["passed"], report["old_clients"]) == (0, True, [])
    assert obstacles(old, ours) == ""
    meta = {"appName": "billing", "clientIp": "10.0.0.7", "labels": {"module": "config"}}
    for path, answer, named in (
        ("/v2/core/loader/current", {"1": {"metaInfo": meta}}, "clients (billing)"),
        (
            "/v1/cs/communication/configWatchers",
            {"lisentersGroupkeyStatus": {"10.0.0.8": ""}},
            "(10.0.0.8)",
        ),
        ("/v1/core/cluster/nodes", [{"address": "b:8848"}], "b:8848 are not listed"),
        ("/v2/core/loader/current", [], "no valid connections"),
    ):
        before, old.fixed[path] = old.fixed[path], answer
        assert named in obstacles(old, ours)
        old.fixed[path] = before
    old.data.instances["same"]["ephemeral"] = "true"
    assert "clients (same)" in obstacles(old, ours)


def test_a_difference_at_only_one_server_is_found(old: ListingNacos, ours: OurNode) -> None:
    """Regression: the check read only the first server, and passed."""
    fill(ours.http, equal_data(), old.server_port)
    with listing_nacos(equal_data()) as other:
        other.server_port = old.server_port
        other.fixed["/v1/core/cluster/self"] = {"address": "b:8848"}
        other.data.instances["weight"]["weight"] = "2"
        other.data.items["same"] = other.data.items["same"] | {"content": "stale"}
        _, report = checked(f"{old.url},{other.url}", "-s", ours.process.address)
    assert found_in(report, "difference") == {
        ("instance-weight", "weight"),
        ("item-cache", "same"),
    }
    assert str(report).count(f"(compared with {other.url.split('/')[2]})") == 2


def test_finish_sees_a_gateway_that_polls(old: ListingNacos, ours: OurNode, tmp_path: Path) -> None:
    """Regression: it emptied that gateway's list. Old logs stop it, and so do missing ones."""
    fill(ours.http, equal_data(), old.server_port)
    (logs := tmp_path / "logs/nacos-1").mkdir(parents=True)
    finish = "migrate", "finish", old.url, "-s", ours.process.address, "--dry-run"
    for age_s, reason in ((0, "still has clients (10.0.0.7)"), (3600, "give fresh logs")):
        at = time.strftime("%d/%b/%Y:%H:%M:%S +0000", time.gmtime(time.time() - age_s))
        line = f'10.0.0.7 - - [{at}] "GET /nacos/v1/ns/instance/list HTTP/1.1" 200 5 1 lua -'
        (logs / "access_log.log").write_text(line)
        done = run_forked(*finish, "--access-log", str(logs.parent))
        assert (done.returncode, reason in done.stderr) == (1, True), done
    done = run_forked(*finish)
    assert (done.returncode, "cannot finish: clients that poll" in done.stderr) == (1, True), done
    assert run_forked(*finish, "--force").returncode == 0


def test_metadata_that_a_copy_would_push_over_nacoss_limit_is_named(old: ListingNacos) -> None:
    """Regression: such an instance got no copy after the switch, without an earlier warning."""
    old.fixed["/v1/console/server/state"] = {"version": "2.3.0"}
    old.data.instances["big"] = old.data.instances["same"] | {
        "metadata": json.dumps({"a": "b" * 958})
    }
    named = found_in(checked(old.url)[1], "change")
    assert [name for code, name in named if code == "metadata-size"] == ["big"]


@pytest.mark.long
def test_a_thousand_services_fit_a_screen(old: ListingNacos, ours: OurNode) -> None:
    """The text has one line for each kind of finding, and counts the rest."""
    host = old.data.instances["same"] | {"ephemeral": "true"}
    old.data.instances.update({f"shop-{number}": host for number in range(1000)})
    old.data.items["@rules"] = old.data.items["same"]
    done = run_forked("migrate", "check", old.url, "-s", ours.process.address, "--settle", "0")
    assert done.returncode == 1
    assert len(done.stdout.splitlines()) <= 24, done.stdout
    for text in ("Clients of Nacos: 1,000", "(and 1,007 more)", "@rules: ss-govern reserves"):
        assert text in done.stdout


def test_a_wrong_address_is_an_error_and_no_verdict(ours: OurNode) -> None:
    """After the switch, the balancer's address would compare the cluster with itself."""
    done = run_forked("migrate", "check", ours.url)
    assert (done.returncode, done.stdout, "leads to ss-govern" in done.stderr) == (1, "", True)
    done = run_forked("migrate", "check", f"http://127.0.0.1:{free_port()}")
    assert (done.returncode, done.stdout, "does not answer" in done.stderr) == (3, "", True)


@pytest.mark.parametrize("kind", ["eureka", "consul"])
def test_other_registries_are_compared(kind: str, ours: OurNode, tmp_path: Path) -> None:
    """A second node plays the old registry."""
    port = free_port()
    node = NodeProcess(tmp_path / "old", "--http-port", "0", f"--{kind}-port", str(port))
    node.start()
    try:
        wait_serving(node, port)
        with user_of(kind, port) as old:
            compare_other(old, ours.process, tmp_path)
    finally:
        node.kill()
