"""When the disk is short, the least valuable spans and log lines go first."""

from __future__ import annotations

import asyncio
import random
import shutil
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Any

import duckdb
import pytest
from support.archives import extract
from support.telemetry import CLIENT, NOW_MS, SERVER, Stores, report, span, spans_of

from ssgovern.capabilities.telemetry import limits
from ssgovern.capabilities.telemetry import queries as q
from ssgovern.capabilities.telemetry.answers import MissingCollector
from ssgovern.capabilities.telemetry.history import history_ms, short_history
from ssgovern.capabilities.telemetry.settings import TelemetrySettings
from ssgovern.capabilities.telemetry.sliced_search import gaps_of
from ssgovern.collector.notable import NotableQuery, NotableTraces
from ssgovern.collector.store import thinning
from ssgovern.collector.store.directory import CollectorDirectory
from ssgovern.collector.store.segments import DuckRecords
from ssgovern.collector.store.takeover import take_over
from ssgovern.collector.store.thinning import RecordThinning, largest_owners
from ssgovern.collector.thinning import Thinner
from ssgovern.errors import NotFoundError

_FAILED = {"status": {"code": 2}}
_INFO, _WARNING, _ERROR = 9, 13, 17
_FILE_S = 2 * 3_600
"""After this long, a new file begins."""
_ALL = {"since": "30d"}


