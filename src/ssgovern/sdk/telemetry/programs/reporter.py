"""The thread of `ss-govern run` that reports its program's logs, process and machine.

Invariants: the program never waits for this thread. While no collector answers, log files are not
read further, and the oldest output is dropped and counted. Lines of one stream keep their order.
"""

from __future__ import annotations

import asyncio
import logging
import os
import socket
import threading
import time
import traceback
from collections import deque
from collections.abc import AsyncIterator, Callable, Iterable, Sequence
from contextlib import ExitStack, asynccontextmanager
from dataclasses import dataclass
from typing import NamedTuple, Self

from ssgovern.model import instance_id
from ssgovern.sdk.client.registrations.auto_registration import Place
from ssgovern.sdk.client.registry import Registry
from ssgovern.sdk.telemetry.collector_discovery import CollectorFinder, SettingsFeed
from ssgovern.sdk.telemetry.delivery import ReportSender
from ssgovern.sdk.telemetry.logs import SENT_PIPE
from ssgovern.sdk.telemetry.machine import MachineClaim, MachineSampler
from ssgovern.sdk.telemetry.messages import LoggedLine, encodable
from ssgovern.sdk.telemetry.outbox import ReportOutbox
from ssgovern.sdk.telemetry.programs.entries import QUIET_S, EntrySplitter, LogEntry
from ssgovern.sdk.telemetry.programs.fields import line_of
from ssgovern.sdk.telemetry.programs.files import FollowedFile, LogFiles
from ssgovern.sdk.telemetry.programs.output import OutputTap, tap_output
from ssgovern.sdk.telemetry.programs.processes import ProgramSampler
from ssgovern.sdk.telemetry.programs.repeats import SentMessages, exports_logs
from ssgovern.sdk.telemetry.reporter import FLUSH_S
from ssgovern.sdk.telemetry.settings import ReportSettings, read_environment

_TICK_S, _SEND_S = 0.2, 1.0
_HELD_MAX = 20_000
"""The most lines that wait for the program's SDK to claim them."""
_LAST_S_MAX = 20.0
"""How long a backlog may delay the exit, as long as a collector keeps accepting it."""

_Source = OutputTap | FollowedFile


class LogSources(NamedTuple):
    """The logs to collect. If `output` is None, it is collected unless the program exports logs."""

    output: bool | None
    files: Sequence[str]
    encoding: str


@dataclass(slots=True)
class _Stream:
    splitter: EntrySplitter
    attributes: dict[str, str]
    empty_s: float
    """When the stream last had nothing to read."""
    last_s: float = 0.0
    """The time of its latest line."""


class _Announcer(logging.Handler):
    def __init__(self, announce: Callable[[str], None]) -> None:
        super().__init__(logging.WARNING)
        self._announce = announce

    def emit(self, record: logging.LogRecord) -> None:
        self._announce(record.getMessage())


