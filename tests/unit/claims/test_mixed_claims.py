"""The table of claims while Nacos's clients and ours run side by side.

The rows are a share of traffic, "kept out", and a release to some programs. The columns are in
`mixed_service.py` and `obeying.py`.
"""

from __future__ import annotations

import asyncio
import os
import signal
from collections import Counter
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack
from itertools import product
from pathlib import Path
from typing import Any

import httpx
import pytest
from claim_site import Site, eventually, with_site
from mixed_service import Layout, MixedService
from obeying import NacosListener, NacosSubscriber, Run, Sdk, StarterImport
from support.forked import run_forked
from support.nacos_clients import connected, nacos_port
from support.ports import free_port
from support.processes import NodeProcess
from support.waiting import wait_until

import ssgovern
from ssgovern.capabilities.rules.enforcement.survey import RuleSurvey
from ssgovern.capabilities.rules.store import RuleStore

_GROUPS = "DEFAULT_GROUP", "DUBBO_GROUP"
_OLD = ("nacos",), ("starter",), ("nacos", "starter")
_CELLS = [
    *product((Layout(group, "own") for group in _GROUPS), _OLD, ("nacos", "starter")),
    *product(
        (Layout(group, hosts) for group in _GROUPS for hosts in ("shared", "two")),
        _OLD,
        ["starter"],
    ),
]
"""A layout, the kinds of the old version's processes, and the kind of the new one's."""
_SPLIT = "{split: [{to: {version: v1}, weight: 9}, {to: {version: v2}, weight: 1}]}"


async def until_share(caller: Callable[[], Awaitable[Counter[str]]], wanted: float) -> None:
    """Wait until v2 gets a share of a caller's calls."""
    seen: list[object] = [caller, wanted, None]

    async def fits() -> bool:
        seen[-1] = shares = await caller()
        return abs(shares["v2"] - wanted) <= (0.03 if 0 < wanted < 1 else 1e-6)

    await eventually(fits, seen)


def service_at(site: Site, name: str, layout: Layout) -> MixedService:
    return MixedService(name, layout, site.admin, site.client("nacos", site.token))


async def route(site: Site, service: MixedService, rule: str) -> dict[str, tuple[str, ...]]:
    """Publish a route, and return the processes that its status names about Dubbo's providers."""
    text = f"{{kind: route, service: {service.name}, rules: [{rule}]}}"
    await site.http("POST /rules/default", content=text)
    [status] = await RuleSurvey(RuleStore(site.admin), 0).of_service(service.name)
    return {
        shortfall.cause: shortfall.processes
        for shortfall in status.shortfalls
        if "DUBBO_LABELS" in str(shortfall)
    }


# --- a share of traffic -------------------------------------------------------------------


@pytest.mark.parametrize("group", _GROUPS)
def test_a_route_gives_each_version_its_share(group: str) -> None:
    """Regression: a side without Dubbo's label selected nobody, so the other got all calls."""

    async def body(site: Site) -> None:
        cells = [cell for cell in _CELLS if cell[0].dubbo_group == group]
        services = [service_at(site, f"stock{n}", cell[0]) for n, cell in enumerate(cells)]
        for service, (_, old, new) in zip(services, cells, strict=True):
            for kind, version in (*product(old, ["v1"]), (new, "v2")):
                await service.start(kind, version)
        for rule, share in ((_SPLIT, 0.1), ("{to: {version: '!v2'}}", 0)):
            for service in services:
                assert not await route(site, service, rule), service
                await until_share(service.by_dubbo, share)
                await until_share(service.by_rules, share)

    with_site(body)


def test_dubbo_follows_other_labels_and_later_processes() -> None:
    """A lane and any label of the HTTP port count, and the node is no caller for its own reads."""

    async def body(site: Site) -> None:
        service = service_at(site, "stock", Layout("DUBBO_GROUP", "own"))
        await service.start("nacos", "v1")
        await route(site, service, "{to: {pool: gold}}")
        await until_share(service.by_dubbo, 0)
        await service.start("starter", "v2", pool="gold")
        await until_share(service.by_dubbo, 1)
        gray = await service.start("nacos", "v3", lane="gray")
        await site.http("POST /rules/default", content="{kind: lane, name: gray}")

        async def has_member() -> bool:
            rule = await service.rule("stock.tag-router")
            return bool(rule) and rule["tags"] == [{"name": "gray", "addresses": [gray]}]

        await eventually(has_member, gray)
        assert not (await site.admin.subscribers("stock")).unconfirmed_ports

    with_site(body)


@pytest.mark.parametrize("kind", ["nacos", "starter"])
def test_a_lane_never_takes_an_ordinary_provider_from_its_host(kind: str) -> None:
    """Ordinary calls would fail. The starter labels its lane, so nothing is in doubt there."""

    async def body(site: Site) -> None:
        service = service_at(site, "stock", Layout("DUBBO_GROUP", "shared"))
        await service.start(kind, "v1")
        await service.start(kind, "v1", lane="gray")
        await site.http("POST /rules/default", content="{kind: lane, name: gray}")
        await eventually(lambda: service.rule("stock.tag-router"), service)
        assert [*(await service.rule("stock.tag-router"))["tags"][0]] == ["name", "match"]
        [status] = await RuleSurvey(RuleStore(site.admin), 0).of_service("stock")
        assert any(shortfall.cause == "dubbo-doubtful" for shortfall in status.shortfalls) == (
            kind == "nacos"
        )

    with_site(body)


