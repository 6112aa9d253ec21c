"""One shared limit for real Envoy and a Python caller."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import ExitStack
from typing import Any

import grpc
import pytest
from support.callees import HttpCallee, publish_rules
from support.compiled_rules import Proxied, instance_of
from support.envoys import running_envoy
from support.processes import NodeProcess

import ssgovern
from ssgovern.capabilities.rules.checking.documents import check_text
from ssgovern.gateway.rate_limit_service import SharedLimitService
from ssgovern.model import ServiceKey
from ssgovern.sdk.calls.limiters import shared_limits
from ssgovern.sdk.rules import limits
from ssgovern.sdk.rules.language.model import RuleSet


class Mounted(grpc.GenericRpcHandler):
    """A place for a service that can be made only on the server's loop."""

    handler: grpc.GenericRpcHandler | None = None

    def service(self, details: Any) -> Any:
        return self.handler and self.handler.service(details)


@pytest.fixture
def callee() -> Iterator[HttpCallee]:
    started = HttpCallee("a", 200)
    yield started
    started.stop()


def test_envoy_and_the_sdk_count_together(
    rules_node: NodeProcess,
    registry: ssgovern.blocking.Registry,
    callee: HttpCallee,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Each key has one counter for both; without the agent, `alone` decides."""
    for name in ("_ASK_S", "_SILENT_S", "_REQUEST_S"):
        monkeypatch.setattr(shared_limits, name, 30.0)
    monkeypatch.setattr("ssgovern.gateway.compiling.limits.AGENT_PATIENCE_S", 30.0)
    text = """{kind: limit, service: orders, rules: [
        {at: caller, shared: true, rate: 4/h, match: {path: /all}},
        {at: caller, shared: true, rate: 2/h, match: {path: /each}, by: ["header:user", "query:q"]},
        {at: caller, shared: true, rate: 9/h, match: {path: /closed}, alone: closed},
        {at: caller, shared: true, rate: 1/h, match: {path: /open}}]}"""
    publish_rules(registry, text)
    registry.register("orders", host="127.0.0.1", port=callee.port)
    mounted = Mounted()

    with running_envoy([mounted]) as envoy, ExitStack() as stack:
        proxy = Proxied(envoy)
        compiled = proxy.load(RuleSet.of([check_text(text).document], 0), [instance_of(callee)])
        assert proxy.statuses(1, "/closed") + proxy.statuses(2, "/open") == [429, 200, 429]

        async def mount() -> None:
            agent = await ssgovern.connect(rules_node.address, timeout=60.0).__aenter__()
            stack.callback(lambda: envoy.run(agent.close()))
            await agent.wait_connected()
            service = SharedLimitService(agent)
            stack.callback(lambda: envoy.run(service.close()))
            service.update(ServiceKey("default", "default", "orders"), compiled.shared)
            mounted.handler = service.handler()

        envoy.run(mount())
        client = stack.enter_context(ssgovern.httpx.blocking_client(registry))

        def in_turn(turns: int, path: str, user: str = "") -> list[int]:
            headers = {"user": user.encode()}
            return [
                status
                for _ in range(turns)
                for status in (
                    client.get(f"http://orders{path}", headers=headers).status_code,
                    proxy.call(path, headers).status,
                )
            ]

        assert in_turn(3, "/all") == [200] * 4 + [429] * 2
        for user in ("ann", "张,三%41", "x" * (limits.LIMIT_KEY_CHARS_MAX + 1)):
            assert in_turn(2, "/each?q=a+b", user) == [200, 200, 429, 429]
        assert in_turn(2, "/each", "ann") == [200, 200, 429, 429]