class ProgramReporter:
    """Reports for one program. Enter it before the program starts, and leave it after its end."""

    def __init__(
        self,
        registry: Registry,
        service: str,
        port: int,
        place: Place,
        command: Sequence[str],
        sources: LogSources,
        announce: Callable[[str], None],
    ) -> None:
        self._registry, self._service, self._port, self._place = registry, service, port, place
        self._command, self._sources, self._announce = command, sources, announce
        given, faults = read_environment(dict(os.environ))
        self._own = ReportSettings(log_level=0).changed(given)
        for fault in faults:
            announce(fault)
        labels = {**(place.get("metadata") or {}), "version": place.get("version", "")}
        self._finder, self._feed = CollectorFinder(), SettingsFeed(service, labels)
        self._sender, self._outbox = ReportSender(self._finder), ReportOutbox(os.urandom(16))
        self._machine_name = encodable(socket.gethostname())
        self._claim, self._machine = MachineClaim(), MachineSampler()
        self._files = LogFiles(sources.files, announce)
        self._taps: dict[int, OutputTap] = {}
        self._streams: dict[_Source, _Stream] = {}
        self._sent: SentMessages | None = None
        self._held: deque[tuple[float, LoggedLine]] = deque()
        self._pid = 0
        self._delivered_s = 0.0
        self._ending = threading.Event()
        self._thread = threading.Thread(target=self._run, name="reporter", daemon=True)
        self._stack = ExitStack()

    # --- in the command's thread -----------------------------------------------------------

    @property
    def descriptors(self) -> dict[int, int]:
        """The descriptors that replace the program's standard output (1) and error (2)."""
        return {target: tap.inlet for target, tap in self._taps.items()}

    @property
    def variables(self) -> dict[str, str]:
        """The variables to add to the program's environment."""
        return {} if self._sent is None else {SENT_PIPE: self._sent.path}

    async def __aenter__(self) -> Self:
        if not self._own.enabled:
            if self._sources.files or self._sources.output:
                self._announce("no logs are collected, because SS_GOVERN_REPORT is off")
            return self
        logger, announcer = logging.getLogger("ssgovern.reporter"), _Announcer(self._announce)
        logger.addHandler(announcer)
        self._stack.callback(logger.removeHandler, announcer)
        self._files.scan(time.monotonic(), is_first=True)
        wants_output = self._sources.output
        if wants_output is None and exports_logs(self._command, os.environ):
            self._announce("OpenTelemetry sends the program's logs; --output adds its output too")
        elif wants_output is not False:
            try:
                self._taps = tap_output()
            except OSError as error:
                self._announce(f"the program's output is not collected: {error.strerror}")
        try:
            self._sent = SentMessages()
            self._stack.callback(self._sent.close)
        except OSError as error:
            self._announce(f"lines that the SDK sends may appear twice; set TMPDIR: {error}")
        return self

    @asynccontextmanager
    async def watching(self, pid: int) -> AsyncIterator[None]:
        """Report for a program that has started. The client must be open during the block."""
        if not self._own.enabled:
            yield
            return
        self._pid = pid
        self._thread.start()
        tasks = [
            asyncio.create_task(worker.run(self._registry)) for worker in (self._finder, self._feed)
        ]
        try:
            yield
            # The last words of a program that fails at once need a collector too.
            await asyncio.to_thread(self._finder.has_asked.wait, FLUSH_S)
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.wait(tasks)

    async def __aexit__(self, *_: object) -> None:
        with self._stack:
            for tap in set(self._taps.values()):
                await asyncio.to_thread(tap.close)
            self._ending.set()
            self._delivered_s = ended_s = time.monotonic()
            while self._thread.is_alive() and time.monotonic() < min(
                self._delivered_s + FLUSH_S, ended_s + _LAST_S_MAX
            ):
                await asyncio.to_thread(self._thread.join, _TICK_S)
            if self._thread.is_alive():
                self._announce("the last lines were not sent, because the collector is too slow")
                self._sent = None

    # --- in its own thread -----------------------------------------------------------------

    def _run(self) -> None:
        program = ProgramSampler(self._pid)
        sample_at_s = send_at_s = 0.0
        try:
            while not self._ending.wait(_TICK_S):
                now_s = time.monotonic()
                if now_s >= sample_at_s:
                    self._sample(program, now_s)
                    sample_at_s = now_s + (self._settings.interval if sample_at_s else _SEND_S)
                self._read()
                if now_s >= send_at_s:
                    self._deliver()
                    send_at_s = now_s + _SEND_S
            self._read()
            for source in list(self._streams):
                self._end(source)
            self._release(float("inf"))
            self._deliver(is_last=True)
        except Exception:  # noqa: BLE001 - a bug here must not end the program
            self._announce(f"reporting has stopped: {traceback.format_exc()}")
        finally:
            self._files.close()
            self._claim.release()

    @property
    def _settings(self) -> ReportSettings:
        return self._own.changed(self._feed.changes)

    def _read(self) -> None:
        """Read the streams in turn, until all are empty, no collector answers, or time is up."""
        for file in self._files.scan(time.monotonic()):
            self._end(file)
        until_s = time.monotonic() + _SEND_S
        sources: list[_Source] = [
            *dict.fromkeys(self._taps.values()),
            *self._files.followed.values(),
        ]
        while sources and (time.monotonic() < until_s or self._ending.is_set()):
            if not self._make_room():
                for file in self._files.followed.values():
                    file.active_s = time.monotonic()
                return
            sources = self._read_round(sources)
            self._release(time.monotonic() - QUIET_S)
        self._release(time.monotonic() - QUIET_S)

    def _make_room(self) -> bool:
        """Send the outbox if it is filling; return whether it has room for more lines."""
        if self._outbox.is_filling:
            self._deliver()
        return not self._outbox.is_filling

    def _read_round(self, sources: list[_Source]) -> list[_Source]:
        """Read a chunk of each source; return the sources that may have more."""
        left: list[_Source] = []
        for source in sources:
            # A rotated file is read to its end before the file that took its name.
            if any(other.name == source.name for other in left) or self._read_chunk(source):
                left.append(source)
        return left

    def _read_chunk(self, source: _Source) -> bool:
        """Read from one source; return whether it may have more."""
        chunk, now_s = b"", time.time()
        if isinstance(source, OutputTap):
            attributes = {"log.iostream": source.name}
            chunk, now_s = source.take() or (b"", now_s)
            self._outbox.lose("logs", source.take_dropped())
        else:
            attributes = {"log.file.path": source.name}
            try:
                chunk, now_s = source.read(), time.time()
            except OSError as error:
                self._files.complain(f"cannot read {source.name}: {error.strerror}")
            if chunk:
                source.active_s = time.monotonic()
        if source not in self._streams:
            splitter = EntrySplitter(self._sources.encoding)
            self._streams[source] = _Stream(splitter, attributes, now_s)
        stream = self._streams[source]
        if chunk:
            self._hold(stream, stream.splitter.receive(chunk, now_s))
        else:
            self._hold(stream, stream.splitter.on_silence(now_s))
            stream.empty_s = now_s
        return bool(chunk)

    def _end(self, source: _Source) -> None:
        if (stream := self._streams.pop(source, None)) is not None:
            self._hold(stream, stream.splitter.on_end(time.time()))

    def _hold(self, stream: _Stream, entries: Iterable[LogEntry]) -> None:
        settings, now_s = self._settings, time.monotonic()
        for entry in entries:
            line = line_of(entry, stream.empty_s, stream.attributes)
            # Searches sort by time, so times must grow, unless the clock was set back.
            stream.last_s = max(line.time_s, min(stream.last_s + 1e-6, entry.read_s + 1.0))
            if settings.enabled and line.level >= settings.log_level:
                self._held.append((now_s, line._replace(time_s=stream.last_s)))

    def _release(self, before_s: float) -> None:
        """Move lines to the outbox once the program's SDK has had the time to claim them."""
        held, sent = self._held, self._sent
        if sent is not None:
            sent.read(time.monotonic())
        while held and (held[0][0] <= before_s or len(held) > _HELD_MAX):
            if not self._make_room() and not self._ending.is_set():
                return
            _, line = held.popleft()
            stream = line.attributes.get("log.file.path", "")
            if unsent := line if sent is None else sent.unsent(line, stream):
                self._outbox.add_line(unsent)

    def _sample(self, program: ProgramSampler, now_s: float) -> None:
        settings = self._settings
        if not (settings.enabled and settings.samples):
            self._claim.release()
            return
        readings, machine = program.read(now_s), self._machine.read(now_s)
        cluster = min((endpoint.id for endpoint in self._finder.endpoints), default="")
        scope = f"{cluster} {self._registry.namespace} {self._machine_name}"
        if cluster and self._sender.is_accepted and self._claim.acquire(scope):
            readings += machine
        else:
            self._claim.release()
        self._outbox.add_readings(round(time.time() * 1000), readings)

    def _deliver(self, *, is_last: bool = False) -> None:
        place = self._place
        host = place.get("host") or self._finder.local_host or self._machine_name
        sender = {
            "namespace": self._registry.namespace,
            "service": self._service,
            "instance": f"{place.get('instance_id') or instance_id(host, self._port)}#{self._pid}",
            "version": place.get("version", ""),
            "machine": self._machine_name,
        }
        if self._sender.deliver(self._outbox, sender, is_last=is_last):
            self._delivered_s = time.monotonic()
