"""A node that is restored from a backup, and instances whose owners return only when told to."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path

import httpx

from support.forked import run_forked
from support.ports import free_port
from support.processes import NodeProcess
from support.waiting import wait_until


class RestoredNode:
    """Drives a node. The instances are leases that nobody renews, and that outlast a test."""

    def __init__(self, node: NodeProcess, *arguments: str) -> None:
        http_port = free_port()
        node.arguments = ("--http-port", str(http_port), *arguments)
        self.node, self._backup = node, node.data_dir.with_name("night.ssgb")
        self.url = f"http://127.0.0.1:{http_port}"
        self.start()

    def start(self) -> None:
        self.node.start()
        wait_until(self._is_ready, self.node.said)

    def _is_ready(self) -> bool:
        try:
            return self.request("GET", "/healthz/ready").is_success
        except httpx.TransportError:
            return False

    def request(
        self, method: str, path: str, body: object = None, headers: Mapping[str, str] | None = None
    ) -> httpx.Response:
        url = path if "://" in path else self.url + path
        sent = {"accept": "application/json", **(headers or {})}
        with httpx.Client(trust_env=False, verify=False, timeout=60) as client:
            return client.request(method, url, json=body, headers=sent)

    def _instance(self, method: str, service: str, port: int, body: object = None) -> None:
        path = f"/api/v1/namespaces/default/services/default/{service}/instances/127.0.0.1:{port}"
        self.request(method, path, body).raise_for_status()

    def register(self, service: str, *ports: int) -> None:
        for port in ports:
            body = {"host": "127.0.0.1", "port": port, "ttl_ms": 120_000}
            self._instance("PUT", service, port, body)

    def remove(self, service: str, *ports: int) -> None:
        for port in ports:
            self._instance("DELETE", service, port)

    def disable(self, service: str, port: int) -> None:
        self._instance("PATCH", service, port, {"enabled": False})

    def back_up(self) -> None:
        self._backup.unlink(missing_ok=True)
        done = run_forked("backup", str(self._backup), "-s", self.node.address)
        assert done.returncode == 0, done.stderr

    def restore(self) -> str:
        """Replace the node by one from the backup; return what `restore` printed."""
        self.node.kill()
        self.node.data_dir = Path(f"{self.node.data_dir}-restored")
        done = run_forked("restore", str(self._backup), "--data-dir", str(self.node.data_dir))
        assert done.returncode == 0, done.stderr
        self.start()
        return done.stdout
