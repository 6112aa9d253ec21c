"""The real Sentinel and Dubbo obey the rules that a node shows them over the Nacos protocol."""

from __future__ import annotations

import re
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial

import httpx
import pytest
from harness.programs import (
    CHANGE_S_MAX,
    HAS_JAVA,
    ISOLATED,
    START_S_MAX,
    Program,
    Terminals,
    is_listening,
    until_all,
)
from support.waiting import wait_until

from ssgovern import blocking
from ssgovern.capabilities.rules.checking.documents import check_text

pytestmark = pytest.mark.skipif(
    not (HAS_JAVA and ISOLATED), reason="needs Java and a network namespace"
)
V1, V2, GRAY = "8036", "8037", "8038"


@dataclass
class Workshop:
    """One node, and the terminals of its Java clients."""

    terminals: Terminals
    registry: blocking.Registry

    @contextmanager
    def rules(self, kind: str, service: str, *rules: str) -> Iterator[None]:
        """Publish a document for the duration of the block."""
        with self.document(f"{{kind: {kind}, service: {service}, rules: [{', '.join(rules)}]}}"):
            yield

    @contextmanager
    def document(self, text: str) -> Iterator[None]:
        item = check_text(text).name.item
        self.registry.configuration.publish(item, text)
        try:
            yield
        finally:
            self.registry.configuration.delete(item, accept=["switch-off"])


@pytest.fixture(scope="module")
def workshop(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Workshop]:
    with Terminals("rules", tmp_path_factory.mktemp("rules")) as terminals:
        node = terminals.start("", "Start a node")
        wait_until(lambda: all(map(is_listening, (7420, 8848, 9848))), node.log.read_text)
        with blocking.connect("127.0.0.1:7420") as registry:
            yield Workshop(terminals, registry)


def shows(view: partial[object], wanted: object) -> None:
    until_all({"the program": view}, wanted)


# --- Sentinel ------------------------------------------------------------------------------


@pytest.fixture(scope="module")
def shop(workshop: Workshop) -> Iterator[httpx.Client]:
    program = workshop.terminals.start("java", "Sentinel")
    wait_until(lambda: is_listening(8035), program.log.read_text, START_S_MAX)
    with httpx.Client(base_url="http://127.0.0.1:8035", trust_env=False, timeout=60.0) as http:
        yield http
    program.kill()


def admitted(http: httpx.Client, path: str, calls: int, **headers: str) -> int:
    """Return how many of some concurrent calls succeed."""
    named = {name.replace("_", "-"): value for name, value in headers.items()}
    with ThreadPoolExecutor(calls) as pool:
        statuses = list(pool.map(lambda _: http.get(path, headers=named).status_code, range(calls)))
    assert {*statuses} <= {200, 429}
    return statuses.count(200)


@pytest.mark.parametrize(
    ("rule", "path", "expected"),
    [
        ("{match: {path: /orders}, rate: 3/s}", "/orders", 3),
        ("{match: {path: /orders}, concurrency: 2}", "/orders?ms=700", 2),
        # Each round begins just after the last one's final call, so its calls wait 1, 2 and 3 s.
        ("{match: {path: /orders}, rate: 60/m, burst: 1, wait: 3s}", "/orders", 3),
        ("{match: {path: '/orders/{id}'}, rate: 3/s}", "/orders/17", 3),
        ("{match: {path: /orders}, concurrency: 0}", "/orders", 0),
        ("{concurrency: 0}", "/orders", 0),
        ("{rate: 4/s}", "/orders", 4),
        ("{concurrency: 5}", "/orders?ms=700", 5),
    ],
)
def test_sentinel_obeys_a_limit(
    workshop: Workshop, shop: httpx.Client, rule: str, path: str, expected: int
) -> None:
    """Flow and system rules admit exactly as many calls as the limit, until it is deleted."""
    view = partial(admitted, shop, path, 8)
    with workshop.rules("limit", "shop", rule):
        shows(view, expected)
    shows(view, 8)


def test_sentinel_limits_one_caller(workshop: Workshop, shop: httpx.Client) -> None:
    """Other callers are not limited."""
    with workshop.rules("limit", "shop", "{match: {path: /orders, caller: batch}, rate: 2/s}"):
        shows(partial(admitted, shop, "/orders", 8, ssg_caller="batch"), 2)
        assert admitted(shop, "/orders", 8, ssg_caller="web") == 8


def test_sentinel_counts_each_key(workshop: Workshop, shop: httpx.Client) -> None:
    """A parameter rule gives every user the burst of the limit."""
    rule = "{match: {path: /search}, by: ['header:x-user'], rate: 2/h, burst: 3}"
    with workshop.rules("limit", "shop", rule):
        wait_until(lambda: not admitted(shop, "/search", 1, x_user="ann"), seconds=CHANGE_S_MAX)
        assert sum(admitted(shop, "/search", 1, x_user="bob") for _ in range(6)) == 3


