"""Real servers are restarted, killed and paused under load, and no call fails."""

from __future__ import annotations

import asyncio
import os
import signal
import subprocess
import sys
import sysconfig
from collections import Counter
from contextlib import AsyncExitStack, suppress
from pathlib import Path
from typing import Any

import grpc
import psutil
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
if os.environ["COMMAND"] == "ss-govern":
    del options["port"]

async def asgi(scope, receive, send):
    assert scope["type"] == "http"
    while (await receive()).get("more_body"):
        pass
    headers = [(b"content-length", b"%d" % len(PORT))]
    await send({"type": "http.response.start", "status": 200, "headers": headers})
    await send({"type": "http.response.body", "body": PORT.encode()})

def wsgi(environ, start_response):
    environ["wsgi.input"].read(int(environ.get("CONTENT_LENGTH") or 0))
    start_response("200 OK", [("content-length", str(len(PORT)))])
    return [PORT.encode()]

kind = os.environ["KIND"]
if kind == "flask":
    import flask
    site = flask.Flask(__name__)
    site.route("/pay", methods=["GET", "POST"])(lambda: PORT)
    app = ssgovern.wsgi.govern(site, **options)
elif kind == "fastapi":
    import fastapi
    site = fastapi.FastAPI()
    site.api_route("/pay", methods=["GET", "POST"])(lambda: int(PORT))
    app = ssgovern.asgi.govern(site, **options)
elif kind == "plain":
    app = wsgi
else:
    app = getattr(ssgovern, kind).govern(globals()[kind], **options)
"""
GRPC_APP = """
import asyncio, os, signal, sys
from concurrent.futures import ThreadPoolExecutor
import grpc, ssgovern

PORT, SERVICE = os.environ["PORT"], os.environ["SERVICE"]

def bound(server, answer):
    methods = dict.fromkeys(("GET", "POST"), grpc.unary_unary_rpc_method_handler(answer))
    server.add_generic_rpc_handlers([grpc.method_handlers_generic_handler("Pay", methods)])
    server.add_insecure_port(f"127.0.0.1:{PORT}")
    return server

async def answer(request, context):
    return PORT.encode()

async def main():
    stop = asyncio.Event()
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, stop.set)
    if sys.argv[1] == "aio":
        governed = [ssgovern.grpc.interceptor(service=SERVICE)]
        server = bound(grpc.aio.server(interceptors=governed), answer)
        await server.start()
        await stop.wait()
        await server.stop(30)
    else:
        governed = [ssgovern.grpc.blocking_interceptor(service=SERVICE)]
        server = grpc.server(ThreadPoolExecutor(), interceptors=governed)
        bound(server, lambda *_: PORT.encode()).start()
        await stop.wait()
        server.stop(30).wait()

