"""One real node with access control, and with every port that accepts credentials."""

from __future__ import annotations

import json
import tempfile
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

from support.nacos_clients import nacos_port
from support.ports import free_port
from support.proxies import Site, get
from support.waiting import wait_until


class GuardedPorts(Site):
    """Its commands run as the admin."""

    def __init__(self, path: Path) -> None:
        super().__init__(path)
        self.admin = json.loads(self.run(f"access init -d {path / 'node'} --json"))["token"]
        self.env |= {"SS_GOVERN_TOKEN": self.admin, "SS_GOVERN_TIMEOUT": "60"}
        names = ("http", "consul", "eureka", "zookeeper", "spring-config")
        self.ports = {name: free_port() for name in names} | {"nacos": nacos_port()}
        self.node.arguments += tuple(f"--{name}-port={port}" for name, port in self.ports.items())

    def url(self, port: str, path: str = "") -> str:
        return f"http://127.0.0.1:{self.ports[port]}{path}"


@contextmanager
def guarded_ports() -> Iterator[GuardedPorts]:
    # pytest's directories are too long for sockets.
    with tempfile.TemporaryDirectory("", "site") as path, closing(GuardedPorts(Path(path))) as site:
        site.node.start()
        wait_until(lambda: get(site.ports["http"], "/healthz/ready")[0] == 200, site.node.said)
        yield site
