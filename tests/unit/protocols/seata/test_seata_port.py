"""The Seata port of one node, as hand-made frames use it."""

from __future__ import annotations

import asyncio
import random
from collections.abc import Callable, Coroutine, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest
from support.certificates import Papers
from support.foreign import GUARDED, Served, with_protocols
from support.ports import free_port
from support.processes import NodeProcess
from support.seata_clients import DATABASE, Client, connected, obey, read_response, request
from support.waiting import wait_until

from ssgovern.errors import ConfigError, UnavailableError
from ssgovern.protocols.seata import limits, wire
from ssgovern.protocols.seata.discovery import advertised
from ssgovern.protocols.seata.participants import result_of
from ssgovern.protocols.seata.settings import SeataSettings
from ssgovern.protocols.seata.wire import BranchStatus, Code, FrameKind, Status, Type
from ssgovern.sdk.client.admin.access import AccessAdministration
from ssgovern.sdk.transactions.client import Coordinator
from ssgovern.server.node.config.load import load_config
from ssgovern.wire.pb import transactions_pb2 as pb

VERSIONS = ("1.4.2", "1.6.1", "1.8.0", "2.6.0", "unknown")
Body = Callable[[Served, int], Coroutine[Any, Any, None]]


def with_port(tmp_path: Path, body: Body, settings: Mapping[str, str] | None = None) -> None:
    with_protocols(tmp_path, "seata", lambda served: body(served, served.ports["seata"]), settings)


def coordinator_of(served: Served) -> Coordinator:
    return Coordinator(served.registry.capability("transactions"), timeout=60)


async def until_status(client: Client, xid: str, wanted: Status) -> None:
    while await client.status(xid) != wanted:
        await asyncio.sleep(0.02)


async def until(holds: Callable[[], object]) -> None:
    while not holds():
        await asyncio.sleep(0.02)


def test_branches_are_confirmed_in_order_and_undone_in_reverse(tmp_path: Path) -> None:
    """Orders carry the joined or reported payload, and an AT branch that failed gets none."""

    async def body(_: Served, port: int) -> None:
        async with connected(port, DATABASE) as client:
            assert await client.announce("stock")
            for decision, order_type, step in ((Type.COMMIT, 3, 1), (Type.ROLLBACK, 5, -1)):
                xid = await client.begin(name="order(" + "茶" * 200 + "\n)")
                assert xid.startswith(f"127.0.0.1:{port}:")
                joins = (("stock", wire.TCC), (DATABASE, wire.XA), (DATABASE, wire.AT))
                tcc, xa, failed = [(await client.join(xid, "", *join)).fields[0] for join in joins]
                for number, status, payload in ((tcc, 1, b"{}"), (failed, 3, b""), (xa, 2, b"")):
                    report = await client.ask(Type.REPORT, xid, number, status, "", payload, 0)
                    assert not report.message
                client.orders.clear()
                wanted = Status.COMMITTED if step == 1 else Status.UNDONE
                await client.status(xid, decision)
                await until_status(client, xid, wanted)
                await until(lambda: len(client.orders) == 2)
                assert client.orders[::step] == [
                    (order_type, xid, tcc, wire.TCC, "stock", b"{}"),
                    (order_type, xid, xa, wire.XA, DATABASE, b""),
                ]
                assert await client.status(xid, decision) == wanted
                assert (await client.join(xid)).code == Code.NOT_OPEN

    with_port(tmp_path, body)


