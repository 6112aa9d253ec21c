"""Python's gRPC with compiled rules, and no proxy."""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack
from dataclasses import replace
from itertools import count
from random import Random
from typing import Any

import grpc
import pytest
from support.callees import RpcCallee
from support.compiled_rules import (
    SIDECAR,
    draw_destination,
    draw_instances,
    draw_match,
    instance_of,
    rules_of,
)
from support.envoys import Served, serving_grpc
from support.waiting import wait_until

from ssgovern.gateway.compiling.compiler import RuleCompiler, grpc_listener
from ssgovern.gateway.envoy.bootstrap import grpc_bootstrap
from ssgovern.gateway.xds import server
from ssgovern.gateway.xds.resources import ResourceKind, keyed
from ssgovern.model import Instance
from ssgovern.sdk.hooks.rpc.statuses import code_of
from ssgovern.sdk.rules.language.model import NO_RULES, RuleSet
from ssgovern.sdk.rules.language.reference import decide
from ssgovern.sdk.rules.language.request import PlainRequest

PROGRAM = replace(SIDECAR, kind="grpc")
FIELDS = {
    "rpc": ["a.B/Get", "a.B/G*", "a.B/*", "a.*", "a.C/Put", "*", "Get"],
    "path": ["/a.B/Get", "/a.C/*", "/*", "/web/page/1"],
    "method": ["GET", "POST"],
    "lane": ["gray", "blue"],
    "caller": ["web", "cart"],
    "headers": ["a", "*", "a*", "*b", "5..12", "~a.?"],
    "query": ["a", "*"],
}
Call = Callable[..., str]
Dial = Callable[[RuleSet, Sequence[Instance]], Call]
_numbers = count()


@pytest.fixture(scope="module")
def served() -> Iterator[Served]:
    with serving_grpc() as started:
        yield started


@pytest.fixture
def callees() -> Iterator[list[RpcCallee]]:
    started = [RpcCallee(name, 200) for name in "abcd"]
    yield started
    for callee in started:
        callee.stop()


@pytest.fixture
def dial(served: Served) -> Iterator[Dial]:
    """Serve rules under a new name; return a function that calls it and gives the name or code."""
    bootstrap = json.dumps(grpc_bootstrap("web", served.directory.grpc_socket))
    # The variable is read once in a process, which other tests share.
    options = [("grpc.TEST_ONLY_DO_NOT_USE_IN_PROD.xds_bootstrap_config", bootstrap)]

    def dial(rules: RuleSet, instances: Sequence[Instance]) -> Call:
        channels.close()
        name = f"orders{next(_numbers)}"
        compiled = RuleCompiler(PROGRAM).service(name, rules, instances)
        assert not compiled.faults
        served.load(
            clusters=compiled.clusters.values(),
            endpoints=compiled.endpoints.values(),
            listeners=[grpc_listener(name)],
            routes=[{"name": name, "virtual_hosts": [compiled.host | {"domains": ["*"]}]}],
        )
        channel = channels.enter_context(grpc.insecure_channel(f"xds:///{name}", options))

        def call(method: str = "a.B/Get", **metadata: str) -> str:
            try:
                answer = channel.unary_unary(f"/{method}")(b"", 60, tuple(metadata.items()))
            except grpc.RpcError as error:
                return str(error.code().name)
            return str(answer.decode())

        return call

    with ExitStack() as channels:
        yield dial
    assert not served.server.rejections()


def shares(call: Call, names: str, calls: int = 200, **metadata: str) -> Counter[str]:
    """Count the answers, once gRPC has connected to the instances with these names."""
    seen: set[str] = set()
    wait_until(lambda: seen.update(call(**metadata) for _ in range(10)) or seen >= set(names))
    return Counter(call(**metadata) for _ in range(calls))


def test_random_calls_reach_the_instances_that_the_reference_names(
    dial: Dial, callees: list[RpcCallee]
) -> None:
    rng, checked = Random(0), Counter[str]()

    def route() -> dict[str, Any]:
        otherwise = rng.choice(("any", "any", "fail"))
        return {
            "match": draw_match(rng, FIELDS),
            "to": draw_destination(rng),
            "otherwise": otherwise,
        }

    for _ in range(12):
        off = {"headers": {"k": "7"}, "any": [draw_match(rng, FIELDS)]}
        rules = rules_of(
            lane=[{"name": "gray", "otherwise": rng.choice(("baseline", "fail"))}],
            switch=[{"name": "off", "on": True, "match": off, "answer": {"status": 403}}],
            route=[route() for _ in range(3)],
            call=[{"match": draw_match(rng, FIELDS), "timeout": "50s"}],
        )
        instances = draw_instances(rng, callees)
        call = dial(rules, instances)
        for _ in range(40):
            rpc = rng.choice(("a.B/Get", "a.B/Go", "a.B/Put", "a.C/Put", "b.D/Get"))
            headers = {n: rng.choice(("a", "ab", "7")) for n in ("k", "team") if rng.random() < 0.7}
            lane = rng.choice(("", "", "gray", "blue", "green", "grayish"))
            request = PlainRequest(
                method="POST", path=f"/{rpc}", rpc=rpc, caller="web", lane=lane, headers=headers
            )
            wanted = decide(rules, "orders", request, instances)
            names = {instance.id for instance in wanted.ways[0].instances} or {"UNAVAILABLE"}
            answer = call(rpc, **headers, baggage=f"a=1,ssg.lane={lane}")
            assert answer in ({"PERMISSION_DENIED"} if wanted.switch else names), (request, wanted)
            checked[answer] += 1
    assert checked.keys() == {*"abcd", "UNAVAILABLE", "PERMISSION_DENIED"}


