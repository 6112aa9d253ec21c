"""What an application did with Spring Cloud Alibaba still works, or the starter says what to do."""

from __future__ import annotations

import json
from collections.abc import Iterator
from typing import NamedTuple

import pytest
from harness.scripted_service import scripted_service
from harness.spring_programs import START_S, Program, spring_site
from installers.spring import JAVA_8
from installers.spring_alibaba import BUILT, ROCKETMQ
from servers.brokers import started
from support.forked import run_forked
from support.ports import free_port
from support.proxies import Site, get
from support.waiting import wait_until

pytestmark = [
    pytest.mark.skipif(not BUILT.exists(), reason="RocketMQ is not installed"),
    pytest.mark.timeout(900),
]

_OPENED = [f"--add-opens=java.base/{package}=ALL-UNNAMED" for package in ("java.nio", "sun.nio.ch")]


class Moved(NamedTuple):
    site: Site
    program: Program

    def get(self, path: str, lane: str = "") -> str:
        status, text = get(self.program.port, path, **{"service-lane": lane})
        assert status == 200, self.program.said()
        return text


def _class_path(name: str) -> str:
    return f"{BUILT}/{name}/target/classes:{BUILT}/{name}/target/dependency/*"


@pytest.fixture(scope="module", params=ROCKETMQ)
def moved(request: pytest.FixtureRequest) -> Iterator[Moved]:
    with spring_site() as spring, scripted_service(spring):
        port, home = free_port(), f"-Duser.home={spring.site.path}"
        java = "java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xmx400m", *_OPENED, home
        broker = spring.start(port, *java, "-cp", _class_path("broker"), "probe.Broker", port)
        started(broker, "the broker runs")
        spring.site.run("config publish - --as routes.json", '[{"id": 1}]')
        program = spring.spring(
            ["-cp", _class_path(request.param), "probe.Moved"],
            "spring.application.name=moved",
            "spring.cloud.inetutils.ignored-interfaces=.*",
            "spring.config.import=ssgovern:routes.json?as=text,optional:nacos:moved.yaml",
            "spring.cloud.nacos.password=hunter2",
            "feign.sentinel.enabled=true",
            f"rocketmq.name-server=127.0.0.1:{port}",
            "rocketmq.producer.group=moved",
            "rocketmq.producer.send-message-timeout=60000",
            java=str(JAVA_8) if request.param == "boot2" and JAVA_8.exists() else "java",
        )
        yield Moved(spring.site, program.registered())


def test_a_forgotten_import_is_an_error_and_a_fault(moved: Moved) -> None:
    """Spring itself skips it without a word."""
    said = moved.program.said()
    [error] = (line for line in said.splitlines() if "requests configuration" in line)
    assert "ERROR" in error
    assert "spring.config.import=optional:ssgovern:moved.yaml " in error
    assert ("set ssgovern.token" in said, "hunter2" in said) == (True, False)
    done = run_forked("doctor", "--json", env=moved.site.env)
    found = {finding["check"]: finding["detail"] for finding in json.loads(done.stdout)["findings"]}
    assert (done.returncode, found["missing-config"]) == (1, "default/moved")


def test_feign_falls_back_without_sentinel(moved: Moved) -> None:
    """Regression: without Sentinel, `feign.sentinel.enabled` ran no fallback."""
    assert moved.get("/call/500") == "spare, get 500 InternalServerError, true"
    assert not {"spare", "get"} & {*moved.get("/call/200").replace(",", " ").split()}


def test_a_listener_follows_and_rejects_a_text(moved: Moved) -> None:
    assert moved.get("/routes") == '[{"id": 1}]'
    publish = "config publish - --as routes.json --wait 60"
    moved.site.run(publish, '[{"id": 2}]')
    assert "failed with IllegalArgumentException" in moved.site.run(publish, "[{}]", code=1)
    assert moved.get("/routes") == '[{"id": 2}]'


def test_lanes_pass_through_ttl_and_rocketmq(moved: Moved) -> None:
    """A thread or a message that is used again does not keep its last lane."""
    lanes = "gray", "", "blue"
    for lane in lanes:
        assert moved.get("/pooled", lane) == lane
        moved.get("/send", lane)
    expected = {f"{way} in {lane}" for way in ("sync", "reused", "async") for lane in lanes}
    wait_until(
        lambda: {*json.loads(moved.get("/seen"))} == expected, lambda: moved.get("/seen"), START_S
    )
