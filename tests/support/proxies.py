"""The commands that run Envoy, as processes, and steady traffic through them."""

from __future__ import annotations

import os
import re
import signal
import tempfile
import threading
from collections import Counter
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path

import httpx

from ssgovern.gateway.envoy.directory import try_lock
from support.forked import ForkedCommand, run_forked
from support.processes import NodeProcess
from support.waiting import wait_until


class Site:
    """One node, and the commands that a test starts against it."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self.node = NodeProcess(path / "node")
        self.env = {**os.environ, "SS_GOVERN_SERVER": self.node.address}
        self.env["SS_GOVERN_STATE_DIR"] = str(path)
        self._commands: list[Command] = []

    def start(self, *arguments: object) -> Command:
        """Start a command that runs until it is ended."""
        log = self.path / f"{len(self._commands)}.log"
        self._commands.append(Command([*map(str, arguments)], log, self.env))
        return self._commands[-1]

    def run(self, words: str, typed: str = "", code: int = 0) -> str:
        """Run a command to its end, and return what it printed."""
        done = run_forked(*words.split(), typed=typed, env=self.env)
        assert done.returncode == code, done.stdout + done.stderr
        return done.stdout + done.stderr

    def apply(self, *documents: str, options: str = "--wait", code: int = 0) -> str:
        """Publish rules, by default until every follower has them.

        They may turn a switch off, and may precede the programs that enforce them.
        """
        (file := self.path / "rules.yaml").write_text("\n---\n".join(documents))
        return self.run(f"rules apply {file} --accept switch-off,not-enforced {options}", code=code)

    def close(self) -> None:
        for command in self._commands:
            command.process.send_signal(signal.SIGTERM)
        for command in self._commands:
            command.process.wait()
        self.node.kill()
        for path in self.path.rglob("envoy.pid"):
            with path.open() as lock:
                if not try_lock(lock.fileno()):
                    os.kill(int(lock.read()), signal.SIGKILL)


@contextmanager
def running_site() -> Iterator[Site]:
    # pytest's directories are too long for sockets.
    with tempfile.TemporaryDirectory(prefix="site") as path:
        site = Site(Path(path))
        site.node.start()
        try:
            wait_until(lambda: run_forked("status", env=site.env).returncode == 0, site.node.said)
            yield site
        finally:
            site.close()


class Command:
    """A running command."""

    def __init__(self, arguments: list[str], log: Path, env: Mapping[str, str]) -> None:
        self._log = log
        with log.open("ab") as file:
            self.process = ForkedCommand(arguments, stdout=file, stderr=file, env=env)

    def said(self) -> str:
        return self._log.read_text()

    def says(self, text: str) -> Command:
        """Wait until the command has printed a text."""
        wait_until(lambda: text in self.said() or self.process.poll() is not None, self.said)
        assert text in self.said(), self.said()
        return self

    @property
    def envoy_pid(self) -> int:
        """The Envoy that the command last started or took over."""
        return int(re.findall(r"Envoy.*, process (\d+)", self.said())[-1])

    def end(self, number: signal.Signals = signal.SIGTERM) -> int:
        self.process.send_signal(number)
        return self.process.wait()


def get(port: int, path: str = "/", **headers: str) -> tuple[int, str]:
    """Return the status and text of one request; 0 if there is no answer."""
    with suppress(httpx.TransportError), _client() as client:
        answer = client.get(f"http://127.0.0.1:{port}{path}", headers=headers)
        return answer.status_code, answer.text
    return 0, ""


def _client() -> httpx.Client:
    return httpx.Client(trust_env=False, verify=False, timeout=60)


class Traffic:
    """Sends one request after the other during a `with` block, in which none may fail."""

    def __init__(self, port: int, path: str = "/") -> None:
        self.answers: Counter[tuple[int, str]] = Counter()
        self._url = f"http://127.0.0.1:{port}{path}"
        self._done = threading.Event()
        self._thread = threading.Thread(target=self._send)

    def __enter__(self) -> Traffic:
        self._thread.start()
        self.goes_on()
        return self

    def __exit__(self, *_: object) -> None:
        self._done.set()
        self._thread.join()
        assert {status for status, _ in self.answers} == {200}, self.answers

    def goes_on(self) -> None:
        """Wait for some more answers."""
        before = self.answers.copy().total()
        wait_until(lambda: self.answers.copy().total() >= before + 10)

    def _send(self) -> None:
        with _client() as client:
            while not self._done.wait(0.002):
                try:
                    answer = client.get(self._url)
                    self.answers[answer.status_code, answer.text[:80]] += 1
                except httpx.TransportError as error:
                    self.answers[0, repr(error)] += 1
