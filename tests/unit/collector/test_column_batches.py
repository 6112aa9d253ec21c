"""Columns reach DuckDB unchanged, and their memory is released."""

from __future__ import annotations

import random
from array import array
from contextlib import closing

import duckdb
import pytest

from ssgovern.collector.ingest.span_table import IndexedColumn
from ssgovern.collector.store import columns
from ssgovern.collector.store.columns import append_columns

TYPES = int, bool, str, str, bytes
TABLE = "create table t (a bigint, b boolean, c varchar, d varchar, e blob)"


@pytest.mark.parametrize("count", [0, 1, 2_049, 5_000])
def test_rows_are_read_back_as_written(count: int) -> None:
    """Also extreme numbers, empty and non-ASCII texts, and more rows than DuckDB reads at once."""
    rng = random.Random(count)
    rows = [
        (
            rng.choice((0, -1, 1 << 32, -(1 << 63), (1 << 63) - 1)),
            rng.random() < 0.5,
            "x\0" * rng.randrange(9),
            rng.choice(("", "订单", "é😀" * 9)),
            rng.randbytes(rng.randrange(40)),
        )
        for _ in range(count)
    ]
    with closing(duckdb.connect()) as connection:
        connection.execute(TABLE).begin()
        append_columns(connection, "t", TYPES, list(zip(*rows, strict=True)))
        assert not columns._unreleased
        connection.commit()
        assert connection.execute("select * from t").fetchall() == rows
        indexes = memoryview(array("q", rng.choices(range(count), k=2 * count)))[::2]
        indexed = [IndexedColumn(column, indexes) for column in zip(*rows, strict=True)]
        append_columns(connection.execute("delete from t"), "t", TYPES, indexed)
        assert connection.execute("select * from t").fetchall() == [
            rows[index] for index in indexes
        ]


@pytest.mark.parametrize("table", ["missing", "small"])
def test_a_failed_statement_leaks_nothing(table: str) -> None:
    """Whether DuckDB fails before it reads the columns or while it does."""
    with closing(duckdb.connect()) as connection:
        connection.execute("create table small (a tinyint)")
        with pytest.raises(duckdb.Error):
            append_columns(connection, table, (int,), [[1, 1 << 40]])
    assert not columns._unreleased


def test_columns_of_different_lengths_are_rejected() -> None:
    """DuckDB would read beyond the end of the shorter one."""
    with pytest.raises(ValueError, match="unpack"):
        columns.ColumnBatch((int, int), [[1, 2], [1]])
