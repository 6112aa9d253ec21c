"""A request that was answered from the journal counts exactly once, whatever happens next."""

from __future__ import annotations

import asyncio
import gzip
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
from support.telemetry import NOW_MS, Stores, span, spans_of

from ssgovern.capabilities.telemetry import limits
from ssgovern.capabilities.telemetry import queries as q
from ssgovern.capabilities.telemetry.settings import TelemetrySettings
from ssgovern.collector import intake as intake_module
from ssgovern.collector.ingest.deliveries import TelemetryDelivery
from ssgovern.collector.intake import Intake
from ssgovern.collector.store.directory import CollectorDirectory
from ssgovern.collector.store.takeover import take_over
from ssgovern.errors import UnavailableError
from ssgovern.model import Reach, ServiceKey
from ssgovern.runtime.tasks import cancelled


def _defer(stores: Stores, body: bytes, **options: Any) -> Any:
    delivery = TelemetryDelivery("traces", body, **options)
    return stores.writer.write([delivery], stores.now_ms, may_defer=True)[0]


def _calls(stores: Stores) -> dict[str, int]:
    return {
        service.service: service.calls for service in stores.ask(q.ServiceCallsQuery()).services
    }


def _crash(stores: Stores) -> None:
    stores.writer.counts.database.close()
    stores.writer.records.close()


def test_deferred_requests_are_committed_by_time_by_size_and_at_the_end(tmp_path: Path) -> None:
    group = limits.TELEMETRY_ROW_GROUP_ROWS
    with closing(Stores(tmp_path)) as stores:
        body = spans_of("a", span())
        assert [_defer(stores, body).is_repeat for _ in range(2)] == [False, True]
        stores.maintain(later_s=1)
        assert not _calls(stores)
        stores.maintain(later_s=1)
        assert _calls(stores) == {"a": 1}
        for count in (1, group - 1, 1):
            _defer(stores, spans_of("a", *[span()] * count))
        assert _calls(stores) == {"a": group + 1}
    assert not (tmp_path / "journal").stat().st_size
    with closing(Stores(tmp_path)) as stores:
        assert _calls(stores) == {"a": group + 2}


@pytest.mark.parametrize("tail", [b"", bytes(40), b"\x01\0\0\0\x09\0\0\0\xff\0\0\0torn"])
def test_a_crash_loses_nothing_and_grants_no_right(tmp_path: Path, tail: bytes) -> None:
    """The journal also survives its own replay, as after a power cut, and a long outage."""
    stores, journal = Stores(tmp_path), tmp_path / "journal"
    body = gzip.compress(spans_of("a", span()) + spans_of("b", span()))
    only_a = Reach([ServiceKey("default", "default", "a")])
    assert _defer(stores, body, writable=only_a, is_compressed=True).dropped == {"denied": 1}
    _crash(stores)
    content = journal.read_bytes() + tail
    for later_ms in (60_000, 800_000):
        journal.write_bytes(content)
        with closing(Stores(tmp_path, NOW_MS + later_ms)) as stores:
            assert _calls(stores) == {"a": 1}
            assert len(stores.ask(q.TracesQuery()).traces) == 1


def test_a_full_disk_refuses_new_requests_and_keeps_the_answered_ones(tmp_path: Path) -> None:
    with closing(Stores(tmp_path)) as stores:
        _defer(stores, spans_of("a", span()))
        stores.free_bytes = 0
        assert isinstance(_defer(stores, spans_of("b", span())), UnavailableError)
        stores.maintain(later_s=5)
        stores.free_bytes = 1 << 40
        stores.maintain(later_s=5)
        assert (_calls(stores), stores.writer.problem) == ({"a": 1}, "")


def test_a_surplus_process_leaves_its_journal_to_its_heir(tmp_path: Path) -> None:
    for name in "ab":
        stores = Stores(tmp_path / name)
        _defer(stores, spans_of(name, span()))
        _crash(stores)
    with closing(CollectorDirectory(tmp_path / "b", bytes)) as old:
        take_over(old, tmp_path / "a", TelemetrySettings(), NOW_MS // 1000)
    with closing(Stores(tmp_path / "a", NOW_MS + 60_000)) as stores:
        assert _calls(stores) == {"a": 1, "b": 1}


def test_many_senders_are_answered_from_the_journal(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A few senders see their data at once, however often they send."""
    monkeypatch.setattr(intake_module, "_BUSY_S", 3_600)

    async def run(intake: Intake) -> None:
        writing = asyncio.create_task(intake.run())
        for addresses in (2, 16):
            senders = (f"10.0.0.{number % addresses}" for number in range(20))
            sent = (
                TelemetryDelivery("traces", spans_of("a", span()), sender=sender)
                for sender in senders
            )
            await asyncio.gather(*map(intake.store, sent))
            assert _calls(stores) == {"a": 20}
        await cancelled(writing)

    with closing(Stores(tmp_path)) as stores, ThreadPoolExecutor(1) as thread:
        asyncio.run(run(Intake(stores.writer, thread, lambda: NOW_MS)))
    assert stores.writer.stored["spans"] == 40
