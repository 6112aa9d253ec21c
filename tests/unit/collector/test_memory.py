"""A collector's memory does not grow with time, although its senders keep changing."""

from __future__ import annotations

import gc
import os
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest
from support.telemetry import CLIENT, SERVER, Stores, calls, edges_in, report, span, spans_of

from ssgovern.capabilities.telemetry import limits
from ssgovern.capabilities.telemetry import queries as q
from ssgovern.collector.ingest.attributes import ResourceFields
from ssgovern.collector.ingest.batch import Emitter, SampleName
from ssgovern.collector.ingest.caches import RecentTable
from ssgovern.collector.store.counts import DIGEST_KEPT_S
from ssgovern.collector.store.database import Database

_RELEASE_S, _IDLE_S = limits.TELEMETRY_RELEASE_S, limits.TELEMETRY_SENDER_IDLE_S


@pytest.fixture
def stores(tmp_path: Path) -> Iterator[Stores]:
    with closing(Stores(tmp_path)) as opened:
        yield opened


def run_process(stores: Stores, instance: str) -> None:
    """Send what the starter and the agent of one short-lived process send."""
    now_ms = stores.now_ms
    total = {"time_ms": now_ms, "name": "process.cpu.time", "is_total": True}
    called = [calls("orders", [0.01], now_ms)]
    stores.send("report", report("web", instance=instance, calls=called, samples=[total]))
    served = span(SERVER, {"ssg.instance": instance}, at_ms=now_ms, parent_span_id=os.urandom(8))
    calling = span(CLIENT, {"server.address": f"next-to-{instance}"}, at_ms=now_ms)
    resource = {"service.instance.id": instance, "host.name": instance}
    stores.send("traces", spans_of("web", served, calling, resource=resource), sender=instance)


def held_by(database: Database) -> tuple[int, int, int]:
    """Return the bytes of cached blocks and of new rows, and the length of the eviction queues."""
    with database.reading() as reader:
        used = dict(
            reader.execute("select tag, memory_usage_bytes from duckdb_memory()").fetchall()
        )
        sql = "select sum(approximate_size) from duckdb_eviction_queues()"
        return used["BASE_TABLE"], used["IN_MEMORY_TABLE"], reader.execute(sql).fetchall()[0][0]


def queued_after_next_release(stores: Stores, database: Database) -> int:
    """Return the length of the eviction queues after one more release.

    DuckDB stops evicting when its estimate of used memory reaches zero. That estimate is kept per
    core, so a release that evicts the last block can leave the other queues to the next one.
    """
    stores.maintain(_RELEASE_S)
    return held_by(database)[2]


def test_a_table_forgets_a_key_only_after_it_was_unused_for_the_whole_time() -> None:
    """A read counts as a use."""
    table = RecentTable[str, int](100)
    table.expire(0, 60)
    table.put("unused", 1)
    table.put("read", 2)
    table.expire(60, 60)
    table.expire(119, 60)
    assert (len(table), table.get("read")) == (2, 2)
    table.expire(120, 60)
    assert (table.get("unused"), table.get("read")) == (None, 2)


@pytest.mark.parametrize("times_s", [(60, 61), (-3_600, -3_599)])
def test_a_full_table_or_a_clock_that_goes_back_does_not_shorten_that_time(
    times_s: tuple[int, int],
) -> None:
    """A receipt that is forgotten early lets a request count twice."""
    table = RecentTable[int, int](4)
    table.expire(0, 60)
    for key in range(3):
        table.put(key, key)
    for now_s in times_s:
        table.expire(now_s, 60)
    assert len(table) == 3


def test_nothing_in_memory_names_a_process_that_has_ended(stores: Stores) -> None:
    """Only the receipt of its last report stays, for as long as that is also on disk."""

    def remembered() -> set[type]:
        gc.collect()
        kinds = Emitter, ResourceFields, SampleName
        values = (value for value in gc.get_objects() if isinstance(value, kinds))
        return {type(value) for value in values if value.instance.startswith("replaced-")}

    def filled_tables() -> dict[str, int]:
        fields = vars(stores.writer.book) | vars(stores.writer.counts)
        tables = {name: table for name, table in fields.items() if isinstance(table, RecentTable)}
        return {name: len(table) for name, table in tables.items() if len(table)}

    for number in range(3):
        run_process(stores, f"replaced-{number}")
    assert remembered() == {Emitter, ResourceFields, SampleName}
    assert filled_tables().keys() >= {"_clients", "_servers", "marks", "_digests", "_totals"}
    for _ in range(2):
        stores.maintain(_IDLE_S)
    assert (remembered(), filled_tables()) == (set(), {"_reporters": 3})
    for _ in range(2):
        stores.maintain(7 * 24 * 3_600)
    assert filled_tables() == {}


def test_a_repeated_request_is_recognised_for_the_documented_time(stores: Stores) -> None:
    """This also holds for one that arrives just before old receipts are forgotten."""
    stores.maintain(DIGEST_KEPT_S - 1)
    body = spans_of("web", span(at_ms=stores.now_ms))
    stores.send("traces", body)
    stores.maintain(1)
    stores.maintain(DIGEST_KEPT_S - 1)
    assert stores.send("traces", body).is_repeat


def test_the_databases_release_their_rows_blocks_and_queues(stores: Stores) -> None:
    """They keep their data and their memory limit."""
    counts, records = stores.writer.counts.database, stores.writer.records.database

    def limit() -> object:
        with counts.reading() as reader:
            return reader.execute("select current_setting('memory_limit')").fetchall()

    before = limit()
    for cycle in range(1, 3):
        run_process(stores, f"pod-{cycle}")
        assert edges_in(stores.ask(q.TopologyQuery()))["web", "orders"] == cycle
        assert len(stores.ask(q.TracesQuery()).traces) == 2 * cycle
        assert all(held_by(counts)[1:])
        assert held_by(records)[2]
        stores.maintain(_RELEASE_S)
        assert held_by(counts)[:2] == (0, 0)
        assert queued_after_next_release(stores, counts) == 0
        assert queued_after_next_release(stores, records) == 0
    assert (limit(), stores.writer.problem) == (before, "")


def test_a_release_waits_for_a_running_read_and_for_free_disk_space(stores: Stores) -> None:
    """The writer goes on meanwhile, and the next upkeep makes up for it."""
    counts = stores.writer.counts.database
    run_process(stores, "pod")
    with counts.reading():
        stores.maintain(_RELEASE_S)
    assert held_by(counts)[1]
    free_bytes, stores.free_bytes = stores.free_bytes, 0
    stores.maintain(2)
    assert held_by(counts)[1]
    stores.free_bytes = free_bytes
    stores.maintain(2)
    assert held_by(counts)[:2] == (0, 0)
    assert queued_after_next_release(stores, counts) == 0