def test_a_namesake_changes_no_providers_labels() -> None:
    """Another team's service has the same name, and runs on the same host."""

    async def body(site: Site) -> None:
        service = service_at(site, "stock", Layout("DUBBO_GROUP", "own"))
        await site.admin.register("stock", group="other", host="127.0.1.1", port=1, version="v2")
        await service.start("nacos", "v1")
        await service.start("starter", "v2")
        await route(site, service, _SPLIT)
        await until_share(service.by_dubbo, 0.1)

    with_site(body)


def test_a_status_names_each_provider_that_a_route_cannot_select() -> None:
    """Two versions without labels share a host, or a provider has no HTTP port."""

    async def body(site: Site) -> None:
        service = service_at(site, "stock", Layout("DUBBO_GROUP", "shared"))
        ports = [f"stock at {await service.start('nacos', version)}" for version in ("v1", "v2")]
        assert await route(site, service, _SPLIT) == {"dubbo-doubtful": tuple(ports)}
        # No side is empty, so neither gets the other's calls as well.
        await until_share(service.by_dubbo, 0.5)

        alone = service_at(site, "alone", Layout("DEFAULT_GROUP", "own"))
        await alone.start("starter", "v1")
        await site.admin.register("alone", host="127.0.1.1", port=1, version="v2")
        await site.admin.register("alone", host="127.0.1.9", port=2, metadata={"dubbo.x": "1"})
        found = await route(site, alone, _SPLIT)
        assert found == {"dubbo-unlabelled": ("alone at 127.0.1.9:2",), "dubbo-unselected": ()}

    with_site(body)


# --- a rollout's steps, and "kept out" ----------------------------------------------------


class Rollouts:
    """A node with a collector, which a rollout needs."""

    def __init__(self, folder: Path) -> None:
        self.nacos = nacos_port()
        options = f"--nacos-port {self.nacos} --telemetry-start always --telemetry-free-bytes 0"
        options += f" --telemetry-http-port {free_port()} --telemetry-grpc-port {free_port()}"
        self.node = NodeProcess(folder, *options.split())
        self._env = {**os.environ, "SS_GOVERN_SERVER": self.node.address, "SS_GOVERN_TIMEOUT": "60"}

    def play(self, body: Callable[[Callable[..., MixedService]], Awaitable[None]]) -> None:
        async def connected() -> None:
            url = f"http://127.0.0.1:{self.nacos}"
            async with (
                ssgovern.connect(self.node.address, timeout=60, cache_dir=None) as registry,
                httpx.AsyncClient(base_url=url, trust_env=False, timeout=60) as http,
            ):
                await body(lambda name, layout: MixedService(name, layout, registry, http))

        self.node.start()
        try:
            asking = "telemetry", "services"
            wait_until(lambda: not run_forked(*asking, env=self._env).returncode, self.node.said)
            asyncio.run(connected())
        finally:
            self.node.kill(signal.SIGTERM)

    async def run(self, words: str) -> str:
        done = await asyncio.to_thread(run_forked, "rollout", *words.split(), env=self._env)
        return done.stdout + done.stderr

    async def until(self, service: MixedService, words: str) -> str:
        said = [""]

        async def says() -> bool:
            said[0] = await self.run(f"status {service.name}")
            return words in said[0]

        await eventually(says, said)
        return said[0]


@pytest.mark.stage("e2e")
@pytest.mark.timeout(600)
def test_a_rollout_shifts_and_keeps_out_both_kinds_of_call(tmp_path: Path) -> None:
    """The callers that cannot follow a step are named, and no caller calls a kept-out version."""
    rollouts = Rollouts(tmp_path)

    async def body(service_of: Callable[..., MixedService]) -> None:
        services = [service_of(f"stock{n}x", cell[0]) for n, cell in enumerate(_CELLS)]
        for service, (_, old, new) in zip(services, _CELLS, strict=True):
            for kind in old:
                await service.start(kind, "v1")
            for caller in (service.by_feign_with_nacos, service.by_dubbo):
                await until_share(caller, 0)
            said = await rollouts.run(f"start {service.name} --to v2 --steps 10% --grace 1s")
            assert "Dubbo consumers (port nacos) follow the steps" in said, (service, said)
            assert "Feign with Nacos's client" in said, (service, said)
            await service.start(new, "v2")
        for service in services:
            for caller in (service.by_rules, service.by_dubbo):
                await until_share(caller, 0.1)
            await rollouts.run(f"abort {service.name}")
        for service, (_, _, new) in zip(services, _CELLS, strict=True):
            assert "DUBBO_LABELS" not in await rollouts.until(service, "v2 will get no calls")
            await service.start(new, "v2")
        for service in services:
            for caller in (service.by_rules, service.by_dubbo, service.by_feign_with_nacos):
                await until_share(caller, 0)

    rollouts.play(body)


