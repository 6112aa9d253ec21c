"""The starter on every version of Spring, and beside the libraries that real systems have."""

from __future__ import annotations

import json
import re
import signal
import subprocess
from collections.abc import Iterator
from typing import Any

import httpx
import pytest
from harness.scripted_service import ScriptedService, scripted_service
from harness.spring_programs import START_S, Program, SpringSite, spring_site
from installers.spring import JAVA_8
from installers.spring_field import BUILT, OF_THE_FIELD, REDIS, VERSIONS, Version
from servers.brokers import started
from support.ports import free_port
from support.proxies import Traffic, get
from support.waiting import wait_until

pytestmark = [
    pytest.mark.skipif(not BUILT.exists(), reason="the applications are not built"),
    pytest.mark.timeout(1200),
]

_ENCRYPTED = {
    7: "ENC(ukOVgKCOoCm8sx6TmhZttKmj7yPl65SyLCbcwRVaqkc9fxpPlZ6j51sHqX1QuZuh)",
    8: "ENC(cP1BiyaaG5sih5e1hjuR3j2jJHtFxAydIO9Zs8/D4rsb5DRHfoTEipHOVSZ31ZmW)",
}
_EVERYWHERE = (
    "ssgovern.cache-dir=",
    "jasypt.encryptor.password=example",
    "management.endpoints.web.exposure.include=*",
    "management.endpoint.health.probes.enabled=true",
    "spring.cloud.inetutils.ignored-interfaces=.*",
)
_ADDED_TO_CALLS = {"ssg-caller", "ssg-member", "ssg-timeout", "traceparent"}


class Field:
    """A node, the service `flaky`, and the applications of one test."""

    def __init__(self, spring: SpringSite, flaky: ScriptedService) -> None:
        self.spring, self.site, self.flaky = spring, spring.site, flaky

    def publish(self, name: str, item: dict[str, Any], code: int = 0) -> str:
        """Publish an item, and write the file that replaces it without the starter."""
        text = json.dumps(item)
        (self.site.path / f"{name}.yaml").write_text(text)
        return self.site.run(f"config publish - --as {name}.yaml --wait 60", text, code)

    def rule(self, title: str, rule: str) -> None:
        service, kind = title.split(".")
        self.site.apply(f"{{kind: {kind}, service: {service}, rules: [{{{rule}}}]}}")

    def start(
        self, version: Version, built: str, *settings: str, has_starter: bool = True
    ) -> Program:
        name = "gateway" if built == "gateway" else "shop"
        source = f"ssgovern:{name}.yaml" if has_starter else f"file:{self.site.path}/{name}.yaml"
        program = self.spring.spring(
            ["-cp", _class_path(version, built, has_starter), f"field.{name.title()}"],
            *(f"spring.application.name={name}", f"spring.config.import={source}"),
            *_EVERYWHERE,
            *settings,
            java=str(JAVA_8) if version.is_of(2) and JAVA_8.exists() else "java",
        )
        return program.registered() if has_starter else started(program, "Started ")


def _item(version: Version, fee: int = 7) -> dict[str, Any]:
    written = _ENCRYPTED[fee] if version.jasypt else fee
    return {"pay.fee": written, "mail.hosts": ["a", "b"], "files.path": "old", "raw": "an item"}


def _class_path(version: Version, built: str, has_starter: bool = True) -> str:
    folder = BUILT / str(version) / built
    return f"{folder}/classes:{folder}/lib/*" + (f":{BUILT}/starter/*" if has_starter else "")


@pytest.fixture
def field() -> Iterator[Field]:
    with spring_site() as spring, scripted_service(spring) as flaky, spring.programs_of_a_test():
        yield Field(spring, flaky)


def refreshes_safely(field: Field, shop: Program, version: Version) -> None:
    """Regression: Spring Cloud reset beans, also for Actuator, and Jasypt failed the start."""
    assert get(shop.port, "/property/derived")[1] == "made of an item"
    get(shop.port, "/watch")
    for number in range(6):
        hosts = ["a", "b"] if number % 2 else ["c"]
        assert "restart" not in field.publish("shop", _item(version) | {"mail.hosts": hosts})
    bad = _item(version) | {"files.path": "new"}
    assert "pay.fee is no valid int" in field.publish("shop", bad | {"pay.fee": "x"}, code=1)
    reason = "cannot decrypt" if version.jasypt else "no valid int"
    assert reason in field.publish("shop", bad | {"pay.fee": "ENC(x)"}, code=1)
    url = f"http://127.0.0.1:{shop.port}/actuator/refresh"
    assert httpx.post(url, trust_env=False, timeout=START_S).json() == []
    assert get(shop.port, "/seen")[1].split("\n") == ["7 code [a, b] old", "7 code [c] old"]
    assert "restart" not in field.publish("shop", _item(version, 8) | {"files.path": "new"})
    assert get(shop.port, "/values")[1] == "8 code [a, b] new"


