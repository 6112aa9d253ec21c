"""`migrate bridge` and `migrate finish` as processes, beside a stand-in for Nacos."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator
from contextlib import AsyncExitStack, ExitStack
from pathlib import Path

import pytest
from support import nacos_moves
from support.alarm_receivers import receiving
from support.nacos_clients import connected
from support.nacos_moves import GROUP, HOST, Move
from support.ports import free_port
from support.small_nacos import SmallNacos, small_nacos
from support.waiting import until, wait_until

pytestmark = [pytest.mark.slow, pytest.mark.long]


@pytest.fixture
def nacos() -> Iterator[SmallNacos]:
    with small_nacos() as server:
        yield server


@pytest.fixture
def move(nacos: SmallNacos, tmp_path: Path) -> Iterator[Move]:
    with ExitStack() as stack:
        yield Move(tmp_path, stack, nacos.port, is_v3=False)


@pytest.mark.parametrize("scenario", nacos_moves.SCENARIOS)
def test_the_bridge(move: Move, scenario: Callable[[Move], None]) -> None:
    """Each scenario states its own property."""
    scenario(move)


def test_failures_delete_nothing(move: Move) -> None:
    """Each failure has a clear error."""
    nacos_moves.survive_failures(move, free_port())


def test_a_nacos_that_returns_empty_deletes_nothing(move: Move, nacos: SmallNacos) -> None:
    """Copies and items outlast an outage, a restart of the bridge in it, and the loss of data."""
    names = ["a", "b", "c"]
    for name in names:
        move.old.instance("POST", name, 8000 + ord(name))
        move.old.publish(name, "1")

    def here() -> list[object]:
        return [(len(move.new.hosts(service)), move.new.content(service)) for service in names]

    with move.bridge():
        move.until(here, [(1, "1")] * 3)
        move.until(lambda: "current: 3 instances" in move.run("doctor").stdout, wanted=True)
        nacos.is_down = True
        move.says("cannot read Nacos, so its copies stay as they are")
    with move.bridge():
        move.until(lambda: move.printed().count("cannot read Nacos"), 2)
        nacos.items.clear()
        nacos.hosts.clear()
        nacos.is_down = False
        move.until(lambda: move.printed().count("but so are suspiciously many items"), 3)
        move.old.publish("a", "1")
        move.old.publish("b", "1")
        move.says("SHOP/b is equal on both sides again")
        move.settles()
        assert here() == [(1, "1")] * 3


def test_a_copy_that_one_server_omits_is_written_again(move: Move, nacos: SmallNacos) -> None:
    """Regression: after an overload, one server of a real Nacos lacked a copy for good."""
    move.new.instance("POST", "orders", 8001)
    with small_nacos() as second:
        second.hosts, move.url = nacos.hosts, f"{move.url},http://{HOST}:{second.port}"
        second.cluster = nacos.cluster = [nacos, second]
        with move.bridge():
            move.until(lambda: move.old.ports("orders"), [(8001, True)])
            [hosts] = nacos.hosts.values()
            second.unindexed = list(hosts.values())
            move.says(f"because Nacos's server {HOST}:{second.port} omits it")
            assert list(hosts.values()) != second.unindexed


def test_a_server_that_is_added_to_the_url_continues_the_move(move: Move) -> None:
    """Regression: a name that sorted first began a second move, beside the first one's copies."""
    move.old.instance("POST", "orders", 8001)
    added, move.url = move.url, move.url.replace(HOST, "localhost")
    with move.bridge():
        move.until(lambda: "current: 1 instance copied" in move.run("doctor").stdout, wanted=True)
    planned = move.run("migrate", "bridge", f"{added},{move.url}", "--dry-run")
    assert "0 changes to make" in planned.stderr, planned


def test_an_item_that_returns_is_not_deleted_again(move: Move) -> None:
    """Both sides deleted it while no bridge ran, so the ledger still has its old content."""
    move.old.publish("a", "1")
    with move.bridge():
        move.settles()
    for side in (move.old, move.new):
        side.delete("a")
    with move.bridge():
        move.settles()
        move.old.publish("a", "1")
        move.until(lambda: move.new.content("a"), "1")


