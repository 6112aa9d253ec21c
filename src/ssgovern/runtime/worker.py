"""A worker process for a node's CPU-heavy calls.

A thread is not enough, because calls such as regular expression searches hold the GIL. The OS kills
the worker if a call exceeds its CPU limit. The worker exits when idle and when its parent exits.
"""

from __future__ import annotations

import contextlib
import os
import pickle
import resource
import signal
import subprocess
import sys
import threading
import weakref
from collections.abc import Callable
from typing import Any

from ssgovern import limits
from ssgovern.errors import LimitExceededError, OverloadedError

_PROGRAM = (
    "import sys; sys.path[:] = sys.argv[1:]; from ssgovern.runtime.worker import work; work()"
)


class WorkerProcess:
    """Starts the worker process on demand and runs one call at a time."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._process: subprocess.Popen[bytes] | None = None
        self._end = _nothing

    def call(self, function: Callable[..., Any], args: tuple[Any, ...]) -> Any:
        """Run a function in the worker and return its result or raise its exception. Blocking.

        Raises LimitExceededError if it exceeds the CPU limit.
        """
        request = pickle.dumps((function, args, limits.WORKER_CPU_S))
        with self._lock:
            while True:
                process = self._process or self._start()
                try:
                    assert process.stdin is not None, "it was started with pipes"
                    assert process.stdout is not None, "it was started with pipes"
                    process.stdin.write(request)
                    process.stdin.flush()
                    value, error = pickle.load(process.stdout)
                except (OSError, EOFError, pickle.UnpicklingError) as lost:
                    self._process = None
                    self._check_end(process.wait(), lost)
                    continue
                if error is not None:
                    raise error
                return value

    def _start(self) -> subprocess.Popen[bytes]:
        self._end()
        # Start the worker in its own session so that Ctrl-C does not kill it. The node may still
        # need a result while it shuts down.
        process = self._process = subprocess.Popen(
            [sys.executable, "-P", "-c", _PROGRAM, *sys.path],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            start_new_session=True,
        )
        self._end = weakref.finalize(self, _end, process)
        return process

    def _check_end(self, ended: int, lost: Exception) -> None:
        """Raise the error that explains the worker's exit status `ended`.

        Return normally if the worker exited because it was idle, so that the call can be retried.
        """
        if ended == -signal.SIGXCPU:
            seconds = limits.WORKER_CPU_S
            raise LimitExceededError(
                f"checking this text takes more than {seconds} s of computing: make it simpler, or "
                "the schema or text it is compared with",
                limit=seconds,
            ) from None
        if ended != -signal.SIGALRM:
            raise OverloadedError(f"the text-checking worker process ended ({ended})") from lost


def _nothing() -> None:
    """Do nothing. This is the function that stops the worker while no worker has been started."""


def _end(process: subprocess.Popen[bytes]) -> None:
    process.kill()
    # Flushing unread input to the dead process may fail.
    with contextlib.suppress(OSError):
        process.communicate()


def work() -> None:
    """Serve calls from standard input until EOF."""
    requests = sys.stdin.buffer
    answers = os.fdopen(os.dup(1), "wb")
    # Redirect stdout to stderr, so that library output cannot corrupt the responses.
    os.dup2(2, 1)
    while True:
        signal.alarm(limits.WORKER_IDLE_S)
        try:
            function, args, seconds = pickle.load(requests)
        except EOFError:
            return
        signal.alarm(0)
        used = resource.getrusage(resource.RUSAGE_SELF)
        seconds += int(used.ru_utime + used.ru_stime) + 1
        _, most = resource.getrlimit(resource.RLIMIT_CPU)
        if most != resource.RLIM_INFINITY:
            seconds = min(seconds, most)
        resource.setrlimit(resource.RLIMIT_CPU, (seconds, most))
        answer: tuple[object, Exception | None]
        try:
            answer = function(*args), None
        except Exception as error:  # noqa: BLE001 (it is raised where the answer is awaited)
            answer = None, error
        answers.write(pickle.dumps(answer))
        answers.flush()
