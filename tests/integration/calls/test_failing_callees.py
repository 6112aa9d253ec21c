"""Real servers are restarted, killed and paused under load, and no call fails."""

from __future__ import annotations

import asyncio
import os
import signal
import subprocess
import sys
from collections import Counter
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest
from aiohttp import ClientSession
from requests import Session
from support.callees import publish_rules
from support.ports import free_port
from support.processes import NodeProcess
from support.waiting import until

import ssgovern

APPS = """
import os
import ssgovern

PORT = os.environ["PORT"]
options = {"service": os.environ["SERVICE"], "port": int(PORT), "grace": 0.3, "host": "127.0.0.1"}

async def asgi(scope, receive, send):
    assert scope["type"] == "http"
    while (await receive()).get("more_body"):
        pass
    headers = [(b"content-length", b"%d" % len(PORT))]
    await send({"type": "http.response.start", "status": 200, "headers": headers})
    await send({"type": "http.response.body", "body": PORT.encode()})

def wsgi(environ, start_response):
    environ["wsgi.input"].read()
    start_response("200 OK", [("content-length", str(len(PORT)))])
    return [PORT.encode()]

kind = os.environ["KIND"]
app = getattr(ssgovern, kind).govern(globals()[kind], **options)
"""
GUNICORN = "gunicorn app:app --bind 127.0.0.1:{port}"
SERVERS = {
    "uvicorn": ("asgi", "uvicorn app:app --port {port} --no-access-log"),
    "hypercorn": ("asgi", "hypercorn app:app --bind 127.0.0.1:{port}"),
    "gunicorn": ("wsgi", GUNICORN),
    "gunicorn with preload": ("wsgi", GUNICORN + " --preload --threads 2"),
}
WAIT_S = 120.0


class Server:
    """A server with its workers, in a process group of its own."""

    def __init__(self, folder: Path, name: str, environ: dict[str, str]) -> None:
        self.port = free_port()
        kind, command = SERVERS[name]
        self.log = folder / f"{self.port}.log"
        self._command = [sys.executable, "-m", *command.format(port=self.port).split()]
        self._environ = {**os.environ, **environ, "KIND": kind, "PORT": str(self.port)}
        self.start()

    def start(self) -> None:
        with self.log.open("ab") as log:
            self.process = subprocess.Popen(
                self._command,
                cwd=self.log.parent,
                env=self._environ,
                stdout=log,
                stderr=log,
                start_new_session=True,
            )

    def signal_all(self, number: signal.Signals) -> None:
        if self.process.poll() is None:
            with suppress(ProcessLookupError):
                os.killpg(self.process.pid, number)

    def kill(self) -> None:
        self.signal_all(signal.SIGKILL)
        self.process.wait()


class Load:
    """One caller for each HTTP library."""

    def __init__(self, url: str) -> None:
        self.method = "GET"
        self.answered: Counter[int] = Counter()
        self.failures: list[Exception] = []
        self.is_running = True
        self._url = url

    async def call_with(self, client: Any) -> None:
        while self.is_running:
            try:
                self.answered[int(await self._call(client))] += 1
            except Exception as error:  # noqa: BLE001 - the test asserts that there is none
                self.failures.append(error)
            await asyncio.sleep(0.01)

    async def _call(self, client: Any) -> str:
        if isinstance(client, ClientSession):
            async with client.request(self.method, self._url) as response:
                return await response.text()
        if isinstance(client, Session):
            return (await asyncio.to_thread(client.request, self.method, self._url)).text
        return (await client.request(self.method, self._url)).text

    async def until_called(self, *servers: Server) -> None:
        self.answered.clear()
        await until(lambda: all(self.answered[each.port] >= 10 for each in servers), WAIT_S)


@pytest.mark.parametrize("name", SERVERS)
def test_no_call_fails_that_a_retry_may_repair(
    name: str,
    rules_node: NodeProcess,
    registry: ssgovern.blocking.Registry,
    service: str,
    tmp_path: Path,
) -> None:
    """A restart drains and fails no POST, and neither a pause nor a kill fails a GET."""
    (tmp_path / "app.py").write_text(APPS)
    environ = {"SERVICE": service, "SS_GOVERN_SERVER": rules_node.address}
    first, second = Server(tmp_path, name, environ), Server(tmp_path, name, environ)
    # A loaded machine may exceed the attempt's time-out by itself, hence the further attempts.
    retry = "attempt-timeout: 1s, retry: {attempts: 5, budget: 100%}"
    rules = f"[{{match: {{method: GET}}, {retry}}}]"
    publish_rules(registry, f"kind: call\nservice: {service}\nrules: {rules}")
    load = Load(f"http://{service}/pay")

    async def faults() -> None:
        await load.until_called(first, second)
        load.method = "POST"
        first.process.terminate()
        await until(lambda: first.process.poll() is not None, WAIT_S)
        events = registry.events(service).events
        drained = [each.address for each in events if each.kind in ("updated", "out_of_service")]
        assert drained == [f"127.0.0.1:{first.port}"], events
        first.start()
        await load.until_called(first, second)
        load.method = "GET"
        await load.until_called(first, second)
        second.signal_all(signal.SIGSTOP)
        await load.until_called(first)
        second.signal_all(signal.SIGCONT)
        await load.until_called(first, second)
        second.kill()
        await load.until_called(first)

    async def program() -> None:
        with (
            registry.subscribe(service) as listed,
            ssgovern.requests.session(registry) as blocking,
        ):
            await until(lambda: len(listed.instances) == 2, WAIT_S)
            async with (
                ssgovern.httpx.client(registry, timeout=WAIT_S) as httpx,
                ssgovern.aiohttp.session(registry) as aiohttp,
                asyncio.TaskGroup() as tasks,
            ):
                for client in (httpx, aiohttp, blocking):
                    tasks.create_task(load.call_with(client))
                await faults()
                load.is_running = False

    try:
        asyncio.run(program())
    finally:
        first.kill()
        second.kill()
    assert not load.failures
    for server in (first, second):
        assert "Traceback" not in server.log.read_text()
