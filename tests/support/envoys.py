"""Real Envoy behind the agent's xDS server, for tests that supply the resources themselves."""

from __future__ import annotations

import asyncio
import tempfile
import threading
from collections.abc import Coroutine, Iterable, Iterator, Sequence
from contextlib import AsyncExitStack, contextmanager
from pathlib import Path
from typing import Any, TypeVar

import grpc

from ssgovern.gateway.envoy.binary import find_envoy
from ssgovern.gateway.envoy.directory import AgentDirectory
from ssgovern.gateway.envoy.supervisor import EnvoySupervisor
from ssgovern.gateway.xds.resources import ADS, Json, ResourceKey, Resources, keyed
from ssgovern.gateway.xds.server import AdsServer

T = TypeVar("T")
EXTENSIONS = "type.googleapis.com/envoy.extensions."


class RejectedError(AssertionError):
    """Envoy, gRPC or the encoder rejected a resource."""


class Served:
    """An xDS server on a loop in another thread. Its methods block."""

    def __init__(self, directory: AgentDirectory, loop: asyncio.AbstractEventLoop) -> None:
        self.directory = directory
        self.loop = loop
        self.server: AdsServer
        self.envoy: EnvoySupervisor | None = None
        self.loaded: Iterable[ResourceKey] = ()

    def run(self, work: Coroutine[Any, Any, T]) -> T:
        """Run a coroutine on the server's loop."""
        return asyncio.run_coroutine_threadsafe(asyncio.wait_for(work, 90), self.loop).result()

    def load(self, **resources: Iterable[Json]) -> None:
        """Replace all resources (the arguments of `keyed`), and wait until they are in force."""
        self.run(self.replace(keyed(**resources)))

    def admin(self, path: str, method: str = "GET") -> str:
        """Return the answer of Envoy's admin interface."""
        assert self.envoy is not None
        return self.run(self.envoy.admin(path, method))

    async def replace(self, resources: Resources) -> None:
        self.server.update({**dict.fromkeys(self.loaded), **resources})
        self.loaded = resources
        await self.server.wait_confirmed()
        if rejections := self.server.rejections():
            raise RejectedError("\n".join(f"{key}: {why}" for key, why in rejections.items()))
        if self.envoy is not None:
            await self.envoy.wait_ready()
            while not (await self.admin_line("total_listeners_warming")).endswith(": 0"):
                await asyncio.sleep(0.02)

    async def admin_line(self, name: str) -> str:
        assert self.envoy is not None
        return (await self.envoy.admin(f"/stats?filter={name}")).strip()


@contextmanager
def running_envoy(
    handlers: Sequence[grpc.GenericRpcHandler] = (), log_level: str = "error"
) -> Iterator[Served]:
    """Run Envoy with one worker. `handlers` are gRPC services in the cluster `ssg-agent`."""

    async def start(served: Served, stack: AsyncExitStack) -> None:
        served.server = AdsServer(served.directory.envoy_socket)
        await stack.enter_async_context(served.server.serving(handlers))
        served.envoy = EnvoySupervisor(
            find_envoy(), served.directory, "test", print, concurrency=1, log_level=log_level
        )
        served.envoy.start()
        stack.push_async_callback(served.envoy.stop)

    with _served() as (served, stack):
        served.run(start(served, stack))
        yield served


@contextmanager
def serving_grpc() -> Iterator[Served]:
    """Serve gRPC clients that have `grpc_bootstrap(name, served.directory.grpc_socket)`."""
    with _served() as (served, stack):
        served.server = AdsServer(served.directory.grpc_socket, is_envoy=False)
        served.run(stack.enter_async_context(served.server.serving()))
        yield served


@contextmanager
def _served() -> Iterator[tuple[Served, AsyncExitStack]]:
    loop, stack = asyncio.new_event_loop(), AsyncExitStack()
    thread = threading.Thread(target=loop.run_forever, daemon=True)
    thread.start()
    # pytest's directories are too long for sockets.
    with tempfile.TemporaryDirectory(prefix="envoy") as path:
        served = Served(AgentDirectory(Path(path)), loop)
        try:
            yield served, stack
        finally:
            served.run(stack.aclose())
            loop.call_soon_threadsafe(loop.stop)
            thread.join()
            loop.close()


def address(port: int) -> Json:
    """Return a loopback address."""
    return {"socket_address": {"address": "127.0.0.1", "port_value": port}}


def plain_listener(port: int, routes: str, filters: Iterable[Json] = ()) -> Json:
    """Return an HTTP listener with the route table `routes`, and `filters` before the router."""
    router = {"@type": f"{EXTENSIONS}filters.http.router.v3.Router"}
    manager = {
        "@type": f"{EXTENSIONS}filters.network.http_connection_manager.v3.HttpConnectionManager",
        "stat_prefix": routes,
        "rds": {"route_config_name": routes, "config_source": ADS},
        "http_filters": [*filters, {"name": "router", "typed_config": router}],
    }
    chain = {"filters": [{"name": "http", "typed_config": manager}]}
    return {"name": f"{routes}-{port}", "address": address(port), "filter_chains": [chain]}
