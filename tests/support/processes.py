"""A node in its own process, on a port that is stable across restarts."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from pathlib import Path

import psutil

from support.forked import ForkedCommand
from support.ports import free_port
from support.waiting import wait_until

EXIT_S_MAX = 60.0


def pause(pid: int) -> None:
    """Stop a process, and return once all its threads stand still.

    SIGSTOP goes to one thread, and the others run on until that one gets a core.
    """
    os.kill(pid, signal.SIGSTOP)
    threads = psutil.Process(pid).threads if sys.platform == "linux" else list
    wait_until(lambda: not any(_runs(thread.id) for thread in threads()))


def _runs(thread_id: int) -> bool:
    try:
        return psutil.Process(thread_id).status() != psutil.STATUS_STOPPED
    except psutil.NoSuchProcess:
        return False


class NodeProcess:
    """`ss-govern server` as anyone would start it; may be killed and started again."""

    def __init__(
        self,
        data_dir: Path,
        *arguments: str,
        host: str = "127.0.0.1",
        port: int = 0,
        launcher: tuple[str, ...] = (),
        log: Path | None = None,
    ) -> None:
        self.data_dir = data_dir
        self.arguments = arguments
        self.host = host
        self.port = port or free_port()
        self.address = f"{host}:{self.port}"
        self.log = log or data_dir.with_suffix(".log")
        """The node's output, across restarts."""
        self.launcher = launcher
        """A command prefix that execs its arguments. Any, even `env`, gives a fresh interpreter."""
        self._process: subprocess.Popen[bytes] | ForkedCommand | None = None

    def start(self) -> None:
        """Start the node without waiting until it serves."""
        arguments = (
            *("server", "--data-dir", str(self.data_dir)),
            *("--listen-host", self.host, "--listen-port", str(self.port)),
            *self.arguments,
        )
        with self.log.open("ab") as log:
            if not self.launcher:
                self._process = ForkedCommand(arguments, stderr=log)
                return
            self._process = subprocess.Popen(
                [*self.launcher, sys.executable, "-m", "ssgovern.cli.main", *arguments],
                stdout=subprocess.DEVNULL,
                stderr=log,
            )

    @property
    def pid(self) -> int:
        assert self._process is not None, "it does not run"
        return self._process.pid

    def send(self, number: signal.Signals) -> None:
        """Send a signal, if it runs."""
        if self._process is not None:
            self._process.send_signal(number)

    def kill(self, number: signal.Signals = signal.SIGKILL) -> int | None:
        """Send a signal and wait for its end; return its exit code."""
        process, self._process = self._process, None
        if process is None:
            return None
        process.send_signal(number)
        return process.wait(EXIT_S_MAX)

    def ended(self) -> int:
        """Wait until it ends by itself; return its exit code."""
        process, self._process = self._process, None
        assert process is not None, "it was not started"
        return process.wait(EXIT_S_MAX)

    def said(self) -> str:
        """Return the node's output so far, across restarts."""
        return self.log.read_text() if self.log.exists() else ""
