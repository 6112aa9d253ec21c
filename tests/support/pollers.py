"""Polling programs and their nodes in the simulator, with the real HTTP port between them."""

from __future__ import annotations

import asyncio
import json
import signal
from base64 import urlsafe_b64encode
from collections.abc import Awaitable, Callable, Coroutine, Mapping
from contextlib import suppress
from functools import partial
from hashlib import blake2b
from typing import Any, TypeVar

import ssgovern
from ssgovern.capabilities.polling.bodies import PolledChanges
from ssgovern.model import ServiceKey, shard_of
from ssgovern.server.node.node import Node
from ssgovern_sim.cluster.few_shards import few_shards
from ssgovern_sim.world.runtime import SimRuntime
from ssgovern_sim.world.world import World
from support.clusters import is_whole, until_status
from support.simulated_nodes import ADDRESSES, run_node

T = TypeVar("T")

API = "/api/v1/namespaces/default"
FULL = ["lane", "switch", "route", "call", "full"]


async def ask(
    node: int, method: str, path: str, body: object = None, **headers: str
) -> tuple[int, Any]:
    """Send one request on a connection of its own. Raises OSError if the node does not answer."""
    target = path if path.startswith("/") else f"{API}/{path}"
    content = (
        body if isinstance(body, bytes) else b"" if body is None else json.dumps(body).encode()
    )
    fields = {"host": "127.0.0.1", "content-type": "application/json", "connection": "close"}
    fields |= {"content-length": str(len(content)), **headers}
    head = "".join(f"{name}: {value}\r\n" for name, value in fields.items() if value)
    reader, writer = await asyncio.open_connection(f"n{node}", 7421)
    try:
        writer.write(f"{method} {target} HTTP/1.1\r\n{head}\r\n".encode() + content)
        answer = await reader.read()
    finally:
        writer.close()
    if not answer:
        raise ConnectionResetError
    return int(answer.split(maxsplit=2)[1]), json.loads(answer.partition(b"\r\n\r\n")[2])


async def until(condition: Callable[[], object], seconds: float = 60.0) -> None:
    """Wait in virtual time."""
    async with asyncio.timeout(seconds):
        while not condition():
            await asyncio.sleep(0.01)


class Poller:
    """A program that uses `pollAll`. It applies every answer at once, unless it `is_stuck`."""

    def __init__(
        self, name: str, node: int, *services: str, items: tuple[str, ...] = (), token: str = ""
    ) -> None:
        self.name, self.node, self.id = name, node, f"{name}-process"
        self.authorization = token and f"Bearer {token}"
        self.services: dict[str, dict[str, Any]] = {service: {"tag": ""} for service in services}
        self.items: dict[str, dict[str, Any]] = {item: {"tag": "", "version": 0} for item in items}
        self.own = ""
        """The one of its services that it serves."""
        self.labels: dict[str, str] = {}
        self.lease: dict[str, str] | None = None
        self.report: dict[str, object] = {}
        self.is_stuck = False
        self.answers: list[dict[str, Any]] = []
        self.refusals: list[str] = []
        self.others: list[int] = []
        """Where it goes after a failure or a `move`."""
        self._serial = self._last_node = 0
        self._sent: object = None

    def ids(self, service: str) -> list[str]:
        return [instance["id"] for instance in self.services[service].get("instances", ())]

    @property
    def is_served(self) -> bool:
        return all(known["tag"] for known in (*self.services.values(), *self.items.values()))

    def lease_token(self) -> str:
        secret = urlsafe_b64encode(blake2b(self.id.encode(), digest_size=16).digest())
        return f"ssl_{secret.decode().rstrip('=')}"

    async def register(self, service: str) -> None:
        self.lease = {"service": service, "token": self.lease_token()}
        body = {"host": "10.0.0.1", "port": 80, "ttl_ms": 15_000}
        path = f"services/default/{service}/instances/{self.name}"
        headers = {"lease": self.lease["token"], "authorization": self.authorization}
        status, answer = await ask(self.node, "PUT", path, body, **headers)
        assert status in (200, 201), answer

    def state(self) -> dict[str, object]:
        who = {"name": self.name, "host": self.name, "labels": self.labels}
        services = [
            {"service": name, "own": name == self.own, "applied": service["tag"]}
            for name, service in self.services.items()
        ]
        items = [
            {"name": name, "received": item["tag"], "version": item["version"]}
            for name, item in self.items.items()
        ]
        return {
            "services": who | {"features": FULL, "services": services} if services else None,
            "items": who | {"items": items} | self.report if items else None,
            "lease": self.lease,
        }

    async def send(self, body: Mapping[str, object], wait: str = "5s") -> tuple[int, Any]:
        path, body = f"following/default/all?wait={wait}", {"id": self.id, **body}
        return await ask(self.node, "POST", path, body, authorization=self.authorization)

    async def poll(self, wait: str = "5s") -> dict[str, Any] | None:
        """Poll once; return the answer, or None if the node has refused."""
        state, body = self.state(), dict[str, object]()
        if state != self._sent:
            self._serial += 1
            body["state"] = state | {"last_node": self._last_node}
        self._sent = None
        status, answer = await self.send(body | {"serial": self._serial}, wait)
        if status != 200:
            self.refusals.append(f"{status} {answer['detail']}")
            return None
        PolledChanges.model_validate_json(json.dumps(answer), strict=True)
        self.answers.append(answer)
        if not answer["resend"]:
            self._sent, self._last_node = json.loads(json.dumps(state)), answer["node"]
        if not self.is_stuck:
            self._apply(answer)
        return dict(answer)

    async def catch_up(self) -> Poller:
        while not self.is_served:
            assert await self.poll(), self.refusals
        await self.poll("0")
        return self

    async def run(self) -> None:
        while True:
            answer = None
            with suppress(OSError, TimeoutError):
                async with asyncio.timeout(8):
                    answer = await self.poll()
            if self.others and (answer is None or answer["move"]):
                self.node, self.others = self.others[0], [*self.others[1:], self.node]
            if answer is None or self.is_stuck:
                await asyncio.sleep(0.2)

    def _apply(self, answer: dict[str, Any]) -> None:
        for service in answer["services"]:
            known, new = self.services[service["service"]], dict(service)
            if service.get("since"):
                assert service["since"] == known["tag"]
                by_id = {
                    instance["id"]: instance
                    for instance in (*known["instances"], *service["instances"])
                }
                new["instances"] = [
                    by_id[instance_id]
                    for instance_id in sorted(by_id)
                    if instance_id not in service["removed"]
                ]
            self.services[service["service"]] = new
        self.items |= {item["name"]: item for item in answer["items"]}
        if answer["lease_lost"]:
            self.lease = None


