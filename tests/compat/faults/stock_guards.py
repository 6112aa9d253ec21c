"""The limit and the breaker of the applications that have only the starter, and their proof."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from support.waiting import wait_until

LEDGER_PORT = 9003
_FAILED, _REFUSED = 500, 423
"""Only the breaker answers with the second status, whereas 503 could mean an empty list."""
BREAKER = (
    "{kind: breaker, service: ledger, rules: [{level: service, open-when: {in-a-row: 3},"
    f" open-for: 2s, longest: 2s, answer: {{status: {_REFUSED}}}}}]}}"
)
_CALLS = 10


class Ledger(ThreadingHTTPServer):
    """The service `ledger`, which counts the requests of each host, and fails on demand."""

    def __init__(self, host: str) -> None:
        super().__init__((host, LEDGER_PORT), _Booking)
        self.is_failing = False
        self.requests: Counter[str] = Counter()


class _Booking(BaseHTTPRequestHandler):
    server: Ledger

    def do_GET(self) -> None:
        self.server.requests[self.client_address[0]] += 1
        self.send_response(_FAILED if self.server.is_failing else 200)
        self.send_header("Content-Length", "0")
        self.end_headers()

    def log_message(self, *_: object) -> None:
        """Keep the test's output clean."""


def assert_limit_acts(name: str, status_of: Callable[[str], int]) -> None:
    """The limited route admits a request, and refuses those beyond its rate."""
    wait_until(lambda: status_of("search") == 200, lambda: f"{name} refuses every search")
    statuses = [status_of("search") for _ in range(_CALLS)]
    assert set(statuses) - {200} == {429}, f"{name} has lost its limit: {statuses}"


def assert_breaker_acts(
    name: str, status_of: Callable[[str], int], ledger: Ledger, host: str
) -> None:
    """The breaker closes while `ledger` works, opens when it fails, and then sends it nothing."""

    def pay() -> tuple[int, bool]:
        before = ledger.requests[host]
        return status_of("pay"), ledger.requests[host] > before

    wait_until(
        lambda: all(pay() == (200, True) for _ in range(_CALLS)),
        lambda: f"{name} does not reach a working ledger: {pay()}",
    )
    ledger.is_failing = True
    try:
        outcomes = [pay() for _ in range(_CALLS)]
    finally:
        ledger.is_failing = False
    expected = {(_FAILED, True), (_REFUSED, False)}
    assert set(outcomes) == expected, f"{name} has lost its breaker: {outcomes}"
