"""Shared by the tests with real clients: the report of measured times, and a web service."""

from __future__ import annotations

import sys
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest
from pages import ROOT, stamp_of

# Some tests play many clients with the benchmark's code, which is not installed.
sys.path.append(str(ROOT))

_MEASURED = pytest.StashKey[list[str]]()


@pytest.fixture(scope="session", autouse=True)
def _installed() -> None:
    if not (stamp_of("python").exists() and stamp_of("node").exists()):
        pytest.exit("the clients are not installed: run `make compat`", returncode=2)


@pytest.fixture
def measured(request: pytest.FixtureRequest) -> list[str]:
    """Return the texts that are printed after the run."""
    return request.config.stash.setdefault(_MEASURED, [])


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    for text in terminalreporter.config.stash.get(_MEASURED, []):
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
