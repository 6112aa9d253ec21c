"""Spring Cloud Alibaba with Dubbo, Sentinel and Seata in one process, and with the starter.

The application `stock` is in the group `shop`, and has only the roles that the manual names.
"""

from __future__ import annotations

import json
import os
import signal
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import httpx
import pytest
from harness.spring_programs import START_S, Program, SpringSite, spring_site
from installers.stock import BUILT
from installers.telemetry import TOOLS
from support.nacos_clients import nacos_port
from support.ports import free_port
from support.proxies import Traffic, get
from support.roles import documented_needs, granted_token
from support.waiting import wait_until

_AGENT = TOOLS / "java/opentelemetry-javaagent.jar"

pytestmark = [
    pytest.mark.skipif(
        not ((BUILT / "chain").exists() and _AGENT.exists()), reason="the application is not built"
    ),
    pytest.mark.skipif(
        "COMPAT_ISOLATED" not in os.environ, reason="Dubbo needs a network namespace"
    ),
    pytest.mark.timeout(1500),
]

_LANE = "{kind: lane, name: gray, enter: [{at: stock, match: {headers: {x-tenant: acme}}}]}"
_LIMIT = "{kind: limit, service: stock, rules: [{match: {path: /transaction}, concurrency: 0}]}"
_COMPARED = "base", "broken"
"""The instances whose calls a rollout compares. The others start faster without the agent."""
_BASE, _GRAY = (200, "base[] base[] base[]"), (200, "gray[gray] gray[gray] gray[gray]")


class Shop:
    """A node with access control, and the instances of `stock`."""

    def __init__(self, spring: SpringSite, dubbo_group: str) -> None:
        self.spring, self.site, self.dubbo_group = spring, spring.site, dubbo_group
        self._ports = {
            "nacos": nacos_port(),
            "sentinel": free_port(),
            "telemetry-http": free_port(),
        }
        self.site.node.kill()
        made = self.site.run(f"access init --data-dir {self.site.path / 'node'} --json")
        self.site.env["SS_GOVERN_TOKEN"] = json.loads(made)["token"]
        self.start_node()
        spring.token = granted_token(
            self.site.env,
            "stock",
            *documented_needs("guides/traffic/sentinel-with-starter", "stock"),
            *documented_needs("guides/traffic/sentinel-and-dubbo", "stock"),
            *("--uses=seata", f"--dubbo-group={dubbo_group}"),
        )
        (item := self.site.path / "stock.yaml").write_text("title: stock\n")
        self.site.run(f"config publish {item} -g shop")
        self.site.apply(_LANE, options="")
        self.base = self.start("base")
        self.gray = self.start("gray", "ssgovern.metadata.lane=gray")
        for program in (self.base, self.gray):
            program.registered()

    def start_node(self) -> None:
        self.spring.restart_node(
            *(f"--{name}-port={port}" for name, port in self._ports.items()),
            *("--seata-port=8091", "--seata-anonymous-roles=transactions-client"),
            *("--telemetry-start=always", "--telemetry-free-bytes=0"),
            f"--telemetry-grpc-port={free_port()}",
        )

    def home(self, name: str) -> Path:
        return self.site.path / f"home-{name}"

    def start(self, name: str, *settings: str, version: str = "v1") -> Program:
        nacos = f"127.0.0.1:{self._ports['nacos']}"
        logins = (
            f"{prefix}.{setting}"
            for prefix in ("spring.cloud.nacos", "dubbo.registry", "seata.registry.nacos")
            for setting in ("username=stock", "password=${ssgovern.token}")
        )
        return self.spring.spring(
            [
                f"-Duser.home={self.home(name)}",
                *([f"-javaagent:{_AGENT}"] if name in _COMPARED else []),
                *("-cp", f"{BUILT}/chain/classes:{BUILT}/chain/lib/*", "com.shop.Chain"),
            ],
            *("spring.application.name=stock", f"spring.application.version={version}"),
            "management.endpoints.web.exposure.include=*",
            "management.endpoint.health.show-details=always",
            "ssgovern.group=shop",
            # The agent alone reports, so that its spans decide the rollout.
            "ssgovern.report.enabled=false",
            *(
                f"spring.cloud.nacos.server-addr={nacos}",
                "spring.config.import=nacos:stock.yaml?group=shop",
            ),
            *(
                f"dubbo.registry.address=nacos://{nacos}",
                f"dubbo.registry.group={self.dubbo_group}",
            ),
            *("seata.registry.type=nacos", f"seata.registry.nacos.server-addr={nacos}"),
            "seata.service.vgroup-mapping.default_tx_group=default",
            *logins,
            # The instances share one machine.
            f"ssgovern.sentinel-port={self._ports['sentinel']}",
            *("dubbo.protocol.name=tri", f"dubbo.protocol.port={free_port()}"),
            f"dubbo.application.qos-port={free_port()}",
            *settings,
            NAME=name,
            SS_GOVERN_TOKEN="",
            OTEL_EXPORTER_OTLP_ENDPOINT=f"http://127.0.0.1:{self._ports['telemetry-http']}",
            OTEL_EXPORTER_OTLP_HEADERS=f"authorization=Bearer%20{self.spring.token}",
            OTEL_RESOURCE_ATTRIBUTES=f"service.name=stock,service.version={version}",
            OTEL_JAVA_ENABLED_RESOURCE_PROVIDERS="io.opentelemetry.sdk.autoconfigure.EnvironmentResourceProvider",
            # The agent starts much faster with only these.
            OTEL_INSTRUMENTATION_COMMON_DEFAULT_ENABLED="false",
            OTEL_INSTRUMENTATION_TOMCAT_ENABLED="true",
            OTEL_INSTRUMENTATION_APACHE_DUBBO_ENABLED="true",
        )

    def api(self, path: str) -> Any:
        url = f"http://127.0.0.1:{self.spring.http_port}/api/v1/namespaces/default/{path}"
        headers = {"authorization": f"Bearer {self.site.env['SS_GOVERN_TOKEN']}"}
        return (
            httpx.get(url, headers=headers, trust_env=False, timeout=60).raise_for_status().json()
        )

    def until(self, path: str, answer: tuple[int, str], **headers: str) -> None:
        """Wait until `base` gives an answer."""
        wait_until(lambda: get(self.base.port, path, **headers) == answer, self.base.said, START_S)