@pytest.mark.stage("e2e")
def test_a_rollout_does_not_go_on_with_ports_that_it_cannot_tell_apart(tmp_path: Path) -> None:
    """It refuses to start, or waits, and does not promise to keep such a port out."""
    rollouts = Rollouts(tmp_path)

    async def body(service_of: Callable[..., MixedService]) -> None:
        early, late = (
            service_of(name, Layout("DUBBO_GROUP", "shared")) for name in ("early", "late")
        )
        ports = ", ".join([await early.start("nacos", version) for version in ("v1", "v2")])
        said = await rollouts.run("start early --to v2")
        assert (ports in said, "DUBBO_LABELS" in said) == (True, True), said
        assert "has had no rollout" in await rollouts.run("status early")

        await late.start("nacos", "v1")
        await rollouts.run("start late --to v2 --grace 1s")
        await late.start("nacos", "v2")
        said = await rollouts.until(late, f"these Dubbo ports are known: {ports}")
        assert "DUBBO_LABELS" in said
        await until_share(late.by_rules, 0)
        await rollouts.run("abort late")
        said = await rollouts.until(late, "v2 will get no calls")
        assert f"nor kept out: {ports}" in said

    rollouts.play(body)


# --- a release to some programs -----------------------------------------------------------


@pytest.mark.stage("e2e")
def test_a_trial_reaches_the_programs_that_followers_names() -> None:
    """Regression: a trial for a Nacos application reached nobody, and all followers had it."""

    async def body(site: Site) -> None:
        async def publish(number: int, *names: str) -> Any:
            file = site.file("orders.yaml", f"n: {number}")
            to = "".join(f" --to '{target}'" for target in names)
            return await site.command(f"config publish {file} --wait 60{to}")

        await publish(7)
        # The node names a Nacos client after the service on its host whose item it listens to.
        await site.admin.register("orders", host="127.0.0.1", port=1)
        async with AsyncExitStack() as stack:
            kinds = NacosListener, StarterImport, Sdk, Run
            programs = [await stack.enter_async_context(kind(site, "orders", {})) for kind in kinds]
            listed = (await site.command("config followers orders.yaml")).text
            names = ["orders (Nacos)", "web", "runner (run)", "runner"]
            assert all(target in listed for target in names), listed
            for number, (name, chosen) in enumerate(zip(names, (0, 1, 3, 3), strict=True), 1):
                claim = await publish(number, name)
                assert (claim.is_confirmed, "1 program has it" in claim.text) == (True, True), claim
                values = [await program.value() for program in programs]
                assert values == [number if n == chosen else 7 for n in range(len(kinds))], name
            claim = await publish(9, "orders", "web")
            assert [await program.value() for program in programs[:2]] == [9, 9], claim
            claim = await publish(10, "nobody")
            assert (claim.is_confirmed, "No running program" in claim.text) == (False, True), claim

            with programs[1].refusing_items():
                file = site.file("orders.yaml", "n: 11")
                claim = await site.command(f"config publish {file} --wait 1")
            assert "1 of 4 rejected it" in claim.text, claim

            rule = "{kind: switch, service: orders, rules: [{name: closed, on: %s}]}"
            await site.command(f"rules apply {site.file('r.yaml', rule % 'false')} --wait 60")
            trial = site.file("r.yaml", rule % "true")
            claim = await site.command(f"rules apply {trial} --to nobody --wait 60")
            assert (claim.is_confirmed, "No running program" in claim.text) == (False, True), claim

    with_site(body)


def test_a_trial_reaches_a_client_that_is_named_only_by_its_address() -> None:
    """`followers` shows the only application at that address, with a question mark."""

    async def body(site: Site) -> None:
        await site.command(f"config publish {site.file('common.yaml', 'n: 1')}")
        async with (
            connected(site.ports["nacos"], token=site.token) as naming,
            NacosListener(site, "common", {}) as listener,
        ):
            await naming.register("gateway", 80)
            assert "gateway (Nacos)?" in (await site.command("config followers common.yaml")).text
            file = site.file("common.yaml", "n: 2")
            claim = await site.command(f"config publish {file} --to gateway --wait 60")
            assert (claim.is_confirmed, await listener.value()) == (True, 2), claim

    with_site(body)


def test_a_drain_counts_no_node_among_the_subscribers_that_know() -> None:
    """Regression: it counted the node in place of the Nacos clients, which confirm nothing."""

    async def body(site: Site) -> None:
        await site.command(f"config publish {site.file('orders.yaml', 'n: 1')}")
        await site.admin.register("orders", host="127.0.0.1", port=1)
        async with Sdk(site, "orders", {}), NacosSubscriber(site, "orders", {}):
            claim = await site.command("drain orders 127.0.0.1:1 --wait 60")
        assert "1 subscriber knows" in claim.text, claim

    with_site(body)
