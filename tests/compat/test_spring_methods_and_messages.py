"""With the starter, methods obey rules, Feign falls back, and lanes pass through real brokers."""

from __future__ import annotations

import json
import sys
from collections.abc import Iterator
from typing import NamedTuple

import httpx
import pytest
from harness.scripted_service import ScriptedService, scripted_service
from harness.spring_programs import START_S, Program, SpringSite, spring_site
from installers.spring import JAVA_8, RELEASES
from installers.spring_shop import BUILT, SOURCES
from servers.brokers import start_kafka, start_rabbitmq, started
from support.waiting import wait_until

pytestmark = [
    pytest.mark.skipif(not BUILT.exists(), reason="Kafka and RabbitMQ are not installed"),
    pytest.mark.timeout(900),
]

_RULES = """{kind: limit, service: mysql, rules: [
  {name: once, match: {rpc: future}, rate: 1/h, burst: 1},
  {name: canned, match: {rpc: reactive}, rate: 1/h, burst: 1,
   answer: {status: 200, json: {name: canned}}}]}
---
{kind: breaker, service: mysql, rules: [
  {level: method, match: {rpc: findUser}, open-when: {in-a-row: 2}, open-for: 10m}]}
---
{kind: switch, service: mysql, rules: [
  {name: bean, on: true, match: {lane: bean}, fallback: named},
  {name: unfit, on: true, match: {lane: unfit}, answer: {status: 200, json: [1]}}]}
---
{kind: limit, service: flaky, rules: [
  {name: once, at: caller, match: {path: /201}, rate: 1/h, burst: 1}]}
---
{kind: breaker, service: flaky, rules: [
  {name: broken, level: method, match: {path: /500}, open-when: {in-a-row: 1}, open-for: 10m}]}"""


class Shop(NamedTuple):
    program: Program
    release: str

    def get(self, path: str, lane: str = "", **query: str) -> httpx.Response:
        url, headers = f"http://127.0.0.1:{self.program.port}/{path}", {"service-lane": lane}
        answer = httpx.get(url, params=query, headers=headers, timeout=90, trust_env=False)
        return answer.raise_for_status()

    def relayed(self, by: str, to: str, lane: str = "", last: str = "") -> list[str]:
        """Send a message through Python to a listener, and return what the listeners have seen."""
        self.get("send", lane, by=by, text=f"{self.release}-{to}", to="relay")
        wait_until(
            lambda: any(line.startswith(last) for line in self.get("seen").json()),
            self.program.said,
            START_S,
        )
        return list(self.get("seen").json())


class Running(NamedTuple):
    spring: SpringSite
    flaky: ScriptedService
    brokers: tuple[str, ...]

    def shop(self, release: str, *settings: str, resilience4j: bool = False) -> Shop:
        target = BUILT / release / "target"
        jars = [*target.glob("dependency/*")]
        jars = [jar for jar in jars if resilience4j or "resilience4j" not in jar.name]
        path = ":".join(map(str, [target / "classes", *sorted(jars)]))
        prefix = "feign" if release == "boot2" else "spring.cloud.openfeign"
        program = self.spring.spring(
            ["-cp", path, "probe.Shop"],
            "spring.application.name=shop",
            "spring.cloud.inetutils.ignored-interfaces=.*",
            f"{prefix}.circuitbreaker.enabled=true",
            *self.brokers,
            *settings,
            java=str(JAVA_8) if release == "boot2" and JAVA_8.exists() else "java",
        )
        return Shop(program.registered(), release)


@pytest.fixture(scope="module")
def running() -> Iterator[Running]:
    with spring_site() as spring, scripted_service(spring) as flaky:
        spring.site.apply(_RULES, options="")
        kafka, rabbitmq = (
            f"127.0.0.1:{start_broker(spring).port}"
            for start_broker in (start_kafka, start_rabbitmq)
        )
        path = f"{BUILT / 'python'}:{spring.site.env.get('PYTHONPATH', '')}".rstrip(":")
        relay = sys.executable, SOURCES / "relay.py", kafka, rabbitmq
        started(spring.start(0, *relay, PYTHONPATH=path), "relaying")
        brokers = (
            f"spring.kafka.bootstrap-servers={kafka}",
            "spring.kafka.consumer.auto-offset-reset=earliest",
            f"spring.rabbitmq.addresses={rabbitmq}",
            "spring.rabbitmq.listener.simple.retry.enabled=true",
        )
        yield Running(spring, flaky, brokers)


