"""An OTLP request that is sent again counts once, in any process and after any crash."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path

import pytest
from support.otlp_metrics import DELTA, counter, export, point
from support.telemetry import NOW_MS, Stores, span, spans_of

from ssgovern.capabilities.telemetry.queries import ServiceCallsQuery
from ssgovern.capabilities.telemetry.settings import TelemetrySettings, process_directory
from ssgovern.collector.store.claims import RequestClaims
from ssgovern.collector.store.directory import CollectorDirectory
from ssgovern.collector.store.takeover import take_over
from ssgovern.errors import StorageFailedError, UnavailableError

DELTAS = export(counter("orders", point(NOW_MS - 1000, NOW_MS, as_int=5), temporality=DELTA))


def process(root: Path, number: int, of: int = 2) -> closing[Stores]:
    return closing(Stores(process_directory(root, number), claims=RequestClaims(root, number, of)))


def calls(first: Stores, *others: Stores) -> int:
    return sum(service.calls for service in first.ask(ServiceCallsQuery(), *others).services)


@pytest.mark.parametrize("was_stored", [True, False])
@pytest.mark.parametrize("returns", [True, False])
def test_a_repeat_at_another_process_counts_once(
    tmp_path: Path, *, was_stored: bool, returns: bool
) -> None:
    """The first process ends before or after its commit, and then returns or is taken over."""
    body = spans_of("a", span())
    with process(tmp_path, 1) as other:
        with process(tmp_path, 2) as first:
            if was_stored:
                first.send("traces", body)
            else:
                first.free_bytes = 0
                with pytest.raises(UnavailableError):
                    first.send("traces", body)
        other.send("traces", body)
        if returns:
            with process(tmp_path, 2) as first:
                assert calls(first, other) == 1
    with closing(CollectorDirectory(process_directory(tmp_path, 2), bytes)) as old:
        take_over(old, tmp_path, TelemetrySettings(), NOW_MS // 1000)
    with process(tmp_path, 1, of=1) as heir:
        assert calls(heir) == 1
        assert heir.send("traces", body).is_repeat


def test_a_delta_counts_once_after_a_crash_between_two_commits(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Metrics are committed before the counts, in a file of their own."""

    def fail(*_: object) -> None:
        raise StorageFailedError("killed")

    with closing(Stores(tmp_path)) as stores:
        monkeypatch.setattr(stores.writer.counts, "write", fail)
        for _ in range(2):
            with pytest.raises(UnavailableError):
                stores.send("metrics", DELTAS)
        assert stores.writer.stored["metrics"] == 1
    with closing(Stores(tmp_path)) as stores:
        stores.send("metrics", DELTAS)
        assert stores.writer.stored["metrics"] == 0


def test_a_delta_is_recognized_without_the_name_of_its_machine(tmp_path: Path) -> None:
    """A restarted collector has forgotten the names that it had learned for addresses."""
    with closing(Stores(tmp_path)) as stores:
        stores.writer.book.machine_at("192.0.2.1", "web-1")
        stores.send("metrics", DELTAS, sender="192.0.2.1")
    with closing(Stores(tmp_path)) as stores:
        assert stores.send("metrics", DELTAS, sender="192.0.2.1").is_repeat
        assert not stores.send("metrics", DELTAS, sender="192.0.2.2").is_repeat
