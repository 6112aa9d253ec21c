"""Drains and waits at a real node whose subscribers are running, but are not being served."""

from __future__ import annotations

import asyncio
import json
import signal
from collections.abc import Iterator
from contextlib import AsyncExitStack
from pathlib import Path

import httpx
import pytest
from support.forked import run_forked
from support.ports import free_port
from support.proxies import Site
from support.waiting import wait_until

import ssgovern

_DRAIN = "services/default/stock/instances/k1/drain"


@pytest.fixture
def site(tmp_path: Path) -> Iterator[Site]:
    site = Site(tmp_path)
    site.node.arguments = ("--telemetry-start=never", "--http-port", str(free_port()))
    yield site
    site.close()
    assert "Traceback" not in site.node.said()


@pytest.fixture
def http(site: Site) -> Iterator[httpx.Client]:
    url = f"http://127.0.0.1:{site.node.arguments[-1]}/api/v1/namespaces/default/"
    with httpx.Client(base_url=url, trust_env=False, timeout=60) as client:
        yield client


def start(site: Site, *flags: str) -> None:
    site.node.arguments = (*flags, *site.node.arguments)
    site.node.start()
    wait_until(lambda: run_forked("status", env=site.env).returncode == 0, site.node.said)


def register(http: httpx.Client) -> None:
    for port in (1, 2):
        body = {"host": "stock.test", "port": port, "ephemeral": False}
        http.put(f"services/default/stock/instances/k{port}", json=body).raise_for_status()


def poll(http: httpx.Client, name: str, tag: str | None = "") -> httpx.Response:
    """Poll as a starter that has applied a tag. With None, the starter leaves."""
    services = [] if tag is None else [{"service": "stock", "applied": tag}]
    body = {"id": f"{name}-process", "name": name, "services": services}
    return http.post("following/default", params={"wait": "0" if tag else "5s"}, json=body)


@pytest.mark.parametrize("how", [signal.SIGTERM, signal.SIGKILL], ids=lambda how: how.name)
def test_a_drain_after_a_restart_reaches_all_callers(
    site: Site, http: httpx.Client, how: signal.Signals
) -> None:
    """A short drain fails and names the restart; a long one succeeds once the callers know."""
    start(site)
    register(http)

    async def run() -> None:
        async with AsyncExitStack() as stack:
            lists = []
            for _ in range(10):
                caller = await stack.enter_async_context(ssgovern.connect(site.node.address))
                lists.append(await stack.enter_async_context(caller.subscribe("stock")))
            await asyncio.to_thread(site.node.kill, how)
            await asyncio.to_thread(start, site)
            async with ssgovern.connect(site.node.address) as operator:
                early = await operator.drain("stock", "k1", any_owner=True, timeout=1)
                assert early.drained is not None
                assert ssgovern.Doubt(1, "restarted") in early.drained.doubts
                assert (early.complete, early.drained.unanswered) == (False, ())
                assert await operator.drain("stock", "k1", any_owner=True, timeout=60)
            used = {
                instance.id for found in lists for instance in found.instances if instance.available
            }
            assert used == {"k2"}

    asyncio.run(run())


def test_a_drain_fails_while_a_full_node_refuses_a_caller(site: Site, http: httpx.Client) -> None:
    """The command and the HTTP API name the refused caller and the cause, until it is served."""
    start(site, "--limits-polling-programs-max=1")
    register(http)
    [old] = poll(http, "refused").json()["services"]
    poll(http, "refused", None).raise_for_status()
    other = {"id": "other-process", "name": "other", "services": [{"service": "mail"}]}
    http.post("following/default", params={"wait": "5s"}, json=other).raise_for_status()
    assert poll(http, "refused", old["tag"]).status_code == 503

    said = site.run("drain stock k1 --wait 1", code=1)
    assert "1 of 1 lack it (refused at 127.0.0.1:" in said
    assert "node 1 is full, and has refused clients" in said
    poll(http, "refused", old["tag"])
    printed = run_forked("drain", "stock", "k1", "--wait=1", "--json", env=site.env).stdout
    assert json.loads(printed)["drained"]["doubts"] == [{"node": 1, "cause": "full"}]
    poll(http, "refused", old["tag"])
    drained = http.post(_DRAIN, json={"timeout_ms": 1000}).json()
    assert (drained["applied"], drained["lacking_total"]) == (False, 1)
    assert "node 1 is full" in drained["doubts"][0]

    http.post("following/default", json=other | {"services": []}).raise_for_status()
    [new] = poll(http, "refused").json()["services"]
    poll(http, "refused", new["tag"]).raise_for_status()
    assert "1 subscriber knows" in site.run("drain stock k1")
