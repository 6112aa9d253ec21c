"""Real Envoy with compiled limits."""

from __future__ import annotations

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import replace
from http.client import HTTPConnection

import pytest
from support.callees import HttpCallee
from support.compiled_rules import GATEWAY, SIDECAR, Proxied, instance_of, rules_of
from support.envoys import running_envoy
from support.waiting import wait_until

from ssgovern.sdk.rules.language.model import NO_RULES


@pytest.fixture(scope="module")
def running() -> Iterator[Proxied]:
    with running_envoy() as envoy:
        yield Proxied(envoy)


@pytest.fixture
def proxy(running: Proxied) -> Proxied:
    running.become(GATEWAY)
    running.load(NO_RULES, [])
    return running


@pytest.fixture
def callee() -> Iterator[HttpCallee]:
    started = HttpCallee("a", 200)
    yield started
    started.stop()


def test_each_proxy_applies_the_limits_of_its_side(proxy: Proxied, callee: HttpCallee) -> None:
    sides = ("gateway", "caller", "callee")
    rules = rules_of(limit=[{"match": {"path": f"/{at}"}, "at": at, "rate": "1/h"} for at in sides])

    def limited() -> list[str]:
        return [at for at in sides if 429 in proxy.statuses(2, f"/{at}")]

    proxy.load(rules, [instance_of(callee)])
    assert limited() == ["gateway", "caller"]
    proxy.become(SIDECAR)
    proxy.load(rules, [instance_of(callee)])
    assert limited() == ["caller"]
    proxy.load(NO_RULES, [instance_of(callee)], own=rules)
    assert limited() == ["callee"]


def test_counters_and_connections_survive_other_changes(proxy: Proxied, callee: HttpCallee) -> None:
    kept = {"name": "kept", "at": "caller", "rate": "1/h", "burst": 2}
    proxy.load(rules_of(limit=[kept]), [instance_of(callee)])
    with closing(HTTPConnection("127.0.0.1", proxy.port, timeout=60)) as connection:

        def status() -> int:
            connection.request("GET", "/")
            response = connection.getresponse()
            response.read()
            assert not response.will_close
            return response.status

        assert status() == 200
        other = {"name": "other", "at": "caller", "rate": "100/s"}
        rules = rules_of(limit=[other, kept], route="[{match: {path: /x}, to: {version: v2}}]")
        proxy.load(rules, [instance_of(callee, version="v1")])
        assert [status(), status()] == [200, 429]
        assert proxy.call().headers["retry-after"] == "3600"


def test_the_pool_of_filters_grows(proxy: Proxied, callee: HttpCallee) -> None:
    limits = [{"at": "caller", "match": {"headers": {"n": n}}, "rate": "1/h"} for n in range(9)]
    proxy.load(rules_of(limit=limits), [instance_of(callee)])
    for n in range(9):
        assert proxy.statuses(2, headers={"n": str(n)}) == [200, 429]


@pytest.mark.parametrize("by", [["header:x-user"], ["query:user", "ip"], ["cookie:user"]])
def test_each_key_has_a_counter_and_a_flood_spares_the_limit_of_all(
    proxy: Proxied, callee: HttpCallee, by: list[str]
) -> None:
    limits = [{"at": "gateway", "rate": "6/h"}, {"at": "gateway", "by": by, "rate": "2/h"}]
    proxy.load(rules_of(limit=limits), [instance_of(callee)])

    def statuses(count: int, user: str) -> list[int]:
        return proxy.statuses(count, f"/?user={user}", {"x-user": user, "cookie": f"user={user}"})

    assert statuses(9, "ann") == [200] * 2 + [429] * 7
    assert proxy.statuses(3) == statuses(3, "bob") == [200, 200, 429]
    assert statuses(1, "eve") == [429]


def test_a_limit_counts_a_call_once_and_sees_its_lane_but_no_switched_call(
    proxy: Proxied, callee: HttpCallee
) -> None:
    rules = rules_of(
        lane="[{name: gray, enter: [{at: gateway, match: {headers: {gray: '*'}}}]}]",
        switch="[{name: off-now, 'on': true, match: {path: /off}}]",
        limit="""[{at: caller, rate: 2/h, match: {lane: gray, not: {method: POST},
                   any: [{path: /*}, {headers: {gray: "~y.*"}}]}}]""",
    )
    proxy.load(rules, [instance_of(callee)])
    gray = {"gray": "yes"}
    assert proxy.statuses(3, "/off", gray) == [503] * 3
    assert proxy.statuses(3, "/", gray) == [200, 200, 429]
    assert proxy.statuses(1) == proxy.statuses(1, "/", gray, "POST") == [200]


def test_the_callee_s_limits_read_the_caller_s_claims(proxy: Proxied, callee: HttpCallee) -> None:
    proxy.become(replace(SIDECAR, has_inbound=True))
    own = rules_of(limit="[{match: {caller-labels: {team: a b}}, by: caller, rate: 1/h}]")
    proxy.load(NO_RULES, [instance_of(callee)], own)
    for caller in ("web", "cart"):
        claims = {"ssg-caller": caller, "ssg-labels": "x=1,team=a%20b"}
        assert proxy.statuses(2, headers=claims) == [200, 429]
    assert proxy.statuses(2, headers={"ssg-caller": "web"}) == [200, 200]


def test_a_limit_gives_its_own_answer(proxy: Proxied, callee: HttpCallee) -> None:
    closed = {"at": "caller", "concurrency": 0}
    answers = {
        "/json": {"status": 200, "json": {"why": "100%, 张"}, "headers": {"x-why": "%REQ(x)%, a"}},
        "/empty": {"status": 204},
        "/plain": {"status": 403},
    }
    limits = [{"match": {"path": p}, "answer": a, **closed} for p, a in answers.items()]
    proxy.load(rules_of(limit=limits), [instance_of(callee)])
    status, text, headers = proxy.call("/json")
    assert (status, text, headers["x-why"]) == (200, '{"why":"100%, 张"}', "%REQ(x)%, a")
    assert (headers["content-type"], headers["ssg-answer"]) == ("application/json", None)
    assert [proxy.call(path).status for path in ("/empty", "/plain", "/")] == [204, 403, 200]
    assert proxy.call("/json", method="HEAD")[:2] == (200, "")
    rpc = proxy.call("/json", {"content-type": "application/grpc"}, "POST")
    assert rpc.headers["grpc-status"] == "8"


def test_a_limit_on_concurrency_holds_for_its_matches(proxy: Proxied, callee: HttpCallee) -> None:
    rules = rules_of(limit="[{at: caller, match: {path: /slow}, concurrency: 2}]")
    proxy.load(rules, [instance_of(callee)])
    assert proxy.statuses(5, "/slow") == [200] * 5
    callee.mode = "hang"
    with ThreadPoolExecutor(2) as threads:
        held = [threads.submit(proxy.call, "/slow") for _ in range(2)]
        wait_until(lambda: len(callee.seen) == 7)
        callee.mode = 200
        assert [proxy.call(path).status for path in ("/slow", "/")] == [429, 200]
        callee.go.set()
        assert [future.result().status for future in held] == [200, 200]
    assert proxy.call("/slow").status == 200