class Collector:
    """Stores with the production code that thins them, and a budget that the test sets."""

    def __init__(self, directory: Path, now_ms: int = NOW_MS) -> None:
        directory.mkdir(exist_ok=True)
        self.directory = directory
        self.records = DuckRecords(directory / "records", 128 << 20, is_thinned=True)
        self.stores = Stores(directory, now_ms, self.records)
        self.peers: list[Collector] = []
        self.missing: list[MissingCollector] = []
        self._thread = ThreadPoolExecutor(1)
        self._thinner = Thinner(RecordThinning(self.records.files, 500), self._thread, self._ask)
        self._rng = random.Random(directory.name)

    def close(self) -> None:
        self._thread.shutdown()
        self.stores.close()

    async def _ask(self, query: NotableQuery) -> NotableTraces:
        answer: NotableTraces = self.ask(query)
        return answer.model_copy(update={"missing": self.missing})

    def ask(self, query: q.TelemetryQuery[Any]) -> Any:
        return self.stores.ask(query, *(peer.stores for peer in self.peers))

    def new_trace(self, *, is_sampled: bool = False) -> bytes:
        number = limits.TELEMETRY_SAMPLE_EVERY * self._rng.getrandbits(40) + (not is_sampled)
        return number.to_bytes(16)

    def add_span(self, trace: bytes, service: str = "web", **fields: Any) -> None:
        fields = {"at_ms": self.stores.now_ms - 50, **fields}
        self.stores.send("traces", spans_of(service, span(SERVER, trace_id=trace, **fields)))

    def add_lines(self, trace: bytes, severity: int, body: str, count: int = 1) -> None:
        line = {"time_us": self.stores.now_ms * 1000, "trace_id": trace, "severity": severity}
        self.stores.send("report", report("web", logs=[line | {"body": body}] * count))

    def add_bulk(self, service: str = "web", count: int = 600, **fields: Any) -> bytes:
        """Add traces of 4 KB that do not compress; return one of them."""
        traces = [self.new_trace() for _ in range(count)]
        fields["at_ms"] = self.stores.now_ms - 50
        spans = [
            span(CLIENT, {"x": self._rng.randbytes(3_900).hex()}, trace_id=trace, **fields)
            for trace in traces
        ]
        self.stores.send("traces", spans_of(service, *spans))
        return traces[0]

    def next_file(self, later_s: int = _FILE_S) -> None:
        self.stores.maintain(later_s)
        self.add_span(self.new_trace())

    def thin(self, budget_bytes: int, moves_max: int = 1_000) -> int:
        """Thin until the budget suffices; return the number of moves."""
        for moves in range(moves_max):
            self.records.maintain(self.stores.now_ms // 1000, 72 * 3_600, budget_bytes)
            if not asyncio.run(self._thinner.step()):
                return moves
        return moves_max

    def thin_once(self, moves_max: int = 1_000) -> int:
        """Thin with a budget that the oldest file's ordinary records exceed."""
        self.stores.maintain()
        return self.thin(self.records.disk_bytes + (1 << 20), moves_max)

    def kept(self, trace: bytes) -> tuple[int, int]:
        """Return the numbers of a trace's spans and lines."""
        try:
            found = self.ask(q.TraceQuery(trace_id=trace.hex()))
        except NotFoundError:
            return 0, 0
        return len(found.spans), len(found.logs)

    def levels(self) -> Counter[str]:
        summary = self.ask(q.LogSummaryQuery(**_ALL))
        return sum((Counter(point.levels) for point in summary.points), Counter())

    @property
    def file_bytes(self) -> int:
        return sum(path.stat().st_size for path in (self.directory / "records").iterdir())


Opener = Callable[..., Collector]


@pytest.fixture
def opened(tmp_path: Path) -> Iterator[Opener]:
    with ExitStack() as stack:
        yield lambda name="a", *more: stack.enter_context(
            closing(Collector(tmp_path / name, *more))
        )


def test_only_ordinary_records_go(opened: Opener) -> None:
    """Valuable traces stay whole, a warning stays alone, and all calls stay counted."""
    one = opened()
    kinds = ("failed", "slow", "error", "warning", "ordinary", "quick", "waiting")
    traces = {name: one.new_trace() for name in kinds} | {"sampled": one.new_trace(is_sampled=True)}
    special: dict[str, Any] = {"failed": _FAILED, "slow": {"ms": 500}, "quick": {"ms": 499}}
    special["waiting"] = {
        "ms": 20_000,
        "attributes": {"messaging.system": "kafka", "messaging.operation": "receive"},
    }
    for kind, trace in traces.items():
        one.add_span(trace)
        fields = {"at_ms": NOW_MS - 50, "trace_id": trace, **special.get(kind, {})}
        one.stores.send("traces", spans_of("db", span(CLIENT, **fields)))
        one.add_lines(trace, _INFO, "handled")
        one.add_lines(trace, {"error": _ERROR, "warning": _WARNING}.get(kind, _INFO), "done")
    one.add_lines(b"", _ERROR, "without a trace")
    one.add_lines(b"", _INFO, "tick", 1_000)
    one.add_bulk()
    one.next_file()
    calls = one.ask(q.ServiceCallsQuery(**_ALL)).services
    assert one.thin(1 << 30) == 0
    assert not one.ask(q.LogsQuery(**_ALL)).thinned_until_ms

    assert one.thin_once()

    whole = dict.fromkeys(("failed", "slow", "error", "sampled"), (2, 2))
    gone = dict.fromkeys(("ordinary", "quick", "waiting"), (0, 0))
    assert {k: one.kept(trace_id) for k, trace_id in traces.items()} == whole | gone | {
        "warning": (0, 1)
    }
    assert one.levels() == {"error": 2, "warning": 1, "info": 7 + 10}
    assert one.ask(q.ServiceCallsQuery(**_ALL)).services == calls
    [hit] = one.ask(q.TracesQuery(**_ALL, failed=True)).traces
    assert (hit.trace_id, hit.failed_in) == (traces["failed"].hex(), "db")
    assert one.file_bytes < 3 << 20


def test_answers_and_status_name_the_thinned_period(opened: Opener) -> None:
    """A search that reaches into it says so, and a whole trace or a later search does not."""
    one = opened()
    failed, warned, ordinary = one.new_trace(), one.new_trace(), one.add_bulk()
    one.add_span(failed, **_FAILED)
    one.add_lines(warned, _WARNING, "odd")
    one.next_file()
    one.thin_once()
    early = one.ask(q.LogsQuery(**_ALL))
    assert early.thinned_until_ms == NOW_MS
    assert "only failed and slow traces" in gaps_of(early.model_dump())[0]
    assert not one.ask(q.LogsQuery(since="1h")).thinned_until_ms
    assert not one.ask(q.ServiceCallsQuery(**_ALL)).thinned_until_ms
    assert not one.ask(q.TraceQuery(trace_id=failed.hex())).thinned_until_ms
    with pytest.raises(NotFoundError, match="Ordinary traces expire early"):
        one.ask(q.TraceQuery(trace_id=ordinary.hex()))
    [state] = one.ask(q.CollectorsQuery()).collectors
    assert history_ms(dict(state), NOW_MS + 5_000) == (5_000, 5_050)


def test_a_trace_stays_whole_across_files_and_collectors(opened: Opener) -> None:
    """Its fault may have come late, or gone to a collector that has already thinned it."""
    one, other = opened("a"), opened("b")
    one.peers, other.peers = [other], [one]
    late_fault, late_rest, elsewhere = (one.new_trace() for _ in range(3))
    one.add_span(late_fault)
    one.add_span(late_rest, **_FAILED)
    one.add_span(elsewhere)
    one.add_lines(elsewhere, _INFO, "calling")
    other.add_span(elsewhere, "db", **_FAILED)
    for collector in (other, one):
        collector.add_bulk()
        collector.next_file()
    one.add_span(late_fault, at_ms=NOW_MS, **_FAILED)
    assert other.thin_once()
    assert one.thin_once()
    one.add_span(late_rest, at_ms=NOW_MS)
    ordinary = one.add_bulk()
    one.next_file()
    assert one.thin_once()
    kept = [one.kept(trace_id) for trace_id in (late_fault, late_rest, elsewhere, ordinary)]
    assert kept == [(2, 0), (2, 0), (2, 1), (0, 0)]


def test_a_long_job_keeps_its_late_children(opened: Opener) -> None:
    """The job's own span began an hour before them, and arrives after them."""
    one = opened()
    one.add_span(job := one.new_trace())
    one.add_bulk()
    one.next_file()
    one.add_span(job, at_ms=NOW_MS - 3_600_000, ms=3_700_000, **_FAILED)
    assert one.thin_once()
    assert one.kept(job) == (2, 0)


def test_thinning_waits_for_a_missing_collector_within_the_budget(
    opened: Opener, caplog: pytest.LogCaptureFixture
) -> None:
    """Past the budget it goes on, and logs that traces may be incomplete."""
    one = opened()
    one.add_bulk()
    one.next_file()
    one.missing = [MissingCollector(id="b", reason="it is down")]
    assert one.thin_once() == 0
    assert one.thin(one.records.disk_bytes - 1)
    assert "without an answer from b" in caplog.text


@pytest.mark.parametrize("moves", [1, 2, 3])
def test_a_crash_during_thinning_neither_loses_nor_doubles_a_line(
    opened: Opener, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, moves: int
) -> None:
    """Counts of lines, which cannot remove repeats, are exact at every moment."""
    monkeypatch.setattr(thinning, "_MOVE_ROWS_MAX", 1_024)
    one = opened()
    one.add_lines(b"", _ERROR, "broken", 2_000)
    one.add_bulk()
    one.next_file()
    if moves == 3:
        monkeypatch.setattr(
            "ssgovern.collector.store.record_files.RecordFile.unlink", lambda _: None
        )
    assert one.thin_once(moves) == moves
    assert one.levels() == {"error": 2_000}
    shutil.copytree(tmp_path / "a", tmp_path / "crashed")
    monkeypatch.undo()
    again = opened("crashed", one.stores.now_ms)
    assert again.levels() == {"error": 2_000}
    again.thin(1 << 30)
    assert again.levels() == {"error": 2_000}
    assert not (tmp_path / f"crashed/records/{NOW_MS // 1000}.duckdb").exists()


@pytest.mark.slow
def test_the_largest_service_loses_its_oldest_failures_first(opened: Opener) -> None:
    """A quiet service's failure outlasts them, and the budget holds."""
    one, budget_bytes = opened(), 24 << 20
    quiet, noisy = one.new_trace(), []
    one.add_span(quiet, "billing", **_FAILED)
    one.add_span(quiet, "noisy")
    for _ in range(12):
        noisy.append(one.add_bulk("noisy", **_FAILED))
        one.next_file()
        one.thin(budget_bytes)
        assert one.file_bytes <= budget_bytes
    kept = [one.kept(trace_id)[0] for trace_id in noisy]
    assert (kept[0], kept[-2], one.kept(quiet)) == (0, 1, (2, 0))
    assert kept == sorted(kept)
    [state] = one.ask(q.CollectorsQuery()).collectors
    advice = short_history(dict(state), one.stores.now_ms)
    assert advice is not None
    assert f"the largest services have only {2 * (sum(kept) + 1)}" in advice.problem


@pytest.mark.parametrize(
    ("rows", "victims"),
    [
        ({1: 80, 3: 5, 2: 9, 0: 6}, {2}),
        ({1: 90, 3: 5, 2: 5}, {1}),
        ({2 * n + 1: 100 - n for n in range(10)}, {1, 3, 5}),
        ({}, set()),
    ],
)
def test_failures_go_last(rows: dict[int, int], victims: set[int]) -> None:
    """An odd owner stands for a service's failures."""
    assert largest_owners(Counter(rows)) == victims


def test_thinned_records_expire_with_the_retention(opened: Opener) -> None:
    """They stay for all of it, and not much longer."""
    one = opened()
    one.add_span(failed := one.new_trace(), **_FAILED)
    one.add_bulk()
    one.next_file()
    one.thin_once()
    one.next_file(71 * 3_600)
    assert one.kept(failed) == (1, 0)
    one.next_file(3 * 3_600)
    assert one.kept(failed) == (0, 0)


def test_a_file_that_cannot_be_thinned_is_deleted_in_the_end(
    opened: Opener, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    """The budget holds, and the log says why the records are gone."""

    def fail(*_: object) -> None:
        raise duckdb.IOException("no space left")

    monkeypatch.setattr(thinning, "append_columns", fail)
    one = opened()
    one.add_bulk()
    one.next_file()
    for _ in range(4):
        one.thin(4 << 20)
    assert one.file_bytes < 4 << 20
    assert "no space left" in caplog.text
    assert "is deleted whole" in caplog.text


@pytest.mark.parametrize("moves", [1, 1_000])
def test_thinned_files_survive_a_takeover(tmp_path: Path, moves: int) -> None:
    """Both directories have files of the same names, and only one of them has been thinned."""
    kept = []
    for name in "ab":
        with closing(Collector(tmp_path / name)) as one:
            one.add_span(failed := one.new_trace(), **_FAILED)
            one.add_lines(failed, _INFO, "handled")
            ordinary = one.add_bulk()
            one.next_file()
            if name == "b":
                assert one.thin_once(moves)
            kept += [failed] if name == "b" else [failed, ordinary]
    with closing(CollectorDirectory(tmp_path / "b", random.randbytes)) as old:
        take_over(old, tmp_path / "a", TelemetrySettings(), one.stores.now_ms // 1000)
    with closing(Collector(tmp_path / "a", one.stores.now_ms)) as both:
        assert [both.kept(trace_id) for trace_id in kept] == [(1, 1), (1, 0), (1, 1)]
        assert both.thin_once()
        assert [both.kept(trace_id) for trace_id in kept] == [(1, 1), (0, 0), (1, 1)]


def test_a_thinned_file_of_format_8_opens_whole(opened: Opener, tmp_path: Path) -> None:
    """It holds one failed trace, and the time until which its period was thinned."""
    archive = Path(__file__).parents[2] / "formats/8/thinned.tar.xz"
    extract(archive, tmp_path / "a")
    one = opened()
    assert one.kept((1).to_bytes(16)) == (2, 1)
    assert one.records.history.thinned_until_ms == NOW_MS