def test_splits_weights_and_zones_decide_the_shares(dial: Dial, callees: list[RpcCallee]) -> None:
    a, b, c, _ = callees
    split = "[{split: [{to: {version: v1}, weight: 4}, {to: {version: v2}, weight: 1}]}]"
    call = dial(rules_of(route=split), [instance_of(a, version="v1"), instance_of(b, version="v2")])
    assert 130 < shares(call, "ab")["a"] < 190
    near = [instance_of(a, zone="east", weight=4), instance_of(b, zone="east", weight=1)]
    got = shares(dial(NO_RULES, [*near, replace(near[1], id="twice"), instance_of(c)]), "ab")
    assert 130 < got["a"] < 190
    assert not got["c"]


def test_a_hash_keeps_each_key_on_one_instance(dial: Dial, callees: list[RpcCallee]) -> None:
    rules = rules_of(call="[{balance: {by: hash, key: 'header:user'}}]")
    call = dial(rules, [instance_of(callee) for callee in callees])
    owners = [{call(user=str(user)) for _ in range(3)} for user in range(20)]
    assert {len(owner) for owner in owners} == {1}
    assert len(set.union(*owners)) > 1


def test_time_outs_faults_and_switches_give_the_sdk_s_codes(
    dial: Dial, callees: list[RpcCallee]
) -> None:
    statuses = [400, 401, 403, 404, 409, 418, 429, 499, 500, 501, 502, 503, 504]
    rules = rules_of(
        switch=[
            {"name": str(n), "on": True, "match": {"headers": {"n": n}}, "answer": {"status": n}}
            for n in (200, *statuses)
        ],
        route="""[{match: {rpc: a.B/Late}, fault: {delay: 50s}},
                  {match: {rpc: a.B/Bad}, fault: {answer: {status: 500}}}]""",
        call="[{match: {rpc: [a.B/Late, a.B/Hang]}, timeout: 100ms}]",
    )
    call = dial(rules, [instance_of(callees[0])])
    assert [call(n=str(n)) for n in statuses] == [code_of(n).name for n in statuses]
    assert [call(n="200"), call("a.B/Bad"), call()] == ["UNAVAILABLE", "INTERNAL", "a"]
    assert call("a.B/Late") == "DEADLINE_EXCEEDED"
    callees[0].mode = "hang"
    assert call("a.B/Hang") == "DEADLINE_EXCEEDED"


def test_a_timeout_under_a_second_spares_a_quick_call(dial: Dial, callees: list[RpcCallee]) -> None:
    """Regression: gRPC's C core cut every time-out short by 1 to 2 s, so every call failed."""
    call = dial(rules_of(call="[{timeout: 900ms}]"), [instance_of(callees[0])])
    wait_until(lambda: call() == "a")
    callees[0].mode = "hang"
    assert call() == "DEADLINE_EXCEEDED"


def test_only_named_methods_are_retried(dial: Dial, callees: list[RpcCallee]) -> None:
    bad = callees[0]
    bad.mode = 503
    calls = "[{match: {rpc: a.B/Get}, retry: {attempts: 3}}, {retry: {attempts: 3}}]"
    call = dial(rules_of(call=calls), [instance_of(bad)])
    assert {call("a.B/Get"), call("a.B/Put")} == {"UNAVAILABLE"}
    assert Counter(observation.path for observation in bad.seen) == {"/a.B/Get": 3, "/a.B/Put": 1}


def test_a_failing_instance_is_ejected_by_ratio(dial: Dial, callees: list[RpcCallee]) -> None:
    callees[0].mode = 500
    rules = rules_of(breaker="[{open-when: {of-at-least: 2, within: 1s}, open-for: 60s}]")
    call = dial(rules, [instance_of(callee) for callee in callees[:2]])
    wait_until(lambda: call() == "INTERNAL")
    wait_until(lambda: {call() for _ in range(30)} == {"b"})


def test_a_client_s_answer_alone_confirms_nothing(
    served: Served, dial: Dial, callees: list[RpcCallee], monkeypatch: pytest.MonkeyPatch
) -> None:
    """The first call after gRPC's answer could still reach an instance that had been drained."""
    call = dial(NO_RULES, [instance_of(callees[0])])
    assert call() == "a"
    [name] = [key.name for key in served.loaded if key.kind is ResourceKind.LISTENER]
    moved = RuleCompiler(PROGRAM).service(name, NO_RULES, [instance_of(callees[1])])
    monkeypatch.setattr(server, "GRPC_APPLYING_S", 3600.0)
    served.loop.call_soon_threadsafe(
        served.server.update, keyed(endpoints=moved.endpoints.values())
    )
    assert shares(call, "b") == {"b": 200}
    assert served.server.confirmed < served.server.generation
