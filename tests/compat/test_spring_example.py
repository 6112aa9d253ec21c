"""The application in examples/spring: configuration, a lane, a rolling restart and rollouts."""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import ExitStack, suppress

import pytest
from harness.spring_programs import START_S, Program, SpringSite, needs_spring, spring_site
from installers.spring import BUILT
from installers.telemetry import TOOLS, is_installed
from support.ports import free_port
from support.proxies import Command, Traffic, get
from support.telemetry import CollectorProcess
from support.waiting import wait_until

pytestmark = [needs_spring, pytest.mark.timeout(1200)]

_RULES = (
    "{kind: lane, name: gray, enter: [{at: gateway, match: {headers: {x-tenant: acme}}}]}",
    "{kind: entry, service: gateway, rules: [{forward: web}]}",
    # A retry would hide a call that reached a stopped instance.
    "{kind: call, service: '*', rules: [{retry: {attempts: 1}}]}",
)
_QUICKLY = ("--steps", "50%", "--step-time", "20s", "--calls", "20", "--watch", "10s")
_QUICKLY += ("--grace", "1s")
_FROM_THE_ENVIRONMENT = "io.opentelemetry.sdk.autoconfigure.EnvironmentResourceProvider"


def cart(spring: SpringSite, version: str, *settings: str, traced_to: int = 0) -> Program:
    """Start the example, optionally with OpenTelemetry's agent."""
    agent = [f"-javaagent:{TOOLS}/java/opentelemetry-javaagent.jar"] * bool(traced_to)
    return spring.spring(
        [*agent, "-jar", BUILT / "example/target/cart.jar"],
        f"spring.application.version={version}",
        *settings,
        OTEL_EXPORTER_OTLP_ENDPOINT=f"http://127.0.0.1:{traced_to}",
        OTEL_RESOURCE_ATTRIBUTES=f"service.name=cart,service.version={version}",
        OTEL_JAVA_ENABLED_RESOURCE_PROVIDERS=_FROM_THE_ENVIRONMENT,
        # The agent starts much faster with only the web server's instrumentation.
        OTEL_INSTRUMENTATION_COMMON_DEFAULT_ENABLED="false",
        OTEL_INSTRUMENTATION_TOMCAT_ENABLED="true",
        OTEL_METRICS_EXPORTER="none",
        OTEL_LOGS_EXPORTER="none",
    )


def publish_title(spring: SpringSite, title: str) -> None:
    (file := spring.site.path / "cart.properties").write_text(f"cart.title={title}\n")
    spring.site.run(f"config publish {file}")


@pytest.fixture(scope="module")
def running() -> Iterator[SpringSite]:
    with spring_site() as spring:
        spring.site.apply(*_RULES, options="")
        spring.python("stock")
        yield spring


@pytest.fixture(scope="module")
def caller(running: SpringSite) -> Program:
    """A Spring service that calls the example."""
    return running.probe("boot3", "Clients")


@pytest.fixture
def spring(running: SpringSite, caller: Program) -> Iterator[SpringSite]:
    publish_title(running, "cart")
    with running.programs_of_a_test():
        yield running


def test_a_lane_and_a_rolling_restart(spring: SpringSite, caller: Program) -> None:
    """A lane goes from the gateway through Python and Java to Python; a restart loses no call."""
    old, gray = cart(spring, "v1"), cart(spring, "v2", "ssgovern.metadata.lane=gray")
    gateway = spring.site.start("gateway", "--port", port := free_port(), "--concurrency", 1)
    spring.python("web", "http://cart/")
    for program in (old, gray, caller):
        program.registered()
    gateway.says("serves")
    for _ in range(10):
        assert get(port, **{"x-tenant": "acme"}) == (200, "web-gray[gray] cart-v2 stock-gray[gray]")
        assert get(port) == (200, "web-base[] cart-v1 stock-base[]")

    publish_title(spring, "basket")
    wait_until(lambda: "basket-v1" in get(port)[1], old.said, START_S)

    new = cart(spring, "v3").registered()
    with ExitStack() as stack:
        paths = [
            (port, "/"),
            *((caller.port, f"/{client}/cart") for client in ("template", "web", "async")),
        ]
        loads = [stack.enter_context(Traffic(*path)) for path in paths]
        # The last stop leaves only the lane's instance, which is the last resort.
        for stopped in (old, new):
            assert re.search(r"drained: [2-9] callers have confirmed", stopped.stop())
            for program in loads:
                program.goes_on()
    for program in loads:
        assert {re.findall(r"-(v\d)", text)[0] for _, text in program.answers} >= {"v2", "v3"}
    assert [instance["version"] for instance in spring.instances("cart")] == ["v2"]
    gateway.end()


@pytest.mark.parametrize("sender", ["starter", "agent"])
def test_rollouts_are_judged(spring: SpringSite, caller: Program, sender: str) -> None:
    """The caller reports nothing, so only the example's starter or its agent can decide."""
    if sender == "agent" and not is_installed("java"):
        pytest.skip("OpenTelemetry's agent is not installed")
    site, first_number = spring.site, 1 if sender == "starter" else 4
    old, new, broken = (f"v{first_number + index}" for index in range(3))
    collector = CollectorProcess(site.path / "t", site.node.address, log=site.path / "t.log")
    collector.start()

    def start(version: str, *settings: str) -> Program:
        if sender == "starter":
            return cart(spring, version, *settings)
        off = "ssgovern.report.enabled=false"
        return cart(spring, version, off, *settings, traced_to=collector.port)

    def roll_out(version: str, *settings: str) -> tuple[Command, Program]:
        command = site.start("rollout", "start", "cart", "--to", version, *_QUICKLY, "--wait")
        command.says(version)
        started = start(version, *settings)
        wait_until(lambda: command.process.poll() is not None, command.said, 2 * START_S)
        print(command.said())
        return command, started

    try:
        first = start(old).registered()
        with Traffic(caller.registered().port, "/template/cart") as traffic:
            good, _ = roll_out(new)
            assert good.process.wait() == 0, good.said()
            first.stop()
            traffic.goes_on()
        # The bad version's failures are expected in this traffic.
        with suppress(AssertionError), Traffic(caller.port, "/template/cart") as traffic:
            bad, _ = roll_out(broken, "cart.stock=misspelt")
        assert bad.process.wait() == 1, bad.said()
        assert "fail" in bad.said()
        assert any(status == 500 for status, _ in traffic.answers)
        answers = {get(caller.port, "/template/cart") for _ in range(30)}
        assert answers == {(200, f"cart-{new} stock-base[]")}
    finally:
        collector.kill()