@pytest.fixture(scope="module", params=["shop", "DUBBO_GROUP"])
def shop(request: pytest.FixtureRequest) -> Iterator[Shop]:
    """Dubbo registers in the service's group, or in one of its own."""
    with spring_site() as spring:
        yield Shop(spring, request.param)


def test_a_lane_passes_through_feign_dubbo_and_feign(shop: Shop) -> None:
    """No hop leaves the lane, no other request enters it, and no HTTP call goes to Dubbo's port."""
    tenant = {"x-tenant": "acme"}
    shop.until("/chain", _GRAY, **tenant)
    shop.until("/chain", _BASE)
    for _ in range(20):
        assert get(shop.base.port, "/chain", **tenant) == _GRAY
        assert get(shop.base.port, "/chain") == _BASE


def test_a_transaction_spans_dubbo_and_the_limit_of_the_group_acts(shop: Shop) -> None:
    """The manual's roles are enough for all four libraries."""
    shop.until("/transaction", (200, "true"))
    shop.site.apply(_LIMIT, options="-g shop")
    wait_until(lambda: get(shop.base.port, "/transaction")[0] == 429, shop.base.said, START_S)
    shop.site.run("rules delete stock.limit -g shop")
    shop.until("/transaction", (200, "true"))
    assert "lacks the right" not in shop.base.said() + shop.site.node.said()


def test_a_version_whose_dubbo_calls_fail_is_rolled_back(shop: Shop) -> None:
    """Each process counts once, and afterwards neither Feign nor Dubbo calls the version."""
    options = "--steps 50% --step-time 20s --calls 20 --grace 1s"
    said = shop.site.run(f"rollout start stock -g shop --to v2 {options}")
    assert "these callers ignore" not in said

    def rollout() -> Any:
        return shop.api("services/shop/stock/rollout")

    def answers(count: int) -> set[tuple[int, str]]:
        return {get(shop.base.port, "/chain") for _ in range(count)}

    assert rollout()["old_instances"] == 1
    with shop.spring.programs_of_a_test():
        shop.start("broken", version="v2").registered()
        with _calls(shop.base.port, "/chain"):
            wait_until(lambda: rollout()["state"] in ("reverting", "rolled-back"), rollout, 600)
        assert "failing" in {event["cause"] for event in rollout()["events"]}, rollout()
        # Dubbo gets the rule a moment after the decision, and confirms nothing.
        wait_until(lambda: answers(20) == {_BASE}, shop.base.said, START_S)
        assert answers(200) == {_BASE}