@pytest.fixture(scope="module", params=RELEASES)
def shop(running: Running, request: pytest.FixtureRequest) -> Iterator[Shop]:
    with running.spring.programs_of_a_test():
        yield running.shop(request.param, f"run={request.param}")


@pytest.mark.parametrize("by", ["kafka", "amqp"])
def test_a_lane_passes_to_python_and_back(shop: Shop, by: str) -> None:
    """Python sees the lane and the sender, and the next message on the thread has its own lane."""
    for lane in ("gray", "", "blue"):
        assert shop.relayed(by, "plain", lane) == [f"shop:{lane} in {lane}"]
    assert shop.relayed(by, "forward", "gray") == ["forwarded shop:gray in gray"]


def test_a_message_keeps_its_user_id(shop: Shop) -> None:
    """The template sets it after the starter has copied the message."""
    shop.get("send", "gray", by="amqp", text="", to=f"{shop.release}-user")
    wait_until(lambda: shop.get("seen").json() == ["guest in gray"], shop.program.said, 60)


@pytest.mark.parametrize("by", ["kafka", "amqp"])
def test_retries_and_dead_letters_stay_in_the_lane(shop: Shop, by: str) -> None:
    """Each attempt runs in the message's lane, and so does the listener of the dead letter."""
    *attempts, dead = shop.relayed(by, "failing", "gray", last="shop")
    assert len(attempts) > 1
    assert ({*attempts}, dead) == ({"attempt in gray"}, "shop:gray in gray")


def test_a_batch_has_only_a_common_lane(shop: Shop) -> None:
    """A mixed batch runs in no lane, with a warning, and the application's own hooks still run."""
    for by in ("kafka", "amqp"):
        assert shop.relayed(by, "batch,gray,gray") == ["batch of 2 in gray"]
        assert shop.relayed(by, "batch,gray,") == ["batch of 2 in "]
    assert "messages of several lanes" in shop.program.said()
    assert {*shop.get("own").json()} == {"kafka", "amqp", "advice"}


def test_guarded_methods_obey_rules(shop: Shop) -> None:
    """A refused call gets the rule's fallback or answer, the annotation's fallback, or an error."""
    assert [shop.get("mono/ann").text for _ in range(2)] == ["ann", "canned"]
    assert shop.get("future/ann").text == "ann"
    assert "the limit mysql.limit#once is reached" in shop.get("future/ann").text
    assert shop.get("plain/ann", "bean").text == "bean for findUser"
    assert shop.get("plain/ann", "unfit").text == "guest by switch"
    assert "ignores the answer of mysql.switch#unfit" in shop.program.said()
    found = [shop.get(f"plain/{name}").text for name in ("ann", "broken", "broken", "ann")]
    assert found == ["ann", "failed", "failed", "guest by breaker"]


def test_the_status_counts_java_like_python(running: Running, shop: Shop) -> None:
    """The rules of a guarded name are enforced by two processes, the shop and the relay."""

    def statuses() -> list[tuple[str, int]]:
        found = json.loads(running.spring.site.run("rules followers mysql --json"))["statuses"]
        return [(status["status"], len(status["enforcing"])) for status in found]

    wait_until(lambda: statuses() == [("enforced", 2)] * 5, lambda: str(statuses()), 60)


def _check_feign(shop: Shop, flaky: ScriptedService) -> None:
    assert [shop.get(f"feign/fallback/{status}").text for status in ("201", "500")] == [
        "201",
        "fallback",
    ]
    flaky.received.clear()
    for script, rule in (("201", "flaky.limit#once"), ("500", "flaky.breaker#broken")):
        assert shop.get(f"feign/fallback/{script}").text == "fallback"
        assert rule in shop.get(f"feign/factory/{script}").text
    assert not flaky.received


def test_feign_falls_back_without_another_library(running: Running, shop: Shop) -> None:
    """Both kinds of fallback answer the calls that a limit or a breaker refuses."""
    _check_feign(shop, running.flaky)


@pytest.mark.parametrize("release", RELEASES)
def test_feign_falls_back_with_resilience4j(running: Running, release: str) -> None:
    """Resilience4j keeps its factory, and its fallbacks answer our refusals."""
    with running.spring.programs_of_a_test():
        # Its limit of 1 s would end a first call on a busy machine.
        patient = "resilience4j.timelimiter.configs.default.timeout-duration=60s"
        _check_feign(running.shop(release, patient, resilience4j=True), running.flaky)
