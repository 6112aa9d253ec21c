"""`ss-govern migrate` as a process, between our node and a second node that plays the old registry.

The old registry is used only through its own protocol, so tests/compat runs the same moves against
the original servers.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import NamedTuple

import pytest
from support.migrating import (
    HOST,
    BridgeRuns,
    EurekaUser,
    bring_configuration,
    hold_locks,
    move_and_go_back,
    user_of,
    wait_serving,
)
from support.ports import free_port
from support.processes import NodeProcess
from support.waiting import until

import ssgovern.blocking
from ssgovern import Instance
from ssgovern.bridges.migrate.bridge import Bridge, BridgeDirection
from ssgovern.bridges.migrate.copies import SideInstance, copy_of
from ssgovern.bridges.migrate.mirror import Mirror, PutCopy
from ssgovern.bridges.migrate.nacos.one_group import NacosScope, NacosSide
from ssgovern.bridges.migrate.progress import BridgeProgress
from ssgovern.bridges.migrate.sides.consul import ConsulSide
from ssgovern.bridges.migrate.sides.eureka import EurekaSide
from ssgovern.bridges.migrate.sides.http import OldRegistryHttp, parse_servers
from ssgovern.bridges.migrate.sides.ours import OurSide
from ssgovern.bridges.migrate.sides.side import NameFilter, RegistrySide
from ssgovern.runtime.tasks import cancelled
from ssgovern.server.api.cluster_client import ClusterClient

pytestmark = pytest.mark.slow

KINDS = ("eureka", "nacos", "consul")


class TwoNodes(NamedTuple):
    ours: NodeProcess
    old: NodeProcess
    ports: dict[str, int]


@pytest.fixture(scope="module")
def nodes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[TwoNodes]:
    folder = tmp_path_factory.mktemp("migrate")
    ports = {kind: free_port() for kind in KINDS}
    flags = [text for kind, port in ports.items() for text in (f"--{kind}-port", str(port))]
    with ExitStack() as stack:
        ports["ours"] = free_port()
        ours = NodeProcess(folder / "ours", "--http-port", "0", "--consul-port", str(ports["ours"]))
        old = NodeProcess(folder / "old", "--http-port", "0", *flags)
        for node in (ours, old):
            node.start()
            stack.callback(node.kill)
        wait_serving(ours)
        wait_serving(old, *ports.values())
        yield TwoNodes(ours, old, ports)


@pytest.mark.parametrize("kind", KINDS)
def test_a_service_moves_and_goes_back(nodes: TwoNodes, kind: str, tmp_path: Path) -> None:
    """State and removals travel both ways, and a copy never replaces a moved instance."""
    with user_of(kind, nodes.ports[kind]) as old:
        move_and_go_back(old, nodes.ours, tmp_path)


@pytest.mark.parametrize("kind", ["nacos", "consul"])
@pytest.mark.stage("smoke")
def test_configuration_comes_along(nodes: TwoNodes, kind: str, tmp_path: Path) -> None:
    """Items follow the old registry, except where they were changed or deleted in ours."""
    with user_of(kind, nodes.ports[kind]) as old:
        assert not isinstance(old, EurekaUser)
        bring_configuration(old, nodes.ours, tmp_path)


def test_a_lock_is_granted_here_only_after_its_move(nodes: TwoNodes, tmp_path: Path) -> None:
    """Regression: a service that moved one instance at a time had two leaders."""
    with (
        user_of("consul", nodes.ports["consul"]) as old,
        user_of("consul", nodes.ports["ours"]) as ours,
    ):
        hold_locks(old, ours, nodes.ours, tmp_path)


def test_copies_outlast_an_outage_and_expire_without_a_bridge(
    nodes: TwoNodes, tmp_path: Path
) -> None:
    """A bridge that starts while the old registry is down keeps the copies; nothing else does."""
    with (
        user_of("eureka", nodes.ports["eureka"]) as old,
        ssgovern.blocking.connect(nodes.ours.address, namespace="outage") as sdk,
    ):
        runs = BridgeRuns(old, nodes.ours, "outage", tmp_path)
        old.register("kept", 8001)
        old.register("short", 8002)
        assert runs.once("--once", "--service", "kept").returncode == 0
        before = sdk.get("kept")
        assert runs.once("--once", "--service", "short", "--ttl", "2").returncode == 0
        nodes.old.kill()
        try:
            with runs.running("--service", "kept"):
                runs.until(lambda: "1 instance of Eureka" in runs.printed(), True)
                runs.until(lambda: sdk.get("short"), ())
                assert sdk.get("kept") == before != ()
                nodes.old.start()
                runs.until(lambda: "Eureka answers again" in runs.printed(), True)
        finally:
            nodes.old.kill()
            nodes.old.start()
            wait_serving(nodes.old, *nodes.ports.values())
        assert runs.printed().count("cannot read Eureka") == 1


@pytest.mark.parametrize("kind", [*KINDS, "ours"])
def test_a_running_bridge_renews_its_copies_and_notices_a_lost_one(
    nodes: TwoNodes, kind: str
) -> None:
    """Each registry accepts the renewal of a copy that it has, and reports one that it lacks."""
    kept, lost = (
        copy_of(SideInstance(f"renewed-{name}", Instance("i", HOST, 1)), "test") for name in "ab"
    )
    url = f"127.0.0.1:{nodes.ports.get(kind, 1)}"
    path = "" if kind == "consul" else f"/{kind}"

    async def renew() -> None:
        http = OldRegistryHttp(kind, parse_servers(url, 1, path), 60, None)
        cluster_client = ClusterClient(lambda: ssgovern.connect(nodes.ours.address))
        side: RegistrySide = {
            "eureka": EurekaSide(http, "", 600, lambda: 1),
            "nacos": NacosSide(http, "", 600, NacosScope("public", "DEFAULT_GROUP", None)),
            "consul": ConsulSide(http, "", 600, "default"),
            "ours": OurSide(cluster_client, "default", "default", ttl_s=600, timeout_s=60),
        }[kind]
        mirror = Mirror("test", side.traits, hold_s=0)
        direction = BridgeDirection(side, side, mirror)
        progress = BridgeProgress(as_json=False, with_time=False)
        try:
            assert await side.put(kept, None)
            mirror.copies = {kept.key: kept, lost.key: lost}
            bridge = Bridge([direction], NameFilter(), progress)
            renewing = asyncio.create_task(bridge.keep_alive(direction, 0.05))
            await until(lambda: lost.key not in mirror.copies or progress.problems > 0)
            await cancelled(renewing)
            assert (list(mirror.copies.values()), progress.problems) == ([kept], 0)
            await side.remove(kept)
        finally:
            await http.close()
            await cluster_client.close()

    asyncio.run(renew())


@pytest.mark.parametrize("keeps_marks", [True, False])
def test_a_copy_follows_its_original_after_an_operator_replaced_its_metadata(
    nodes: TwoNodes, keeps_marks: bool
) -> None:
    """The bridge undoes the change once, and then has nothing more to write."""
    service = f"edited-{keeps_marks}"

    async def edit() -> None:
        cluster_client = ClusterClient(lambda: ssgovern.connect(nodes.ours.address, timeout=60))
        side = OurSide(cluster_client, "default", "default", ttl_s=600, timeout_s=60)
        inward, outward = (Mirror(name, side.traits, hold_s=0) for name in ("test", "ours"))
        wanted = NameFilter((service,))
        first, second = (SideInstance(service, Instance("i", HOST, 1, port)) for port in (1, 2))
        try:
            copy = copy_of(first, "test").instance
            await side.put(SideInstance(service, copy), None)
            metadata = {**(copy.metadata if keeps_marks else {}), "lane": "gray"}
            registry = await cluster_client.registry("default")
            await registry.update(service, copy.id, metadata=metadata, any_owner=True)
            listed = await side.read(wanted)
            assert outward.plan(listed, [], 0) == []
            [change] = inward.plan([second], listed, 0)
            assert isinstance(change, PutCopy)
            await side.put(change.copy, change.previous)
            assert inward.plan([second], await side.read(wanted), 0) == []
        finally:
            await cluster_client.close()

    asyncio.run(edit())
