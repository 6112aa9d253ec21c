"""A node in the test's own loop that serves the protocols of other registries on real sockets."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine, Mapping
from pathlib import Path
from typing import Any, NamedTuple

import httpx
import uvloop

import ssgovern
from ssgovern.runtime.real import RealRuntime
from ssgovern.sdk.client.admin.access import AccessAdministration
from ssgovern.server.node.config.load import load_config
from ssgovern.server.node.node import Node
from ssgovern.server.service.access import new_token
from support.nodes import serving
from support.ports import free_port

SECONDS_MAX = 120.0
ADMIN = new_token(lambda count: b"\x07" * count)
GUARDED = {"access.admin_token_hash": f"{ADMIN.id}:{ADMIN.hash.hex()}"}
"""Settings that switch access control on, with `ADMIN.text` as the admin's token."""


class Served(NamedTuple):
    """A running node, an admin's SDK client, and a port and an HTTP client for each protocol."""

    node: Node
    registry: ssgovern.Registry
    ports: Mapping[str, int]
    http: Mapping[str, httpx.AsyncClient]


def with_protocols(
    tmp_path: Path,
    protocols: str,
    body: Callable[[Served], Coroutine[Any, Any, None]],
    settings: Mapping[str, str] | None = None,
) -> None:
    """Run `body` with a node that serves the protocols, whose names are separated by spaces.

    `settings` are configuration keys. A second call with the same path finds the same data.
    """
    flags = {f"{name}.port": str(free_port()) for name in protocols.split()} | dict(settings or {})
    config = load_config(
        None, {}, {"data_dir": str(tmp_path / "data"), "listen.port": "0", **flags}
    )
    ports = {name: section.port for name, section in config.protocols.items()}

    async def main() -> None:
        async with asyncio.timeout(SECONDS_MAX), serving(config, RealRuntime()) as stage:
            token = ADMIN.text if config.admin_tokens else None
            clients = {name: _client(port) for name, port in ports.items()}
            try:
                address, tls = f"127.0.0.1:{stage.ready.port}", config.tls.ca or False
                async with ssgovern.connect(address, token=token, tls=tls) as sdk:
                    if token and not stage.node.access.state:
                        # A single node accepts users and roles once it stores an admin of its own.
                        await AccessAdministration(sdk).create_token(roles=["admin"])
                    await body(Served(stage.node, sdk, ports, clients))
            finally:
                for client in clients.values():
                    await client.aclose()

    with asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner:
        runner.run(main())


def _client(port: int) -> httpx.AsyncClient:
    # Without `verify`, the client would spend 30 ms on loading certificates that it never uses.
    return httpx.AsyncClient(
        base_url=f"http://127.0.0.1:{port}", trust_env=False, verify=False, timeout=60.0
    )
