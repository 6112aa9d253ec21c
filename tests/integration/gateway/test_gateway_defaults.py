"""With default settings, real Envoy passes no credential outside, and trusts no unknown front."""

from __future__ import annotations

import http.client
from collections.abc import Iterator
from contextlib import closing

import pytest
from support.entry_gateway import HEAD, Gateway, running_gateway

from ssgovern.model import Instance

pytestmark = pytest.mark.slow

SENT = {"cookie": "s=1", "authorization": "Bearer a", "x-api-key": "k", "x-other": "o"}
PUBLIC, INSIDE = "http://pay.example.com", "http://pay.internal"


@pytest.fixture(scope="module")
def running(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Gateway]:
    with running_gateway(tmp_path_factory.mktemp("gateway")) as made:
        # No name is resolved: both stand for the test's own server.
        made.instances = {
            url: [Instance("a", "127.0.0.1", made.served_port)] for url in (PUBLIC, INSIDE)
        }
        yield made


@pytest.fixture
def gateway(running: Gateway) -> Gateway:
    running.trusted, running.options = (), {}
    return running


@pytest.mark.parametrize(
    ("fields", "received"),
    [
        (f"forward: '{PUBLIC}'", {"x-other": "o"}),
        (f"forward: [{{to: '{PUBLIC}', weight: 1}}, {{to: web, weight: 0}}]", {"x-other": "o"}),
        (
            f"forward: '{PUBLIC}', headers: {{request: {{set: {{authorization: ours}}}}}}",
            {"x-other": "o", "authorization": "ours"},
        ),
        (f"forward: '{PUBLIC}', note: cookies-leave", SENT),
        (f"forward: '{INSIDE}'", SENT),
        ("forward: web", SENT),
    ],
)
def test_credentials_reach_a_public_host_only_on_request(
    gateway: Gateway, fields: str, received: dict[str, str]
) -> None:
    assert gateway.load(f"{HEAD}- {{{fields}}}") == []
    seen = gateway.call("/", SENT).seen
    assert {name: seen[name] for name in SENT if name in seen} == received


def test_a_login_service_still_sees_the_credentials(gateway: Gateway) -> None:
    auth = "auth: {ask: {service: login, path: /check, copy: [x-user]}}"
    gateway.load(f"{HEAD}- {{forward: '{PUBLIC}', {auth}}}")
    assert "cookie" not in gateway.call("/", SENT | {"x-verdict": "200"}).seen
    assert gateway.received == ["/check", "/"]


@pytest.mark.parametrize("addresses", ["allow: 127.0.0.0/8", "deny: 192.0.2.9"])
@pytest.mark.parametrize(
    ("trusted", "options", "status"),
    [((), {}, 403), (("127.0.0.3/32",), {}, 403), ((), {"is_outermost": True}, 200)],
)
def test_an_address_list_refuses_the_users_of_an_undeclared_balancer(
    gateway: Gateway,
    addresses: str,
    trusted: tuple[str, ...],
    options: dict[str, bool],
    status: int,
) -> None:
    """Other entries serve them, and the peer's own requests pass."""
    gateway.trusted, gateway.options = trusted, options
    gateway.load(f"{HEAD}- {{match: {{path: /in}}, forward: web, {addresses}}}\n- {{forward: web}}")
    balanced = {"x-forwarded-for": "192.0.2.9"}
    with closing(http.client.HTTPConnection("127.0.0.1", gateway.port, 60)) as peer:
        peer.request("GET", "/in", headers=balanced)
        response = peer.getresponse()
        assert (response.status, b"--trusted-proxies" in response.read()) == (status, status == 403)
    assert (gateway.status("/", balanced), gateway.status("/in")) == (200, 200)
