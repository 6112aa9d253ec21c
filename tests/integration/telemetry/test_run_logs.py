"""`ss-govern run` reports its program's output, log files, process and machine."""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest
from support.forked import run_forked
from support.ports import free_port
from support.telemetry import CollectorProcess, Watched
from support.waiting import wait_until

PROGRAM = """
import logging, sys, ssgovern.wsgi
logging.basicConfig(level="INFO")
logging.getLogger("ssgovern").setLevel("ERROR")
for number in range(300):
    print("line", number)
sys.stdout.flush()
with open("app.log", "wb") as file:
    file.write('{"level":"warn","msg":"库存不足","order":7}\\n'.encode("gbk"))
app = ssgovern.wsgi.govern(lambda _, start: start("200 OK", []) and [], service="shop")
list(app({"REQUEST_METHOD": "GET", "PATH_INFO": "/"}, lambda *_: None))
input()
logging.info("only printed")
logging.error("sent by the SDK")
1 / 0
"""


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Watched]:
    place = tmp_path_factory.mktemp("node")
    with ExitStack() as stack:
        node = Watched(stack, place)
        collector = CollectorProcess(place / "telemetry", node.node.address, log=place / "c.log")
        collector.start()
        stack.callback(collector.kill)
        node.collectors(1)
        yield node


def run(server: str, program: str, *options: str, **streams: Any) -> subprocess.Popen[bytes]:
    command = [sys.executable, "-m", "ssgovern.cli.main", "run", "shop", "-p", str(free_port())]
    environ = {"SS_GOVERN_REPORT": "on", "SS_GOVERN_SERVER": server}
    return subprocess.Popen(
        [*command, *options, "--", sys.executable, "-c", program],
        env={**os.environ, **environ, "SS_GOVERN_REPORT_INTERVAL": "0.5"},
        **streams,
    )


def test_every_line_arrives_once_and_in_order(node: Watched, tmp_path: Path) -> None:
    """Output, a file, the last words of a crash and the SDK's own line each arrive once."""
    pipes = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
    with run(node.node.address, PROGRAM, "--log-file", "*.log", cwd=tmp_path, **pipes) as process:

        def has_figures() -> bool:
            samples = [
                s for runtime in node.get("runtimes")["runtimes"] for s in runtime["samples"]
            ]
            return bool(node.get("machines")["machines"]) and any(
                sample["name"].startswith("cpython.") for sample in samples
            )

        wait_until(has_figures, lambda: node.get("runtimes"))
        output, errors = process.communicate(b"\n", 60)
    printed = [f"line {number}" for number in range(300)]
    assert (process.returncode, output.decode().splitlines()) == (1, printed)
    assert b"INFO:root:only printed\nERROR:root:sent by the SDK\nTraceback" in errors
    lines = node.get("logs?limit=1000")["logs"][::-1]
    assert [line["body"] for line in lines if line["body"].startswith("line")] == printed
    others = {line["body"][:22]: line for line in lines if not line["body"].startswith("line")}
    assert len(lines) == 304, others
    assert {body: record["level"] for body, record in others.items()} == {
        "库存不足": "warning",
        "INFO:root:only printed": "info",
        "sent by the SDK": "error",
        "Traceback (most recent": "error",
    }
    assert others["库存不足"]["attributes"]["order"] == "7"

    def shown(*arguments: str) -> list[str]:
        done = run_forked("telemetry", *arguments, "-s", node.node.address)
        return [" ".join(line.split()) for line in done.stdout.splitlines()]

    assert shown("exceptions")[1].startswith("ZeroDivisionError 1 ")
    assert sum(int(line.split()[2]) for line in shown("logs", "--histogram")[1:]) == 304
    assert [line[-8:] for line in shown("logs", "LINE", "29", "--limit", "2")] == printed[-2:]
    before, hit, after, _ = shown("logs", '"line 100"', "--context", "1")
    assert (before[-2:], hit[0], after[-3:]) == ("99", ">", "101")


