"""The thread that reports for all governors of this process.

It starts when a governor opens its client, and ends after the last such client is closed.
Invariants: the application's threads wait for this thread only in `flush_reports`. A call takes no
extra lock for reporting, only the governor's own. A forked child does not report the telemetry that
its parent collected.
"""

from __future__ import annotations

import asyncio
import atexit
import logging
import os
import sys
import threading
import time
from random import Random

from ssgovern.runtime.threads import NativeThread, wait_for
from ssgovern.sdk.calls.subscriptions.link import RegistryLink
from ssgovern.sdk.client import arguments
from ssgovern.sdk.client.registry import Registry
from ssgovern.sdk.hooks.databases import hook_imported_libraries
from ssgovern.sdk.telemetry.logs import LogFilter, LogTap
from ssgovern.sdk.telemetry.process import ProcessSampler
from ssgovern.sdk.telemetry.settings import (
    LOGS_OFF,
    ReportSettings,
    read_environment,
    read_settings,
)
from ssgovern.sdk.telemetry.source import ReportedGovernor, ReportSource
from ssgovern.sdk.telemetry.statements import STATEMENTS

_logger = logging.getLogger("ssgovern.reporter")

FLUSH_S = 2.0
_TICK_S = 0.2
_FIRST_S = 1.0
"""The delay before the first report. The process's first call is also reported this soon."""
_SPREAD = 0.1
"""Each process delays its report by up to this fraction of an interval.

Otherwise all processes would send at once, because their intervals end at the same time.
"""
_EARLY_S = 1.0
"""The shortest time between two early reports. A report is sent early when an outbox fills up."""


class ProcessReporter:
    """The reporter of one process; a forked child gets a new one."""

    def __init__(self, tap: LogTap, chosen: dict[str, object]) -> None:
        """`chosen` holds the settings that the program gave in code."""
        self.tap, self.chosen = tap, chosen
        self.sampler = ProcessSampler()
        self.sources: list[ReportSource] = []
        """One source for each reporting governor. The list is replaced, never mutated."""
        self._settings: ReportSettings | None = None
        self._lock = threading.RLock()
        self._thread: NativeThread | None = None
        self._woken = threading.Event()
        self._flushes: list[threading.Event] = []
        self._rng = Random()
        self._collect_at_s = self._deliver_at_s = self._early_at_s = 0.0

    # --- in the application's threads ------------------------------------------------------

    def settings(self) -> ReportSettings:
        """Return the settings from the environment and the code."""
        settings = self._settings
        if settings is None:
            given, faults = read_environment(dict(os.environ))
            settings = self._settings = ReportSettings().changed({**given, **self.chosen})
            for fault in faults:
                _logger.warning("%s", fault)
        return settings

    def choose(self, changes: dict[str, object]) -> None:
        """Change settings from the next tick on."""
        self.chosen |= changes
        self._settings = None
        self._woken.set()

    def attach(self, governor: ReportedGovernor, link: RegistryLink, registry: Registry) -> None:
        """Start reporting a governor's telemetry, until its client is closed.

        A second call for the same governor does nothing.
        """
        settings = self.settings()
        if not settings.enabled:
            return
        if (loop := asyncio._get_running_loop()) is not None:
            self.sampler.watch(loop)
        with self._lock:
            if any(report_source.link is link for report_source in self.sources):
                return
            # The governor may still have a source for an earlier client. That source needs no
            # cleanup here, because the next tick removes it.
            source = ReportSource(governor, link, registry, time.monotonic())
            source.start(settings)
            self.sources = [*self.sources, source]
            if self._thread is None:
                self._configure_process(self.sources)
                self._start()

    def flush(self, timeout_s: float) -> bool:
        """Report now; return whether the attempt to send finished within `timeout_s`."""
        done = threading.Event()
        with self._lock:
            if self._thread is None:
                return True
            self._flushes.append(done)
        self._woken.set()
        return wait_for(done, timeout_s)

    def _start(self) -> None:
        try:
            self._thread = NativeThread(self._run, "ssgovern reporter")
        except RuntimeError as error:
            _logger.warning("this process does not report: %s", error)
            return
        # Register the handler again, so that the flush runs before the client is closed. `atexit`
        # runs its handlers in reverse order of registration.
        atexit.unregister(flush_reports)
        atexit.register(flush_reports)
        children = sys.modules.get("multiprocessing.util")
        if children is not None and sys.modules["multiprocessing"].parent_process() is not None:
            # Children of `multiprocessing` end without `atexit`.
            children.Finalize(None, flush_reports, exitpriority=0)

    # --- in its own thread -----------------------------------------------------------------

    def _run(self) -> None:
        self._collect_at_s = self._deliver_at_s = time.monotonic() + _FIRST_S
        has_failed = False
        while True:
            wait_for(self._woken, max(0.0, min(_TICK_S, self._collect_at_s - time.monotonic())))
            self._woken.clear()
            with self._lock:
                flushes, self._flushes = self._flushes, []
            try:
                self._tick(is_flush=bool(flushes))
            except Exception:
                # A bug in the SDK must not end the reports, nor flood the application's log.
                _logger.log(
                    logging.DEBUG if has_failed else logging.ERROR, "a report failed", exc_info=True
                )
                has_failed = True
                self._collect_at_s = time.monotonic() + _FIRST_S
            with self._lock:
                if is_idle := not self.sources:
                    self._configure_process([])
                    self._thread = None
                    flushes, self._flushes = flushes + self._flushes, []
            for done in flushes:
                done.set()
            if is_idle:
                return

    def _tick(self, *, is_flush: bool) -> None:
        now_s, sources = time.monotonic(), self.sources
        closed = [report_source for report_source in sources if report_source.link.is_closed]
        for source in sources:
            source.configure(self.settings())
            source.gather(now_s)
            if not source.has_had_calls and not source.governor.counts.is_empty:
                self._collect_at_s = min(self._collect_at_s, now_s + _FIRST_S)
        self._configure_process(sources)
        self._gather_lines(sources)
        self.sampler.probe()

        if now_s >= self._collect_at_s:
            self._collect(sources, now_s)
        for source in sources if is_flush else closed:
            self._report_now(source, is_closed=source in closed)
        if now_s >= self._early_at_s and any(report_source.is_filling for report_source in sources):
            self._deliver_at_s, self._early_at_s = now_s, now_s + _EARLY_S
        # After a failure, retry at every tick. `ReportSender` skips the collectors that are in
        # back-off.
        if now_s >= self._deliver_at_s:
            outcomes = [report_source.deliver() for report_source in self.sources]
            if all(outcomes):
                self._deliver_at_s = float("inf")

    def _configure_process(self, sources: list[ReportSource]) -> None:
        named = [
            source.settings for source in sources if source.service and source.settings.enabled
        ]
        self.sampler.switch(on=any(settings.samples for settings in named))
        self.tap.configure(*((named[0].log_level, named[0].log_share) if named else (LOGS_OFF, 1)))
        recorders = {
            source.service: source.statements
            for source in sources
            if source.service and source.settings.enabled and source.settings.statements
        }
        if recorders:
            hook_imported_libraries()
            recorders[""] = next(iter(recorders.values()))
        STATEMENTS.recorders = recorders

    def _gather_lines(self, sources: list[ReportSource]) -> None:
        lines, dropped = self.tap.inbox.take()
        named = [source for source in sources if source.service and source.settings.enabled]
        if named:
            owners = {source.service: source for source in reversed(named)}
            named[0].lose("logs", dropped)
            for line in lines:
                owners.get(line.service, named[0]).add_line(line)

    def _collect(self, sources: list[ReportSource], now_s: float) -> None:
        wall_s, readings = time.time(), self.sampler.read()
        for source in sources:
            source.collect(now_s, wall_s, readings)
        interval_s = min(
            (report_source.settings.interval for report_source in sources), default=_FIRST_S
        )
        # Align intervals to the wall clock, like the collector's steps. If very little of this
        # interval is left, merge it into the next, because a rate over so short a time is noise.
        left_s = interval_s - wall_s % interval_s
        self._collect_at_s = now_s + left_s + (interval_s if left_s < interval_s / 100.0 else 0.0)
        spread_s = self._rng.random() * _SPREAD * interval_s
        self._deliver_at_s = min(self._deliver_at_s, now_s + spread_s)

    def _report_now(self, source: ReportSource, *, is_closed: bool) -> None:
        if is_closed:
            with self._lock:
                self.sources = [other for other in self.sources if other is not source]
                source.stop_following()
                source.detach()
                for successor in self.sources:
                    successor.configure(self.settings())
        source.collect(time.monotonic(), time.time(), None)
        if not is_closed and (source.has_had_calls or source.has_had_lines):
            # A short-lived program may exit before it has received the list of collectors, so wait
            # briefly for that list.
            wait_for(source.finder.has_asked, _FIRST_S / 2.0)
        if not source.deliver(is_last=True):
            self._deliver_at_s = 0.0


