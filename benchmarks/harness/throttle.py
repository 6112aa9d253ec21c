"""Limits a process to a share of a core, as a container's CPU limit does. Linux only.

    python -m benchmarks.harness.throttle PID 0.1 PORT

Like the kernel, it lets the process use its quota at the start of every 100 ms, and then stops it.
It needs no privileges. It begins once PORT is open, and ends when its standard input is closed.
"""

import os
import select
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager

_PERIOD_S = 0.1
_STEP_S_MIN = 0.001


@contextmanager
def throttled(pid: int, share: float, port: int) -> Iterator[None]:
    """Limit a process to `share` of a core, from when it listens on a port until the block ends."""
    command = [sys.executable, "-I", __file__, str(pid), str(share), str(port)]
    with subprocess.Popen(command, stdin=subprocess.PIPE):
        yield


def _used_s(pid: int) -> float:
    # The process's CPU clock is exact, whereas /proc counts in ticks of several milliseconds.
    return time.clock_gettime(~pid << 3 | 2)


def _is_ended(within_s: float = 0.0) -> bool:
    return bool(select.select([sys.stdin], [], [], within_s)[0])


def _is_open(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


def _throttle(pid: int, share: float, port: int) -> None:
    while not (_is_open(port) or _is_ended(0.02)):
        pass
    quota_s = share * _PERIOD_S
    allowed_s = _used_s(pid)
    while not _is_ended():
        end_s = time.monotonic() + _PERIOD_S
        # An overrun is paid back, but unused time is not saved up.
        allowed_s = min(allowed_s, _used_s(pid)) + quota_s
        while (left_s := end_s - time.monotonic()) > 0:
            credit_s = allowed_s - _used_s(pid)
            os.kill(pid, signal.SIGCONT if credit_s > 0 else signal.SIGSTOP)
            time.sleep(min(left_s, max(credit_s, _STEP_S_MIN)) if credit_s > 0 else left_s)


if __name__ == "__main__":
    try:
        _throttle(int(sys.argv[1]), float(sys.argv[2]), int(sys.argv[3]))
    finally:
        os.kill(int(sys.argv[1]), signal.SIGCONT)
