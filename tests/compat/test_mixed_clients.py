"""A service with Feign and Dubbo moves from Nacos's client to the starter, under both callers.

No application of the Nacos kind labels its Dubbo provider.
"""

from __future__ import annotations

import json
import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack
from functools import partial

import pytest
from harness.spring_programs import START_S, Program, SpringSite, spring_site
from installers.stock import BUILT
from support.nacos_clients import nacos_port
from support.ports import free_port
from support.proxies import Traffic, get
from support.waiting import wait_until

pytestmark = [
    pytest.mark.skipif(not (BUILT / "mixed-starter").exists(), reason="it is not built"),
    pytest.mark.skipif(
        "COMPAT_ISOLATED" not in os.environ, reason="Dubbo needs a network namespace"
    ),
    pytest.mark.timeout(1500),
]

_CALLS = 600
_FOLLOWING = ("starter", "feign"), ("starter", "dubbo"), ("nacos", "dubbo")
"""The kinds of caller and the libraries that obey rules."""


class Company:
    """A node, and the application `orders` with each kind of client."""

    def __init__(self, spring: SpringSite, dubbo_group: str, mode: str) -> None:
        self.spring, self.run = spring, spring.site.run
        self._dubbo_group, self._mode, self._nacos = dubbo_group, mode, nacos_port()
        self.all: tuple[tuple[str, str], ...] = _FOLLOWING
        # In one group, Feign with Nacos's client also calls Dubbo's ports, as with Nacos itself.
        if dubbo_group != "DEFAULT_GROUP":
            self.all += (("nacos", "feign"),)
        spring.restart_node(
            *(f"--nacos-port={self._nacos}", "--telemetry-start=always"),
            *(f"--telemetry-{protocol}-port={free_port()}" for protocol in ("http", "grpc")),
            "--telemetry-free-bytes=0",
        )
        self.callers = {kind: self.start("orders", kind, "v1") for kind in ("nacos", "starter")}

    def start(self, application: str, kind: str, version: str, *settings: str) -> Program:
        nacos, built = f"127.0.0.1:{self._nacos}", BUILT / f"mixed-{kind}"
        home = self.spring.site.path / f"home-{len(self.spring.programs)}"
        of_kind = {
            "nacos": [f"spring.cloud.nacos.discovery.metadata.version={version}"],
            "starter": [f"spring.application.version={version}"],
        }
        return self.spring.spring(
            [f"-Duser.home={home}", "-cp", f"{built}/classes:{built}/lib/*", "com.shop.Mixed"],
            *(f"spring.application.name={application}", "server.address=0.0.0.0", *of_kind[kind]),
            f"spring.cloud.nacos.server-addr={nacos}",
            f"dubbo.registry.address=nacos://{nacos}?namespace=public",
            f"dubbo.registry.group={self._dubbo_group}",
            f"dubbo.application.register-mode={self._mode}",
            *(f"dubbo.protocol.port={free_port()}", "dubbo.application.qos-enable=false"),
            # A provider would otherwise get fewer calls for ten minutes.
            "dubbo.provider.warmup=0",
            *("seata.enabled=false", "spring.cloud.sentinel.enabled=false"),
            "spring.cloud.nacos.config.import-check.enabled=false",
            *settings,
            NAME=version,
        )

    def share(self, version: str, kind: str, library: str, calls: int = _CALLS) -> float | None:
        """Return a version's part of some calls; None if one of them fails."""
        status, text = get(self.callers[kind].port, f"/{library}/{calls}")
        return json.loads(text).get(version, 0) / calls if status == 200 else None

    def check(self, version: str, wanted: float, cells: tuple[tuple[str, str], ...]) -> None:
        """Wait until each caller has a share, because only the starter confirms, and measure it."""
        margin = 4.5 * (wanted * (1 - wanted) / _CALLS) ** 0.5

        def fits(cell: tuple[str, str]) -> bool:
            seen[cell] = share = self.share(version, *cell)
            return share is not None and abs(share - wanted) <= margin

        seen: dict[tuple[str, str], float | None] = {}
        for cell in cells:
            wait_until(partial(fits, cell), lambda: (version, wanted, seen), START_S)
            assert fits(cell), (version, wanted, seen)
        print(version, wanted, seen)

    def until(self, words: str) -> None:
        status = partial(self.run, "rollout status stock")
        wait_until(lambda: words in " ".join(status().split()), status, START_S)