def times_out(field: Field, shop: Program) -> None:
    """Regression: Apache's client slept for a whole Retry-After, here ten minutes."""
    for client in ("feign", "template"):
        assert get(shop.port, f"/call/{client}/200")[1] == "200"
    field.rule("flaky.call", "timeout: 1s")
    for client in ("feign", "template"):
        assert "no response from flaky within" in get(shop.port, f"/call/{client}/hang")[1]
        text = get(shop.port, f"/call/{client}/later")[1]
        assert "429" in text or "no response from flaky within" in text, text
        assert get(shop.port, f"/call/{client}/200")[1] == "200"


def shows_its_state(field: Field, shop: Program) -> None:
    field.rule("shop.limit", "rate: 1/d")
    assert [get(shop.port, "/values")[0] for _ in range(3)] == [200, 429, 429]
    text = get(shop.port, "/actuator/ssgovern")[1]
    state = json.loads(text)
    assert state["incoming"]["limits"] == {"shop.limit#1": {"passed": 1, "refused": 2}}
    assert state["outgoing"]["flaky"]["rules"] == ["flaky.call#1"]
    ports = {instance["port"] for instance in state["outgoing"]["flaky"]["instances"]}
    assert ports == {*field.flaky.ports}
    assert (state["items"]["ssgovern:shop.yaml"], "ENC" in text) == (10, False)
    meter = "/actuator/metrics/ssgovern.limit.calls?tag=outcome:refused"
    wait_until(lambda: '"value":2.0' in get(shop.port, meter)[1], lambda: get(shop.port, meter))


@pytest.mark.parametrize("version", VERSIONS, ids=str)
def test_a_small_application_works(field: Field, version: Version) -> None:
    """It refreshes, times out, limits and shows its state, and stays ready without its node."""
    field.publish("shop", _item(version))
    shop = field.start(version, "shop")
    refreshes_safely(field, shop, version)
    times_out(field, shop)
    shows_its_state(field, shop)
    field.site.node.kill()
    wait_until(lambda: '"connected":false' in get(shop.port, "/actuator/ssgovern")[1])
    for probe in ("", "/liveness", "/readiness"):
        assert get(shop.port, f"/actuator/health{probe}")[0] == 200
    assert "no longer has" not in shop.said()


def _routes(version: Version, path: str) -> dict[str, Any]:
    """Gateway 4.3, on Boot 3.5, obeys the old prefix only through its migration at the start."""
    new = "spring.cloud.gateway" + ("" if version.is_of(2) else ".server.webflux")
    route = {"uri": "lb://shop", "predicates": [f"Path=/{path}/**"], "filters": ["StripPrefix=1"]}
    routes = f"{new if version.is_of(4) else 'spring.cloud.gateway'}.routes"
    return {routes: [route], f"{new}.discovery.locator.enabled": True}


def _habits(version: Version, redis_port: int) -> list[str]:
    feign = "feign" if version.is_of(2) else "spring.cloud.openfeign"
    return [
        f"spring{'' if version.is_of(2) else '.data'}.redis.port={redis_port}",
        "database.url=jdbc:h2:mem:shop",
        "spring.security.user.password=example",
        "spring.main.allow-bean-definition-overriding=true",
        "spring.main.allow-circular-references=true",
        # OpenFeign 5 has dropped OkHttp, so it runs with Apache's client.
        *([] if version.is_of(4) else [f"{feign}.okhttp.enabled=true"]),
        *([] if version.is_of(4) else [f"{feign}.httpclient.hc5.enabled=false"]),
    ]


def _ordinary_work(field: Field, gateway: Program) -> tuple[list[object], set[str]]:
    """Return the responses to a user's requests, and the headers that reached `flaky`."""
    origin = {"origin": "http://page.test"}
    wait_until(lambda: get(gateway.port, "/shop/values")[0] == 200, gateway.said, START_S)
    field.flaky.received.clear()
    with httpx.Client(base_url=f"http://127.0.0.1:{gateway.port}", trust_env=False) as user:
        user.timeout = httpx.Timeout(60)
        responses = [
            *map(user.get, ("/api/me", "/nowhere")),
            user.get("/api/values", headers=origin),
            user.options("/api/stored", headers=origin | {"access-control-request-method": "POST"}),
            user.post("/api/stored", content="text", headers={"content-type": "text/plain"}),
            user.get("/api/me", auth=("user", "example")),
            *map(user.get, ("/api/later", "/api/jobs", "/shop/jobs", "/api/call/feign/200")),
            user.get("/api/call/template/200"),
        ]
    assert [response.status_code for response in responses] == [401, 502] + [200] * 9
    varying = "date", "set-cookie"
    work: list[object] = [
        (
            {name: value for name, value in response.headers.items() if name not in varying},
            re.sub(r'"timestamp":"[^"]*"', "", response.text),
        )
        for response in responses
    ]
    return work, {name.lower() for message in field.flaky.received for name in message.headers}


