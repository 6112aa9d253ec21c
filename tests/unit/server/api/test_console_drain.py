"""What the console reports after a drain."""

from __future__ import annotations

from pathlib import Path

import httpx
import pytest
from support.foreign import Served, with_protocols
from support.ports import free_port
from support.web import Site, in_loop

from ssgovern.sdk.client.admin.subscribers import Doubt, Subscriber
from ssgovern.server.api.http.console.console import Console
from ssgovern.server.api.http.port.app import HttpApp

OURS = {"x-ss-govern-console": "1"}
LAST = "?accept=last-instance"
ORDERS = "/do/services/default/default/orders"


def test_disabling_warns_of_callers_on_other_ports(tmp_path: Path) -> None:
    """Once a port's client has read the service, disabling one or several names the port."""
    port = free_port()

    async def body(served: Served) -> None:
        for name in "abcd":
            await served.registry.register(
                "orders", host="10.0.0.1", port=ord(name), instance_id=name
            )
        async with httpx.AsyncClient(
            base_url=f"http://127.0.0.1:{port}", headers=OURS, trust_env=False, timeout=60
        ) as console:
            assert (await console.post(f"{ORDERS}/a/drain")).json() == {"told": "a is drained"}
            await served.http["eureka"].get("/eureka/apps")
            for path, ids in (("b/disable", []), ("disable", ["c", "d"])):
                told = (await console.post(f"{ORDERS}/{path}{LAST}", data={"id": ids})).json()[
                    "told"
                ]
                assert told.count("; callers that use the port for eureka cannot") == 1

    with_protocols(tmp_path, "eureka", body, {"http.port": str(port)})


def test_an_unconfirmed_instance_is_not_counted_as_drained() -> None:
    """A drain of several instances names each one that a subscriber may still call."""
    site = Site()
    site.register("a")
    site.cluster_client.lacking = (Subscriber("07", "slow", "10.0.0.9:1", 2, True, None, 0.5),)
    told = _drain(site)
    assert told.startswith("0 drained; a is out of service; subscribers that have not confirmed")


@pytest.mark.parametrize(
    ("cause", "words"),
    [
        ("restarted", "has just restarted"),
        ("node_lost", "has just failed or left"),
        ("moving", "has sent subscribers away"),
        ("full", "is full"),
        ("overloaded", "overloaded"),
        ("of a later release", "not every node has confirmed"),
    ],
)
def test_a_drain_says_why_subscribers_may_be_missing(cause: str, words: str) -> None:
    """An instance is not reported as drained while a node has a doubt."""
    site = Site()
    site.register("a")
    site.cluster_client.doubts = (Doubt(2, cause),)
    told = _drain(site)
    assert told.startswith("0 drained")
    assert words in told


def _drain(site: Site) -> str:
    async def drain() -> httpx.Response:
        transport = httpx.ASGITransport(HttpApp(site, (), Console(site, lambda: 1_000)))
        async with httpx.AsyncClient(transport=transport, base_url="http://127.0.0.1") as console:
            path = "/do/services/prod/default/orders/drain" + LAST
            return await console.post(path, data={"id": "a"}, headers=OURS)

    return str(in_loop(drain).json()["told"])