class PolledCluster:
    """Simulated nodes with HTTP ports, and an admin's client."""

    def __init__(self, world: World) -> None:
        self.world = world
        self.nodes: dict[int, Node] = {}
        self._jobs: dict[int, list[Callable[[], Awaitable[None]]]] = {}
        self.admin: ssgovern.Registry
        self.runtime: SimRuntime
        self.tasks: asyncio.TaskGroup

    async def run_node(self, number: int, settings: Mapping[str, str], runtime: SimRuntime) -> None:
        jobs = self._jobs[number] = []
        loop = asyncio.get_running_loop()
        loop.add_signal_handler(signal.SIGTERM, lambda: self.nodes[number].stop())
        async with asyncio.TaskGroup() as tasks:
            keep = partial(self.nodes.__setitem__, number)
            node = tasks.create_task(run_node(number, settings, runtime, keep))
            while not node.done():
                await (jobs.pop()() if jobs else asyncio.sleep(0.1))

    def start(self, *pollers: Poller) -> list[asyncio.Task[None]]:
        """Let programs poll until the test ends."""
        return [self.tasks.create_task(poller.run()) for poller in pollers]

    async def in_node(self, node: int, work: Coroutine[Any, Any, T]) -> T:
        """Run a coroutine on a node's own event loop."""
        results: list[T] = []

        async def job() -> None:
            results.append(await work)

        self._jobs[node].append(job)
        await until(lambda: results, 120)
        return results[0]

    def holds(self, node: int, topic: ServiceKey) -> bool:
        return self.nodes[node].registry.placement.holds(shard_of(*topic))

    def programs_at(self, node: int) -> int:
        return self.nodes[node].port_loads.connections["polling"]()


class _DoneError(Exception):
    """Ends the tasks of a test."""


def with_polled_cluster(
    body: Callable[[PolledCluster], Awaitable[None]],
    size: int = 1,
    settings: Mapping[str, str] | None = None,
    *,
    token: str | None = None,
    seed: int = 0,
    shards: int = 8,
) -> None:
    """Run a test in a process of its own, once the cluster is whole. `token` is the admin's."""
    outcome: list[BaseException | None] = []

    def settings_of(number: int) -> dict[str, str]:
        own = {"http.port": "7421", "http.host": "0.0.0.0", "telemetry.start": "never"}
        if size == 1:
            own["cluster.candidates"] = ""
        elif number > 3:
            own |= {"cluster.candidates": "", "cluster.join": ADDRESSES}
        return own | {"listen.advertise": f"n{number}:7420"} | dict(settings or {})

    async def test(runtime: SimRuntime) -> None:
        try:
            cluster.runtime = runtime
            client = ssgovern.connect(ADDRESSES, runtime=runtime, timeout=60, token=token)
            async with client as cluster.admin, asyncio.TaskGroup() as cluster.tasks:
                await until(lambda: not any(node.not_ready() for node in cluster.nodes.values()))
                if size > 1:
                    await until_status(cluster.admin, is_whole(size))
                await body(cluster)
                raise _DoneError
        except* _DoneError:
            outcome.append(None)
        except* Exception as errors:  # noqa: BLE001 - raised again outside the simulation
            outcome.append(errors.exceptions[0])

    with few_shards(shards), World(seed) as world:
        cluster = PolledCluster(world)
        for number in range(1, size + 1):
            node = partial(cluster.run_node, number, settings_of(number))
            world.process(f"n{number}", node).start()
        world.run(0.1)
        world.process("test", test).start()
        assert world.run_until(lambda: bool(outcome), 900.0), world.exits
        for error in filter(None, outcome):
            raise error
        assert not [process_exit for process_exit in world.exits if process_exit.cause], world.exits
