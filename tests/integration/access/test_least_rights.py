"""`access grant` makes a service's role, and a refusal names the grant that the role lacks."""

from __future__ import annotations

import base64
import json
from collections.abc import Iterator

import httpx
import pytest
from support.forked import run_forked
from support.guarded_ports import GuardedPorts, guarded_ports
from support.roles import granted_token, token_with

import ssgovern.blocking
import ssgovern.httpx


@pytest.fixture(scope="module")
def site() -> Iterator[GuardedPorts]:
    with guarded_ports() as started:
        yield started


def stored(site: GuardedPorts) -> tuple[str, int]:
    """Return the roles, and the number of tokens."""
    return site.run("access roles list"), len(json.loads(site.run("access tokens list --json")))


def test_a_second_run_harms_neither_tokens_nor_an_admins_role(site: GuardedPorts) -> None:
    """The same needs give another token; a role with other grants changes only on request."""
    before = stored(site)
    assert "default default/b read" in site.run("access grant cart --calls a,b --dry-run")
    assert stored(site) == before
    first = granted_token(site.env, "cart", "--calls=a,b")
    assert "is unchanged" in site.run("access grant cart --calls b --calls a")
    token_with(site.env, "service.default.default.cart", "default default/own read")
    before = stored(site)
    refused = run_forked("access", "grant", "cart", "--calls=a", env=site.env)
    assert (bool(refused.returncode), refused.stdout, stored(site)) == (True, "", before)
    assert "+ default default/a read\n" in refused.stderr
    assert "- default default/own read\n" in refused.stderr
    site.run("access grant cart --calls a --replace --no-token")
    assert stored(site)[1] == before[1]
    with ssgovern.blocking.connect(site.node.address, token=first, timeout=60) as registry:
        assert not registry.get("a")
        with pytest.raises(ssgovern.PermissionDeniedError):
            registry.get("own")
    own = run_forked("access", "grant", "bank", "--token", first, env=site.env)
    assert "lacks the right 'admin'" in own.stderr


def test_a_secret_for_kubernetes_holds_a_working_token(site: GuardedPorts) -> None:
    """Only the Secret goes to standard output, and a wrong option creates nothing."""
    before = stored(site)
    for wrong in (["--kubernetes=My_Pod"], ["--kubernetes="], ["--kubernetes=a", "--no-token"]):
        refused = run_forked("access", "grant", "pod", *wrong, env=site.env)
        assert (bool(refused.returncode), "--kubernetes" in refused.stderr) == (True, True)
    assert stored(site) == before
    done = run_forked("access", "grant", "pod", "--calls=a", "--kubernetes=pod", env=site.env)
    (token,) = (
        base64.b64decode(value).decode() for value in json.loads(done.stdout)["data"].values()
    )
    assert (token in done.stderr, "SS_GOVERN_TLS" in done.stderr) == (False, False)
    with ssgovern.blocking.connect(site.node.address, token=token, timeout=60) as registry:
        assert not registry.get("a")
    other = run_forked("access", "grant", "pod2", "-n", "dev", "--kubernetes=pod", env=site.env)
    assert "ssgovern.namespace=dev" in other.stderr


def test_a_saga_runs_with_the_granted_rights(site: GuardedPorts) -> None:
    """The caller begins it, and the callee serves its own resource."""
    tokens = (
        granted_token(site.env, *needs, "-g", "shop", "--uses=transactions")
        for needs in (("trip", "--calls=seats"), ("seats",))
    )
    trip, seats = (
        ssgovern.blocking.connect(site.node.address, token=token, timeout=60) for token in tokens
    )
    ran: list[object] = []
    with trip, seats:
        resource = seats.resource("seats.book")
        resource.do(ran.append)
        resource.undo(lambda _step: None)
        trip.saga("trip-1", [("seats.book", {})], timeout=60, wait=60)
    assert ran


_API, _SOME = "/api/v1/namespaces/default", "'read' for any name"
_SERVICE, _ITEM = "'read' for default/default/a:", "'config-read' for default/default/a.yml:"
_REFUSALS = (
    ("command", "get a", _SERVICE),
    ("command", "services", _SOME),
    ("command", "status", _SOME),
    ("command", "config get a.yml", _ITEM),
    ("http", f"{_API}/services/default/a", _SERVICE),
    ("http", f"{_API}/services", _SOME),
    ("nacos", "/nacos/v1/ns/instance/list?serviceName=a", _SERVICE),
    ("nacos", "/nacos/v1/ns/service/list?pageNo=1&pageSize=1", _SOME),
    ("nacos", "/nacos/v1/cs/configs?dataId=a.yml&group=DEFAULT_GROUP", _ITEM),
    ("consul", "/v1/health/service/a", _SERVICE),
    ("consul", "/v1/kv/config/a/?recurse", "/config/a/*:"),
    ("eureka", "/eureka/apps", _SOME),
    ("eureka", "/eureka/apps/A", _SERVICE),
    ("spring-config", "/a/default", "'config-read' for default/default/a"),
)


@pytest.mark.parametrize(("port", "request_", "named"), _REFUSALS)
def test_a_refusal_names_the_narrowest_grant(
    site: GuardedPorts, port: str, request_: str, named: str
) -> None:
    """No interface asks for a right on everything where one name is enough."""
    token = token_with(site.env, "telemetry-writer")
    if port == "command":
        text = run_forked(*request_.split(), "--token", token, env=site.env).stderr
    else:
        headers = {"authorization": f"Bearer {token}", "accessToken": token}
        text = httpx.get(
            site.url(port, request_), headers=headers, trust_env=False, timeout=60
        ).text
    assert named in text
    assert text.count("lacks the right") == 1


@pytest.mark.parametrize("rights", ["telemetry-write", "register", "read,register,config-read"])
def test_a_call_without_read_logs_only_that(
    site: GuardedPorts, rights: str, caplog: pytest.LogCaptureFixture
) -> None:
    """Neither the callee's rules nor its seemingly missing instances are reported as a cause."""

    def no_such_host(_request: httpx.Request) -> httpx.Response:
        raise httpx.ConnectError("Name or service not known")

    token = token_with(site.env, "worker", f"default default/worker {rights}")
    cause, transport = "'read' for default/default/ledger:", httpx.MockTransport(no_such_host)
    with (
        ssgovern.blocking.connect(site.node.address, token=token, timeout=60) as registry,
        ssgovern.httpx.blocking_client(registry, transport=transport, trust_env=False) as client,
    ):
        registry.wait_connected()
        with pytest.raises(httpx.ConnectError) as raised:
            client.get("http://ledger/")
    notes = getattr(raised.value, "__notes__", ())
    [line] = (message for message in caplog.messages if "lacks the right" in message)
    assert cause in line
    assert not any("no instance" in message for message in (*notes, *caplog.messages))
