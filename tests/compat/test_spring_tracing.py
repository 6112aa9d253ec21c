"""The starter beside OpenTelemetry's agent and Micrometer Tracing, which also write `baggage`."""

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
from installers.telemetry import is_installed
from support.telemetry import CollectorProcess
from support.waiting import wait_until

pytestmark = [needs_spring, pytest.mark.timeout(1200)]

_LANE = "{kind: lane, name: blue, enter: [{at: '*edge', match: {headers: {x-user: qa}}}]}"
_CLAIMS = (
    [("baggage", "ssg.lane=gray")],
    [("baggage", "k=v, ssg.lane = gray;p=1"), ("service-lane", "gray")],
    [("baggage", "k=v"), ("Baggage", "ssg%2Elane=gray,SSG.LANE=gray")],
)


class Traced(NamedTuple):
    spring: SpringSite
    flaky: ScriptedService
    collector: CollectorProcess


@pytest.fixture(scope="module")
def running() -> Iterator[Traced]:
    with spring_site() as spring, scripted_service(spring) as flaky:
        site = spring.site
        site.apply(_LANE, options="")
        collector = CollectorProcess(site.path / "t", site.node.address, log=site.path / "t.log")
        collector.start()
        try:
            yield Traced(spring, flaky, collector)
        finally:
            collector.kill()


@pytest.fixture
def traced(running: Traced) -> Iterator[Traced]:
    with running.spring.programs_of_a_test():
        yield running


def edge_settings(traced: Traced, release: str, main: str) -> list[str]:
    """Return an edge with an `lb://` route, and a route to a fixed address."""
    fixed = f"{routes_of(release, main)}[1]"
    return [
        *route_to_stock(release, main, "flaky"),
        f"{routes_of(release, main)}[0].predicates[0]=Path=/*",
        f"{fixed}.id=fixed",
        f"{fixed}.uri=http://127.0.0.1:{traced.flaky.ports[0]}",
        f"{fixed}.predicates[0]=Path=/fixed/*",
        "ssgovern.trust-lane=false",
    ]


def claims_end_at(port: int, flaky: ScriptedService, *paths: str, keeps_baggage: bool) -> None:
    def forwarded(method: str, path: str, headers: list[tuple[str, str]]) -> str:
        flaky.received.clear()
        url, body = f"http://127.0.0.1:{port}{path}", b"x" * 9000 * (method == "PUT")
        httpx.request(method, url, headers=headers, content=body, timeout=60, trust_env=False)
        assert flaky.received[-1].headers["traceparent"], "the tracing library is at work"
        return "".join(str(message.headers) for message in flaky.received)

    for path in paths:
        for method in ("GET", "PUT"):
            for claim in _CLAIMS:
                sent = forwarded(method, path, claim)
                assert "gray" not in sent, (method, path)
                assert "k=v" in sent or not (keeps_baggage and "k=v" in claim[0][1]), path
    for claim in _CLAIMS:
        sent = forwarded("GET", paths[0], [*claim, ("x-user", "qa")])
        assert "service-lane: blue" in sent
        assert "gray" not in sent


@pytest.mark.parametrize("main", ["Edge", "MvcEdge"])
@pytest.mark.parametrize("bridge", ["otel", "brave"])
def test_a_claim_ends_at_an_edge_with_micrometer(traced: Traced, main: str, bridge: str) -> None:
    """No route forwards a user's own lane."""
    settings = edge_settings(traced, "boot3", main)
    edge = traced.spring.probe("boot3", main, *settings, having=f"actuator tracing {bridge}")
    paths = "/200", "/503-200", "/fixed/200"
    # In the reactive gateway, Micrometer itself drops baggage that its settings do not name.
    claims_end_at(edge.registered().port, traced.flaky, *paths, keeps_baggage=main == "MvcEdge")


@pytest.mark.skipif(not is_installed("java"), reason="OpenTelemetry's agent is not installed")
@pytest.mark.parametrize(
    ("release", "main"),
    [("boot3", "Edge"), ("boot3", "MvcEdge"), ("boot4", "Edge"), ("boot2", "Clients")],
)
def test_an_edge_with_the_agent(traced: Traced, release: str, main: str) -> None:
    """A claim ends there, also in retries, and the edge's calls are counted at its address."""
    spring, settings = traced.spring, edge_settings(traced, release, main)
    service = f"{release}-{main.lower()}-edge"
    settings.append(f"spring.application.name={service}")
    edge = spring.probe(release, main, *settings, traced_to=traced.collector.port).registered()
    paths = ["/200", "/503-200", "/fixed/200"]
    if main == "Clients":
        paths = [f"/flaky/{client}/503-200" for client in ("feign", "web", "template")]
    claims_end_at(edge.port, traced.flaky, *paths, keeps_baggage=True)

    def counted() -> set[str]:
        url = f"http://127.0.0.1:{spring.http_port}/api/v1/telemetry/breakdown"
        asked = {"service": service, "by": "instance"}
        found = httpx.get(url, params=asked, timeout=60, trust_env=False)
        return {group["name"] for group in found.raise_for_status().json()["groups"]}

    wait_until(lambda: bool(counted()), edge.said, START_S)
    assert counted() == {instance["id"] for instance in spring.instances(service)}
    assert counted() == {f"127.0.0.1:{edge.port}"}