def test_sentinel_opens_a_breaker_at_its_ratio(workshop: Workshop, shop: httpx.Client) -> None:
    """The breaker opens when exactly half of the calls have failed, and closes after a probe."""
    rule = (
        "{level: service, open-when: {ratio: 50%, of-at-least: 4, within: 1d},"
        " open-for: 2s, longest: 2s}"
    )

    def pay(*, fail: bool) -> str:
        return shop.get("/pay", params={"fail": fail}).text

    with workshop.rules("breaker", "payments", rule):
        wait_until(lambda: pay(fail=True) == "fallback", seconds=CHANGE_S_MAX)
        shows(partial(pay, fail=False), "paid")
        outcomes = [pay(fail=fail) for fail in (False, False, True, True, False)]
        assert outcomes == ["paid", "paid", "failed", "failed", "fallback"]


def test_sentinel_obeys_a_switch_unless_a_user_published_its_item(
    workshop: Workshop, shop: httpx.Client
) -> None:
    """A stored item hides the translated rules for as long as it exists."""
    view = partial(lambda: shop.get("/pay").text)
    configuration = workshop.registry.configuration
    shows(view, "paid")
    with workshop.rules("switch", "payments", "{name: rush, on: true, match: {caller: shop}}"):
        shows(view, "fallback")
        configuration.publish("shop-flow-rules", "[]", group="SENTINEL_GROUP")
        shows(view, "paid")
        configuration.delete("shop-flow-rules", group="SENTINEL_GROUP")
        shows(view, "fallback")
    shows(view, "paid")


# --- Dubbo ---------------------------------------------------------------------------------


@pytest.fixture(scope="module")
def consumer(workshop: Workshop) -> Program:
    start = partial(workshop.terminals.start, "java", "Dubbo under rules")
    for block in range(3):
        start(block)
    wait_until(lambda: len(workshop.registry.get("greeter-provider")) == 3, seconds=START_S_MAX)
    program = start(3)
    until_all({"consumer": partial(ends, program, "plain")}, {V1, V2, GRAY}, START_S_MAX)
    return program


def tally(consumer: Program, kind: str) -> dict[str, int]:
    return {name: int(count) for name, count in re.findall(r"(\w+)=(\d+)", consumer.last(kind))}


def ends(consumer: Program, kind: str) -> set[str]:
    return {*tally(consumer, kind)}


def test_dubbo_routes_testers_and_splits_the_rest(workshop: Workshop, consumer: Program) -> None:
    """The first route that matches decides, and weights hold."""
    testers = "{match: {headers: {x-user: 'qa-*'}}, to: {version: v2}}"
    split = "{split: [{to: {version: v1}, weight: 90}, {to: {version: v2}, weight: 10}]}"
    with workshop.rules("route", "greeter-provider", testers, split):
        shows(partial(ends, consumer, "tester"), {V2})
        shows(partial(ends, consumer, "plain"), {V1, V2})
        assert tally(consumer, "plain")[V1] > 70
    shows(partial(ends, consumer, "tester"), {V1, V2, GRAY})


def test_dubbo_keeps_a_lane_apart(workshop: Workshop, consumer: Program) -> None:
    """Tagged calls reach the lane's members, and other calls the baseline."""
    with workshop.document("{kind: lane, name: gray, enter: [{at: gateway, share: 5%}]}"):
        shows(partial(ends, consumer, "gray"), {GRAY})
        shows(partial(ends, consumer, "plain"), {V1, V2})
    shows(partial(ends, consumer, "plain"), {V1, V2, GRAY})


def test_dubbo_obeys_the_first_call_rule(workshop: Workshop, consumer: Program) -> None:
    """A time-out for one caller wins over the later one for all, and the balancer changes."""
    rest = "retry: {attempts: 1}, balance: {by: round-robin, near: none}"
    mine = f"{{match: {{caller: greeter-tally}}, timeout: 150ms, {rest}}}"
    with workshop.rules("call", "greeter-provider", mine, f"{{timeout: 5s, {rest}}}"):
        shows(partial(ends, consumer, "slow"), {"timeout"})
        for _ in range(2):
            rounds = len(consumer.printed("plain"))
            wait_until(lambda: len(consumer.printed("plain")) > rounds)  # noqa: B023
            shows(partial(lambda: sorted(tally(consumer, "plain").values())), [33, 33, 34])
    wait_until(lambda: ends(consumer, "slow") < {V1, V2, GRAY}, seconds=CHANGE_S_MAX)