def test_the_load_does_not_grow_with_the_services(move: Move, nacos: SmallNacos) -> None:
    """After the first comparison, each one lists a namespace once and reads 20 services."""
    for number in range(200):
        move.old.instance("POST", f"s{number}", 8001)
    with move.bridge():
        move.says("200 instances of Nacos copied")
        nacos.requests.clear()
        move.until(lambda: nacos.requests["GET /v1/ns/catalog/services"] >= 12, wanted=True)
    # The lists are those of `public` and of the test's own namespace.
    steps = nacos.requests["GET /v1/ns/catalog/services"] // 2 + 1
    assert nacos.requests.total() <= 50 * steps, nacos.requests


def test_the_direction_in_never_writes_to_nacos(move: Move, nacos: SmallNacos) -> None:
    """A change here is reported instead."""
    move.old.publish("a", "1")
    move.sdk.register("orders", host=HOST, port=8001, group=GROUP)
    nacos.requests.clear()
    with move.bridge("--direction", "in"):
        move.until(lambda: move.new.content("a"), "1")
        move.new.publish("a", "2")
        move.says("has changed in ss-govern, but --direction in writes nothing to Nacos")
    assert [request for request in nacos.requests if request[:3] != "GET"] == [
        "POST /v1/auth/login"
    ]


def test_finish_can_be_forced_without_nacos(move: Move, nacos: SmallNacos) -> None:
    """The persistent copy becomes our own, and the other copy goes."""
    move.old.instance("POST", "db", move.node.port, ephemeral=False)
    move.old.instance("POST", "orders", 8001)
    with move.bridge() as bridge:
        move.until(lambda: len(move.new.hosts("db") + move.new.hosts("orders")), 2)
        nacos.is_down = True
        assert move.run("migrate", "finish", move.url).returncode == 3
        done = move.run("migrate", "finish", move.url, "--force")
        assert (done.returncode, bridge.wait()) == (0, 0), done
    move.until(lambda: move.new.ports("db") + move.new.ports("orders"), [(move.node.port, False)])


def test_a_persistent_copy_is_healthy_only_while_a_bridge_runs(move: Move) -> None:
    """It recovers with the next bridge, which also removes it if its original has gone."""

    def health() -> list[bool]:
        return [
            instance.healthy
            for name in ("db", "gone")
            for instance in move.sdk.get(name, group=GROUP)
        ]

    for name in ("db", "gone"):
        move.old.instance("POST", name, move.node.port, ephemeral=False)
    with move.bridge("--ttl", "2"):
        move.until(health, [True, True])
        move.until(lambda: "Nacos is older than 2.3" in move.run("doctor").stdout, wanted=True)
    move.until(health, [False, False])
    move.old.instance("DELETE", "gone", move.node.port, ephemeral=False)
    with move.bridge("--hold", "0"):
        move.until(health, [True])


def test_notices_tell_of_a_conflict_a_failing_switch_back_and_a_killed_bridge(
    nacos: SmallNacos, tmp_path: Path
) -> None:
    """The cluster sends them by itself, without a collector."""
    with ExitStack() as stack:
        hook, file = stack.enter_context(receiving()), tmp_path / "receivers.toml"
        file.write_text(
            f'[ops]\ntype = "webhook"\nurl = "http://{hook.address}"\nnotices = ["cluster"]\n'
        )
        options = ("--telemetry-receivers-file", str(file), "--telemetry-notice-after-s", "2")
        move = Move(tmp_path, stack, nacos.port, *options, is_v3=False)

        def until_heard(words: str) -> None:
            texts = lambda: str([post.document["text"] for post in hook.posts])  # noqa: E731
            wait_until(lambda: words in texts(), texts, seconds=120)

        move.old.publish("a", "theirs")
        move.new.publish("a", "ours")
        with move.bridge():
            until_heard("SHOP/a has changed on both sides")
            names = [f"s{number}" for number in range(12)]
            asyncio.run(_register_and_cut(move, names))
            until_heard("the switch back to Nacos is failing: 12 instances")
            assert [len(move.new.hosts(name)) for name in names] == [1] * 12
            refused = move.run("migrate", "finish", move.url)
            assert "cannot finish: 12 instances are on neither side" in refused.stderr, refused
        until_heard("WARNING: the bridge to Nacos has stopped")


