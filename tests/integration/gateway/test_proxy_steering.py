"""The agent's steering in this process, with a real node, real Envoy and a layout of the test's."""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Iterator
from contextlib import AsyncExitStack

import pytest
from support.envoys import Served, plain_listener, running_envoy
from support.ports import free_port
from support.proxies import Site, running_site
from support.waiting import wait_until

import ssgovern
import ssgovern.blocking
from ssgovern.gateway.agent.hosts import HostNames
from ssgovern.gateway.agent.proxy_driver import Composition, ProxyDriver
from ssgovern.gateway.agent.source import AgentContext
from ssgovern.gateway.compiling.compiler import RuleCompiler
from ssgovern.gateway.compiling.model import ProxyIdentity
from ssgovern.gateway.rate_limit_service import SharedLimitService
from ssgovern.gateway.xds.resources import keyed
from ssgovern.model import ServiceKey
from ssgovern.runtime.tasks import cancelled
from ssgovern.sdk.rules.enforcers.reports import reported_by
from ssgovern.sdk.rules.language.model import RuleSet

SERVICES = [f"s{number}" for number in range(20)]


class Layout:
    """A table that Envoy rejects while `s0` has a switch."""

    is_prepared = True

    def __init__(self) -> None:
        self.compositions = 0
        self._listener = plain_listener(free_port(), "table")

    def prepare(self, rules: RuleSet, in_force: RuleSet) -> Collection[str]:
        return SERVICES

    def compose(self, steering: ProxyDriver) -> Composition:
        self.compositions += 1
        state = steering.state_of("s0")
        answer = {"status": 99 if state and state.rules.switches else 200}
        routes = [{"match": {"prefix": "/"}, "direct_response": answer}]
        table = {
            "name": "table",
            "virtual_hosts": [{"name": "a", "domains": ["*"], "routes": routes}],
        }
        return Composition(keyed(listeners=[self._listener], routes=[table]))


Steered = tuple[Site, Served, ProxyDriver, Layout]


@pytest.fixture(scope="module")
def steered() -> Iterator[Steered]:
    async def start() -> ProxyDriver:
        registry = await stack.enter_async_context(ssgovern.connect(site.node.address))
        for name in SERVICES:
            await registry.register(name, host="127.0.0.1", port=1)
        key, features = ServiceKey("default", "default", "gateway"), reported_by("gateway")
        context = AgentContext(registry, key, {}, features, HostNames(print), print)
        compiler = RuleCompiler(ProxyIdentity(kind="gateway", service="gateway"))
        steering = ProxyDriver(
            context, compiler, envoy.server, layout, SharedLimitService(registry)
        )
        stack.push_async_callback(cancelled, asyncio.create_task(steering.run()))
        await steering.wait_for(lambda: len(steering.callees) == len(SERVICES))
        await steering.wait_applied()
        return steering

    stack, layout = AsyncExitStack(), Layout()
    with running_site() as site, running_envoy() as envoy:
        try:
            yield site, envoy, envoy.run(start()), layout
        finally:
            envoy.run(stack.aclose())


def test_a_new_instance_touches_only_its_service(steered: Steered) -> None:
    """No other service is compiled or sent, and no route table is composed."""
    site, envoy, steering, layout = steered
    updates = r"/stats?filter=update_(success|attempt)$"
    compiled, compositions = dict(steering.callees), layout.compositions
    before = set(envoy.admin(updates).splitlines())
    with ssgovern.blocking.connect(site.node.address) as registry:
        registry.register("s7", host="127.0.0.1", port=2)
        wait_until(lambda: "127.0.0.1:2::" in envoy.admin("/clusters"))
        assert [name for name in SERVICES if steering.callees[name] is not compiled[name]] == ["s7"]
        assert layout.compositions == compositions
        changed = set(envoy.admin(updates).splitlines()) - before
    assert changed
    assert all("s7" in name for name in changed), changed


def test_a_host_becomes_a_service_with_its_first_instance(steered: Steered) -> None:
    """Until then the answer is that it is none, and nothing is compiled for it."""
    site, envoy, steering, _ = steered

    async def follow() -> None:
        steering.follow("api.example", "host")
        await steering.wait_for(lambda: steering.is_answered("api.example"))

    envoy.run(follow())
    assert "api.example" not in steering.callees
    with ssgovern.blocking.connect(site.node.address) as registry:
        registry.register("api.example", host="127.0.0.1", port=3)
        wait_until(lambda: "127.0.0.1:3::" in envoy.admin("/clusters"))
        state = steering.state_of("api.example")
        assert state is not None
        assert [instance.port for instance in state.instances] == [3]


def test_a_rejection_is_the_followers_fault_until_the_rule_is_mended(steered: Steered) -> None:
    """`rules apply --wait` fails with Envoy's reason, and other services are not blamed."""
    site = steered[0]
    said = site.apply("{kind: switch, service: s0, rules: [{name: off, on: true}]}", code=1)
    assert "the proxy rejected table" in said
    assert "the proxy rejected" in site.run("rules followers s0")
    assert "rejected" not in site.apply("{kind: call, service: s1, rules: [{timeout: 1s}]}")
    site.apply("{kind: switch, service: s0, rules: [{name: off, on: false}]}")
    assert "rejected" not in site.run("rules followers s0")
