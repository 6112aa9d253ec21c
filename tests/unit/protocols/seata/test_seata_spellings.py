"""JDBC URLs that may be one database, whose row locks would not exclude each other."""

from __future__ import annotations

import asyncio
from pathlib import Path
from unittest.mock import Mock

import pytest
from support.foreign import Served, with_protocols
from support.seata_clients import connected

from ssgovern.capabilities.transactions.admin_client import TransactionOperator
from ssgovern.cli.doctor.visit import DoctorVisit
from ssgovern.protocols.seata import CAPABILITY
from ssgovern.protocols.seata.wire import Code, Type
from ssgovern.server.node.config.load import load_config
from ssgovern.server.node.health.redaction import settings_of
from ssgovern.wire.pb import health_pb2


@pytest.mark.parametrize(
    ("one", "other", "distinct", "level"),
    [
        ("mysql://db/shop", "mysql://ann:s3cret@DB:3306/shop", "", ""),
        ("mysql://db/shop", "mysql://ann:s3cret@db/SHOP", "", "advice"),
        ("mysql://db/shop", "mariadb://10.0.0.5/shop", "", "advice"),
        ("mysql://db/shop", "mysql://db2/shop", "x, sh*", ""),
        ("mysql://db/shop", "mysql://db/stock", "", ""),
        ("postgresql://db/shop?currentSchema=a", "postgresql://db/shop?currentSchema=b", "", ""),
        ("oracle:thin:ann/s3cret@db:1521:shop", "oracle:thin:@//db/shop", "", ""),
        ("oracle:thin:ann/s3cret@db:1521:shop/ann", "oracle:thin:@//db2/shop/ann", "", "advice"),
        ("sqlserver://a;password=s3cret;databaseName=s", "sqlserver://b;database=s", "", "advice"),
    ],
)
def test_doubtful_spellings_are_reported(
    one: str,
    other: str,
    distinct: str,
    level: str,
    tmp_path: Path,
    caplog: pytest.LogCaptureFixture,
) -> None:
    """The node warns when the second is announced, `doctor` agrees, and no password shows."""
    settings = {"seata.distinct_databases": distinct} if distinct else {}

    async def body(served: Served) -> None:
        port, operator = served.ports["seata"], TransactionOperator(served.registry)
        async with connected(port, f"jdbc:{one}"), connected(port, f"jdbc:{other}"):
            while len((await operator.unfinished("", 1, only_stuck=True)).resources) < 2:
                await asyncio.sleep(0.02)
            assert caplog.text.count("share no row locks") == bool(level)
            config = load_config(None, {}, {"seata.port": str(port), **settings})
            facts = health_pb2.NodeFacts(settings=settings_of(config))
            visit = DoctorVisit([served.registry], Mock(), {1: facts}, 0)
            assert CAPABILITY.doctor is not None
            findings = [finding async for finding in CAPABILITY.doctor()(visit)]
        assert [finding.level for finding in findings] == level.split()
        assert "s3cret" not in f"{findings} {caplog.text}"

    with_protocols(tmp_path, "seata", body, settings)


def test_certain_spellings_share_locks_and_a_domain(tmp_path: Path) -> None:
    """Each client still gets its instructions under its own spelling."""
    one, other = "jdbc:mysql://db/shop", "jdbc:mysql://DB:3306/shop"

    async def body(served: Served) -> None:
        port = served.ports["seata"]
        async with connected(port, one) as first, connected(port, other) as second:
            holder, waiter = await first.begin(), await second.begin()
            assert (await first.join(holder, "t:1", one)).fields[0]
            assert (await second.join(waiter, "t:1", other)).code == Code.LOCK_CONFLICT
            assert (await second.ask(Type.CHECK_LOCKS, waiter, 0, other, b"t:1", b"")).fields == [0]
            assert await first.commits(holder)
            assert (await second.join(waiter, "t:1", other)).fields[0]
            await second.ask(Type.ROLLBACK, waiter, "")
            while not second.orders:
                await asyncio.sleep(0.02)
            assert second.orders[0].resource == other
            async with connected(port, "stock", group="pay") as foreign:
                assert not await foreign.announce("jdbc:mariadb://db/shop")

    with_protocols(tmp_path, "seata", body, {"seata.domains": "pay=pay"})
