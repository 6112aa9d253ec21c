"""Row locks in a database whose clients spell its JDBC URL differently."""

from __future__ import annotations

import pytest
from support.shops import Shop, in_a_shop

from ssgovern.capabilities.transactions.log import VERSION_WITH_SHARED_LOCKS, Transactions
from ssgovern.model import LogPosition
from ssgovern.wire.pb import transactions_pb2 as pb

SPELLINGS = "mysql://db/shop", "mysql://db:3306/shop", "mariadb://db/shop"


def apply(part: Transactions, version: int, **change: object) -> bytes:
    entry = pb.Entry(version=version, number_min=10**17, **change)
    outcome = part.apply(LogPosition(1, 1), 0, entry.SerializeToString())
    assert outcome.error is None
    part.validate(0)
    return outcome.encoded


def lock(part: Transactions, url: str, version: int = VERSION_WITH_SHARED_LOCKS) -> str:
    """Lock one row in a new transaction, and return the xid of the row's holder."""
    begin = {"namespace": "default", "address": "node:1"}
    xid = pb.Status.FromString(apply(part, version, begin=begin)).id
    branch = {"resource": f"jdbc:{url}", "mode": pb.AT, "rows": ["t:1"]}
    joined = apply(part, version, join={"namespace": "default", "id": xid, "branch": branch})
    return pb.JoinResponse.FromString(joined).conflict.holder or xid


@pytest.mark.parametrize(
    ("one", "other", "is_shared"),
    [
        ("mysql://db/shop", "mariadb://ann:s3cret@DB:3306/shop?ssl=true", True),
        ("mysql:loadbalance://a,b:3306/shop", "mysql://b,a:3306/shop", True),
        ("postgresql://db/shop", "postgresql://db:5432/shop?currentSchema=public", True),
        ("oracle:thin:@db:1521:shop/ANN", "oracle:thin:@//db/SHOP/ann", True),
        ("sqlserver://db:1433;databaseName=s", "sqlserver://db;encrypt=true;database=s", True),
        ("sqlserver://db\\a;database=s", "sqlserver://db;database=s;instanceName=A", True),
        ("h2:mem:shop", "h2:mem:shop", True),
        ("mysql://db/shop", "mysql://db:3307/shop", False),
        ("mysql://db/shop", "mysql://db2/shop", False),
        ("mysql://db/shop", "mysql://db/Shop", False),
        ("postgresql://db/shop?currentSchema=a", "postgresql://db/shop", False),
        ("oracle:thin:@db:1521:shop/ann", "oracle:thin:@db:1521:shop/bob", False),
        ("sqlserver://db;database=s", "sqlserver://db;portNumber=1500;database=s", False),
        ("h2:mem:shop", "h2:mem:stock", False),
    ],
)
def test_only_certain_spellings_share_locks(one: str, other: str, is_shared: bool) -> None:
    """The log decides that, so it holds for joins that arrive together too."""
    part = Transactions()
    assert (lock(part, one) == lock(part, other)) == is_shared


def test_locks_from_before_the_upgrade_hold_until_their_last_holder_ends() -> None:
    """Old entries give a row to two holders, as they did, and a restart loses neither."""
    old, part = Transactions(), Transactions()
    holders = [lock(old, url, version=1) for url in SPELLINGS[:2]]
    assert holders[0] != holders[1]
    for piece in old.freeze().pieces():
        part.restore(piece)
    for holder in holders:
        assert {lock(part, url) for url in SPELLINGS} == {holder}
        decide = {"namespace": "default", "id": holder, "commit": True}
        apply(part, VERSION_WITH_SHARED_LOCKS, decide=decide)
    assert lock(part, SPELLINGS[2]) not in holders


@in_a_shop
async def test_a_new_cluster_writes_entries_that_share_locks(shop: Shop) -> None:
    assert shop.service.entry_version == VERSION_WITH_SHARED_LOCKS
