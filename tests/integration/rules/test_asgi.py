"""`ssgovern.asgi.govern`: ASGI applications start and stop without losing a call."""

from __future__ import annotations

import asyncio
import os
import signal
import subprocess
import sys
from collections.abc import Iterator

import pytest
from support.callers import calling
from support.ports import free_port
from support.processes import NodeProcess

import ssgovern

APP = """
import os
import ssgovern
from starlette.applications import Starlette
from starlette.responses import PlainTextResponse
from starlette.routing import Route

async def pay(request):
    return PlainTextResponse("paid")

app = Starlette(routes=[Route("/pay", pay)])
app = ssgovern.asgi.govern(
    app, service="payments", port=int(os.environ["PORT"]), addresses=os.environ["REGISTRY"]
)
"""
SERVERS = {
    "uvicorn": "uvicorn app:app --port {port}",
    "hypercorn": "hypercorn app:app --bind 127.0.0.1:{port}",
    "gunicorn": (
        "gunicorn app:app --bind 127.0.0.1:{port} --workers 2 -k uvicorn_worker.UvicornWorker"
    ),
}


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[NodeProcess]:
    """A node that is being started."""
    node = NodeProcess(tmp_path_factory.mktemp("node") / "data")
    node.start()
    yield node
    node.kill()


class Server:
    """An ASGI server for `APP`, run as a supervisor would run it."""

    def __init__(self, node: NodeProcess, port: int, command: str) -> None:
        self._folder = node.data_dir.parent
        (self._folder / "app.py").write_text(APP)
        self.log = self._folder / f"{port}.log"
        self._command = [sys.executable, "-m", *command.format(port=port).split()]
        self._environ = {**os.environ, "PORT": str(port), "REGISTRY": node.address}

    def start(self) -> None:
        with self.log.open("ab") as log:
            self._process = subprocess.Popen(
                self._command, cwd=self._folder, env=self._environ, stdout=log, stderr=log
            )

    def stop(self) -> None:
        self._process.terminate()
        try:
            self._process.wait(30.0)
        except subprocess.TimeoutExpired:
            self._process.send_signal(signal.SIGKILL)
            self._process.wait()
            raise


@pytest.mark.parametrize("server", SERVERS)
def test_a_rolling_restart_loses_no_call(node: NodeProcess, server: str) -> None:
    """No call fails while two servers are restarted in turn with SIGTERM."""
    servers = {port: Server(node, port, SERVERS[server]) for port in (free_port(), free_port())}
    ports = set(servers)

    async def program() -> None:
        async with (
            ssgovern.connect(node.address, timeout=60.0) as registry,
            calling(registry, "payments", ports, "/pay") as callers,
        ):
            for port, running in servers.items():
                await callers.until_called(ports)
                await asyncio.to_thread(running.stop)
                await callers.until_called(ports - {port})
                running.start()
            await callers.until_called(ports)
            assert not callers.faults, (callers.faults[:5], callers.answered)

    for running in servers.values():
        running.start()
    try:
        asyncio.run(program())
    finally:
        for running in servers.values():
            running.stop()
