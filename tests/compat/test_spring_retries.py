"""Spring's clients obey the time-outs and retries of `call` rules."""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

import httpx
import pytest
from harness.scripted_service import ScriptedService, scripted_service
from harness.spring_programs import (
    START_S,
    SpringSite,
    needs_spring,
    route_to_stock,
    routes_of,
    spring_site,
)
from installers.spring import RELEASES
from support.ports import free_port
from support.waiting import wait_until

pytestmark = [needs_spring, pytest.mark.timeout(900)]

_RULES = """{kind: call, service: flaky, rules: [
  {match: {path: /hang}, timeout: 1s},
  {match: {path: /hang-200}, attempt-timeout: 3s, retry: {budget: 100%}},
  {timeout: 50s, retry: {attempts: 3, budget: 100%}}]}"""
_SPRINGS_OWN = (
    "spring.cloud.loadbalancer.retry.enabled=true",
    "spring.cloud.loadbalancer.retry.retryable-status-codes=503",
    "spring.cloud.loadbalancer.retry.max-retries-on-same-service-instance=2",
)
_BODY = " ".join(map(str, range(25_000))).encode()


class Caller(NamedTuple):
    """One client of a Spring application."""

    flaky: ScriptedService
    url: str

    def send(self, method: str, script: str, body: bytes = b"", **more: str) -> httpx.Response:
        self.flaky.received.clear()
        headers = {"content-type": "text/plain;charset=UTF-8"} | more
        url = f"{self.url}/{script}"
        return httpx.request(
            method, url, content=body, headers=headers, timeout=45, trust_env=False
        )

    def tries(self, method: str, script: str, body: bytes = b"", **more: str) -> tuple[bool, int]:
        """Return whether a call succeeds, and the number of its attempts."""
        # Successes fill the retry budget, and keep failures from ejecting an instance.
        ports: list[int] = []
        while len(ports) < 3 or not {*ports} >= {*self.flaky.ports}:
            assert self.send("GET", "200").text == "200"
            ports.append(self.flaky.received[0].port)
        return self.send(method, script, body, **more).is_success, len(self.flaky.received)


@pytest.fixture(scope="module")
def running() -> Iterator[tuple[SpringSite, ScriptedService]]:
    with spring_site() as spring, scripted_service(spring) as flaky:
        spring.site.apply(_RULES, options="")
        yield spring, flaky


@pytest.fixture
def spring(running: tuple[SpringSite, ScriptedService]) -> Iterator[SpringSite]:
    with running[0].programs_of_a_test():
        yield running[0]


@pytest.fixture
def flaky(running: tuple[SpringSite, ScriptedService]) -> ScriptedService:
    return running[1]


def obeys_timeouts(caller: Caller) -> None:
    assert caller.tries("GET", "hang-200") == (True, 2), caller.url
    hung, retried = caller.flaky.received
    assert hung.port != retried.port
    assert (hung.headers["ssg-timeout"], hung.headers["ssg-attempt"]) == ("3000", None)
    assert retried.headers["ssg-attempt"] == "2"
    assert caller.tries("GET", "hang") == (False, 1), caller.url


def obeys_retries(caller: Caller) -> None:
    assert caller.tries("GET", "503-502-200") == (True, 3), caller.url
    assert caller.tries("GET", "503") == (False, 3), caller.url
    assert caller.tries("GET", "500") == (False, 1), caller.url
    assert caller.tries("GET", "503", **{"ssg-attempt": "2"}) == (False, 1), caller.url
    assert caller.tries("POST", "503-200", b"pay") == (False, 1), caller.url
    assert caller.tries("PUT", "reset-503-200", _BODY) == (True, 3), caller.url
    assert {
        (message.body, message.headers.get_content_type()) for message in caller.flaky.received
    } == {(_BODY, "text/plain")}


def survives_a_dead_instance(spring: SpringSite, caller: Caller) -> None:
    """Even a POST is retried, because it was not sent."""
    caller.flaky.register(dead := free_port())

    def has_met_it() -> bool:
        assert caller.send("POST", "200", b"pay").text == "200"
        assert [message.body for message in caller.flaky.received] == [b"pay"]
        return caller.flaky.received[0].headers["ssg-attempt"] == "2"

    try:
        wait_until(has_met_it, spring.programs[-1].said, START_S)
    finally:
        caller.flaky.deregister(dead)


@pytest.mark.parametrize("release", RELEASES)
def test_clients_obey(spring: SpringSite, flaky: ScriptedService, release: str) -> None:
    """A call that hangs is cut and retried, and Spring's own retries add no attempt."""
    started = spring.probe(release, "Clients", *_SPRINGS_OWN, having="spring-retry")
    port = started.registered().port
    for client in ("feign", "web", "template"):
        caller = Caller(flaky, f"http://127.0.0.1:{port}/flaky/{client}")
        obeys_retries(caller)
        survives_a_dead_instance(spring, caller)
        obeys_timeouts(caller)
    if release != "boot2":
        caller = Caller(flaky, f"http://127.0.0.1:{port}/flaky/rest")
        assert caller.tries("GET", "502-502-200") == (True, 3)
    assert "do not apply" not in started.said()


@pytest.mark.parametrize("release", RELEASES)
def test_the_gateway_obeys(spring: SpringSite, flaky: ScriptedService, release: str) -> None:
    """The same holds for the reactive gateway, although its route has a Retry filter."""
    route = *route_to_stock(release, service="flaky"), f"{routes_of(release)}[0].filters[0]=Retry=4"
    port = spring.probe(release, "Edge", *route).registered().port
    caller = Caller(flaky, f"http://127.0.0.1:{port}")
    obeys_retries(caller)
    survives_a_dead_instance(spring, caller)
    obeys_timeouts(caller)
    assert caller.send("GET", "hang").status_code == 504
    assert "x-step-503" not in caller.send("GET", "503-200").headers


def test_the_gateway_repeats_only_a_whole_body(spring: SpringSite, flaky: ScriptedService) -> None:
    """Without a Retry filter, Spring keeps no body, and the starter keeps up to 1 MiB."""
    route = route_to_stock("boot3", service="flaky")
    port = spring.probe("boot3", "Edge", *route).registered().port
    caller = Caller(flaky, f"http://127.0.0.1:{port}")
    obeys_retries(caller)
    survives_a_dead_instance(spring, caller)
    assert caller.tries("PUT", "503-200", long := _BODY * 10) == (False, 1)
    assert flaky.received[0].body == long
