"""JDBC URLs that may be one database, whose row locks would not exclude each other."""

from __future__ import annotations

import asyncio
from pathlib import Path
from unittest.mock import Mock

import pytest
from support.foreign import Served, with_protocols
from support.seata_clients import connected

from ssgovern.capabilities.transactions.operating import TransactionOperator
from ssgovern.cli.doctor.visit import DoctorVisit
from ssgovern.protocols.seata import CAPABILITY
from ssgovern.server.node.config.load import load_config
from ssgovern.server.node.health.redaction import settings_of
from ssgovern.wire.pb import health_pb2


@pytest.mark.parametrize(
    ("one", "other", "distinct", "level"),
    [
        ("mysql://db/shop", "mysql://ann:s3cret@DB:3306/shop", "shop", "warning"),
        ("mysql://db/shop", "mariadb://10.0.0.5/shop", "", "advice"),
        ("mysql://db/shop", "mysql://db2/shop", "x, sh*", ""),
        ("mysql://db/shop", "mysql://db/stock", "", ""),
        ("postgresql://db/shop?currentSchema=a", "postgresql://db/shop?currentSchema=b", "", ""),
        ("oracle:thin:ann/s3cret@db:1521:shop", "oracle:thin:@//db/shop", "", "warning"),
        ("sqlserver://a;password=s3cret;databaseName=s", "sqlserver://b;database=s", "", "advice"),
    ],
)
def test_two_spellings_are_reported(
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
            findings = [each async for each in CAPABILITY.doctor()(visit)]
        assert [each.level for each in findings] == level.split()
        assert "s3cret" not in f"{findings} {caplog.text}"

    with_protocols(tmp_path, "seata", body, settings)
