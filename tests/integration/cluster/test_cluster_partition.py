"""Real clusters under network partitions.

Three nodes run in network namespaces 1 to 3, clients in 4, and one client in 5 on the isolated
side. Skipped without permission to create namespaces. `PARTITION_S` lengthens each partition;
`CLUSTER_FAULTS=all` runs every case of each test instead of the first.
"""

from __future__ import annotations

import asyncio
import json
import os
import re
import shutil
import sys
from collections.abc import Awaitable, Callable, Iterator
from pathlib import Path

import pytest
from support.clusters import SERVICES, Cluster, Load, is_whole, until_status
from support.hosts import Hosts
from support.processes import NodeProcess

import ssgovern
from ssgovern.errors import SsGovernError
from ssgovern.sdk.client.values import ClusterStatus

ALL = os.environ.get("CLUSTER_FAULTS", "") == "all"
PARTITION_S = float(os.environ.get("PARTITION_S", "0"))
CALL_S_MAX = 10.0
"""The deadline of every call of the load; none may fail."""
WHOLE_S_MAX = 15.0 * float(os.environ.get("CLUSTER_PATIENCE", "2"))
"""Time allowed for recovery after healing; doubled on a shared machine."""
CLIENTS, CUT_OFF = 4, 5
SECRET = "of-three-nodes-and-nobody-else"
LARGE = "meta length > 1400"
FIREWALLS = {
    "port": {"inbound": "tcp dport 7420"},
    "port-for-peers": {"inbound": "ip saddr 10.99.0.1-10.99.0.3 tcp dport 7420"},
    "large-in": {"inbound": LARGE},
    "large-out": {"outbound": LARGE},
    "large": {"inbound": LARGE, "outbound": LARGE},
}
SPARING_LINKS = {
    "unreachable": "tcp dport 7420 tcp flags & (syn|ack) == syn",
    "packet-loss": "tcp dport 7420 numgen inc mod 10 == 0",
}
"""By the check that finds them: a firewall that drops only new connections, and a bad cable."""
needs_nft = pytest.mark.skipif(not shutil.which("nft"), reason="there is no `nft` command")

pytestmark = [pytest.mark.stage("privileged"), pytest.mark.timeout(180 + 10 * PARTITION_S)]


class Site:
    """The cluster and its network."""

    def __init__(self, hosts: Hosts, root: Path) -> None:
        self.hosts = hosts

        def place(number: int, data_dir: Path) -> NodeProcess:
            return NodeProcess(
                data_dir, host=hosts.address(number), port=7420, launcher=hosts.launcher(number)
            )

        trusted = ("--listen-insecure", "--cluster-secret", SECRET)
        self.cluster = Cluster(root, 3, 0, *trusted, place=place)


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    hosts = Hosts(5)
    try:
        if reason := hosts.build():
            pytest.skip(f"may not make a network: {reason}")
        one = Site(hosts, tmp_path_factory.mktemp("site"))
        one.cluster.start()
        yield one
        one.cluster.kill()
    finally:
        hosts.remove()


Body = Callable[[ssgovern.Registry, Load, ClusterStatus], Awaitable[None]]


def is_well(status: ClusterStatus) -> bool:
    return is_whole(3)(status) and status.controller_heard


def play(
    site: Site,
    body: Body,
    *,
    call_s_max: float = CALL_S_MAX,
    whole_s_max: float = WHOLE_S_MAX,
    nobody_leads: bool = False,
) -> None:
    """Partition the network under load, then check that the cluster recovers by itself."""

    async def program() -> None:
        loop = asyncio.get_running_loop()
        load = Load(call_s_max)
        async with site.cluster.connect(timeout=call_s_max) as registry:
            before = await until_status(registry, is_well)
            async with load.on(registry):
                try:
                    await body(registry, load, before)
                    await asyncio.sleep(PARTITION_S)
                finally:
                    site.hosts.heal()
                healed = loop.time()
                after = await until_status(registry, is_well, whole_s_max)
                took_s = loop.time() - healed
            print(
                f"{load.acknowledged} writes, longest gap {load.longest_gap_s:.2f} s, whole after "
                f"{took_s:.1f} s, terms {before.term} to {after.term}"
            )
            # One election, possibly repeated after a split vote.
            elected = nobody_leads or after.controller_id != before.controller_id
            most = before.term + (2 if elected else 0)
            assert before.term <= after.term <= most, (before, after)

    with site.hosts.on(CLIENTS):
        asyncio.run(program())