MASKING = """
import logging, sys, ssgovern.wsgi
class Masking(logging.Formatter):
    def format(self, record):
        return super().format(record).replace("4111" * 4, "****")
class Own(logging.Handler):
    def emit(self, record):
        print(self.format(record), flush=True)
for name, handler in (("stock", logging.StreamHandler()), ("own", Own())):
    handler.setFormatter(Masking("%(asctime)s %(levelname)s %(name)s %(message)s"))
    logging.getLogger(name).addHandler(handler)
app = ssgovern.wsgi.govern(lambda _, start: start("200 OK", []) and [], service="till")
list(app({"REQUEST_METHOD": "GET", "PATH_INFO": "/"}, lambda *_: None))
input()
for name in ("stock", "own"):
    logging.getLogger(name).error("card %s declined", "4111" * 4)
"""


def test_masked_lines_arrive_once_and_masked(node: Watched) -> None:
    """The SDK sends the line of a handler that it can read, and the output has the other."""
    with run(node.node.address, MASKING, stdin=subprocess.PIPE) as process:
        wait_until(lambda: "till" in str(node.get("services")), lambda: node.get("services"))
        process.communicate(b"\n", 60)
    lines = [line for line in node.get("logs?limit=1000")["logs"] if "declined" in line["body"]]
    assert sorted(line["body"].partition("ERROR ")[2] for line in lines) == [
        "own card **** declined",
        "stock card **** declined",
    ]
    assert "4111" * 4 not in str(lines)


def test_a_terminal_stays_one_and_nothing_waits_for_a_collector() -> None:
    """Without any server, more output than all buffers hold reaches the terminal unchanged."""
    program = (
        "import sys; print(sys.stdout.isatty()); sys.stdout.write(('x' * 99 + '\\n') * 200_000)"
    )
    screen, terminal = os.openpty()
    with run(f"127.0.0.1:{free_port()}", program, stdout=terminal) as process:
        os.close(terminal)
        wanted, shown = b"True\r\n" + (b"x" * 99 + b"\r\n") * 200_000, bytearray()
        while len(shown) < len(wanted):
            shown += os.read(screen, 1 << 16)
    os.close(screen)
    assert (process.returncode, shown == wanted) == (0, True)


@pytest.mark.parametrize(("own", "expected"), [("", b"always_on\n"), ("xray", b"xray\n")])
def test_otel_counts_every_call_unless_the_program_has_a_sampler(
    monkeypatch: pytest.MonkeyPatch, own: str, expected: bytes
) -> None:
    """Regression: behind a governed caller, it reported 1% of its queries and calls."""
    monkeypatch.setenv("OTEL_TRACES_SAMPLER", own)
    program = "import os; print(os.environ['OTEL_TRACES_SAMPLER'])"
    options = "--otel", "--timeout", "0.2"
    with run(f"127.0.0.1:{free_port()}", program, *options, stdout=subprocess.PIPE) as process:
        assert process.communicate(timeout=60)[0] == expected


def test_otel_starts_the_program_without_a_node_but_never_beside_another_endpoint(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The other endpoint would receive the token."""
    server, pipes = f"127.0.0.1:{free_port()}", dict.fromkeys(("stdout", "stderr"), subprocess.PIPE)
    program = "import os; print(os.environ['OTEL_EXPORTER_OTLP_ENDPOINT'])"
    with run(server, program, "--otel", "--timeout", "0.2", **pipes) as process:
        output, errors = process.communicate(timeout=60)
    assert output == b"http://127.0.0.1:4318\n"
    assert b"cannot look for a collector" in errors
    monkeypatch.setenv("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", "https://vendor.example")
    with run(server, program, "--otel", **pipes) as process:
        output, errors = process.communicate(timeout=60)
    assert not output
    assert b"unset OTEL_EXPORTER_OTLP_TRACES_ENDPOINT" in errors
