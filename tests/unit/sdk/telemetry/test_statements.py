"""Statements lose their values, and their counts and spans are bounded."""

from __future__ import annotations

import json
import sqlite3
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ssgovern.sdk.calls.context import CURRENT, CallContext, CallerIdentity
from ssgovern.sdk.calls.records.counts import OTHER, CallCounts
from ssgovern.sdk.telemetry import limits
from ssgovern.sdk.telemetry.messages import StatementSpan
from ssgovern.sdk.telemetry.sql_text import statement_of
from ssgovern.sdk.telemetry.statements import StatementRecorder, StatementTap, database_at

VECTORS = json.loads((Path(__file__).parents[3] / "vectors/statements.json").read_text("utf-8"))
DATABASE = database_at("postgresql", "db", None, "sqlalchemy", "psycopg")


@pytest.mark.parametrize("vector", VECTORS, ids=lambda vector: vector["sql"][:40])
def test_a_statement_loses_its_values(vector: dict[str, str]) -> None:
    """The starter's tests read the same file."""
    statement = statement_of(vector["sql"], vector["system"])
    assert statement == (vector["text"], vector["route"])
    assert "hush" not in "".join(statement).lower()


_VALUES = st.lists(st.sampled_from([*"'\"\\`$#;[] \n", "--", "/*", "*/", "hush"])).map("".join)


@given(st.lists(_VALUES, max_size=4), st.sampled_from(["postgresql", "mysql", "sqlite", "mssql"]))
def test_no_literal_survives_either_way_of_escaping(values: list[str], system: str) -> None:
    """A server's settings decide whether backslashes escape, and the recorder knows none."""
    doubled = [value.replace("'", "''") for value in values]
    slashed = [value.replace("\\", "\\\\").replace("'", "\\'") for value in values]
    for escaped in (doubled, slashed):
        sql = "select a from t where " + " or ".join(f"b like '{value}'" for value in escaped)
        assert "hush" not in statement_of(sql, system).text


def test_a_long_statement_keeps_its_ends() -> None:
    """Its conditions stay visible, and a literal that is cut stays hidden."""
    columns = ", ".join(f"column_{number}" for number in range(500))
    text = statement_of(f"select {columns} from t where a = 1", "mysql").text
    assert (text[:15], text[-18:]) == ("select column_0", "from t where a = ?")
    assert len(text) < limits.STATEMENT_CHARS_MAX + 10
    huge = f"update t set a = 'x', b = '{'hush' * 100_000}'"
    assert statement_of(huge, "mysql").text == "update t set a = ?, b = ..."


class Process:
    """A recorder, as the reporter sets it up."""

    def __init__(self) -> None:
        self.counts, self.tap = CallCounts(), StatementTap()
        self.recorder = StatementRecorder(self.counts)
        self.recorder.service = "shop"
        self.tap.recorders = {"": self.recorder}

    def run(self, sql: str, took_s: float = 0.0, error: Exception | None = None) -> None:
        self.tap.record_sql(DATABASE, sql, time.monotonic() - took_s, error)

    @contextmanager
    def request(self, *, is_sampled: bool) -> Iterator[CallContext]:
        context = CallContext(CallerIdentity("shop"), {}, 0.0, 12345)
        context.is_sampled = is_sampled
        token = CURRENT.set(context)
        yield context
        CURRENT.reset(token)

    def spans(self) -> list[StatementSpan]:
        return self.recorder.examples.take()[0] + self.recorder.spans.take()[0]


@pytest.mark.parametrize("is_sampled", [True, False])
def test_ten_thousand_queries_have_few_spans(is_sampled: bool) -> None:
    """All are counted, and a slow one at the end still has its span."""
    process = Process()
    process.run("select a from t where id = 0", took_s=100)
    process.run("select b from u", took_s=0.1)
    process.spans(), process.counts.drain()
    with process.request(is_sampled=is_sampled) as context:
        for _ in range(10_000):
            process.run("select a from t where id = 7")
        process.run("select b from u", took_s=0.9)
    [request] = context.statements
    request.send_held()
    spans = process.spans()
    ordinary = "sampled" if is_sampled else "related"
    assert Counter(span.kept for span in spans) == {ordinary: 100, "example": 1}
    assert {span.parent_id for span in spans} == {context.span().span_id}
    assert (request.count, request.notable_spans) == (10_001, 1)
    counted = {(series.callee, series.calls) for series in process.counts.drain()}
    assert counted == {("postgresql@db:5432", 10_000), ("postgresql@db:5432", 1)}


def test_failures_in_a_loop_have_few_spans() -> None:
    """They name the error's class only, and a duplicate key is no failure."""
    process = Process()
    with process.request(is_sampled=True):
        for _ in range(1_000):
            process.run("insert into t values (1)", error=sqlite3.OperationalError("hush"))
        process.run("insert into t values (1)", error=sqlite3.IntegrityError("hush"))
    spans = process.spans()
    assert len(spans) == limits.REQUEST_STATEMENTS_MAX + limits.REQUEST_NOTABLE_STATEMENTS_MAX
    assert {(span.failed, span.error_type) for span in spans} == {(True, "OperationalError")}
    assert {series.status_class: series.calls for series in process.counts.drain()} == {
        5: 1_000,
        4: 1,
    }


def test_statements_beyond_the_limit_share_a_name() -> None:
    """A slow one among them still shows its text, and unused ones free their places."""
    process = Process()
    for number in range(limits.STATEMENTS_MAX + 50):
        process.run(f"select a from t{number}")
    process.spans()
    process.run("select slow from t", took_s=2)
    assert [(span.route, span.text) for span in process.spans()] == [(OTHER, "select slow from t")]
    counted = {series.route: series.calls for series in process.counts.drain()}
    assert (len(counted), counted[OTHER]) == (limits.STATEMENTS_MAX + 1, 51)
    process.recorder.forget_unused(time.monotonic() + 2 * limits.STATEMENT_IDLE_S)
    process.run("select slow from t")
    assert [series.route[:8] for series in process.counts.drain()] == ["SELECT t"]


def test_a_driver_that_opentelemetry_records_is_left_to_it() -> None:
    """The instrumentation of another driver changes nothing."""
    process = Process()
    for traced, is_empty in (("psycopg", True), ("sqlite3", False)):
        process.tap.traced_elsewhere = frozenset([traced])
        process.run("select 1")
        assert process.counts.is_empty == is_empty


@pytest.mark.parametrize("host", ["/run/postgresql", "", None, "ss@db"])
def test_only_a_host_names_a_database(host: str | None) -> None:
    """A URL whose password has an unescaped @ leaves a part of that in its host."""
    assert database_at("postgresql", host, 5432).address == ""
