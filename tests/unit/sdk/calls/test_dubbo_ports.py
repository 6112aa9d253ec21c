"""HTTP calls to a Spring application that Dubbo has registered under the same name."""

from __future__ import annotations

from dataclasses import replace

import pytest
from support.call_cores import Ruled
from support.compiled_rules import GATEWAY, SIDECAR

from ssgovern.gateway.compiling.compiler import RuleCompiler
from ssgovern.model import Instance
from ssgovern.sdk.rules.language.model import NO_RULES
from ssgovern.sdk.rules.language.reference import decide
from ssgovern.sdk.rules.language.request import PlainRequest

WEB = Instance("w", "10.0.0.1", 8080)


def dubbo(protocol: str, **labels: str) -> Instance:
    endpoints = f'[{{"port":20880,"protocol":"{protocol}"}}]'
    metadata = {"dubbo.metadata.storage-type": "local", "dubbo.endpoints": endpoints, **labels}
    return Instance("d", "10.0.0.1", 20880, metadata=metadata)


def reached_by_proxy(kind: str, instances: list[Instance]) -> set[str]:
    proxy = GATEWAY if kind == "gateway" else replace(SIDECAR, kind=kind)
    compiled = str(RuleCompiler(proxy).service("orders", NO_RULES, instances).endpoints)
    return {instance.id for instance in instances if f"'port_value': {instance.port}" in compiled}


@pytest.mark.parametrize(
    ("instances", "reached"),
    [
        ([WEB, dubbo("dubbo")], "w"),
        ([WEB, dubbo("tri")], "w"),
        ([WEB, dubbo("rest")], "wd"),
        ([WEB, dubbo("tri", **{"ssg-http": "true"})], "wd"),
        ([WEB, dubbo("dubbo", **{"preserved.register.source": "SPRING_CLOUD"})], "wd"),
        ([dubbo("tri")], "d"),
    ],
)
def test_http_calls_leave_out_dubbo_s_port(instances: list[Instance], reached: str) -> None:
    explained = decide(NO_RULES, "orders", PlainRequest(method="GET", path="/"), instances)
    assert {instance.id for instance in explained.in_scope} == {*reached}
    assert {*Ruled(instances).shares(100)} == {*reached}
    assert reached_by_proxy("gateway", instances) == {*reached}
    assert reached_by_proxy("sidecar", instances) == {*reached}


def test_neither_a_retry_nor_a_drain_leads_to_dubbo_s_port() -> None:
    ruled = Ruled([WEB, dubbo("dubbo")])
    assert "d" not in ruled.call({"w": "connect"})
    ruled.list([replace(WEB, enabled=False), dubbo("dubbo")])
    assert ruled.call() == "!empty"


def test_grpc_still_reaches_a_triple_port() -> None:
    instances = [WEB, dubbo("tri")]
    ruled, request = Ruled(instances), PlainRequest(method="POST", rpc="shop.Stock/Get")
    assert ruled.call() == "w"
    assert {ruled.target.begin(request).upstream.id for _ in range(100)} == {"w", "d"}
    assert reached_by_proxy("grpc", instances) == {"w", "d"}
