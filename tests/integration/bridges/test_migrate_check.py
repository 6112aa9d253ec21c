"""`ss-govern migrate check` as a command. tests/compat runs it against the original servers."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

import httpx
import pytest
from support.forked import run_forked
from support.listing_nacos import ListingNacos, listing_nacos
from support.migrating import user_of, wait_serving
from support.nacos_clients import nacos_port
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

from ssgovern.bridges.migrate.nacos.check.final import obstacles_to_finish
from ssgovern.bridges.migrate.sides.http import OldRegistryHttp, parse_servers
from ssgovern.cli.options import Target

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
        target = Target(ours.process.address, "default", None, 30.0, json=False, debug=False)
        http = OldRegistryHttp("Nacos", parse_servers(old.url, 0, ""), 30.0, None)
        try:
            return await obstacles_to_finish(target, http, "", settle_s=0)
        finally:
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
