"""`migrate check`, and the routes of tools, with the real Nacos 2 and 3 as judges."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import httpx
import pytest
from harness.pages import INSTALLED
from harness.programs import Program
from servers.real_nacos import ADMIN, ADMIN_PASSWORD, RealNacos, real_nacos
from support.forked import ForkedCommand, run_forked
from support.migrating import wait_serving
from support.nacos_clients import nacos_port
from support.nacos_tools import controller_registers, terraform_manages
from support.planted import PLANTED, checked, equal_data, fill, found_in, planted_data
from support.ports import free_port
from support.processes import NodeProcess
from support.waiting import wait_until

import ssgovern.blocking
from ssgovern.protocols.nacos.http.routes import ROUTES

_WELL_KNOWN = "SecretKey012345678901234567890123456789012345678901234567890123456789"
_SETTINGS = {
    "nacos.core.auth.plugin.nacos.token.secret.key": _WELL_KNOWN,
    # Only so that one function can fill both versions.
    "nacos.core.api.compatibility.admin.enabled": "true",
    "nacos.core.api.compatibility.console.enabled": "true",
}


@pytest.fixture(scope="module")
def console_port() -> int:
    """Return the port of Nacos 3's console."""
    return free_port()


@pytest.fixture(scope="module", params=[2, 3])
def nacos(
    request: pytest.FixtureRequest,
    tmp_path_factory: pytest.TempPathFactory,
    web_port: int,
    console_port: int,
) -> Iterator[RealNacos]:
    place = tmp_path_factory.mktemp("nacos")
    settings = _SETTINGS | {
        "nacos.deployment.type": "merged",
        "nacos.console.port": str(console_port),
    }
    with real_nacos(place, request.param, auth=True, settings=settings) as server:
        data = equal_data()
        if server.major == 3:
            form = {"namespaceId": data.namespaces.pop(), "namespaceName": "dev"}
            server.http.post("/v3/admin/core/namespace", data=form).raise_for_status()
        fill(server.http, data, web_port)
        yield server


@pytest.fixture
def ours(tmp_path: Path) -> Iterator[tuple[NodeProcess, httpx.Client]]:
    port = nacos_port()
    node = NodeProcess(tmp_path / "ours", "--http-port", "0", "--nacos-port", str(port))
    node.start()
    try:
        wait_serving(node, port)
        url = f"http://127.0.0.1:{port}/nacos"
        with httpx.Client(base_url=url, trust_env=False, timeout=60) as http:
            yield node, http
    finally:
        node.kill()


def as_admin(nacos: RealNacos, password: str = ADMIN_PASSWORD) -> str:
    return nacos.url.replace("//", f"//{ADMIN}:{password}@")


def test_every_planted_difference_is_found(
    nacos: RealNacos, ours: tuple[NodeProcess, httpx.Client], web_port: int, measured: list[str]
) -> None:
    """So are the well-known key, the user that is not imported, and an unserved route."""
    node, http = ours
    fill(http, planted_data(), web_port)
    switches = "/v1/ns/operator/switches" if nacos.major == 2 else "/v3/admin/ns/ops/switches"
    nacos.http.get(switches).raise_for_status()
    code, report = checked(
        *(as_admin(nacos), "-s", node.address, "--our-url", str(http.base_url)),
        *("--access-log", str(nacos.home / "logs")),
    )
    answers = {("answer-list", "lost"), ("answer-list", "traffic")}
    answers |= {("answer-item", "lost"), ("answer-item", "content")}
    if nacos.major == 3:
        # Its clients ask for one cluster.
        answers.add(("answer-list", "zone"))
    assert found_in(report, "difference") == PLANTED | answers | {("user", "user nacos")}
    assert found_in(report, "blocker", "unchecked") - {
        ("route", "admin"),
        ("route", "namespace"),
    } == {
        ("well-known-key", "the key of Nacos's tokens"),
        ("route", "switches"),
    }
    # The log shows this test's own requests.
    clients = [client["version"] for client in report["old_clients"]]
    assert (code, clients) == (1, [nacos.http.headers["user-agent"]])
    logs = str(nacos.home / "logs")
    measured.append(run_forked("migrate", "check", as_admin(nacos), "--access-log", logs).stdout)
    wrong = run_forked("migrate", "check", as_admin(nacos, "wrong"))
    assert (wrong.returncode, "rejected the user name" in wrong.stderr) == (1, True)