async def _register_and_cut(move: Move, services: list[str]) -> None:
    async with AsyncExitStack() as stack:
        for port, service in enumerate(services, 8000):
            client = await stack.enter_async_context(connected(move.our_port, token=move.token))
            names = {"namespace": move.namespace, "groupName": GROUP, "serviceName": service}
            instance = {"ip": HOST, "port": port}
            await client.ok("InstanceRequest", type="registerInstance", instance=instance, **names)
    # gRPC ends its streams in tasks of its own.
    await until(lambda: len(asyncio.all_tasks()) == 1)


def test_a_name_flows_both_ways_and_keeps_the_mark(move: Move, nacos: SmallNacos) -> None:
    """Even a name that is an id here arrives, and `-n` still means the namespace with that id."""
    id_ = move.namespace

    def listed() -> list[list[str]]:
        return [line.split()[:3] for line in move.run("namespaces", "list").stdout.splitlines()]

    move.sdk.configuration.publish("a", "1")
    with move.bridge():
        move.until(lambda: [id_, "Shop", "-"] in listed(), wanted=True)
        move.run("namespaces", "set", id_, "--name", "Mall", "--production")
        move.until(lambda: move.old.namespace_names()[id_], "Mall")
        nacos.namespaces |= {id_: ("Store", ""), "other": (id_, "")}
        move.until(lambda: [id_, "Store", "yes"] in listed(), wanted=True)
        move.until(lambda: ["other", id_, "-"] in listed(), wanted=True)
        assert move.run("config", "get", "a", "-n", id_).stdout == "1"
        assert f"{id_} is the id of one namespace" in " ".join(move.run("doctor").stdout.split())


def test_the_tenant_public_is_carried_or_named(move: Move, nacos: SmallNacos) -> None:
    """Regression: Nacos keeps it apart from the default tenant, and the bridge read only that."""
    move.new.namespace = ""
    for tenant, name in (("", "both"), ("public", "both"), ("public", "mapping")):
        move.old.namespace = tenant
        move.old.publish(name, f"in '{tenant}'")
    nacos.version = "2.5.1"
    named = move.run("migrate", "bridge", move.url, "--dry-run").stderr
    assert "tenant:public/SHOP/mapping: this Nacos no longer serves its tenant" in named
    nacos.version = "2.5.0"
    with move.bridge():
        move.until(lambda: [*map(move.new.content, ("both", "mapping"))], ["in ''", "in 'public'"])
        move.says("tenant:public/SHOP/both: it has the same name in ss-govern as public/SHOP/both")
        move.new.publish("mapping", "ours")
        move.until(lambda: move.old.content("mapping"), "ours")


def test_nacos_1_is_refused_before_any_write(move: Move, nacos: SmallNacos) -> None:
    """Regression: an update replaces the whole instance there, which dropped its metadata."""
    nacos.version = "1.4.8"
    move.new.instance("POST", "orders", 8001)
    for command in ("check", "bridge", "finish"):
        done = move.run("migrate", command, move.url)
        assert (done.returncode, "this is Nacos 1.4.8" in done.stderr) == (1, True), done
    assert not nacos.hosts
    assert move.run("migrate", "bridge", move.url, "--remove-copies").returncode == 0


def test_a_bare_slash_finds_nacos_at_either_context_path(move: Move, nacos: SmallNacos) -> None:
    """Regression: a Nacos at `/` could not be named."""
    move.old.publish("a", "1")
    for path in ("/nacos", ""):
        nacos.context_path = path
        done = move.run("migrate", "bridge", move.url.removesuffix("nacos"), "--dry-run")
        assert "SHOP/a" in done.stdout, done