def test_an_xa_branch_that_could_not_prepare_undoes_the_commit(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    """Clients report that as 3 or 15. A read-only branch is harmless, and the log has the cause."""

    async def body(served: Served, port: int) -> None:
        for version, status in (("1.5.0", 3), ("2.5.0", 3), ("2.7.0", 15), ("2.5.0", 13)):
            async with connected(port, DATABASE, version=version) as client:
                xid, commits = await client.begin(), status == 13
                sound, lost = [(await client.join(xid, mode=wire.XA)).fields[0] for _ in range(2)]
                await client.ask(Type.REPORT, xid, lost, status, "", b"", wire.XA)
                assert await client.status(xid) == Status.OPEN
                assert await client.commits(xid) == commits
                await until_status(client, xid, Status.COMMITTED if commits else Status.UNDONE)
                order = Type.CONFIRM if commits else Type.UNDO
                assert [(sent.type, sent.number) for sent in client.orders] == [(order, sound)]

    with_port(tmp_path, body)
    assert caplog.text.count(f"{DATABASE}: the XA branch of shop failed or could not prepare") == 3


def test_a_commit_that_did_not_happen_never_looks_like_success(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """That holds for every version after a time-out, an abort, a rollback and any error."""
    monkeypatch.setattr(limits, "EFFECT_S", 0.05)

    async def body(served: Served, port: int) -> None:
        coordinator = coordinator_of(served)
        async with connected(port, DATABASE) as first:
            first.handle = lambda _: BranchStatus.UNDO_NEVER
            late, aborted, stuck = await first.begin(1), await first.begin(), await first.begin()
            await coordinator.intervene(aborted, pb.InterveneRequest.ABORT)
            await first.join(stuck, "t:1")
            await first.status(stuck, Type.ROLLBACK)
            await until_status(first, stuck, Status.UNDO_STUCK)
            await until_status(first, late, Status.TIMED_OUT_UNDONE)
        await coordinator.begin_steps("message", [("mail", b"")], 600, check_resource="check")

        async def unavailable(*_: object, **__: object) -> None:
            raise UnavailableError("no primary")

        for version in VERSIONS:
            async with connected(port, version=version) as client:
                for xid in (late, aborted, stuck, "h:1:" + "7" * 19, "message", "", "\n"):
                    assert not await client.commits(xid), (version, xid)
                xid = await client.begin()
                with monkeypatch.context() as patch:
                    patch.setattr(Coordinator, "decide", unavailable)
                    assert not await client.commits(xid)
                    assert (await client.ask(Type.ROLLBACK, xid, "")).type != Type.ROLLBACK + 1
                assert await client.commits(xid)
                assert await client.commits(xid)
        assert (await coordinator.status("message")).state == pb.OPEN

    with_port(tmp_path, body)


def test_a_locked_row_is_refused_in_each_version_s_words(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Only a client that blocks the holder's undo is told to stop retrying."""
    monkeypatch.setattr(limits, "EFFECT_S", 0.05)
    holding = b'{"autoCommit":false}'

    async def body(_: Served, port: int) -> None:
        async with connected(port, DATABASE) as first:
            first.handle = lambda _: None
            holder, other = await first.begin(), await first.begin()
            await first.join(holder, "`Account`:1,2;item:a:b")
            refused = await first.join(other, "account:2", payload=holding)
            assert refused.code == Code.LOCK_CONFLICT
            assert holder in refused.message
            for xid, locks, is_free in (
                (holder, b"item:a:b", 1),
                (other, b"item:a:b", 0),
                ("", b"account:1", 0),
                ("", b"account:3", 1),
            ):
                checked = await first.ask(Type.CHECK_LOCKS, xid, 0, DATABASE, locks, b"")
                assert checked.fields == [is_free]
            assert await first.status(holder, Type.ROLLBACK) == Status.UNDOING
            for version, code in zip(VERSIONS, (2, 19, 19, 20, 2), strict=True):
                async with connected(port, DATABASE, version=version) as client:
                    client.handle = first.handle
                    assert (await client.join(other, "account:1", payload=holding)).code == code
                    assert (await client.join(other, "account:1")).code == Code.LOCK_CONFLICT

    with_port(tmp_path, body)


def test_merged_requests_are_answered_together_or_each_when_it_is_ready(tmp_path: Path) -> None:
    """A request with a number does not wait for its neighbours; one without keeps its place."""

    async def body(_: Served, port: int) -> None:
        async with connected(port, DATABASE) as client:
            holder, other = await client.begin(), await client.begin()
            await client.join(holder, "t:1")
            join = request(Type.JOIN, other, wire.AT, DATABASE, b"t:1", b"")
            both = wire.pack("h", 2) + join + request(Type.STATUS, holder, "")
            reader = await client.exchange(wire.pack("hS", 59, both), FrameKind.ONE_WAY)
            assert reader.read("hih")[::2] == [60, 2]
            assert [read_response(reader)[:2] for _ in range(2)] == [(12, 2), (16, 0)]

            numbered = wire.pack("hS", 59, both + wire.pack("ii", 70, 71))
            first = await client.exchange(numbered, FrameKind.ONE_WAY)
            second = wire.Reader((await client.others.get()).body)
            for reader, type_, number in ((first, 16, 71), (second, 12, 70)):
                assert reader.read("hih")[::2] == [121, 1]
                assert (read_response(reader).type, *reader.read("i")) == (type_, number)
            assert not (await client.exchange(b"", FrameKind.PING)).has_more

    with_port(tmp_path, body)


def test_orders_go_to_the_process_then_its_application_and_for_at_to_any(tmp_path: Path) -> None:
    """An order that its process never answers reaches another once the connection closes."""

    async def body(_: Served, port: int) -> None:
        async with connected(port, DATABASE, "stock", application="other") as stranger:
            at, tcc = await stranger.begin(), await stranger.begin()
            async with connected(port, DATABASE, "stock") as twin:
                twin.handle = lambda _: None
                async with connected(port, DATABASE, "stock") as joiner:
                    joiner.handle = lambda _: None
                    await joiner.join(at, "t:1")
                    await joiner.join(tcc, "", "stock", wire.TCC)
                    for xid in (at, tcc):
                        body = request(Type.ROLLBACK, xid, "")
                        stranger.writer.write(wire.frame(FrameKind.REQUEST, -1, body))
                    await until(lambda: len(joiner.orders) == 2)
                    assert not twin.orders
                await until(lambda: len(twin.orders) == 2)
                assert not stranger.orders
            await until_status(stranger, at, Status.UNDONE)
            async with connected(port, "stock"):
                await until_status(stranger, tcc, Status.UNDONE)
            assert [order.xid for order in stranger.orders] == [at]

    with_port(tmp_path, body)


def test_an_xa_commit_succeeds_only_once_its_branches_confirm(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The branch may never have prepared. A slow TCC branch does not fail the commit."""
    monkeypatch.setattr(limits, "EFFECT_S", 0.05)

    async def body(_: Served, port: int) -> None:
        async with connected(port, DATABASE) as client:
            client.handle = lambda _: BranchStatus.CONFIRM_UNKNOWN_XA
            for mode, status in ((wire.TCC, Status.COMMITTED), (wire.XA, Status.COMMITTING)):
                await client.join(xid := await client.begin(), mode=mode)
                assert await client.commits(xid) == (mode == wire.TCC)
                assert await client.status(xid) == status
            client.handle = obey
            await until_status(client, xid, Status.COMMITTED)
            assert await client.commits(xid)

    with_port(tmp_path, body)


def test_an_xa_branch_is_sought_at_every_process_of_its_application(tmp_path: Path) -> None:
    """MySQL shows a prepared branch only to its connection, whose process may have reconnected."""

    async def body(served: Served, port: int) -> None:
        async with connected(port, DATABASE) as joiner:
            xid = await joiner.begin()
            await joiner.join(xid, mode=wire.XA)
        async with connected(port, DATABASE) as twin, connected(port, DATABASE) as returned:
            twin.handle = lambda _: BranchStatus.CONFIRM_UNKNOWN_XA
            assert await twin.commits(xid)
            assert (await coordinator_of(served).status(xid, wait_s=30)).state == pb.COMMITTED
            assert len(returned.orders) == 1

    with_port(tmp_path, body)


def test_only_clients_that_hide_a_lost_xa_branch_cannot_join_with_xa(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    """Their AT and TCC branches join, and so do the XA branches of Go's client, which sends 1.1."""

    async def body(_: Served, port: int) -> None:
        for version in ("1.1.0", "1.2.0", "1.5.0", *VERSIONS):
            async with connected(port, DATABASE, version=version) as client:
                xid, is_old = await client.begin(), version in ("1.2.0", "1.4.2")
                for mode in (wire.AT, wire.TCC):
                    assert (await client.join(xid, mode=mode)).fields[0]
                joined = await client.join(xid, mode=wire.XA)
                assert (joined.code == Code.JOIN_FAILED) == (not joined.fields[0]) == is_old
                assert ("upgrade the client of shop" in joined.message) == is_old

    with_port(tmp_path, body)
    assert "rejected an XA branch" in caplog.text


def test_an_old_process_never_confirms_the_xa_branch_of_another(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The commit waits for a newer process of the application, and says so."""
    monkeypatch.setattr(limits, "EFFECT_S", 0.05)

    async def body(served: Served, port: int) -> None:
        coordinator = coordinator_of(served)
        async with connected(port, DATABASE) as joiner:
            await joiner.join(xid := await joiner.begin(), mode=wire.XA)
        async with connected(port, DATABASE, version="1.4.2") as old:
            assert not await old.commits(xid)
            while "before 1.5" not in (await coordinator.show(xid)).obstacle:
                await asyncio.sleep(0.02)
            async with connected(port, DATABASE) as new:
                assert (await coordinator.status(xid, wait_s=30)).state == pb.COMMITTED
                assert (len(old.orders), len(new.orders)) == (0, 1)

    with_port(tmp_path, body)


@pytest.mark.parametrize(
    ("status", "timeout_ms", "late_ms", "result"),
    [
        (BranchStatus.UNDONE, 1, 0, pb.OK),
        (BranchStatus.CONFIRMED, 1, 0, pb.RETRY),
        (BranchStatus.UNDO_AGAIN, 1, 10**9, pb.RETRY),
        (BranchStatus.UNDO_NEVER, 1, 0, pb.NEVER),
        (BranchStatus.UNDO_UNKNOWN_XA, 1_000, 60_000, pb.RETRY),
        (BranchStatus.UNDO_UNKNOWN_XA, 1_000, 60_001, pb.OK),
        (BranchStatus.UNDO_UNKNOWN_XA, 90_000, 60_001, pb.RETRY),
    ],
)
def test_answers_to_an_undo(status: int, timeout_ms: int, late_ms: int, result: int) -> None:
    """An unknown XA branch counts as ended only once it can no longer prepare."""
    order = pb.Order(kind=pb.UNDO, mode=pb.XA, began_ms=5, deadline_ms=5 + timeout_ms)
    assert result_of(order, wire.Answer(status, ""), order.deadline_ms + late_ms)[0] == result


def test_domains_share_neither_databases_nor_at_transactions(tmp_path: Path) -> None:
    """Locks of one database in two shards would not exclude each other."""

    async def body(served: Served, port: int) -> None:
        async with (
            connected(port, DATABASE, "stock") as shop,
            connected(port, "jdbc:pay", "stock", group="pay_group") as pay,
        ):
            own, foreign = await pay.begin(), await shop.begin()
            assert (await coordinator_of(served).show(own)).transaction.domain == "pay"
            assert (await pay.join(own, "t:1", "jdbc:pay")).fields[0]
            assert (
                await pay.ask(Type.CHECK_LOCKS, foreign, 0, "jdbc:pay", b"t:1", b"")
            ).fields == [0]
            assert "seata.domains" in (await pay.join(foreign, "t:1", "jdbc:pay")).message
            assert (await pay.join(foreign, "", "stock", wire.TCC)).fields[0]
            assert "not announced" in (await pay.join(own, "t:1")).message
            assert "sagas" in (await pay.join(own, "", "stock", 2)).message
            assert not await pay.announce(DATABASE)
            await pay.closed.wait()

    with_port(tmp_path, body, {"seata.domains": "x=y, pay_* = pay"})


def test_networks_that_are_not_named_are_refused(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    """The log names the setting, because the client learns nothing."""

    async def body(_: Served, port: int) -> None:
        with pytest.raises(ConnectionError):
            async with connected(port):
                pass

    with_port(tmp_path, body, {"seata.allowed_networks": "10.0.0.0/8"})
    assert "127.0.0.1: its address is not in seata.allowed_networks" in caplog.text
    default = SeataSettings()
    assert all(map(default.allows, ("127.0.0.9", "::1", "::ffff:127.0.0.1")))
    assert not any(map(default.allows, ("10.0.0.1", "::ffff:10.0.0.1", "?")))
    assert not SeataSettings(allowed_networks="").allows("127.0.0.1")


def test_clients_have_only_the_rights_of_the_anonymous_roles(tmp_path: Path) -> None:
    """Without roles nobody connects, and a lost right closes the connection."""

    async def without_roles(served: Served, port: int) -> None:
        grants = [("default", "stock", ["transactions-serve"])]
        await AccessAdministration(served.registry).set_role("java", grants)
        with pytest.raises(ConnectionError):
            async with connected(port):
                pass

    async def with_role(served: Served, port: int) -> None:
        xid = await coordinator_of(served).begin("order", 600)
        async with connected(port, "stock") as client, connected(port) as other:
            assert (await client.join(xid, "", "stock", wire.TCC)).fields[0]
            assert "transactions-begin" in (await client.ask(Type.BEGIN, 1, "")).message
            assert not await client.commits(xid)
            assert not await other.announce(DATABASE)
            await AccessAdministration(served.registry).set_role(
                "java", [("default", "a", ["read"])]
            )
            await client.closed.wait()
        while not await served.registry.get("seata-server"):
            await asyncio.sleep(0.02)

    with_port(tmp_path, without_roles, GUARDED)
    with_port(tmp_path, with_role, {**GUARDED, "seata.anonymous_roles": "java"})


def test_the_port_has_no_tls_when_the_node_has(tmp_path: Path) -> None:
    """Seata's clients cannot use TLS."""
    papers, port = Papers(tmp_path / "tls"), free_port()
    node = NodeProcess(tmp_path / "data", "--seata-port", str(port), *papers.arguments("required"))

    async def commits() -> bool:
        with suppress(ConnectionError):
            async with connected(port) as client:
                return await client.commits(await client.begin())
        return False

    node.start()
    try:
        wait_until(lambda: asyncio.run(commits()), node.said)
    finally:
        node.kill()


def test_clients_find_the_port_through_nacos_eureka_and_consul(tmp_path: Path) -> None:
    """Each registry lists it as Seata's clients ask; a stored mapping hides the derived one."""

    async def body(served: Served) -> None:
        port, nacos = served.ports["seata"], served.http["nacos"]
        listed = "/nacos/v1/ns/instance/list?serviceName=seata-server&clusters=default&groupName="
        for name, path in (
            ("nacos", f"{listed}SEATA_GROUP"),
            ("nacos", f"{listed}DEFAULT_GROUP"),
            ("eureka", "/eureka/apps/DEFAULT"),
            ("consul", "/v1/health/service/default?tag=services&passing"),
        ):
            while str(port) not in (await served.http[name].get(path)).text:
                await asyncio.sleep(0.02)
        item = "/nacos/v1/cs/configs?group=SEATA_GROUP&dataId=service.vgroupMapping."
        await served.registry.configuration.publish(
            "service.vgroupMapping.old", "former", group="SEATA_GROUP"
        )
        assert (await nacos.get(f"{item}any_group")).text == "default"
        assert (await nacos.get(f"{item}old")).text == "former"

    async def without_the_port(served: Served) -> None:
        item = "/nacos/v1/cs/configs?group=SEATA_GROUP&dataId=service.vgroupMapping.any_group"
        assert (await served.http["nacos"].get(item)).status_code == 404
        assert not await served.registry.get("seata-server")

    with_protocols(tmp_path, "seata nacos eureka consul", body)
    with_protocols(tmp_path, "nacos", without_the_port)


@pytest.mark.parametrize(
    ("host", "advertise", "node", "wanted"),
    [
        ("127.0.0.1,10.0.0.2", "", "10.0.0.1:7420", "10.0.0.2:8091"),
        ("::", "", "10.0.0.1:7420", "10.0.0.1:8091"),
        ("::", "", "127.0.0.1:7420", "None"),
        ("::", "tc.example:80", "127.0.0.1:7420", "tc.example:80"),
    ],
)
def test_the_registered_address(host: str, advertise: str, node: str, wanted: str) -> None:
    """A port that listens everywhere is never registered with a loopback address."""
    settings = SeataSettings(host=host, port=8091, advertise=advertise)
    assert str(advertised(settings, node)) == wanted


@pytest.mark.parametrize(
    ("key", "text"), [("domains", "pay"), ("domains", "a=b c"), ("advertise", "10.0.0.1")]
)
def test_a_faulty_setting_is_named(key: str, text: str) -> None:
    """The node does not start."""
    with pytest.raises(ConfigError, match=key):
        load_config(None, {}, {f"seata.{key}": text})


def test_old_undo_logs_are_deleted_and_silent_clients_closed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Only databases have undo logs."""
    monkeypatch.setattr(limits, "UNDO_LOG_FIRST_S", 0.0)
    monkeypatch.setattr(limits, "UNDO_LOG_EVERY_S", 0.05)

    async def body(_: Served, port: int) -> None:
        async with connected(port, "stock", DATABASE) as client:
            frame = await client.others.get()
            assert frame.kind == FrameKind.ONE_WAY
            assert wire.Reader(frame.body).read("hbsh") == [111, 0, DATABASE, 7]
            monkeypatch.setattr(limits, "SILENT_TICKS_MAX", 0)
            await client.closed.wait()

    with_port(tmp_path, body)


def test_arbitrary_requests_leave_the_node_serving(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Any mix of fields and damaged bytes gets a response or a closed connection."""
    monkeypatch.setattr(limits, "EFFECT_S", 0.01)
    rng = random.Random(0)

    def arbitrary(xid: str) -> bytes:
        texts = [xid] * 4 + [DATABASE] * 4 + ["", "\0", "茶" * 9_000, "t:1,;:", "h:1:" + "9" * 19]
        values: dict[str, list[Any]] = {
            "s": texts,
            "S": [b"\xff", b"x" * 70_000, *map(str.encode, texts)],
            "b": [0, 0, 1, 2, 3, 3, 13, -1],
            "i": [0, -1, 2**31 - 1],
            "q": [0, -1, 2**63 - 1],
        }
        type_, shape = rng.choice(list(wire.REQUEST_SHAPES.items()))
        body = bytearray(request(type_, *(rng.choice(values[code]) for code in shape)))
        if rng.random() < 0.2:
            body[:0] = wire.pack("hih", 59, 0, 1)
        if rng.random() < 0.1:
            body[rng.randrange(min(len(body), 60))] = rng.randrange(256)
        return bytes(body)

    async def body(_: Served, port: int) -> None:
        sent = 0
        while sent < 1_000:
            with suppress(ConnectionError):
                async with connected(port, DATABASE) as client:
                    client.handle = lambda order: rng.choice([obey(order), -1, 7, 11])
                    xid = await client.begin()
                    for _ in range(20):
                        sent += 1
                        await client.exchange(arbitrary(xid))
        async with connected(port) as client:
            # More than a connection may have in progress.
            xids = await asyncio.gather(*(client.begin() for _ in range(1_500)))
            assert len({*xids}) == 1_500
            assert await client.commits(xids[-1])

    with_port(tmp_path, body)
