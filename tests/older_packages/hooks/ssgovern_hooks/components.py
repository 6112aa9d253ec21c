"""The components. They import every name that the first interface gave for a component's type."""

import asyncio
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager
from pathlib import Path

from prometheus_client.core import GaugeMetricFamily

from ssgovern.api.foreign.context import ProtocolContext
from ssgovern.api.foreign.derived import DerivedItems  # noqa: F401
from ssgovern.api.foreign.http import Dialect, Request, Response, Router, text_response
from ssgovern.api.gateway import Gateway
from ssgovern.api.http.console.rendering import Renderer
from ssgovern.api.http.console.site import Site
from ssgovern.api.native.connection import Handler  # noqa: F401
from ssgovern.capabilities.configuration.validating.formats import ItemFormat  # noqa: F401
from ssgovern.node.config.keys import ProtocolSection, Section, ServerConfig  # noqa: F401
from ssgovern.node.node import Node
from ssgovern.runtime import Runtime
from ssgovern.service.access import Access
from ssgovern.service.registry import RegistryService
from ssgovern.sim.judges.capability import Judged  # noqa: F401


class HookSettings(ProtocolSection):
    """`[hooks]`."""


class HookService:
    def __init__(self, registry: RegistryService) -> None:
        self.calls: Path

    def record(self, call: str) -> None:
        with self.calls.open("a") as file:
            file.write(f"{call}\n")


def configure(service: HookService, config: ServerConfig, runtime: Runtime, access: Access) -> None:
    assert runtime.wall_ms() > 0
    assert not access.enforced
    service.calls = Path(config.data_dir).with_name("calls")
    service.record("configure")


async def duty(service: HookService, gateway: Gateway) -> None:
    assert isinstance(gateway, Gateway)
    service.record("duty")
    try:
        await asyncio.Event().wait()
    finally:
        service.record("duty ends")


@asynccontextmanager
async def serve(context: ProtocolContext, settings: HookSettings) -> AsyncIterator[None]:
    async def nodes(_request: Request) -> Response:
        return text_response(str(await context.backend.gateway.live_nodes()))

    router = Router()
    router.add("GET", "nodes", nodes)
    dialect = Dialect(router, lambda _request, status, _error: text_response("", status))
    service = context.backend.services["hooks"]
    async with context.serving_http(settings.host, settings.port, dialect):
        service.record("serve")
        yield
    service.record("serve ends")


@asynccontextmanager
async def companion(node: Node, config: ServerConfig) -> AsyncIterator[None]:
    assert node.server.address[1] == config.listen.port
    node.server.services["hooks"].record("companion")
    yield
    node.server.services["hooks"].record("companion ends")


def families(service: HookService) -> Iterator[GaugeMetricFamily]:
    yield GaugeMetricFamily("hooks_calls", "Calls", len(service.calls.read_text().splitlines()))


def add_pages(site: Site) -> None:
    assert isinstance(site, Site)


def template_globals(renderer: Renderer) -> dict[str, str]:
    return {"greeting": renderer.say("hooks")}
