"""`migrate bridge` and `migrate finish` against the real Nacos 2, and Nacos 3 without v1 routes."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest
from servers.real_nacos import RealNacos, real_nacos
from support import nacos_moves
from support.nacos_moves import Move
from support.ports import free_port

from ssgovern.bridges.migrate.nacos.client import OldNacosClient
from ssgovern.bridges.migrate.nacos.reader import NacosReader
from ssgovern.bridges.migrate.sides.http import OldRegistryHttp, parse_servers

_NO_V1 = {"nacos.core.api.compatibility.client.enabled": "false"}


@pytest.fixture(scope="module", params=[2, 3])
def nacos(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[RealNacos]:
    place = tmp_path_factory.mktemp("nacos")
    with real_nacos(place, request.param, auth=True, settings=_NO_V1) as server:
        yield server


@pytest.fixture
def move(nacos: RealNacos, tmp_path: Path) -> Iterator[Move]:
    with ExitStack() as stack:
        yield Move(tmp_path, stack, nacos.port, is_v3=nacos.major > 2)


def test_finish(move: Move) -> None:
    """This comes first, because `finish` rightly refuses what the other tests leave in Nacos."""
    nacos_moves.finish_for_good(move)


def test_failures_delete_nothing(move: Move) -> None:
    """Each failure has a clear error."""
    nacos_moves.survive_failures(move, free_port())


@pytest.mark.parametrize("scenario", nacos_moves.SCENARIOS)
def test_the_bridge(move: Move, scenario: Callable[[Move], None]) -> None:
    """Each scenario states its own property."""
    scenario(move)


def test_the_tenant_public_is_carried(move: Move) -> None:
    """Up to 2.5.0, Nacos keeps it apart from the default tenant."""
    move.old.namespace = move.new.namespace = "public"
    move.old.publish("mapping", "orders")
    with move.bridge():
        move.until(lambda: move.new.content("mapping"), "orders")
        move.new.publish("mapping", "search")
        move.says("~ in Nacos: config default/SHOP/mapping")


def test_many_namespaces_do_not_overflow_nacoss_queue_of_listings(move: Move) -> None:
    """This comes last, because its namespaces would slow the other tests' bridges down."""
    namespaces = [f"{move.namespace}-{number}" for number in range(40)]
    for namespace in namespaces:
        move.old.namespace = namespace
        move.old.publish("a.yaml", "a: 1")

    async def list_often() -> None:
        http = OldRegistryHttp("Nacos", parse_servers(move.url, 0, ""), 60, None)
        reader = NacosReader(OldNacosClient(http, "nacos:nacos"))
        try:
            await reader.client.connect()
            for _ in range(10):
                assert {key.namespace for key in await reader.items(namespaces)} == {*namespaces}
        finally:
            await http.close()

    asyncio.run(list_often())
