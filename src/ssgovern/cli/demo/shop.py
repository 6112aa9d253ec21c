"""The shop demonstration: a canary, a breaker, a limit and a switch, on the services in `shop/`.

Each step measures the shop from outside, publishes a rule with the printed command, and measures
again. If the rule did not have its effect, the demonstration exits with code 1.
"""

from __future__ import annotations

import asyncio
import shlex
import shutil
import statistics
import sys
import time
from collections import Counter
from collections.abc import AsyncIterator, Iterator, Sequence
from contextlib import asynccontextmanager
from importlib.resources import files
from importlib.util import find_spec
from pathlib import Path

import click

from ssgovern.cli.demo.children import Child
from ssgovern.cli.demo.cluster import cluster_nodes, is_served, until
from ssgovern.cli.demo.shoppers import FAILED, LIMITED, Shoppers, Visit, users
from ssgovern.cli.demo.steps import (
    DEFAULT_PORT,
    HOST,
    START_TIMEOUT_S,
    Demonstration,
    command,
    print_result,
    program,
    spare_ports,
    step,
)
from ssgovern.cli.exits import EXIT_OK
from ssgovern.cli.output import print_table, toned
from ssgovern.client.registry import Registry
from ssgovern.model import DEFAULT_GROUP, DEFAULT_NAMESPACE
from ssgovern.runtime.tasks import cancelled

_SOURCE = Path(str(files("ssgovern") / "shop"))
_PROCESSES = (
    ("web", "", "the page; calls catalog, recommendations and orders"),
    ("catalog", "v1", "the products"),
    ("catalog", "v2", "its new version"),
    ("recommendations", "", "is slow; calls catalog"),
    ("orders", "", "calls catalog and payments"),
    ("payments", "", "fails every tenth call"),
)
_PAID, _DEFERRED = "paid", "to be paid later"
_RATE_PER_S, _BURST = 5, 10
"""These values must match `shop/rules/limit.yaml`."""
_RECOMMENDED = "Recommended for you"
_SWITCH = ("switch", "recommendations", "rush-hour")
_POLL_S = 0.1


