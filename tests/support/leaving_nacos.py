"""A running cluster from `cluster init --leave-nacos`, and its operator's shell."""

from __future__ import annotations

import asyncio
import os
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import httpx

import ssgovern
from ssgovern.bridges.migrate.nacos.users.tokens import stop_issuing
from support.forked import ForkedCommand, run_forked
from support.ports import free_port
from support.waiting import wait_until


class NewCluster:
    """The nodes, whose Nacos ports are `ports`."""

    def __init__(self, place: Path, count: int, logins: str) -> None:
        self.place, first = place, free_port(21)
        self.ports = [first + 10 * n for n in range(count)]
        self._addresses = [f"127.0.0.1:{free_port(2)}" for _ in range(count)]
        options = "--ports", f"nacos={first}", "--leave-nacos", logins, "--out", str(place)
        done = run_forked("cluster", "init", *self._addresses, *options)
        assert done.returncode == 0, done.stderr
        self._ca, self._token = place / "operator/ca.pem", place / "operator/admin.token"
        self.http = httpx.Client(trust_env=False, verify=False, timeout=60)
        self.operator = {
            "SS_GOVERN_SERVER": ",".join(self._addresses),
            "SS_GOVERN_TLS_CA": str(self._ca),
            "SS_GOVERN_TOKEN_FILE": str(self._token),
        }

    def run(self, *arguments: str, **variables: str) -> subprocess.CompletedProcess[str]:
        """Run a command as the admin."""
        return run_forked(*arguments, env={**os.environ, **self.operator, **variables})

    def stop_issuing(self) -> None:
        """Do what `migrate finish` does to the tokens."""

        async def stop() -> None:
            token = self._token.read_text().strip()
            async with ssgovern.connect(self._addresses[0], tls=str(self._ca), token=token) as sdk:
                await stop_issuing(sdk)

        asyncio.run(stop())

    def said(self) -> str:
        return "".join(path.read_text() for path in sorted(self.place.glob("*.log")))

    def status(self, port: int, token: str) -> int:
        """Return the status of a list of instances, from any server."""
        fields = {"serviceName": "orders", "accessToken": token}
        url = f"http://127.0.0.1:{port}/nacos/v1/ns/instance/list"
        return self.http.get(url, params=fields).status_code

    def log_in(self, port: int, user: str, password: str) -> str:
        """Return the token of a login at any server; empty if it is refused."""
        form = {"username": user, "password": password}
        answer = self.http.post(f"http://127.0.0.1:{port}/nacos/v1/auth/login", data=form)
        return str(answer.json()["accessToken"]) if answer.is_success else ""

    def is_ready(self) -> bool:
        path = "nacos/v1/console/health/readiness"
        try:
            return all(
                self.http.get(f"http://127.0.0.1:{port}/{path}").is_success for port in self.ports
            )
        except httpx.TransportError:
            return False


@contextmanager
def new_cluster(place: Path, count: int = 1, logins: str = "with-logins") -> Iterator[NewCluster]:
    """Write the folders, and run their nodes during the block."""
    cluster = NewCluster(place, count, logins)
    with cluster.http, ExitStack() as running:
        for name in (f"node-{n + 1}" for n in range(count)):
            log = running.enter_context((place / f"{name}.log").open("ab"))
            arguments = "server", "--config", "ss-govern.toml"
            running.callback(ForkedCommand(arguments, stderr=log, cwd=place / name).kill)
        wait_until(cluster.is_ready, cluster.said)
        yield cluster
