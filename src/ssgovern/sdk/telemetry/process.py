"""Samples of this process: processor, memory, descriptors, garbage collection and loop lag."""

from __future__ import annotations

import asyncio
import contextlib
import gc
import os
import sys
import threading
import time
from collections.abc import Iterator, Mapping
from contextvars import Context
from pathlib import Path

from ssgovern.sdk.telemetry.machine import UNREADABLE, psutil_or_none
from ssgovern.sdk.telemetry.messages import Measurement

_LOOPS_MAX = 16


class ProcessSampler:
    """Samples this process. Each `read` covers the time since the previous one.

    All methods except `watch` are called from the reporter's thread.
    """

    def __init__(self) -> None:
        self._loops: dict[asyncio.AbstractEventLoop, float | None] = {}
        """The application's event loops, whose lag is measured by scheduling a callback on each.

        A loop maps to the time at which its callback was scheduled, or to None if none is pending.
        """
        self._lag_s: float | None = None
        self._since_s = self._cpu_s = self._pause_began_s = 0.0
        self._pauses_s = self._pause_s_max = 0.0
        self._collections = 0
        self._is_on = False

    def switch(self, *, on: bool) -> None:
        """Start or stop measuring."""
        if on and not self._is_on:
            self._since_s, self._cpu_s = time.monotonic(), time.process_time()
            gc.callbacks.append(self._on_collection)
        elif self._is_on and not on:
            with contextlib.suppress(ValueError):
                gc.callbacks.remove(self._on_collection)
        self._is_on = on

    def watch(self, loop: asyncio.AbstractEventLoop) -> None:
        """Measure the lag of a loop of the application."""
        if len(self._loops) < _LOOPS_MAX:
            self._loops.setdefault(loop, None)

    def probe(self) -> None:
        """Measure each event loop's lag: the time that it takes to run a callback.

        The callback is sent from this thread, so no timer stays in the application's loop.
        """
        now_s = time.monotonic()
        for loop, sent_s in self._loops.copy().items():
            if loop.is_closed():
                del self._loops[loop]
            elif not loop.is_running():
                # The application has stopped this loop. The callback that was scheduled to measure
                # its lag cannot run, but that is not lag, so forget the measurement.
                self._loops[loop] = None
            elif sent_s is not None:
                self._note_lag(now_s - sent_s)
            elif self._is_on:
                self._loops[loop] = now_s
                with contextlib.suppress(RuntimeError):
                    loop.call_soon_threadsafe(self._on_probe, loop, now_s, context=Context())

    def read(self) -> list[Measurement]:
        """Return the samples, and start the next period."""
        now_s, cpu_s = time.monotonic(), time.process_time()
        period_s = max(now_s - self._since_s, 1e-3)
        readings = [
            Measurement("process.cpu.utilization", (cpu_s - self._cpu_s) / period_s),
            Measurement("cpython.gc.collections", self._collections / period_s),
            Measurement("cpython.gc.pause", self._pauses_s / period_s),
            Measurement("cpython.gc.pause.max", self._pause_s_max),
        ]
        if self._lag_s is not None:
            readings.append(Measurement("cpython.eventloop.lag", self._lag_s))
        self._since_s, self._cpu_s, self._lag_s = now_s, cpu_s, None
        self._pauses_s, self._pause_s_max, self._collections = 0.0, 0.0, 0
        with contextlib.suppress(*UNREADABLE):
            readings += _resources()
        return readings

    def _on_probe(self, loop: asyncio.AbstractEventLoop, sent_s: float) -> None:
        if self._loops.get(loop) == sent_s:
            self._loops[loop] = None
            self._note_lag(time.monotonic() - sent_s)

    def _note_lag(self, lag_s: float) -> None:
        self._lag_s = max(self._lag_s or 0.0, lag_s)

    def _on_collection(self, phase: str, _details: Mapping[str, int]) -> None:
        if phase == "start":
            self._pause_began_s = time.monotonic()
        elif self._pause_began_s:
            pause_s, self._pause_began_s = time.monotonic() - self._pause_began_s, 0.0
            self._collections += 1
            self._pauses_s += pause_s
            self._pause_s_max = max(self._pause_s_max, pause_s)


def _resources() -> Iterator[Measurement]:
    if sys.platform != "win32":
        import resource

        if (limit := resource.getrlimit(resource.RLIMIT_NOFILE)[0]) > 0:
            yield Measurement("process.open_file_descriptor.limit", limit)
    own = Path("/proc/self")
    if own.exists():
        # Split after the closing parenthesis: the second field is the program's name, which may
        # contain spaces.
        fields = (own / "stat").read_bytes().rpartition(b")")[2].split()
        yield Measurement("process.thread.count", int(fields[17]))
        yield Measurement("process.memory.usage", int(fields[21]) * os.sysconf("SC_PAGE_SIZE"))
        # Subtract the descriptor that `listdir` itself opens.
        descriptors = len(os.listdir(own / "fd")) - 1
        yield Measurement("process.open_file_descriptor.count", descriptors)
    elif (psutil := psutil_or_none()) is not None:
        process = psutil.Process()
        yield Measurement("process.thread.count", process.num_threads())
        yield Measurement("process.memory.usage", process.memory_info().rss)
        if hasattr(process, "num_fds"):
            yield Measurement("process.open_file_descriptor.count", process.num_fds())
    else:
        yield Measurement("process.thread.count", threading.active_count())