class ShopDemonstration(Demonstration):
    """Demonstrates traffic rules and telemetry, on one node or a cluster."""

    def __init__(self, directory: Path, ports: Sequence[int]) -> None:
        self.console_port, *service_ports = spare_ports(ports, 1 + len(_PROCESSES))
        self._port = ports[0]
        self._has_collector = find_spec("duckdb") is not None
        address = ",".join(f"{HOST}:{port}" for port in ports)
        self._server = () if ports[0] == DEFAULT_PORT else ("-s", f"{HOST}:{ports[0]}")
        self._urls = [f"http://{HOST}:{port}" for port in service_ports]
        self._shoppers = Shoppers(self._urls[0])
        self._outage_url = f"{self._urls[-1]}/outage"
        self._traffic: asyncio.Task[None] | None = None
        services = [
            _service(directory, name, version, port, address)
            for (name, version, _), port in zip(_PROCESSES, service_ports, strict=True)
        ]
        super().__init__(directory, self._new_nodes(directory, ports), services, address)

    def _new_nodes(self, directory: Path, ports: Sequence[int]) -> list[Child]:
        if len(ports) == 1:
            arguments = ("server", "--data-dir", str(directory / "node"), "--port", str(ports[0]))
            nodes = [Child("the node", arguments, directory / "node.log")]
        else:
            nodes = cluster_nodes(directory, ports)
            if self._has_collector:
                nodes[0].arguments += ("--telemetry-start", "always")
        nodes[0].arguments += ("--http-port", str(self.console_port))
        if self._server and self._has_collector:
            # The node does not use its default port, so let the OS choose the OTLP ports too.
            nodes[0].arguments += ("--telemetry-http-port", "0", "--telemetry-grpc-port", "0")
        return nodes

    async def _run_steps(self) -> int:
        await self._open()
        await self._canary()
        await self._breaker()
        await self._limit()
        await self._switch()
        return EXIT_OK

    async def _stop(self) -> None:
        try:
            if self._traffic is not None:
                await cancelled(self._traffic)
            await self._shoppers.http.aclose()
        finally:
            await super()._stop()

    # --- steps -----------------------------------------------------------------------------

    async def _open(self) -> None:
        nodes = "a node" if len(self._nodes) == 1 else f"{len(self._nodes)} nodes"
        step(f"1. Start {nodes} and a shop of five services")
        shutil.copytree(_SOURCE / "rules", self._directory / "rules", copy_function=shutil.copyfile)
        for node in self._nodes:
            command(node.arguments)
            await node.start()
        await self._nodes[0].listening(HOST, self._port, START_TIMEOUT_S)
        async with self._connected() as registry:
            for service in self._services:
                await service.start()
            if len(self._nodes) > 1:
                await until(
                    registry, self._nodes, lambda it: is_served(it, self._nodes), "form a cluster"
                )
            await self._registered(registry)
        self._traffic = asyncio.create_task(self._shoppers.keep_coming(), name="shoppers")
        click.echo()
        print_table(
            ("SERVICE", "ADDRESS", "PROCESS", "ROLE"),
            [
                (f"{name} {version}".strip(), url.removeprefix("http://"), str(child.pid), role)
                for (name, version, role), url, child in zip(
                    _PROCESSES, self._urls, self._services, strict=True
                )
            ],
        )
        click.echo()
        print_result("Two lines put each service under governance:")
        click.echo("      http = ssgovern.httpx.client()")
        click.echo('      app = ssgovern.asgi.govern(app, service="web", port=8000)')
        print_result(f"Their code is in {_SOURCE}. Shoppers keep coming from now on.")
        for label, url in self._places():
            _link(label, url)

    async def _registered(self, registry: Registry) -> None:
        """Wait until every process of the shop is registered."""
        deadline_s = time.monotonic() + START_TIMEOUT_S
        for (name, _, _), url, child in zip(_PROCESSES, self._urls, self._services, strict=True):
            async with registry.subscribe(name) as view:
                while not any(url.endswith(f":{each.port}") for each in view.instances):
                    if not child.is_alive or time.monotonic() > deadline_s:
                        raise click.ClickException(
                            f"{child.name} did not start:\n{child.log_tail()}"
                        )
                    await asyncio.sleep(_POLL_S)

    async def _canary(self) -> None:
        async def on_v2() -> int:
            visits = await self._shoppers.crowd(
                "GET", "/products", users(200), "version", at_once=4
            )
            return _outcomes(visits)["v2"]

        step("2. A canary: give the new catalog to 10 % of the users")
        _measured("Without a rule", f"{await on_v2()} of 200 users get v2.")
        await self._apply("canary.yaml")
        count = await on_v2()
        _verified(
            f"{count} of 200 users get v2.",
            holds=10 <= count <= 30,
        )
        self._link_rules("catalog", "route")

    async def _breaker(self) -> None:
        async def order(count: int) -> Counter[str]:
            return _outcomes(
                await self._shoppers.crowd("POST", "/checkout/1", users(count), "state", at_once=1)
            )

        step("3. A breaker: the bank behind payments goes down")
        async with self._outage():
            _measured("Without a rule", f"{(await order(40))[FAILED]} of 40 orders fail.")
            await self._apply("breaker.yaml")
            seen = await order(40)
            _verified(
                f"{seen[FAILED]} of 40 orders fail. The open breaker keeps {seen[_DEFERRED]} away"
                " from payments, to be paid later.",
                holds=seen[_DEFERRED] > 0,
            )
        began_s = time.monotonic()
        while not (await order(1))[_PAID]:
            if time.monotonic() - began_s > START_TIMEOUT_S:
                raise click.ClickException("the bank is back, but the breaker stays open")
            await asyncio.sleep(_POLL_S)
        seconds = time.monotonic() - began_s
        _measured(
            "The bank is back", f"the breaker closes, and orders are paid {seconds:.1f} s later."
        )
        self._link_rules("payments", "breaker")

    @asynccontextmanager
    async def _outage(self) -> AsyncIterator[None]:
        (await self._shoppers.http.put(self._outage_url)).raise_for_status()
        yield
        (await self._shoppers.http.delete(self._outage_url)).raise_for_status()

    async def _limit(self) -> None:
        async def served(names: Sequence[str]) -> tuple[int, float]:
            began_s = time.monotonic()
            seen = _outcomes(await self._shoppers.crowd("GET", "/products", names, at_once=4))
            return len(names) - seen[LIMITED] - seen[FAILED], time.monotonic() - began_s

        step("4. A limit: a bot reads the prices as fast as it can")
        count, seconds = await served(["bot"] * 100)
        _measured("Without a rule", f"{count} of its 100 requests are served in {seconds:.1f} s.")
        await self._apply("limit.yaml")
        count, seconds = await served(["bot"] * 100)
        others, _ = await served(users(20))
        _verified(
            f"{count} of its 100 requests are served in {seconds:.1f} s; the rest get 429."
            f" Of 20 other users, {others} are served.",
            holds=_BURST <= count <= _BURST + _RATE_PER_S * seconds + 1 and others == 20,
        )
        self._link_rules("web", "limit")

    async def _switch(self) -> None:
        async def rush() -> tuple[list[Visit], str]:
            visits = await self._shoppers.crowd("GET", "/", users(30), at_once=30)
            times_s = [visit.seconds for visit in visits]
            return visits, (
                f"a page takes {statistics.median(times_s):.2f} s (median),"
                f" and the slowest {max(times_s):.2f} s"
            )

        step("5. A switch: 30 users come at once, and queue for recommendations")
        _measured("Without a rule", f"{(await rush())[1]}.")
        await self._apply("switch.yaml")
        await self._type(*_SWITCH, "on", "--wait")
        visits, times = await rush()
        _verified(
            f"{times}, without recommendations.",
            holds=not any(v.outcome == FAILED or _RECOMMENDED in v.outcome for v in visits),
        )
        print_result("The rush is over:")
        await self._type(*_SWITCH, "off", "--wait")
        self._link_rules("recommendations", "switch")

    # --- commands and links ----------------------------------------------------------------

    async def _apply(self, name: str) -> None:
        """Print a file of rules, publish it, and wait until every client obeys it."""
        path = self._directory / "rules" / name
        for line in path.read_text("utf-8").splitlines():
            click.echo(f"      {toned(line, 'dim', sys.stdout)}")
        await self._type("rules", "apply", str(path), "--wait")

    async def _type(self, *arguments: str) -> None:
        """Run a command as the user would, and print its output."""
        log = self._directory / "command.log"
        log.unlink(missing_ok=True)
        child = Child("the command", (*arguments, *self._server), log)
        command(child.arguments)
        await child.start()
        try:
            code = await child.gone()
        finally:
            await child.stop()
        click.echo(child.log_tail())
        if code != EXIT_OK:
            raise click.ClickException(f"the command ended with exit code {code}")

    def _console(self, path: str) -> str:
        return f"http://{HOST}:{self.console_port}{path}"

    def _link_rules(self, service: str, kind: str) -> None:
        path = f"/rules/{DEFAULT_NAMESPACE}/{DEFAULT_GROUP}/{service}?kind={kind}"
        _link("In the console", self._console(path))

    def _places(self) -> Iterator[tuple[str, str]]:
        yield "The shop", f"{self._urls[0]}/"
        if self._has_collector:
            yield "Live topology", self._console("/telemetry")
        else:
            yield "The console", self._console("/")

    def _invite(self) -> None:
        step("The shop stays open. Which service is slow, and which one fails?")
        for label, url in self._places():
            _link(label, url)
        if not self._has_collector:
            print_result("For topology, traces and logs: pip install 'ss-govern[telemetry]'")
        click.echo()
        print_result("And try, in another terminal:")

    def _suggestions(self) -> Iterator[str]:
        def typed(*arguments: str) -> str:
            return f"{program()} {shlex.join((*arguments, *self._server))}"

        if self._has_collector:
            yield typed("telemetry", "topology")
        yield typed("rules", "explain", "--to", "catalog", "--header", "x-user=ann")
        yield typed(*_SWITCH, "on")
        yield f"curl -X PUT {self._outage_url}   # the bank goes down; DELETE brings it back"
        yield f"kill -9 {self._services[2].pid}   # catalog v2: its users go to v1"
        if len(self._nodes) > 1:
            yield f"kill -9 {self._nodes[-1].pid}   # {self._nodes[-1].name}: the shop goes on"
        yield f"{program()} demo registry --nodes 3 -d ss-govern-failover   # kill -9 and failover"


def _service(directory: Path, name: str, version: str, port: int, address: str) -> Child:
    title = f"{name}-{version}" if version else name
    environ = {"SS_GOVERN_SERVER": address, "UVICORN_PORT": str(port), "VERSION": version}
    arguments = (f"ssgovern.shop.{name}:app", "--host", HOST, "--workers", "1", "--no-access-log")
    return Child(title, arguments, directory / f"{title}.log", module="uvicorn", environ=environ)


def _outcomes(visits: Sequence[Visit]) -> Counter[str]:
    return Counter(visit.outcome for visit in visits)


def _measured(label: str, text: str) -> None:
    print_result(f"{label}: {text}")


def _verified(text: str, *, holds: bool) -> None:
    if not holds:
        raise click.ClickException(f"the rule did not have its effect: {text}")
    _measured(toned("With the rule", "good", sys.stdout), text)


def _link(label: str, url: str) -> None:
    print_result(f"{label + ':':<15} {toned(url, 'strong', sys.stdout)}")