@contextmanager
def _calls(port: int, path: str) -> Iterator[None]:
    """Send requests, which may fail."""
    done = threading.Event()

    def send() -> None:
        while not done.wait(0.05):
            get(port, path)

    with ThreadPoolExecutor() as pool:
        pool.submit(send)
        try:
            yield
        finally:
            done.set()


def test_running_requests_finish_before_any_library_stops(shop: Shop) -> None:
    """They outlast Dubbo's own wait, and then use Dubbo, Feign and Seata. No new call is lost."""
    limits = "dubbo.service.shutdown.wait=500", "spring.lifecycle.timeout-per-shutdown-phase=5m"
    # Dubbo's consumer cancels a call 10 s after its provider has left, and this test holds a call
    # through the whole pause. test_mixed_clients.py stops an instance with the default pause.
    leaving = shop.start("leaving", *limits, "ssgovern.drain-pause=1s").registered()

    def call(port: int, path: str) -> str:
        return httpx.get(f"http://127.0.0.1:{port}{path}", trust_env=False, timeout=600).text

    def call_until_it_is_the_provider() -> str:
        # The last hop, through Feign, may reach either instance.
        while (answer := call(shop.base.port, "/dubbo?held=provider")).startswith("base[] base[]"):
            assert leaving.process.poll() is None
        return answer

    def release(place: str) -> None:
        (shop.home("leaving") / place).touch()

    wait_until(lambda: get(leaving.port, "/transaction") == (200, "true"), leaving.said, START_S)
    (shop.home("base") / "provider").touch()
    with ThreadPoolExecutor() as pool:
        web = pool.submit(call, leaving.port, "/dubbo?held=web")
        transaction = pool.submit(call, leaving.port, "/transaction?held=transaction")
        provider = pool.submit(call_until_it_is_the_provider)
        try:
            wait_until(
                lambda: leaving.said().count("holding in") == 3 or provider.done(),
                leaving.said,
                START_S,
            )
            assert not provider.done(), provider.result()
            with Traffic(shop.base.port, "/chain") as traffic:
                leaving.process.send_signal(signal.SIGTERM)
                wait_until(lambda: "Commencing graceful" in leaving.said(), leaving.said, START_S)
                release("web")
                release("transaction")
                # Nacos's client stops its notifications at SIGTERM, so Dubbo may choose either.
                either = {f"leaving[] {lane}[] base[]" for lane in ("base", "leaving")}
                assert web.result() in either, web.result()
                assert transaction.result() == "true", transaction.result()
                wait_until(lambda: "Graceful shutdown complete" in leaving.said(), leaving.said)
                traffic.goes_on()
                release("provider")
                assert provider.result() == "base[] leaving[] base[]", provider.result()
                leaving.process.wait(START_S)
                traffic.goes_on()
        finally:
            for place in ("web", "transaction", "provider"):
                release(place)


def test_no_endpoint_or_log_shows_the_token_and_health_needs_no_node(shop: Shop) -> None:
    """This holds while the node runs, hangs and is stopped."""

    def check() -> None:
        links = json.loads(get(shop.base.port, "/actuator")[1])["_links"]
        names = [name for name, link in links.items() if not link["templated"]]
        assert {"sentinel", "env", "configprops"} <= {*names}
        for name in {*names} - {"self", "heapdump"}:
            assert shop.spring.token not in get(shop.base.port, f"/actuator/{name}")[1], name
        health = json.loads(get(shop.base.port, "/actuator/health")[1])
        assert health["status"] == "UP", health
        # Only these two parts would ask a node.
        assert "sentinel" not in health["components"]
        assert "services" not in json.dumps(health["components"]["discoveryComposite"])

    check()
    shop.site.node.send(signal.SIGSTOP)
    try:
        check()
    finally:
        shop.site.node.kill()
    wait_until(lambda: "cannot follow services" in shop.base.said(), shop.base.said, START_S)
    check()
    shop.start_node()
    wait_until(lambda: "following services again" in shop.base.said(), shop.base.said, START_S)
    files = [*shop.site.path.glob("*.log"), *shop.site.path.glob("home-*/**/*")]
    token = shop.spring.token.encode()
    assert not [file for file in files if file.is_file() and token in file.read_bytes()]
    assert shop.spring.token not in shop.site.node.said()
