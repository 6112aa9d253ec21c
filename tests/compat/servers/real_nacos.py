"""Starts real Nacos servers on free ports of 127.0.0.1, with or without authentication.

No package registry has the server, so `NACOS_JAR` names the `nacos-server.jar` of Nacos 2, and
`NACOS3_JAR` that of Nacos 3.0, whose v1 API some tests use to prepare their data. A test that needs
a missing one is skipped.
"""

from __future__ import annotations

import base64
import os
import secrets
import shlex
import time
from collections.abc import Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path

import httpx
import pytest
from harness.programs import Program
from support.databases import mariadb
from support.hosts import Hosts
from support.ports import free_port, is_unused
from support.waiting import wait_until

from benchmarks.company.peer_servers import cluster_settings, schema_in

ADMIN, ADMIN_PASSWORD = "nacos", "nacos"
_START_S_MAX = 400
_OPENED = ("java.lang", "java.lang.reflect", "java.util")


@dataclass(frozen=True)
class RealNacos:
    """A running server. Its gRPC port is 1000 above `port`."""

    host: str
    port: int
    major: int
    home: Path
    token_key: str
    """The value of `nacos.core.auth.plugin.nacos.token.secret.key`."""
    http: httpx.Client
    """Sends paths such as `/v1/cs/configs`, as the administrator if the server has one."""
    program: Program

    @property
    def url(self) -> str:
        return f"http://{self.host}:{self.port}/nacos"

    @property
    def access_logs(self) -> list[Path]:
        return sorted(self.home.glob("logs/access_log*"))


@contextmanager
def real_nacos(
    place: Path,
    major: int = 2,
    *,
    auth: bool = False,
    settings: Mapping[str, str] | None = None,
    machine: tuple[Hosts, int] | None = None,
    port: int = 0,
    heap_mb: int = 1500,
) -> Iterator[RealNacos]:
    """Run Nacos with its data in `place`. `settings` override Nacos's properties.

    With `auth`, clients must log in. Nacos 3 has its administrator even without `auth`, because
    its admin routes need a login by default. On a `machine` of its own, it has its usual ports.
    """
    jar = _jar_of(major)
    host, port, launcher = "127.0.0.1", port or _free_ports(), tuple[str, ...]()
    if machine is not None:
        host, port, launcher = machine[0].address(machine[1]), 8848, machine[0].launcher(machine[1])
    home = place / f"nacos-{major}"
    home.mkdir(parents=True, exist_ok=True)
    key = "nacos.core.auth.plugin.nacos.token.secret.key"
    properties = {
        "nacos.standalone": "true",
        "nacos.home": str(home),
        "user.home": str(home),
        "nacos.server.ip": host,
        "server.address": host,
        "nacos.remote.grpc.listen.ip": host,
        "server.port" if major == 2 else "nacos.server.main.port": str(port),
        "nacos.deployment.type": "server",
        "server.tomcat.accesslog.buffered": "false",
        "db.pool.config.connectionTimeout": "60000",
        "derby.language.sequence.preallocator": "1000000",
        "nacos.core.auth.enabled": str(auth).lower(),
        "nacos.core.auth.caching.enabled": "false",
        "nacos.core.auth.server.identity.key": "identity",
        "nacos.core.auth.server.identity.value": secrets.token_hex(8),
        key: base64.b64encode(secrets.token_hex(24).encode()).decode(),
        **(settings or {}),
    }
    properties["nacos.plugin.auth.nacos.token.secret.key"] = properties[key]  # its name in 3.3
    argv = [*launcher, "java", f"-Xmx{heap_mb}m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"]
    argv += [f"--add-opens=java.base/{package}=ALL-UNNAMED" for package in _OPENED]
    argv += [f"-D{name}={value}" for name, value in properties.items()]
    argv += ["-jar", str(Path(jar).resolve())]
    log = home / "output.log"
    program = Program(f"exec {shlex.join(argv)}", home, {"PATH": os.environ["PATH"]}, log)

    def output() -> str:
        return log.read_text(errors="replace")

    def has_started() -> bool:
        assert program.is_running, output()
        return f"{'Nacos' if major == 2 else 'Nacos Server API'} started successfully" in output()

    url = f"http://{host}:{port}/nacos"
    try:
        wait_until(has_started, output, _START_S_MAX)
        with httpx.Client(base_url=url, trust_env=False, timeout=60) as http:
            if auth or major > 2:
                _log_in(http, "/v1/auth/users" if major == 2 else "/v3/auth/user")
            yield RealNacos(host, port, major, home, properties[key], http, program)
    finally:
        program.kill()


@contextmanager
def real_cluster(place: Path, major: int, settings: Mapping[str, str]) -> Iterator[list[RealNacos]]:
    """Run three servers with logins, on one MariaDB."""
    ports, schema = [_free_ports() for _ in range(3)], schema_in(Path(_jar_of(major)))
    with mariadb() as database, ExitStack() as stack, ThreadPoolExecutor() as pool:
        database.run(*schema)
        shared = {**cluster_settings(ports, database.port), **settings}

        def start(port: int) -> RealNacos:
            (folder := place / str(port)).joinpath(f"nacos-{major}/conf").mkdir(parents=True)
            server = real_nacos(folder, major, auth=True, settings=shared, port=port, heap_mb=512)
            return stack.enter_context(server)

        yield list(pool.map(start, ports))


def _jar_of(major: int) -> str:
    variable = "NACOS_JAR" if major == 2 else "NACOS3_JAR"
    if not (jar := os.environ.get(variable)):
        pytest.skip(f"no jar of a real Nacos server: set {variable}")
    return jar


def _free_ports() -> int:
    """Return a port whose neighbours for Raft and gRPC, which Nacos derives, are free as well."""
    # A random one, because servers that start together have not bound their neighbours yet.
    ports = (free_port(20) + 1 + secrets.randbelow(18) for _ in range(20))
    return next(
        port for port in ports if all(is_unused(port + step) for step in (-1000, 1000, 1001))
    )


def _log_in(http: httpx.Client, users: str) -> None:
    # From 2.4 on, the first caller chooses the administrator's password.
    http.post(f"{users}/admin", data={"password": ADMIN_PASSWORD})
    http.headers["accessToken"] = token_of(http, f"{users}/login", ADMIN, ADMIN_PASSWORD)


def token_of(http: httpx.Client, path: str, user: str, password: str) -> str:
    """Log in. A Nacos that caches its users knows a new one only after up to 15 s."""
    answers: list[httpx.Response] = []

    def is_known() -> bool:
        time.sleep(0.5 if answers else 0)
        answers.append(http.post(path, data={"username": user, "password": password}))
        return answers[-1].is_success

    wait_until(is_known, lambda: answers[-1].text)
    return str(answers[-1].json()["accessToken"])
