"""The Python programs of the guide to leader election, as real processes."""

from __future__ import annotations

import os
import re
import signal
import sqlite3
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path

import pytest
from support.ports import free_port
from support.processes import NodeProcess
from support.restores import RestoredNode
from support.tutorials import blocks
from support.waiting import wait_until

from ssgovern import blocking

_BLOCKS = blocks("en/guides/services/leader-election.md")
PLAIN, FENCED = (text for language, text in _BLOCKS if language == "python")
[TABLE] = (text for language, text in _BLOCKS if language == "sql")


class Program:
    """A program of the guide."""

    def __init__(self, command: list[str], log: Path, node: NodeProcess) -> None:
        self._log = log
        env = os.environ | {"SS_GOVERN_SERVER": node.address}
        with log.open("wb") as file:
            self.process = subprocess.Popen(
                command, stdout=file, stderr=file, env=env, cwd=log.parent
            )

    def said(self) -> str:
        return self._log.read_text()

    def tokens(self) -> list[int]:
        return list(map(int, re.findall(r"with the token (\d+)\n", self.said())))

    def seconds_until_it_leads(self) -> float:
        began_s = time.monotonic()
        wait_until(self.tokens, self.said, 120)
        return time.monotonic() - began_s


type Start = Callable[..., Program]


@pytest.fixture
def site(tmp_path: Path) -> Iterator[RestoredNode]:
    node = NodeProcess(tmp_path / "node")
    try:
        yield RestoredNode(node)
    finally:
        node.kill()


@pytest.fixture
def start(site: RestoredNode, tmp_path: Path) -> Iterator[Start]:
    programs: list[Program] = []

    def starting(text: str, *launcher: str) -> Program:
        log = tmp_path / f"{len(programs)}.log"
        programs.append(Program([*launcher, sys.executable, "-c", text], log, site.node))
        return programs[-1]

    yield starting
    for program in programs:
        program.process.kill()
        program.process.wait()


def with_short_lease(text: str) -> str:
    return text.replace('election("billing")', 'election("billing", lease=3)')


def follower(start: Start, text: str, *launcher: str) -> Program:
    """Start a program, and wait until it has opened its election."""
    announcing = re.sub("( *)while True:", r'\1print("opened", flush=True)\n\g<0>', text)
    program = start(announcing, *launcher)
    wait_until(lambda: "opened" in program.said(), program.said, 120)
    return program


@pytest.mark.long
def test_the_job_moves_after_a_stop_and_after_a_kill(start: Start) -> None:
    """The times are printed, not asserted."""
    first = start(PLAIN)
    first.seconds_until_it_leads()
    second = follower(start, PLAIN)
    runs = len(first.tokens())
    wait_until(lambda: len(first.tokens()) > runs + 1)
    assert not second.tokens()
    first.process.send_signal(signal.SIGINT)
    stop_s = second.seconds_until_it_leads()
    third = follower(start, PLAIN)
    second.process.kill()
    print(f"moved {stop_s:.2f} s after Ctrl+C, {third.seconds_until_it_leads():.2f} s after a kill")
    assert first.tokens()[-1] < second.tokens()[0] < third.tokens()[0]


def test_the_fence_stops_a_paused_leader(start: Start, tmp_path: Path) -> None:
    """The leader stops itself, so that the pause cannot miss its job."""
    with closing(sqlite3.connect(tmp_path / "billing.db")) as database:
        database.executescript(TABLE)
    text = with_short_lease(FENCED)
    pausing = 'print("in a job", flush=True); os.kill(os.getpid(), signal.SIGSTOP)'
    first = start("import os, signal\n" + text.replace("time.sleep(1)", pausing))
    wait_until(lambda: "in a job" in first.said(), first.said, 120)
    start(text).seconds_until_it_leads()
    first.process.send_signal(signal.SIGCONT)
    wait_until(lambda: "has lost the leadership" in first.said(), first.said)
    wait_until(lambda: "a later leader has written" in first.said(), first.said)
    assert not first.tokens()


def test_tokens_rise_across_a_restore(site: RestoredNode) -> None:
    """The backup lacks the later terms, and its own leader is waited out."""
    tokens = []
    with blocking.connect(site.node.address, timeout=60) as registry:
        for term in range(3):
            with registry.election("billing", lease=3) as election, election.lead() as token:
                tokens.append(token)
                if term == 0:
                    site.back_up()
        site.restore()
        path = "/api/v1/namespaces/default/services/default/billing/election"
        assert not site.request("POST", path, {"step": "acquire"}).json()["valid_ms"]
        with registry.election("billing") as election, election.lead(timeout=50) as token:
            tokens.append(token)
    assert tokens == sorted(set(tokens))


def test_a_program_under_run_hands_over_when_an_operator_drains_it(
    site: RestoredNode, start: Start
) -> None:
    """Its instance belongs to another process, and has an id that the program cannot guess."""
    listening = "import socket; port = socket.create_server(('127.0.0.1', PORT))\n"
    port = str(free_port())
    run = (
        sys.executable,
        "-m",
        "ssgovern.cli.main",
        "run",
        "billing",
        "--port",
        port,
        "--id",
        "one",
        "--",
    )
    first = start(listening.replace("PORT", port) + with_short_lease(PLAIN), *run)
    first.seconds_until_it_leads()
    second = follower(start, PLAIN)
    with blocking.connect(site.node.address, timeout=60) as registry:
        assert registry.drain("billing", "one", any_owner=True, deregister=False).complete
    second.seconds_until_it_leads()
    first.process.terminate()
    first.process.wait()