_reporter = ProcessReporter(LogTap(), {})


def report_for(governor: ReportedGovernor, link: RegistryLink, registry: Registry) -> None:
    """Start reporting a governor's telemetry, unless reporting is off.

    The governor's client must be open already.
    """
    _reporter.attach(governor, link, registry)


def configure_reporting(
    *,
    enabled: bool | None = None,
    interval: float | None = None,
    trace_share: float | None = None,
    log_level: int | str | None = None,
    log_share: float | None = None,
    samples: bool | None = None,
    statements: bool | None = None,
    log_filter: LogFilter | None = None,
) -> None:
    """Change this process's report settings. Arguments that are left out stay as they are.

    These settings override the variables `SS_GOVERN_REPORT_*`. Settings in the configuration centre
    override both, but cannot enable reporting. Enable reporting before the first governed call.
    `log_filter` receives each log record and returns whether to send it. Raises
    InvalidArgumentError.
    """
    given = {
        "enabled": enabled,
        "interval": interval,
        "trace_share": trace_share,
        "log_level": log_level,
        "log_share": log_share,
        "samples": samples,
        "statements": statements,
    }
    arguments.function("log_filter", log_filter)
    _reporter.choose(dict(read_settings({k: v for k, v in given.items() if v is not None})))
    if log_filter is not None:
        _reporter.tap.accepts = log_filter


def flush_reports(timeout: float = FLUSH_S) -> None:
    """Report now, and wait at most `timeout` seconds.

    This function is also called automatically when the program exits.
    """
    _reporter.flush(arguments.seconds("timeout", timeout))


async def flush_reports_soon() -> None:
    """The version of `flush_reports` to use in an event loop."""
    if _reporter.sources:
        await asyncio.to_thread(flush_reports)


def _restart_in_child() -> None:
    global _reporter  # The parent's locks may be held, and its thread is gone
    for source in _reporter.sources:
        source.detach()
    _reporter.sampler.switch(on=False)
    STATEMENTS.recorders = {}
    _reporter.tap.restart_in_child()
    _reporter = ProcessReporter(_reporter.tap, _reporter.chosen)


os.register_at_fork(after_in_child=_restart_in_child)
