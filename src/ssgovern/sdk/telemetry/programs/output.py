"""Passes a program's standard output and error on unchanged, and keeps a copy.

Invariants: the program waits only for the real stream, as it would without us, never for the copy.
It sees a terminal where there is one, so its colours and its buffering stay the same.
"""

from __future__ import annotations

import errno
import os
import select
import termios
import threading
import time
import tty
from collections import deque
from contextlib import suppress

from ssgovern.sdk.telemetry.programs import limits

_CHUNK_BYTES = 64 << 10
_CHUNK_COST_BYTES = 100
_POLL_MS = 100
_LAST_BYTES = 1 << 20
"""The most that a pipe holds. Later bytes come from a process that has outlived the program."""


class OutputTap:
    """One stream of the program. `inlet` is the descriptor that the program writes to."""

    def __init__(self, name: str, target: int) -> None:
        self.name = name
        self._target = target
        self._is_terminal = os.isatty(target)
        self._outlet, self.inlet = os.openpty() if self._is_terminal else os.pipe()
        if self._is_terminal:
            # The real terminal translates line ends; doing it here too would double them.
            tty.setraw(self.inlet)
            self._copy_size()
        else:
            # Let a program open /dev/stdout after it has changed its user, where the system allows.
            with suppress(OSError):
                os.fchmod(self.inlet, 0o622)
        self._lock = threading.Lock()
        self._chunks: deque[tuple[bytes, float]] = deque()
        self._held_bytes = self._dropped = 0
        self._is_ending = False
        self._thread = threading.Thread(target=self._run, name=name, daemon=True)
        self._thread.start()

    def take(self) -> tuple[bytes, float] | None:
        """Return the oldest chunk and its time of arrival, if there is one."""
        with self._lock:
            if not self._chunks:
                return None
            self._held_bytes -= len(self._chunks[0][0]) + _CHUNK_COST_BYTES
            return self._chunks.popleft()

    def take_dropped(self) -> int:
        """Return how many lines did not fit into the copy since the last call."""
        with self._lock:
            dropped, self._dropped = self._dropped, 0
        return dropped

    def close(self) -> None:
        """Wait until everything that the program wrote has been passed on."""
        self._is_ending = True
        os.close(self.inlet)
        self._thread.join()

    def _run(self) -> None:
        readable, late_bytes = select.poll(), 0
        readable.register(self._outlet, select.POLLIN)
        try:
            while late_bytes < _LAST_BYTES:
                is_last = self._is_ending
                if self._is_terminal:
                    self._copy_size()
                if not readable.poll(0 if is_last else _POLL_MS):
                    if is_last:
                        return
                    continue
                if not (chunk := os.read(self._outlet, _CHUNK_BYTES)):
                    return
                late_bytes += len(chunk) * is_last
                self._keep(chunk)
                self._pass_on(chunk)
        except OSError as error:
            # A terminal reports its end as EIO. Closing our end passes a broken pipe on to the
            # program.
            if error.errno not in (errno.EIO, errno.EPIPE):
                raise
        finally:
            os.close(self._outlet)

    def _keep(self, chunk: bytes) -> None:
        with self._lock:
            self._chunks.append((chunk, time.time()))
            self._held_bytes += len(chunk) + _CHUNK_COST_BYTES
            while self._held_bytes > limits.RUN_OUTPUT_BYTES_MAX:
                oldest, _ = self._chunks.popleft()
                self._held_bytes -= len(oldest) + _CHUNK_COST_BYTES
                self._dropped += oldest.count(b"\n")

    def _pass_on(self, chunk: bytes) -> None:
        while chunk:
            try:
                chunk = chunk[os.write(self._target, chunk) :]
            except BlockingIOError:
                select.select([], [self._target], [])
            except BrokenPipeError:
                raise
            except OSError:
                # The program's own write would have failed too, as on a full disk. It keeps
                # running, and the copy still has the chunk.
                return

    def _copy_size(self) -> None:
        # A terminal that has hung up has no size.
        with suppress(termios.error):
            termios.tcsetwinsize(self._outlet, termios.tcgetwinsize(self._target))


def tap_output() -> dict[int, OutputTap]:
    """Return the tap of each standard stream that is open, by descriptor. Raises OSError.

    Streams with the same destination share a tap, because two taps would change their order.
    """
    found = {}
    for target in (1, 2):
        with suppress(OSError):
            found[target] = os.fstat(target)
    if len(found) == 2 and os.path.samestat(found[1], found[2]):
        return dict.fromkeys(found, OutputTap("output", 1))
    return {
        descriptor: OutputTap("stdout" if descriptor == 1 else "stderr", descriptor)
        for descriptor in found
    }
