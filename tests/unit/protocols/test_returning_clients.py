"""A client that meets a node without any history learns of the one change that it has missed.

The node restarts between two polls, which is the same for it as a client from another node.
"""

from __future__ import annotations

import hashlib
from collections import Counter
from collections.abc import Awaitable, Callable
from copy import deepcopy
from pathlib import Path
from typing import Any

import httpx
import pytest
from support.foreign import Served, with_protocols

from ssgovern.protocols.eureka.applications import DELTA_WINDOW_MS
from ssgovern.protocols.eureka.pollers import Pollers

Change = Callable[[Served], Awaitable[object]]


async def swap(served: Served) -> None:
    await served.registry.update("orders", "green", enabled=True, any_owner=True)
    await served.registry.update("orders", "blue", enabled=False, any_owner=True)


async def replace(served: Served) -> None:
    await served.registry.deregister("orders", "blue", any_owner=True)
    await register(served, "orders", "red", 4)


async def register(served: Served, service: str, name: str, port: int) -> None:
    """Register an instance whose lease outlasts the restart."""
    instance = {"instanceId": name, "app": service, "vipAddress": service, "port": {"$": port}}
    instance |= {"hostName": "h", "ipAddr": "10.0.0.1", "dataCenterInfo": {"name": "MyOwn"}}
    response = await served.http["eureka"].post(
        f"/eureka/apps/{service}", json={"instance": instance}
    )
    response.raise_for_status()


OF_INSTANCES: dict[str, Change] = {
    "swap": swap,
    "replace": replace,
    "metadata": lambda served: served.registry.update(
        "orders", "blue", metadata={"k": "2"}, any_owner=True
    ),
    "last instance": lambda served: served.registry.deregister("lonely", "only", any_owner=True),
}
OF_ITEMS: dict[str, Change] = {
    "content": lambda served: served.registry.configuration.publish("flags", "b"),
    "deletion": lambda served: served.registry.configuration.delete("flags"),
}


class EurekaClient:
    """Applies each delta, and fetches everything only if the hash differs."""

    def __init__(self) -> None:
        self.known: Any = {}

    async def poll(self, http: httpx.AsyncClient) -> None:
        hashed, changed = await self._fetch(http, "apps/delta")
        for name, (action, *instance) in changed.items():
            self.known[name] = instance
            if action == "DELETED":
                del self.known[name]
        counts = sorted(Counter(status for status, _ in self.known.values()).items())
        if hashed != "".join(f"{status}_{count}_" for status, count in counts):
            await self.start(http)

    async def start(self, http: httpx.AsyncClient) -> None:
        self.known = {
            name: fields[1:] for name, fields in (await self._fetch(http, "apps"))[1].items()
        }

    async def _fetch(self, http: httpx.AsyncClient, path: str) -> tuple[str, dict[str, list[Any]]]:
        response = await http.get(f"/eureka/{path}", headers={"accept": "application/json"})
        listing = response.json()["applications"]
        return listing["apps__hashcode"], {
            instance["instanceId"]: [
                instance["actionType"],
                instance["status"],
                instance["metadata"],
            ]
            for app in listing["application"]
            for instance in app["instance"]
        }


class ConsulClient:
    """Takes a response only if its index differs, as the watches of Consul's own library do."""

    def __init__(self, *paths: str) -> None:
        self.known: Any = {}
        self._indexes = dict.fromkeys(paths, "0")

    async def poll(self, http: httpx.AsyncClient) -> None:
        for path, index in self._indexes.items():
            response = await http.get(f"/v1/{path}index={index}&wait=50ms")
            if response.headers["x-consul-index"] != index:
                self._indexes[path] = response.headers["x-consul-index"]
                self.known[path] = response.text

    start = poll


class NacosClient:
    """Reads an item again only if its long poll names it."""

    known: Any = ""

    async def poll(self, http: httpx.AsyncClient) -> None:
        md5 = self.known and hashlib.md5(self.known.encode()).hexdigest()
        form = {"Listening-Configs": f"flags\x02DEFAULT_GROUP\x02{md5}\x01"}
        wait = {"Long-Pulling-Timeout": "1000"}
        if (await http.post("/nacos/v1/cs/configs/listener", data=form, headers=wait)).text.strip():
            await self.start(http)

    async def start(self, http: httpx.AsyncClient) -> None:
        response = await http.get("/nacos/v1/cs/configs?dataId=flags&group=DEFAULT_GROUP")
        self.known = response.text if response.is_success else ""


SERVICES = ("health/service/orders?", "health/service/lonely?", "health/state/any?")
CLIENTS: dict[str, Callable[[], EurekaClient | ConsulClient | NacosClient]] = {
    "eureka": EurekaClient,
    "consul": lambda: ConsulClient(*SERVICES, "catalog/services?", "kv/flags?", "kv/?recurse&"),
    "nacos": NacosClient,
}


@pytest.mark.parametrize("change", OF_INSTANCES | OF_ITEMS)
def test_a_client_learns_of_a_change_from_before_the_nodes_start(
    tmp_path: Path, change: str
) -> None:
    """Regression: a Eureka client missed a blue-green switch for good."""
    clients = {name: make() for name, make in CLIENTS.items()}

    async def before(served: Served) -> None:
        registry = served.registry
        for port, name in enumerate(("orders blue", "orders green", "lonely only"), 1):
            await register(served, *name.split(), port)
        out_of_service = "/eureka/apps/ORDERS/green/status?value=OUT_OF_SERVICE"
        (await served.http["eureka"].put(out_of_service)).raise_for_status()
        await registry.configuration.publish("flags", "a")
        for name, client in clients.items():
            await client.start(served.http[name])
        await (OF_INSTANCES | OF_ITEMS)[change](served)

    async def after(served: Served) -> None:
        has_learnt = set()
        for name, client in clients.items():
            old, fresh = deepcopy(client.known), CLIENTS[name]()
            await client.poll(served.http[name])
            await fresh.start(served.http[name])
            assert client.known == fresh.known, name
            if client.known != old:
                has_learnt.add(name)
        assert has_learnt == {"consul", "eureka" if change in OF_INSTANCES else "nacos"}

    with_protocols(tmp_path, " ".join(CLIENTS), before)
    with_protocols(tmp_path, " ".join(CLIENTS), after)


def test_eurekas_delta_is_short_only_for_a_client_that_has_kept_polling() -> None:
    """A newcomer at an old node, and a client after a long pause, may have missed anything."""
    pollers, polls = Pollers(), range(0, 2 * DELTA_WINDOW_MS, 30_000)
    assert [pollers.may_have_missed("a", poll) for poll in polls] == [True] * 6 + [False] * 6
    assert pollers.may_have_missed("b", polls[-1])
    assert pollers.may_have_missed("a", polls[-1] + DELTA_WINDOW_MS)