@pytest.fixture(params=[("DUBBO_GROUP", "all"), ("DEFAULT_GROUP", "instance")], ids="-".join)
def company(request: pytest.FixtureRequest) -> Iterator[Company]:
    """Dubbo registers in a group of its own or in the service's, with or without its interfaces."""
    with spring_site() as spring:
        yield Company(spring, *request.param)


def test_each_step_holds_for_feign_and_dubbo_and_a_stop_loses_no_call(company: Company) -> None:
    """Regression: the first canary got all Dubbo calls, and a version that was kept out some.

    A stop with the default settings also lost the calls of Feign with Nacos's client.
    """
    old = company.start("stock", "nacos", "v1")
    company.check("v1", 1, company.all)
    options = "--steps 10%,50% --step-time 1h --grace 1s"
    said = company.run(f"rollout start stock --to v2 {options}")
    assert "Dubbo consumers (port nacos) follow the steps" in said
    new = company.start("stock", "starter", "v2")
    for percent in (10, 50, 100):
        company.until(f"traffic {percent}% to v2")
        company.check("v2", percent / 100, _FOLLOWING)
        company.run("rollout promote stock")
    company.until("the instances of v1 can be stopped")
    company.check("v2", 1, company.all)
    old.stop()

    company.run(f"rollout start stock --to v3 {options}")
    company.start("stock", "nacos", "v3")
    company.until("traffic 10% to v3")
    company.check("v3", 0.1, _FOLLOWING)
    company.run("rollout abort stock")
    company.until("v3, v1 will get no calls")
    company.check("v3", 0, company.all)

    company.until("the instances of v3 can be stopped")
    company.run("rollout admit stock v3")
    with ExitStack() as stack:
        for kind, library in company.all:
            wait_until(lambda c=(kind, library): company.share("v3", *c, 20), seconds=START_S)
            wait_until(lambda c=(kind, library): company.share("v2", *c, 20), seconds=START_S)
        traffic = [
            stack.enter_context(Traffic(company.callers[kind].port, f"/{library}/1"))
            for kind, library in company.all
        ]
        assert "more for the callers at [nacos]" in new.stop()
        for flow in traffic:
            flow.goes_on()


def test_a_provider_is_in_the_lane_of_its_http_port(company: Company) -> None:
    """It gets ordinary Dubbo calls only while no rule makes its label a lane."""
    company.start("stock", "starter", "v1")
    company.start("stock", "nacos", "dev", "spring.cloud.nacos.discovery.metadata.lane=gray")
    for kind in company.callers:
        wait_until(lambda kind=kind: company.share("dev", kind, "dubbo", 20), seconds=START_S)
        wait_until(lambda kind=kind: company.share("v1", kind, "dubbo", 20), seconds=START_S)
    company.spring.site.apply("{kind: lane, name: gray}")
    company.check("dev", 0, _FOLLOWING)


_PYTHON_CALLER = """
import ssgovern.httpx
with ssgovern.httpx.blocking_client() as http:
    print(*{http.get("http://stock/name").text for _ in range(40)})
"""


def test_python_and_the_gateway_call_only_the_http_port(company: Company) -> None:
    """Regression: they also sent HTTP calls to the Dubbo port in the same group."""
    site = company.spring.site
    company.start("stock", "nacos", "v1")
    company.check("v1", 1, company.all)
    site.apply("{kind: entry, service: edge, rules: [{forward: stock}]}", options="")
    port = free_port()
    site.start("gateway", "--service", "edge", "--port", port, "--concurrency", 1).says("serves")
    assert {get(port, "/name") for _ in range(40)} == {(200, "v1")}
    called = [sys.executable, "-c", _PYTHON_CALLER]
    assert subprocess.check_output(called, env=site.env, text=True, timeout=START_S) == "v1\n"
