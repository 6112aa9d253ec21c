"""Data directories of released versions still open; `scripts/keep_format.py` packs them."""

from __future__ import annotations

import asyncio
import json
import signal
import time
import urllib.request
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
from support.archives import extract
from support.clusters import Cluster, is_whole, until_status
from support.forked import CLOCK_SHIFT, run_forked
from support.ports import fixed_ports, free_port
from support.processes import NodeProcess
from support.transacting import coordinator_of, working
from support.waiting import wait_until

import ssgovern
from ssgovern import CheckState
from ssgovern.capabilities.rules.store import RuleStore
from ssgovern.core.controller.state import FORMAT_VERSION_MIN
from ssgovern.sdk.client.admin.access import AccessAdministration
from ssgovern.wire.pb import transactions_pb2 as pb

FORMATS = Path(__file__).resolve().parents[2] / "formats"
PORTS = (17690, 17692, 17694)
VERSIONS = sorted(path.name for path in FORMATS.iterdir() if path.is_dir())
PROCESSES_PORT = 17680

type Unpack = Callable[[str, str], None]


@pytest.fixture(autouse=True)
def _stored_ports() -> Iterator[None]:
    with fixed_ports(PROCESSES_PORT):
        yield


def format_of(version: str) -> int:
    """A folder is named after its format, and a second one also after its release: `7-0.5.0`."""
    return int(version.partition("-")[0])


