"""Shared by the tests with real clients: their groups, the report of times, and a web service."""

from __future__ import annotations

import sys
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, HTTPServer
from itertools import chain

import pytest
from harness.pages import ROOT, stamp_of

# Some tests play many clients with the benchmark's code, which is not installed.
sys.path.append(str(ROOT))

_LARGEST_SITES = {
    "test_company_faults",
    "test_leaving_nacos",
    "test_migrate_nacos_cluster",
    "test_stock_applications",
}
"""Two cores carry only one of these at a time."""


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(items: list[pytest.Function]) -> None:
    """Give each file to one worker, and all files that must not overlap to the same one."""
    for item in items:
        # `Terminals` run the examples in their installed folders, and empty the caches there.
        takes_turns = item.path.stem in _LARGEST_SITES or hasattr(item.module, "Terminals")
        item.add_marker(pytest.mark.xdist_group("in-turn" if takes_turns else item.path.stem))


@pytest.fixture(scope="session", autouse=True)
def _installed() -> None:
    if not (stamp_of("python").exists() and stamp_of("node").exists()):
        pytest.exit("the clients are not installed: run `make compat`", returncode=2)


@pytest.fixture
def measured(request: pytest.FixtureRequest) -> Iterator[list[str]]:
    """Return a list for texts that are printed after the run."""
    texts: list[str] = []
    yield texts
    # The report of the teardown carries them from a worker to the main process.
    request.node.user_properties += [("measured", text) for text in texts]


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    for report in chain.from_iterable(terminalreporter.stats.values()):
        for name, text in getattr(report, "user_properties", ()):
            if name == "measured":
                terminalreporter.write_line(f"\n{text}")


class _EchoPath(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        self.send_response(200)
        self.end_headers()
        self.wfile.write(f"reached {self.path}".encode())

    def log_message(self, *_: object) -> None:
        """Keep the test's output clean."""


@pytest.fixture(scope="session")
def web_port() -> Iterator[int]:
    """Return the port of a service that answers `reached PATH`."""
    with HTTPServer(("127.0.0.1", 0), _EchoPath) as server:
        thread = threading.Thread(target=server.serve_forever)
        thread.start()
        yield server.server_port
        server.shutdown()
        thread.join()