def others_than(node: int) -> list[int]:
    return [number for number in (1, 2, 3) if number != node]


def live(status: ClusterStatus) -> list[int]:
    return [node.node_id for node in status.nodes if node.live]


async def write_where_nobody_hears(address: str, rounds: int) -> None:
    """Ask a node that is cut off to register something in every service of the load."""
    async with ssgovern.connect(address, namespace="test", timeout=1.0) as registry:
        for number in range(rounds * SERVICES):
            with pytest.raises(SsGovernError):
                await registry.register(
                    f"orders-{number % SERVICES}",
                    host="h",
                    port=1,
                    instance_id=f"unheard-{number}",
                )


@pytest.mark.parametrize("role", ["controller", "other"] if ALL else ["controller"])
def test_a_node_that_is_cut_off_is_replaced(site: Site, role: str) -> None:
    """Writes continue without an isolated node, which acknowledges none."""

    async def body(registry: ssgovern.Registry, load: Load, before: ClusterStatus) -> None:
        controller = before.controller_id
        victim = controller if role == "controller" else others_than(controller)[0]
        majority = others_than(victim)
        alone = site.cluster.nodes[victim].address
        site.hosts.cut([victim, CUT_OFF], [*majority, CLIENTS])
        async with asyncio.TaskGroup() as group:
            group.create_task(site.hosts.play(CUT_OFF, lambda: write_where_nobody_hears(alone, 1)))
            status = await until_status(registry, lambda status: live(status) == majority)
            await load.more(300)
        assert not status.shards_unavailable
        if role == "other":
            assert (status.controller_id, status.term) == (controller, before.term)

    play(site, body)


@pytest.mark.parametrize("deaf", ["other", "controller"] if ALL else ["other"])
def test_one_direction_is_lost(site: Site, deaf: str) -> None:
    """With a one-way cut between two nodes, the controller is stable and service continues."""

    async def body(registry: ssgovern.Registry, load: Load, before: ClusterStatus) -> None:
        controller = before.controller_id
        other = others_than(controller)[0]
        if deaf == "controller":
            site.hosts.cut_one_way(other, controller)
        else:
            site.hosts.cut_one_way(controller, other)
        await until_status(registry, lambda status: len(live(status)) == 2)
        await load.more(300)

    play(site, body)


@needs_nft
@pytest.mark.parametrize("lost", ["all", "large"] if ALL else ["all"])
def test_one_node_is_the_only_bridge(site: Site, lost: str) -> None:
    """Two nodes that cannot reach each other stay members but stop replicating to each other."""

    async def body(registry: ssgovern.Registry, load: Load, before: ClusterStatus) -> None:
        one, other = others_than(before.controller_id)
        if lost == "all":
            site.hosts.cut([one], [other])
        else:
            site.hosts.drop(one, inbound=f"ip saddr {site.hosts.address(other)} {LARGE}")
            await publish_large_items(registry)
        status = await until_status(registry, lambda status: status.shards_below_copies > 0)
        await load.more(300)
        if ALL:
            assert [nodes for nodes, _ in await unreachable(site, one, other)] == [[one, other]]
        status = await registry.cluster_status()
        assert live(status) == [1, 2, 3], "the controller hears everybody"
        assert status.term == before.term

    play(site, body)