@pytest.fixture
def unpack(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Unpack:
    """Unpack a directory, and set the nodes' clocks to a minute after it was written.

    Some stored data expires, so the result would otherwise depend on the day of the test.
    """

    def unpack(version: str, name: str) -> None:
        extract(FORMATS / version / f"{name}.tar.xz", tmp_path)
        written_s = max(path.stat().st_mtime for path in tmp_path.rglob("*") if path.is_file())
        monkeypatch.setenv(CLOCK_SHIFT, str(round(written_s + 60 - time.time())))

    return unpack


async def check_content(registry: ssgovern.Registry, version: str) -> None:
    """Check that all data is present and writable."""
    async with registry:
        if version != "1":
            # The first release had no configuration.
            assert (await registry.config("orders.json", int)).value == 2
            assert len(await registry.configuration.history("orders.json")) == 2
        if format_of(version) >= 4:
            kept = await registry.configuration.history("purged.yaml")
            assert [config_version.version for config_version in kept] == [2]
        if format_of(version) >= 3:
            [checked] = await registry.get("checked")
            ttl, http = checked.checks
            assert (ttl.state, ttl.output) == (CheckState.WARNING, "slow")
            assert (http.target, http.headers) == (f"http://127.0.0.1:{PORTS[0] + 1}/", {})
            assert (await registry.report_check("checked", "c")).checks[0].output == ""
        if format_of(version) >= 9:
            assert not await registry.get("drained")
            await registry.register("drained", port=80, instance_id="drained")
            assert [instance.enabled for instance in await registry.get("drained")] == [False]
        found = {instance.id: instance for instance in await registry.get("orders")}
        assert sorted(found) == ["a", "b"]
        assert {instance.weight for instance in found.values()} == {50.0}
        assert dict(found["a"].metadata) == {"lane": "gray"}
        assert (found["a"].enabled, found["b"].enabled) == (True, False)
        [leased] = await registry.get("billing")
        assert leased.lease_ms == 3_600_000
        await registry.update("orders", "a", weight=5.0, any_owner=True)
        await registry.register("orders", port=9000, host="10.0.0.9", instance_id="new")
        found = {instance.id: instance for instance in await registry.get("orders")}
        assert sorted(found) == ["a", "b", "new"]
        assert found["a"].weight == 5.0


async def check_proposals(registry: ssgovern.Registry) -> None:
    """Check the closed proposals, and that the open one can be approved."""
    async with registry:
        items = registry.configuration
        refused, approved, pending = await items.proposals(closed=True)
        assert (refused.state, refused.reason) == ("refused", "too small")
        assert (approved.state, approved.state_version) == ("approved", 1)
        assert (await items.proposal(refused.name, refused.number, closed=True)).version.text == "1"
        assert (await items.approve(pending.name, pending.number)).version == 2


def open_other_ports(node: NodeProcess) -> tuple[int, int]:
    """Give a node a Consul and a Eureka port, and return them."""
    consul, eureka = free_port(), free_port()
    node.arguments += ("--consul-port", str(consul), "--eureka-port", str(eureka))
    return consul, eureka


def check_other_protocols(ports: tuple[int, int], version: str, token: str = "") -> None:
    """Check the Consul key, and the fields that only the foreign documents hold."""

    def get(port: int, path: str) -> Any:
        headers = {"accept": "application/json"}
        if token:
            headers["authorization"] = f"Bearer {token}"
        request = urllib.request.Request(f"http://127.0.0.1:{port}{path}", headers=headers)
        bodies: list[bytes] = []

        def is_answered() -> bool:
            with urllib.request.urlopen(request, timeout=60) as answer:
                bodies.append(answer.read())
            return True

        # Two other nodes can serve the SDK while this one is still starting.
        wait_until(is_answered, lambda: f"an answer to {path}")
        return json.loads(bodies[0])

    if format_of(version) < 3:
        return
    consul, eureka = ports
    [key] = get(consul, "/v1/kv/shop/limit")
    assert (key["Value"], key["Flags"]) == ("NDI=", 7)
    [entry] = get(consul, "/v1/health/service/stock?passing")
    assert entry["Service"]["Tags"] == ["a,b"]
    assert {check["CheckID"]: check["Notes"] for check in entry["Checks"]}["alive"] == "kept"
    info = get(eureka, "/eureka/apps/USERS/e")["instance"]
    assert info["homePageUrl"] == "http://users.example.com/home"
    assert format_of(version) < 5 or info["metadata"]["tier"] == "gold"


async def check_ended_logins(registry: ssgovern.Registry) -> None:
    async with registry:
        users = (await AccessAdministration(registry).show()).state.users
    [ann] = [user for user in users if user.name == "ann"]
    assert 0 < ann.created_at_ms < ann.logins_ended_at_ms


@pytest.mark.parametrize("version", VERSIONS)
def test_one_node_opens_what_an_older_version_wrote(
    version: str, tmp_path: Path, unpack: Unpack
) -> None:
    """An old directory keeps its instances, operator overrides, leases and access rules."""
    unpack(version, "alone")
    node = NodeProcess(tmp_path / "node-1")
    ports = open_other_ports(node)
    node.start()
    try:
        token = (tmp_path / "token").read_text()
        registry = ssgovern.connect(node.address, token=token, timeout=60.0)
        asyncio.run(check_content(registry, version))
        check_other_protocols(ports, version, token)
        if format_of(version) >= 10:
            prod = ssgovern.connect(node.address, token=token, namespace="prod", timeout=60.0)
            asyncio.run(check_proposals(prod))
        if format_of(version) >= 11:
            asyncio.run(
                check_ended_logins(ssgovern.connect(node.address, token=token, timeout=60.0))
            )
    finally:
        node.kill()


@pytest.mark.parametrize("version", VERSIONS)
def test_a_cluster_opens_what_an_older_version_wrote(
    version: str, tmp_path: Path, unpack: Unpack
) -> None:
    """Three nodes start from an older version's directories, at their original addresses."""
    unpack(version, "three")
    cluster = Cluster(
        tmp_path, 3, place=lambda number, data: NodeProcess(data, port=PORTS[number - 1])
    )
    ports = open_other_ports(cluster.nodes[2])
    cluster.start()
    try:
        addresses = cluster.addresses
        asyncio.run(check_content(ssgovern.connect(addresses, timeout=60.0), version))
        check_other_protocols(ports, version)
    finally:
        cluster.kill()


def test_a_stopped_cluster_upgrades_although_a_node_stays_away(
    tmp_path: Path, unpack: Unpack
) -> None:
    """It moves to the format that every node must know, because the absent one cannot object."""
    unpack("3", "three")
    cluster = Cluster(
        tmp_path, 3, place=lambda number, data: NodeProcess(data, port=PORTS[number - 1])
    )
    present = cluster.nodes[1], cluster.nodes[2]
    try:
        for node in present:
            node.start()
        moved = f"understands format {FORMAT_VERSION_MIN}"
        wait_until(lambda: any(moved in node.said() for node in present), present[0].said)
        asyncio.run(check_content(ssgovern.connect(cluster.addresses, timeout=60.0), "3"))
    finally:
        cluster.kill()


@pytest.mark.parametrize("version", [version for version in VERSIONS if format_of(version) >= 3])
def test_processes_open_the_rules_that_an_older_version_wrote(
    version: str, tmp_path: Path, unpack: Unpack
) -> None:
    """Both processes find their shards, and each stored rule still means what its text says."""
    unpack(version, "processes")
    arguments = ("--processes", "2", "--node-name", "n1", "--node-machine", "box")
    machine = NodeProcess(tmp_path / "machine", *arguments, port=PROCESSES_PORT)

    async def check() -> None:
        async with ssgovern.connect(machine.address, timeout=60.0) as registry:
            for number in range(8):
                assert [instance.port for instance in await registry.get(f"s{number}")] == [80]
            nodes = (await until_status(registry, is_whole(2))).nodes
            assert [(node.node_id, node.machine) for node in nodes] == [(1, "box"), (10_001, "box")]
            store = RuleStore(registry)
            stored = await store.stored()
            kinds = {"route", "lane", "call", "limit", "breaker", "switch", "alarm"}
            assert {document.name.kind for document in stored} >= kinds
            for document in stored:
                assert document.document == (await store.check(document.version.text)).document

    machine.start()
    try:
        asyncio.run(check())
    finally:
        machine.kill(signal.SIGTERM)


@pytest.mark.parametrize(
    "version", [version for version in VERSIONS if (FORMATS / version / "secrets.tar.xz").exists()]
)
def test_a_stored_secret_loses_its_history_in_clear(
    version: str, tmp_path: Path, unpack: Unpack
) -> None:
    """Plain reads end at once, new backups follow, and the versions stay whole."""
    unpack(version, "secrets")
    node = NodeProcess(
        tmp_path / "node-1", f"--config-keys-file={tmp_path / 'keys'}", port=PORTS[0]
    )

    def backup() -> bytes:
        (file := tmp_path / "backup.ssgb").unlink(missing_ok=True)
        assert run_forked("backup", str(file), "-s", node.address).returncode == 0
        return file.read_bytes()

    node.start()
    try:
        with ssgovern.blocking.connect(node.address, timeout=60.0) as registry:
            items = registry.configuration
            assert {items.get("db.txt", n, masked=True).content for n in range(1, 7)} == {None}
            wait_until(lambda: b"Hush" not in backup())
            assert [items.get("db.txt", n).text[5:] for n in range(1, 7)] == [*"123456"]
    finally:
        node.kill(signal.SIGTERM)


@pytest.mark.parametrize("version", [version for version in VERSIONS if format_of(version) >= 5])
def test_old_transactions_go_on(version: str, tmp_path: Path, unpack: Unpack) -> None:
    """Unfinished transactions keep their locks and end; `fsck` and `wal` read their entries."""
    unpack(version, "transactions")
    data_dir = str(tmp_path / "node-1")
    assert run_forked("fsck", "--data-dir", data_dir).returncode == 0
    records = run_forked("wal", "inspect", data_dir, "--records").stdout
    assert "joined by db, with 1 locks" in records
    node = NodeProcess(tmp_path / "node-1")

    async def check() -> None:
        async with ssgovern.connect(node.address, timeout=60.0) as registry:
            coordinator = coordinator_of(registry)
            [locked] = await coordinator.listings("locks", limit=10)
            assert sorted(lock.row for lock in locked.locks) == ["snapshot:1", "wal:1"]
            [listing] = await coordinator.listings("list", limit=10)
            assert listing.total == 8
            for name in ("snapshot", "wal") if format_of(version) >= 6 else ():
                outcome = await registry.transaction_outcome(f"{name}-answered")
                assert outcome.results == {"card": "charge"}
            async with working(registry, "db", "stock") as orders:
                for observation in listing.transactions:
                    status = await coordinator.status(observation.status.id, wait_s=30)
                    assert status.state in (pb.COMMITTING, pb.COMMITTED, pb.UNDONE)
            assert orders.count("undo db") == 2

    node.start()
    try:
        asyncio.run(check())
    finally:
        node.kill()
