"""Browsers can read a Spring application's refusals, and its exception handlers can write them."""

from __future__ import annotations

import http.client
import socket
from collections.abc import Iterator

import httpx
import pytest
from harness.scripted_service import scripted_service
from harness.spring_programs import Program, SpringSite, needs_spring, route_to_stock, spring_site

pytestmark = [needs_spring, pytest.mark.timeout(1200)]

PAGE = "https://shop.example.com"
_SETTINGS = (
    "spring.main.sources=probe.Refusing",
    "spring.application.name=web",
)
_PREFLIGHT = {"origin": PAGE, "access-control-request-method": "GET"}


@pytest.fixture
def spring() -> Iterator[SpringSite]:
    with spring_site() as site, scripted_service(site), site.programs_of_a_test():
        yield site


def ask(program: Program, path: str, method: str = "GET", **headers: str) -> httpx.Response:
    url = f"http://127.0.0.1:{program.port}{path}"
    return httpx.request(method, url, headers=headers, trust_env=False, timeout=60)


def refusal(program: Program, path: str) -> tuple[int, str]:
    """Return a refusal's status and text, which only the allowed page may read."""
    other = ask(program, path, origin="https://other.example.com")
    assert "access-control-allow-origin" not in other.headers
    response = ask(program, path, origin=PAGE)
    assert response.headers.get("access-control-allow-origin") == PAGE, response.headers
    assert response.headers["access-control-allow-credentials"] == "true"
    return response.status_code, response.text


def publish(spring: SpringSite, title: str, rule: str) -> None:
    service, kind = title.split(".")
    spring.site.apply(f"{{kind: {kind}, service: {service}, rules: [{{name: r, {rule}}}]}}")


@pytest.mark.parametrize(
    ("release", "main"),
    [("boot2", "Clients"), ("boot2", "Edge"), ("boot4", "Clients"), ("boot4", "Edge")],
)
def test_a_refusal_follows_a_controllers_policy(
    spring: SpringSite, release: str, main: str
) -> None:
    """Regression: a refusal had no CORS headers, and preflights used up the limit."""
    web = spring.probe(release, main, *_SETTINGS).registered()
    publish(spring, "web.limit", "rate: 1/d")
    path = "/users/ann/info"
    assert [ask(web, path, "OPTIONS", **_PREFLIGHT).status_code for _ in range(3)] == [200] * 3
    assert ask(web, path).text == "1"
    assert refusal(web, path) == (429, "")
    assert refusal(web, "/users/search?page=1&by=full+n%61me") == (429, "")
    assert ask(web, path, "OPTIONS", authorization="a", **_PREFLIGHT).status_code == 429
    spring.site.run("rules delete web.limit --wait")
    assert ask(web, path).text == "2"


@pytest.mark.parametrize(
    ("release", "main"),
    [
        *(("boot2", "Clients"), ("boot2", "Edge"), ("boot3", "Edge"), ("boot3", "MvcEdge")),
        *(("boot4", "Edge"), ("boot4", "MvcEdge")),
    ],
)
def test_the_application_answers_refusals(spring: SpringSite, release: str, main: str) -> None:
    """One handler answers for every kind of rule, unless the rule has an answer."""
    routes = route_to_stock(release, main, "flaky") if "Edge" in main else []
    routes = [route.replace("/**", "/{status:[0-9]+}") for route in routes]
    own = "ssgovern.refusals=throw", "probe.filter=true"
    web = spring.probe(release, main, *_SETTINGS, *own, *routes).registered()

    def text_of(rule: str) -> str:
        return f"handler {rule}" if (release, main) == ("boot2", "Edge") else f'{{"rule":"{rule}"}}'

    publish(spring, "web.limit", "match: {path: /users/*}, rate: 1/d")
    assert ask(web, "/users/ann/info").text == "1"
    assert refusal(web, "/users/ann/info") == (429, text_of("web.limit#r"))
    assert int(ask(web, "/users/ann/info").headers["retry-after"]) > 0
    publish(spring, "web.limit", "match: {path: /users/*}, rate: 1/d, answer: {body: later}")
    assert refusal(web, "/users/ann/info") == (429, "later")
    if not routes:
        return
    assert ask(web, "/200").status_code == 200
    publish(spring, "flaky.limit", "at: gateway, match: {path: /201}, rate: 1/d")
    assert ask(web, "/201").status_code == 201
    assert refusal(web, "/201") == (429, text_of("flaky.limit#r"))
    publish(spring, "flaky.switch", "on: true")
    assert refusal(web, "/200") == (503, text_of("flaky.switch#r"))
    publish(spring, "flaky.switch", "on: true, answer: {status: 418, body: teapot}")
    assert refusal(web, "/200") == (418, "teapot")
    spring.site.run("rules delete flaky.switch --wait --accept switch-off")
    publish(
        spring,
        "flaky.breaker",
        "level: service, open-when: {in-a-row: 1}, open-for: 1h, longest: 1h",
    )
    assert ask(web, "/500").status_code == 500
    assert refusal(web, "/200") == (503, text_of("flaky.breaker#r"))


@pytest.mark.parametrize("release", ["boot2", "boot3", "boot4"])
def test_a_connection_is_read_again_after_a_refusal(spring: SpringSite, release: str) -> None:
    """Regression: Reactor Netty never read the request after a queued one that was refused.

    Sending two requests together queues the second, as a quick client sometimes does by chance.
    """
    route = route_to_stock(release, service="flaky")
    web = spring.probe(release, "Edge", "spring.application.name=web", *route).registered()
    publish(spring, "web.limit", "match: {path: /closed}, rate: 1/d")
    assert [ask(web, "/closed").status_code for _ in range(2)][-1] == 429
    request = "GET {} HTTP/1.1\r\nHost: web\r\n\r\n".format
    with (
        socket.create_connection(("127.0.0.1", web.port), timeout=60) as connection,
        connection.makefile("rb") as responses,
    ):

        def status() -> int:
            line, headers = responses.readline(), http.client.parse_headers(responses)
            responses.read(int(headers["content-length"]))
            return int(line.split()[1])

        connection.sendall((request("/200") + request("/closed")).encode())
        assert (status(), status()) == (200, 429)
        connection.sendall(request("/closed").encode())
        assert status() == 429