def obeys_rules(field: Field, gateway: Program) -> None:
    def call(script: str, **headers: str) -> str:
        field.flaky.received.clear()
        return get(gateway.port, f"/api/call/feign/{script}", **headers)[1]

    enter = "[{at: gateway, match: {headers: {x-beta: 'yes'}}}]"
    field.site.apply(f"{{kind: lane, name: gray, enter: {enter}}}")
    assert call("200", **{"x-beta": "yes"}) == "200"
    headers = field.flaky.received[0].headers
    assert (headers.get_all("service-lane"), headers.get_all("ssg-caller")) == (["gray"], ["shop"])

    field.rule(
        "flaky.breaker", "level: service, open-when: {in-a-row: 2}, open-for: 1h, longest: 1h"
    )
    assert ["InternalServerError" in call("500") for _ in range(3)] == [True, True, False]
    assert not field.flaky.received
    scrape = get(gateway.port, "/api/actuator/prometheus")[1].splitlines()
    assert any(
        line.startswith("ssgovern_breaker_open") and line.endswith(" 1.0") for line in scrape
    )

    field.rule("shop.limit", "match: {path: /jobs}, rate: 1/d")
    assert [get(gateway.port, "/api/jobs")[0] for _ in range(2)] == [200, 429]


@pytest.mark.parametrize("version", OF_THE_FIELD, ids=str)
def test_the_field_works_as_without_the_starter(field: Field, version: Version) -> None:
    """Without a rule, only the documented headers of calls differ. Then the rules act."""
    port = free_port()
    server = REDIS / "bin/redis-server", "--port", port, "--bind", "127.0.0.1", "--save", ""
    started(field.spring.start(port, *server), "Ready to accept")
    habits = _habits(version, port)
    field.publish("shop", _item(version))
    field.publish("gateway", _routes(version, "api"))

    listed = "spring.cloud.discovery.client.simple.instances.{}[0].uri=http://127.0.0.1:{}"
    with field.spring.programs_of_a_test():
        flaky = listed.format("flaky", field.flaky.ports[0])
        shop = field.start(version, "habits", *habits, flaky, has_starter=False)
        plain = field.start(version, "gateway", listed.format("shop", shop.port), has_starter=False)
        expected, own_headers = _ordinary_work(field, plain)

    shop, gateway = field.start(version, "habits", *habits), field.start(version, "gateway")
    work, headers = _ordinary_work(field, gateway)
    assert work == expected
    agents = " ".join(message.headers.get("user-agent", "") for message in field.flaky.received)
    assert "okhttp" in agents or version.is_of(4)
    assert own_headers <= headers <= own_headers | _ADDED_TO_CALLS

    refreshes_safely(field, shop, version)
    times_out(field, shop)
    obeys_rules(field, gateway)
    assert "restart" not in field.publish("gateway", _routes(version, "v2"))
    assert [get(gateway.port, f"/{prefix}/values")[0] for prefix in ("v2", "api")] == [200, 502]

    field.start(version, "habits", *habits)
    with Traffic(gateway.port, "/v2/values") as traffic:
        shop.process.send_signal(signal.SIGTERM)
        shop.process.wait(START_S)
        traffic.goes_on()
    assert "no longer has" not in shop.said() + gateway.said()


@pytest.mark.parametrize(
    "version", [version for version in OF_THE_FIELD if not version.is_of(2)], ids=str
)
def test_an_application_is_processed_ahead_of_time(field: Field, version: Version) -> None:
    """Regression: `process-aot` failed at a bean of the starter. This runs its processor."""
    field.publish("shop", _item(version))
    sources, classes = field.site.path / "sources", field.site.path / "classes"
    path = f"{classes}:{_class_path(version, 'shop')}"
    settings = (
        *_EVERYWHERE,
        *("spring.application.name=shop", "spring.config.import=ssgovern:shop.yaml"),
        # Spring Cloud supports neither refreshes nor unnamed clients ahead of time.
        "spring.cloud.refresh.enabled=false",
        "spring.cloud.loadbalancer.eager-load.clients=flaky",
    )
    processor = "org.springframework.boot.SpringApplicationAotProcessor", "field.Shop"
    arguments = sources, classes, classes, "field", "shop"
    program = field.spring.spring(["-cp", path, *processor, *arguments], *settings)
    assert program.process.wait(START_S) == 0, program.said()
    javac = "javac", "-proc:none", "-nowarn", "-parameters", "-cp", path, "-d", classes
    subprocess.run([*javac, *sources.rglob("*.java")], check=True)
    command: list[object] = ["-Dspring.aot.enabled=true", "-cp", path, "field.Shop"]
    shop = field.spring.spring(command, *settings).registered()
    assert "AOT-processed" in shop.said()
    times_out(field, shop)
