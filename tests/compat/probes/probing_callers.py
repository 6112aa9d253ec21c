"""The service `web` in the zone `near`, once with each enforcer. Each yields how it calls."""

from __future__ import annotations

import asyncio
import os
import random
import signal
import subprocess
import zipfile
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, nullcontext
from functools import partial
from pathlib import Path
from typing import NamedTuple

import aiohttp
import grpc
import httpx
from harness.pages import INSTALLED
from harness.programs import is_listening
from harness.spring_programs import SpringSite, routes_of
from support.ports import free_port
from support.waiting import wait_until

import ssgovern
from probes.probed_services import CODES, Reply, Trial
from ssgovern.sdk.calls.governor import governor_of

Send = Callable[[Trial, dict[str, str]], Awaitable[Reply]]
_PATH = "/p.S/Get"
_DUMP_END = "JNI global refs"


class Stage(NamedTuple):
    spring: SpringSite
    nacos_port: int
    services: Sequence[str]
    served: dict[str, int]
    """The ports of the instances."""
    listed: dict[str, int]
    """The ports that are registered. For Dubbo, they are those of its providers."""


@asynccontextmanager
async def sdk(stage: Stage) -> AsyncIterator[Send]:
    ssgovern.fallback("probed")(lambda _request: "fallback")

    async def send(trial: Trial, headers: dict[str, str]) -> Reply:
        try:
            with ssgovern.lane(trial.lane) if trial.lane else nullcontext():
                response = await http.get(f"http://{trial.service}{_PATH}?q=a", headers=headers)
        except httpx.TransportError as error:
            return Reply(502, repr(error))
        return Reply(response.status_code, response.text)

    address = stage.spring.site.node.address
    async with (
        ssgovern.connect(
            address, client_name="web", zone="near", timeout=60, cache_dir=None
        ) as registry,
        ssgovern.httpx.client(registry, timeout=30) as http,
    ):
        governor_of(registry).identify("web", {"zone": "near"})
        yield send


@asynccontextmanager
async def _through(port: int, said: Callable[[], str]) -> AsyncIterator[Send]:
    async def send(trial: Trial, headers: dict[str, str]) -> Reply:
        url, host = f"http://127.0.0.1:{port}{_PATH}?q=a", {"host": trial.service}
        try:
            async with http.get(url, headers=headers | host, allow_redirects=False) as response:
                return Reply(response.status, await response.text())
        except TimeoutError as error:
            error.add_note(f"{headers} has no answer; the instances got {trial.arrivals[-3:]}")
            raise

    await asyncio.to_thread(wait_until, partial(is_listening, port), lambda: said()[-2_000:], 150)
    async with aiohttp.ClientSession(connector=aiohttp.TCPConnector(limit=0)) as http:
        yield send


@asynccontextmanager
async def envoy(stage: Stage) -> AsyncIterator[Send]:
    options = "--service", "web", "--zone", "near", "--listen-port", (port := free_port())
    async with _through(port, stage.spring.site.start("proxy", *options).said) as send:
        yield send


@asynccontextmanager
async def grpc_library(stage: Stage) -> AsyncIterator[Send]:
    script = 'echo "bootstrap $GRPC_XDS_BOOTSTRAP_CONFIG"; exec sleep 3600'
    options = "--xds", "--zone", "near", "--host", "127.0.0.1", "--port", stage.served["a"]
    agent = stage.spring.site.start("run", "web", *options, "--", "sh", "-c", script)
    await asyncio.to_thread(agent.says, "bootstrap ")
    os.environ["GRPC_XDS_BOOTSTRAP_CONFIG"] = (
        agent.said().partition("bootstrap ")[2].splitlines()[0]
    )

    async def send(trial: Trial, headers: dict[str, str]) -> Reply:
        call = channels[trial.service].unary_unary(_PATH)
        try:
            return Reply(200, (await call(b"", metadata=(*headers.items(),), timeout=30)).decode())
        except grpc.aio.AioRpcError as error:
            statuses = {code: status for status, code in CODES.items()}
            return Reply(statuses.get(error.code(), 502), error.details() or "")

    async with AsyncExitStack() as stack:
        stack.callback(os.environ.pop, "GRPC_XDS_BOOTSTRAP_CONFIG")
        channels = {
            service: await stack.enter_async_context(grpc.aio.insecure_channel(f"xds:///{service}"))
            for service in stage.services
        }
        yield send


@asynccontextmanager
async def starter(stage: Stage) -> AsyncIterator[Send]:
    settings = [
        "spring.application.name=web",
        "ssgovern.zone=near",
        "ssgovern.trust-lane=true",
    ]
    for number, service in enumerate(stage.services):
        route = f"{routes_of('boot3')}[{number}]"
        settings += f"{route}.uri=lb://{service}", f"{route}.predicates[0]=Host={service}"
    program = stage.spring.probe("boot3", "Edge", *settings)
    async with _through(program.port, program.said) as send:
        try:
            yield send
        except TimeoutError:
            # The JVM prints the stacks of its threads, which show where the call hangs.
            program.process.send_signal(signal.SIGQUIT)
            await asyncio.to_thread(wait_until, lambda: _DUMP_END in program.said(), program.said)
            print(program.said())
            raise


def _java(stage: Stage, library: str, *arguments: str) -> tuple[int, Callable[[], str]]:
    """Start a caller in `enforcers/` with the libraries of the manual's example."""
    folder, sources, main = (
        stage.spring.site.path,
        Path(__file__).parents[1] / "enforcers",
        f"{library.title()}Caller",
    )
    with zipfile.ZipFile(INSTALLED / f"java/{library}/target/{library}.jar") as jar:
        wanted = (
            name
            for name in jar.namelist()
            if not any(x in name for x in ("sentinel-transport", "logback"))
        )
        jar.extractall(folder, wanted)
    path, port = f"{folder}:{folder}/BOOT-INF/lib/*", free_port()
    files = sources / "Relay.java", sources / f"{main}.java"
    subprocess.run(["javac", "-proc:none", "-cp", path, "-d", folder, *files], check=True)
    options = (
        "-XX:TieredStopAtLevel=1",
        f"-Duser.home={folder}",
        "-Dsun.net.httpserver.nodelay=true",
    )
    only_interfaces = "-Ddubbo.application.service-discovery.migration=FORCE_INTERFACE"
    command = (
        "java",
        *options,
        only_interfaces,
        "-cp",
        path,
        main,
        port,
        f"127.0.0.1:{stage.nacos_port}",
    )
    return port, stage.spring.start(port, *command, *arguments).said


@asynccontextmanager
async def sentinel(stage: Stage) -> AsyncIterator[Send]:
    def send(trial: Trial, headers: dict[str, str]) -> Awaitable[Reply]:
        return relay(trial, headers | {"x-port": str(stage.served[random.choice(trial.instances)])})

    async with _through(*await asyncio.to_thread(_java, stage, "sentinel")) as relay:
        yield send


@asynccontextmanager
async def dubbo(stage: Stage) -> AsyncIterator[Send]:
    providers = (f"{stage.listed[name]}:{port}" for name, port in stage.served.items())
    async with _through(*await asyncio.to_thread(_java, stage, "dubbo", *providers)) as send:
        yield send


CALLERS = {
    "SDK": sdk,
    "Envoy": envoy,
    "gRPC": grpc_library,
    "Starter": starter,
    "Sentinel": sentinel,
    "Dubbo": dubbo,
}