def test_the_sides_agree_while_a_bridge_runs(
    nacos: RealNacos, ours: tuple[NodeProcess, httpx.Client]
) -> None:
    """The check expects what the bridge writes, in both directions; its copies are no clients."""
    node, http = ours
    sides = as_admin(nacos), "-s", node.address
    with (
        ssgovern.blocking.connect(node.address, namespace="uncreated") as registry,
        registry.register("mine", host="10.0.0.1", port=80, zone="cn.a", version="2", weight=50),
    ):
        bridge = ForkedCommand(["migrate", "bridge", *sides, "--ttl", "30"])
        report: dict[str, Any] = {}

        def agree() -> bool:
            report.update(checked(*sides, "--our-url", str(http.base_url))[1])
            return found_in(report, "difference", "unchecked") == {("user", "user nacos")}

        try:
            wait_until(agree, lambda: found_in(report, "difference", "unchecked"), 60)
            assert "mine" not in str(report["old_clients"])
        finally:
            bridge.kill()


@pytest.mark.parametrize("nacos", [3], indirect=True)
def test_admin_reads_have_nacoss_members(
    nacos: RealNacos, ours: tuple[NodeProcess, httpx.Client], web_port: int
) -> None:
    """Each member of a real answer is in ours, with the same type."""
    fill(ours[1], equal_data(), web_port)
    query = {"dataId": "same", "serviceName": "same", "groupName": "DEFAULT_GROUP"}
    query |= {"namespaceId": "public", "ip": "127.0.0.1", "port": str(web_port)}
    query |= {"clusterName": "DEFAULT", "pageNo": "1", "pageSize": "100"}
    paths = [path for method, path, _ in ROUTES if method == "GET" and "v3/admin" in path]
    # The versions in a history have other numbers here.
    for path in (route for route in paths if not route.endswith(("history", "previous"))):
        real, our = (
            client.get(f"/{path}", params=query).json() for client in (nacos.http, ours[1])
        )
        assert real["code"] == 0, (path, real)
        assert _members(real) - _members(our) == set(), path


def _members(value: Any, path: str = "") -> set[tuple[str, type]]:
    if isinstance(value, dict):
        return {
            member for key, inner in value.items() for member in _members(inner, f"{path}.{key}")
        }
    if isinstance(value, list):
        return {member for inner in value for member in _members(inner, path)}
    return set() if value is None else {(path, type(value))}


def test_real_clients_are_listed(nacos: RealNacos, tmp_path: Path) -> None:
    """Programs are found over gRPC and over HTTP, and are named after their service."""
    nacos.http.post(
        "/v1/cs/configs",
        data={"dataId": "orders.properties", "group": "DEFAULT_GROUP", "content": "a=1"},
    ).raise_for_status()
    folder, listed = INSTALLED / "python", set()
    logins = {
        "grpc": (".log_dir(", '.username("nacos").password("nacos").log_dir('),
        "http": ("logDir=", 'username="nacos", password="nacos", logDir='),
    }
    wanted = {("orders", "Nacos-Python-Client:v3.2.0", True), ("orders", "", True)}
    if nacos.major == 2:
        wanted.add(("", "HTTP listener", True))

    def are_listed() -> bool:
        clients = checked(as_admin(nacos))[1]["old_clients"]
        listed.update(
            (client["application"], client["version"], client["logs_in"]) for client in clients
        )
        return listed >= wanted

    with ExitStack() as stack:
        for kind, venv in (("grpc", ".venv-grpc"), ("http", ".venv")):
            source = (folder / f"with_nacos_{kind}.py").read_text().replace(*logins[kind])
            (tmp_path / f"with_{kind}.py").write_text(source)
            env = {"PATH": os.environ["PATH"], "NACOS_ADDR": f"127.0.0.1:{nacos.port}"}
            command = f"exec '{folder / venv}/bin/python' with_{kind}.py"
            stack.callback(Program(command, tmp_path, env, tmp_path / f"{kind}.log").kill)
        wait_until(are_listed, lambda: f"{listed}\n{(tmp_path / 'http.log').read_text()}", 120)


def test_the_tools_requests_work_with_nacos(
    nacos: RealNacos, web_port: int, console_port: int
) -> None:
    """The requests that our unit tests send in the tools' name are ones that Nacos accepts."""

    base = "/nacos" if nacos.major == 2 else f"http://127.0.0.1:{console_port}"
    output = nacos.home / "output.log"
    wait_until(
        lambda: nacos.major == 2 or "Console started" in output.read_text(), output.read_text, 240
    )

    async def send() -> None:
        url, headers = f"http://127.0.0.1:{nacos.port}", nacos.http.headers
        async with httpx.AsyncClient(
            base_url=url, headers=headers, trust_env=False, timeout=60
        ) as http:
            assert await terraform_manages(http, base, ADMIN, ADMIN_PASSWORD) == nacos.major
            await controller_registers(http, "pods", web_port)

    asyncio.run(send())
