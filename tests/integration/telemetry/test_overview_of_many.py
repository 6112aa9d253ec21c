"""The Overview of a real node and collector, among more services and edges than it lists."""

from __future__ import annotations

import re
from contextlib import ExitStack
from pathlib import Path

import pytest
from support.telemetry import Watched, calls, now_ms, post_report, report
from support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.long]


def test_the_overview_is_never_calm_on_partial_evidence(tmp_path: Path) -> None:
    """Regression: it said "All is well" while a quiet service failed every call, without charts."""
    flags = ("start=always", "http-port=0", "grpc-port=0", "series=10000")
    with ExitStack() as stack:
        watched = Watched(stack, tmp_path, *(f"--telemetry-{flag}" for flag in flags))
        collector = f"http://{watched.collectors(1)[0]['http_address']}"
        url, pages = watched.url.replace("api/v1/telemetry/", "overview"), [""]

        def shows(*texts: str) -> bool:
            pages[0] = " ".join(re.sub("<[^>]*>", " ", watched.http.get(url).text).split())
            return all(re.search(text, pages[0]) for text in texts)

        def send(service: str, **fields: object) -> None:
            assert post_report(watched.http, collector, report(service, **fields)) == 200

        send("greedy", samples=[{"time_ms": now_ms(), "name": f"jvm.{n}"} for n in range(5_001)])
        wait_until(lambda: shows("Collectors are dropping"), lambda: pages[0], seconds=120)
        assert "All is well" not in pages[0]

        times_ms = range(now_ms() - 60_000, now_ms() + 180_000, 30_000)
        for caller in "abcd":
            send(
                caller,
                calls=[
                    calls(f"s{n}", [0.01] * 9, time_ms) for n in range(700) for time_ms in times_ms
                ],
            )
        send("a", calls=[calls("refunds", [0.01], time_ms, status_class=5) for time_ms in times_ms])
        wanted = "Failing: refunds", r"Calls to all services [\d,.]+"
        wait_until(lambda: shows(*wanted), lambda: pages[0], seconds=120)