asyncio.run(main())
"""
GUNICORN = "gunicorn app:app --bind 127.0.0.1:{port}"
SERVERS = {
    "uvicorn": ("asgi", "uvicorn app:app --port {port} --no-access-log"),
    "hypercorn": ("asgi", "hypercorn app:app --bind 127.0.0.1:{port}"),
    "gunicorn": ("wsgi", GUNICORN),
    "gunicorn with preload": ("wsgi", GUNICORN + " --preload --threads 2"),
}
RUN = "ss-govern run {service} --host 127.0.0.1 --port {port} -- "
UWSGI = (
    "uwsgi --http-socket 127.0.0.1:{port} -w app:app --master --die-on-term"
    f" --enable-threads --lazy-apps --pythonpath {Path(ssgovern.__file__).parents[1]}"
    f" --pythonpath {sysconfig.get_path('purelib')}"
)
OTHER_SERVERS = {
    "gunicorn with gevent": ("wsgi", GUNICORN + " -k gevent"),
    "gunicorn with uvicorn": ("asgi", GUNICORN + " -k uvicorn_worker.UvicornWorker"),
    "granian asgi": ("asgi", "granian --interface asgi --port {port} app:app"),
    "granian wsgi": ("wsgi", "granian --interface wsgi --port {port} app:app"),
    "daphne": ("asgi", "daphne -p {port} app:app"),
    "fastapi run": ("fastapi", "fastapi run app.py --host 127.0.0.1 --port {port}"),
    "flask run": ("flask", "flask run --port {port}"),
    "run without the SDK": ("plain", RUN + GUNICORN),
    "run with uwsgi": ("wsgi", RUN + UWSGI),
    "grpc aio": ("grpc", RUN + "python app.py aio"),
    "grpc blocking": ("grpc", RUN + "python app.py blocking"),
}
WAIT_S = 120.0


class Server:
    """A server with its workers, in a process group of its own."""

    def __init__(self, folder: Path, name: str, environ: dict[str, str]) -> None:
        self.port = free_port()
        kind, command = (SERVERS | OTHER_SERVERS)[name]
        self.log = folder / f"{self.port}.log"
        self._command = command.format(port=self.port, service=environ["SERVICE"]).split()
        self._environ = {**os.environ, **environ, "KIND": kind, "PORT": str(self.port)}
        path = f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"
        self._environ |= {"PATH": path, "COMMAND": self._command[0]}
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
            # `ss-govern run` starts its program in another process group.
            for process in (self.process, *psutil.Process(self.process.pid).children()):
                with suppress(ProcessLookupError):
                    os.killpg(process.pid, number)

    def kill(self) -> None:
        self.signal_all(signal.SIGKILL)
        self.process.wait()


class Load:
    """One caller for each HTTP library, or for each kind of gRPC channel."""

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
        if isinstance(client, grpc.aio.Channel):
            return (await client.unary_unary(f"/Pay/{self.method}")(b"")).decode()
        if isinstance(client, grpc.Channel):
            return (
                await asyncio.to_thread(client.unary_unary(f"/Pay/{self.method}"), b"")
            ).decode()
        if isinstance(client, ClientSession):
            async with client.request(self.method, self._url) as response:
                return await response.text()
        if isinstance(client, Session):
            return (await asyncio.to_thread(client.request, self.method, self._url)).text
        return (await client.request(self.method, self._url)).text

    async def until_called(self, *servers: Server) -> None:
        self.answered.clear()
        await until(lambda: all(self.answered[server.port] >= 10 for server in servers), WAIT_S)


@pytest.mark.parametrize(
    "name", [*SERVERS, *(pytest.param(server, marks=pytest.mark.long) for server in OTHER_SERVERS)]
)
def test_no_call_fails_that_a_retry_may_repair(
    name: str,
    rules_node: NodeProcess,
    registry: ssgovern.blocking.Registry,
    service: str,
    tmp_path: Path,
) -> None:
    """A restart drains and fails no POST, and neither a pause nor a kill fails a GET."""
    is_grpc = name.startswith("grpc")
    (tmp_path / "app.py").write_text(GRPC_APP if is_grpc else APPS)
    environ = {"SERVICE": service, "SS_GOVERN_SERVER": rules_node.address}
    first, second = Server(tmp_path, name, environ), Server(tmp_path, name, environ)
    # A loaded machine may exceed the attempt's time-out by itself, hence the further attempts.
    retry = "attempt-timeout: 1s, retry: {attempts: 5, budget: 100%}"
    reads = "path: /Pay/GET" if is_grpc else "method: GET"
    rules = f"[{{match: {{{reads}}}, {retry}}}]"
    publish_rules(registry, f"kind: call\nservice: {service}\nrules: {rules}")
    load = Load(f"http://{service}/pay")

    async def faults() -> None:
        await load.until_called(first, second)
        load.method = "POST"
        first.process.terminate()
        await until(lambda: first.process.poll() is not None, WAIT_S)
        events = registry.events(service).events
        drained = [event.address for event in events if event.kind in ("updated", "out_of_service")]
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

    async def clients(stack: AsyncExitStack) -> list[Any]:
        if is_grpc:
            aio = ssgovern.grpc.channel(service, registry, idempotent=["Pay/GET"])
            blocking = ssgovern.grpc.blocking_channel(service, registry, idempotent=["Pay/GET"])
            return [await stack.enter_async_context(aio), stack.enter_context(blocking)]
        return [
            await stack.enter_async_context(ssgovern.httpx.client(registry, timeout=WAIT_S)),
            await stack.enter_async_context(ssgovern.aiohttp.session(registry)),
            stack.enter_context(ssgovern.requests.session(registry)),
        ]

    async def program() -> None:
        with registry.subscribe(service) as listed:
            await until(lambda: len(listed.instances) == 2, WAIT_S)
            async with AsyncExitStack() as stack, asyncio.TaskGroup() as tasks:
                for client in await clients(stack):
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
