"""`run --otel` is all that OpenTelemetry's agents need, also with TLS and least rights."""

from __future__ import annotations

import json
import os
import signal
import sys
from collections.abc import Iterator
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from harness.programs import START_S_MAX, Program, is_listening
from installers.telemetry import SENDERS, TOOLS, is_installed
from support.certificates import Papers
from support.forked import run_forked
from support.ports import free_port
from support.telemetry import Watched
from support.waiting import wait_until

pytestmark = pytest.mark.skipif(
    not all(map(is_installed, ("node", "java"))), reason="a sender is not installed"
)

_PROGRAMS = {
    "java": f"java -XX:TieredStopAtLevel=1 '-javaagent:{TOOLS}/java/opentelemetry-javaagent.jar'"
    " Orders $PORT",
    "node": f"node '{SENDERS}/unanswered/node.js' $PORT opentelemetry",
}


@pytest.fixture
def stack() -> Iterator[ExitStack]:
    with ExitStack() as stack:
        yield stack


@pytest.mark.parametrize("language", _PROGRAMS)
def test_a_program_reports_as_its_instance(language: str, stack: ExitStack, tmp_path: Path) -> None:
    """It is listed once, and a renewal of its token is announced."""
    papers, port, file = Papers(tmp_path / "tls"), free_port(), tmp_path / "orders.token"
    founded = run_forked("access", "init", "-d", str(tmp_path / "data"), "--json")
    admin = json.loads(founded.stdout)["token"]
    node = Watched(
        stack,
        tmp_path,
        *("--telemetry-start", "auto", "--telemetry-free-bytes", "0"),
        *("--telemetry-http-port", "0", "--telemetry-grpc-port", "0"),
        *papers.arguments("required"),
        verify=papers.dialler(shown=True).trust("127.0.0.1", 0).context,
    )
    node.headers = {"authorization": f"Bearer {admin}"}
    node.collectors(1)
    client = ["-s", node.node.address, "-n", "prod", f"--tls-ca={papers.ca}"]
    client += [f"--tls-cert={papers.client_cert}", f"--tls-key={papers.client_key}"]

    def grant() -> None:
        granted = run_forked("access", "grant", "orders", "--token", admin, *client)
        file.with_suffix(".new").write_text(granted.stdout)
        file.with_suffix(".new").rename(file)

    grant()
    env = {
        "PATH": os.environ["PATH"],
        "PORT": str(port),
        "NODE_PATH": str(TOOLS / "node/node_modules"),
        "CALLEE": f"http://127.0.0.1:{free_port()}",
        "OTEL_BSP_SCHEDULE_DELAY": "200",
        "OTEL_METRIC_EXPORT_INTERVAL": "1000",
        "OTEL_METRIC_EXPORT_TIMEOUT": "1000",
        "OTEL_RESOURCE_ATTRIBUTES": "service.version=stale,team=shop",
    }
    run = f"'{sys.executable}' -m ssgovern.cli.main run orders -p {port} --version 'v2, beta'"
    run += f" --otel --token-file '{file}' {' '.join(client)} -- {_PROGRAMS[language]}"
    command = f"javac -d . '{SENDERS}/Orders.java' && {run}" if language == "java" else run
    program = Program(command, tmp_path, env, tmp_path / "run.log")
    stack.callback(program.kill)
    # The program has a session of its own, so only `run` can end it.
    stack.callback(wait_until, lambda: not is_listening(port), program.log.read_text, START_S_MAX)
    stack.callback(program.send, signal.SIGTERM)
    said = program.log.read_text
    wait_until(partial(is_listening, port), said, START_S_MAX)
    node.http.get(f"http://127.0.0.1:{port}/orders/1")

    def served() -> Any:
        return node.get("breakdown?namespace=prod&service=orders&by=instance")["groups"]

    wait_until(served, said, START_S_MAX)
    assert [(row["name"], row["version"]) for row in served()] == [
        (f"127.0.0.1:{port}", "v2, beta")
    ]
    runtimes = partial(node.get, "runtimes?namespace=prod")
    names = "process.memory.usage", "jvm.memory.used" if language == "java" else ""
    wait_until(lambda: all(name in str(runtimes()) for name in names), runtimes, START_S_MAX)
    assert len(runtimes()["runtimes"]) == 1
    old = file.read_text().strip()
    grant()
    wait_until(lambda: "the token was renewed" in said(), said, START_S_MAX)
    assert old not in said()
