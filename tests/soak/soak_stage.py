"""Three nodes with every port, a collector and a gateway, with TLS and access control."""

from __future__ import annotations

import asyncio
import os
import signal
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path
from typing import Any, NamedTuple

import psutil
from support.certificates import Papers
from support.clusters import Cluster
from support.ports import free_port
from support.proxies import Command
from support.roles import token_with
from support.waiting import wait_until

import ssgovern
from ssgovern.cli.exits import EXIT_UNREACHABLE
from ssgovern.server.service.access import new_token

PORTS = ("http", "nacos", "eureka", "consul", "dns", "zookeeper", "seata")
TELEMETRY_BYTES = 64 << 20
_LAUNCHER = sys.executable, str(Path(__file__).with_name("short_histories.py"))
_SHORT_RETENTION = (
    *("--storage-segment-bytes", str(1 << 20), "--config-versions-kept", "5"),
    *("--storage-wal-bytes-before-snapshot", str(2 << 20)),
    *("--transactions-ids-kept-days", "0.0035"),
)


class Usage(NamedTuple):
    """What a process or a directory holds."""

    memory_bytes: int = 0
    descriptors: int = 0
    disk_bytes: int = 0


class Stage:
    """Node 1, the collector and the gateway live throughout, so that a leak would add up."""

    def __init__(self, stack: ExitStack, root: Path) -> None:
        self.root, self.papers, self._stack = root, Papers(root / "tls"), stack
        token = new_token(os.urandom)
        self.token = token.text
        self.cluster = Cluster(
            *(root, 3, 0, *self.papers.arguments(), *_SHORT_RETENTION),
            *("--cluster-secret", os.urandom(32).hex(), "--seata-allowed-networks", "127.0.0.0/8"),
            *("--access-admin-token-hash", f"{token.id}:{token.hash.hex()}"),
            *(f"--{name}-anonymous-roles=admin" for name in PORTS[1:]),
        )
        self.ports = {number: {port: free_port() for port in PORTS} for number in (1, 2, 3)}
        for number, node in self.cluster.nodes.items():
            node.arguments += tuple(f"--{n}-port={port}" for n, port in self.ports[number].items())
            node.launcher = _LAUNCHER
        self.env = {
            **os.environ,
            "SS_GOVERN_SERVER": ",".join(self.cluster.addresses),
            "SS_GOVERN_TOKEN": self.token,
            "SS_GOVERN_TLS_CA": str(self.papers.ca),
            "SS_GOVERN_TIMEOUT": "60",
            "SS_GOVERN_STATE_DIR": str(root),
        }
        del self.env["SS_GOVERN_REPORT"]
        self.otlp_port, self.gateway_port = free_port(), free_port()
        stack.callback(self.cluster.kill)
        self.cluster.start()

    def start_the_rest(self) -> None:
        """Start the collector and the gateway, once the cluster serves."""
        # A cluster that has only its first token must store an admin's before any other.
        token_with(self.env, "admin")
        token_file = self.root / "collector.token"
        token_file.write_text(token_with(self.env, "telemetry-collector"))
        collector = (
            *(*_LAUNCHER, sys.executable, "-m", "ssgovern.cli.main"),
            *("telemetry", "--dir", self.root / "telemetry", "--disk-bytes", TELEMETRY_BYTES),
            *("--http-port", self.otlp_port, "--grpc-port", free_port(), "--free-bytes", 0),
            *("--records-hours", 1, "--tls-cert", self.papers.cert, "--tls-key", self.papers.key),
            *("--token-file", token_file),
        )
        output = self.root / "telemetry.log"
        with output.open("ab") as log:
            self.collector = self._stack.enter_context(
                subprocess.Popen([*map(str, collector)], stdout=log, stderr=log, env=self.env)
            )
        self._stack.callback(self.collector.terminate)
        gateway = ["gateway", "--port", str(self.gateway_port)]
        self.gateway = Command(gateway, self.root / "gateway.log", self.env)
        self._stack.callback(self.gateway.end, signal.SIGTERM)
        self.gateway.says("process")
        wait_until(lambda: ", ready" in output.read_text(), output.read_text, 120)

    def connect(self, **options: Any) -> ssgovern.Registry:
        secured = {"tls": str(self.papers.ca), "token": self.token, "cache_dir": None}
        return self.cluster.connect(namespace="default", **secured, **options)

    async def run(self, words: str, attempts: int = 3) -> str:
        """Run a command that must succeed, again if a node was lost; return its output."""
        output = self.root / "command.log"
        output.unlink(missing_ok=True)
        command = Command(words.split(), output, self.env)
        self._stack.callback(command.process.kill)
        while (code := command.process.poll()) is None:
            await asyncio.sleep(0.2)
        if code == EXIT_UNREACHABLE and attempts > 1:
            return await self.run(words, attempts - 1)
        assert code == 0, command.said()
        return command.said()

    def usage(self) -> dict[str, Usage]:
        """Measure the processes that live throughout, and each node's log and snapshots."""
        found = {
            "node 1": _of(self.cluster.nodes[1].pid),
            "collector": _of(self.collector.pid),
            "gateway": _of(self.gateway.process.pid),
            "Envoy": _of(self.gateway.envoy_pid),
            "telemetry": Usage(disk_bytes=_size(self.root / "telemetry")),
        }
        for number, node in self.cluster.nodes.items():
            found[f"data {number}"] = Usage(disk_bytes=_size(node.data_dir))
        return found


def _of(pid: int) -> Usage:
    process = psutil.Process(pid)
    memory = process.memory_info()
    # Without the pages of files: the kernel evicts those at will, which would hide growth.
    return Usage(memory.rss - memory.shared, process.num_fds())


def _size(directory: Path) -> int:
    # The audit's files have a fixed bound of 128 MiB, which no setting shortens.
    total = 0
    for folder, _, names in os.walk(directory):
        for name in (file_name for file_name in names if not file_name.startswith("audit")):
            try:
                total += Path(folder, name).stat().st_size
            except FileNotFoundError:
                continue
    return total