async def publish_large_items(registry: ssgovern.Registry) -> None:
    """Publish items that need several packets, on enough shards to involve every node."""
    async with asyncio.TaskGroup() as group:
        for number in range(SERVICES):
            content = os.urandom(4_000).hex()
            publishing = registry.configuration.publish(f"large-{number}", content, type="text")
            group.create_task(publishing)


async def unreachable(
    site: Site, *excepted: int, check: str = "unreachable"
) -> list[tuple[list[int], str]]:
    """Return the nodes and the remedy of each of `doctor`'s findings on links."""
    doctor = await asyncio.create_subprocess_exec(
        *(*site.hosts.launcher(CLIENTS), sys.executable, "-m", "ssgovern.cli.main", "doctor"),
        *("--json", "--server", ",".join(site.cluster.except_for(*excepted))),
        stdout=asyncio.subprocess.PIPE,
    )
    findings = json.loads((await doctor.communicate())[0])["findings"]
    return [
        (finding["nodes"], finding["remedy"]) for finding in findings if finding["check"] == check
    ]


@needs_nft
@pytest.mark.timeout(360 + 10 * PARTITION_S)
@pytest.mark.parametrize("role", ["controller", "other"] if ALL else ["controller"])
@pytest.mark.parametrize("firewall", FIREWALLS if ALL else ["large-in"])
@pytest.mark.long
def test_a_node_behind_a_firewall_withdraws(site: Site, firewall: str, role: str) -> None:
    """A node that still sends heartbeats is replaced, and no other node is ever fenced."""

    async def body(registry: ssgovern.Registry, load: Load, before: ClusterStatus) -> None:
        controller = before.controller_id
        victim = controller if role == "controller" else others_than(controller)[0]
        majority = others_than(victim)
        logs = [site.cluster.nodes[number].said for number in (1, 2, 3)]
        lengths = [len(said()) for said in logs]
        site.hosts.drop(victim, **FIREWALLS[firewall])
        await publish_large_items(registry)
        await until_status(registry, lambda status: live(status) == majority)
        await load.more(300)
        if ALL:
            [(nodes, remedy)] = await unreachable(site, victim)
            assert nodes == [victim]
            assert ("MTU" if "large" in firewall else "firewall") in remedy
        said = "".join(said()[length:] for said, length in zip(logs, lengths, strict=True))
        assert re.findall(r"[Ff]enced nodes? (\d)", said) == [str(victim)]

    # A node that withdraws repeatedly stays away for 40 s, and may then need all shards copied.
    play(site, body, call_s_max=20.0, whole_s_max=8 * WHOLE_S_MAX)


@needs_nft
@pytest.mark.parametrize("check", SPARING_LINKS if ALL else ["unreachable"])
@pytest.mark.long
def test_a_fault_that_leaves_the_links_open_is_named(site: Site, check: str) -> None:
    """Both faults went unreported, because the nodes kept exchanging messages."""

    async def body(registry: ssgovern.Registry, load: Load, before: ClusterStatus) -> None:
        victim = others_than(before.controller_id)[0]
        site.hosts.drop(victim, inbound=f"ip saddr 10.99.0.1-10.99.0.3 {SPARING_LINKS[check]}")
        async with asyncio.timeout(120):
            while [victim] not in (n for n, _ in await unreachable(site, victim, check=check)):
                await load.more(10)

    play(site, body, call_s_max=20.0)


def test_all_nodes_are_isolated(site: Site) -> None:
    """Three isolated nodes acknowledge no write, raise no term, and recover after healing."""

    async def body(registry: ssgovern.Registry, load: Load, before: ClusterStatus) -> None:
        site.hosts.cut([1], [2, 3])
        site.hosts.cut([2], [3])
        for address in site.cluster.addresses:
            async with ssgovern.connect(address, timeout=CALL_S_MAX) as alone:
                await until_status(alone, lambda status: not status.controller_heard)
        acknowledged = load.acknowledged
        await asyncio.sleep(1.0)
        assert load.acknowledged == acknowledged

    play(site, body, call_s_max=60.0, nobody_leads=True)
