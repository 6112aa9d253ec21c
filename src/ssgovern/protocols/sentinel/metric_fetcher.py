"""Reads the figures of the processes that send heartbeats, and passes them on to the collectors.

Invariants: the only request is `GET /metric`, and it goes only to the address of a recent, admitted
heartbeat. A failure is logged, and never stops the node.
"""

from __future__ import annotations

import asyncio
import hashlib
import logging
from contextlib import closing
from dataclasses import dataclass
from typing import NamedTuple

from ssgovern.capabilities.telemetry.exchange import NODE_REPORT_PATH
from ssgovern.capabilities.telemetry.service import TelemetryService
from ssgovern.errors import InvalidArgumentError, OverloadedError, SsGovernError
from ssgovern.model import ServiceKey
from ssgovern.model.hosts import Address
from ssgovern.protocols.sentinel import limits
from ssgovern.protocols.sentinel.delivery import IntervalDelivery
from ssgovern.protocols.sentinel.figures import IntervalFigures
from ssgovern.server.api.foreign.context import ProtocolContext
from ssgovern.wire.codec import decode
from ssgovern.wire.pb import telemetry_pb2 as pb

log = logging.getLogger("ssgovern.sentinel")

_DAY_MS = 86_400_000
_SERVICES_FRESH_MS = 30_000
_POST_MS = 5_000


class Heartbeat(NamedTuple):
    """An admitted heartbeat."""

    service: ServiceKey
    address: Address
    """The heartbeat's source, with the command port that it names."""
    ahead_ms: int
    """How far the process's clock is ahead of the node's."""
    registered_ms: int
    """When the service was last registered at that address."""


@dataclass(slots=True)
class _Process:
    beat: Heartbeat
    heard_ms: int
    next_interval: int
    delivery: IntervalDelivery
    unheard_ms: int
    """First calls before this time should overlap with stored ones. 0 once that is checked."""
    is_read: bool = False

    def __str__(self) -> str:
        return f"{self.beat.service.service} at {self.beat.address}"


class FigureReader:
    """The processes that one node reads."""

    def __init__(self, context: ProtocolContext, telemetry: TelemetryService) -> None:
        self._context, self._telemetry = context, telemetry
        self._wall_ms = context.backend.runtime.wall_ms
        self._started_ms = self._wall_ms()
        self._processes: dict[Address, _Process] = {}
        self._due: list[_Process] = []
        self._woken = asyncio.Event()
        self._reads = asyncio.Semaphore(limits.READS_MAX)
        self._warned: dict[str, int] = {}
        self._named: dict[ServiceKey, set[str]] = {}
        self._named_day = 0
        self._services: dict[str, tuple[int, set[str]]] = {}

    def warn(self, text: str) -> None:
        """Log a warning, unless it was logged recently."""
        now_ms = self._wall_ms()
        self._warned = {
            k: ms for k, ms in self._warned.items() if now_ms - ms < limits.BEHIND_MS_MAX
        }
        if text not in self._warned and len(self._warned) < limits.WARNINGS_MAX:
            self._warned[text] = now_ms
            log.warning("%s", text)

    def on_heartbeat(self, beat: Heartbeat) -> None:
        """Read a process for a while. Raises OverloadedError if there are too many."""
        process = self._processes.get(beat.address)
        if process is None or process.beat.service != beat.service:
            process = self._add(beat)
        process.beat, process.heard_ms = beat, self._wall_ms()
        if not process.is_read:
            process.is_read = True
            self._due.append(process)
            self._woken.set()

    async def run(self) -> None:
        """Read the processes until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            while await self._woken.wait():
                self._woken.clear()
                while self._due:
                    tasks.create_task(self._follow(self._due.pop()))

    def _add(self, beat: Heartbeat) -> _Process:
        now_ms = self._wall_ms()
        self._processes = {
            address: process
            for address, process in self._processes.items()
            if now_ms - process.heard_ms < limits.BEHIND_MS_MAX and address != beat.address
        }
        beside = [
            process for at, process in self._processes.items() if at.host == beat.address.host
        ]
        is_full = len(self._processes) >= limits.PROCESSES_MAX
        if is_full or len(beside) >= limits.PROCESSES_AT_ADDRESS_MAX:
            raise OverloadedError("this node reads too many processes: send some to another node")
        # A restarted application finds its old log files, and may get another port. So skip the
        # time before it registered, which may have been read from the old port. But if this node
        # has just restarted, that is the likelier reason for a new registration.
        start_ms = now_ms - limits.FIRST_READ_MS
        unheard_ms = max(self._started_ms, start_ms + limits.INTERVAL_MS)
        if self._started_ms <= start_ms:
            start_ms = min(max(start_ms, beat.registered_ms), now_ms)
        elif beat.registered_ms < self._started_ms:
            # It ran during the outage, and may have had calls then even if it has none now.
            unheard_ms = now_ms + _DAY_MS
        if any(process.beat.service == beat.service for process in beside):
            start_ms = now_ms
            self.warn(
                f"{beat.service.service} has several command ports at {beat.address.host}: if these"
                " processes share a log directory, start them with -Dcsp.sentinel.log.use.pid=true,"
                " or they return each other's figures"
            )
        first = (start_ms + beat.ahead_ms) // limits.INTERVAL_MS
        delivery = IntervalDelivery(self._post)
        self._processes[beat.address] = _Process(beat, now_ms, first, delivery, unheard_ms)
        return self._processes[beat.address]

    def _is_fresh(self, process: _Process) -> bool:
        is_replaced = self._processes.get(process.beat.address) is not process
        return not is_replaced and self._wall_ms() - process.heard_ms < limits.FRESH_MS

    async def _follow(self, process: _Process) -> None:
        who = str(process)
        try:
            while self._is_fresh(process):
                its_ms = self._wall_ms() + process.beat.ahead_ms
                oldest = (its_ms - limits.BEHIND_MS_MAX) // limits.INTERVAL_MS
                if process.next_interval < oldest:
                    self.warn(
                        f"the figures of {who} have a gap: they could not be read or stored"
                        f" for {limits.BEHIND_MS_MAX // 60_000} minutes"
                    )
                process.next_interval = interval = max(process.next_interval, oldest)
                if (wait_ms := (interval + 1) * limits.INTERVAL_MS + limits.SETTLE_MS - its_ms) > 0:
                    await asyncio.sleep(min(wait_ms, limits.FRESH_MS) / 1000)
                    continue
                try:
                    async with self._reads:
                        is_stored = await self._pass_on(process, interval)
                    if not is_stored:
                        self.warn(f"10 s of the figures of {who} may be lost: a collector failed")
                except InvalidArgumentError as error:
                    self.warn(f"an answer of {who} to GET /metric is skipped: {error.message}")
                process.next_interval += 1
        except OSError as error:
            why = error.strerror or "no answer in time"
            self.warn(f"cannot read the figures of {who}: {why}; let the nodes reach that port")
        except SsGovernError as error:
            self.warn(f"the figures of Sentinel cannot be stored now: {error.message}")
        finally:
            # The next heartbeat goes on from the interval that failed.
            process.is_read = False

    async def _pass_on(self, process: _Process, interval: int) -> bool:
        key, address, ahead_ms, _ = process.beat
        if self._named_day != (day := self._wall_ms() // _DAY_MS):
            self._named, self._named_day = {}, day
        start_ms = interval * limits.INTERVAL_MS
        figures = IntervalFigures(start_ms, self._named.setdefault(key, set()))
        async with asyncio.timeout(limits.READ_S):
            await _read(address, start_ms, figures)
        if not (counts := figures.counts(key.service, await self._services_in(key.namespace))):
            return True
        report = pb.TelemetryReport(
            reporter=hashlib.sha256(ascii(("sentinel", *key, *address)).encode()).digest()[:16],
            sequence=interval,
            sent_ms=self._wall_ms() + ahead_ms,
            namespace=key.namespace,
            service=key.service,
            rules=counts,
        )
        collectors = await self._telemetry.collectors(self._context.backend.cluster_client)
        is_stored = await process.delivery.deliver(report, collectors)
        self._check_first_calls(process, start_ms - ahead_ms)
        return is_stored

    def _check_first_calls(self, process: _Process, called_ms: int) -> None:
        """Warn if the first calls read from a port do not continue the stored ones."""
        if called_ms < process.unheard_ms and not process.delivery.has_repeated:
            self.warn(
                f"the figures of {process} may have a gap: no node has stored calls from that port"
                f" for {limits.FIRST_READ_MS // 60_000} minutes. If the application had another"
                " command port in that time, some of its calls are counted twice instead"
            )
        process.unheard_ms = 0

    async def _services_in(self, namespace: str) -> set[str]:
        read_ms, names = self._services.get(namespace, (0, set()))
        if abs(self._wall_ms() - read_ms) >= _SERVICES_FRESH_MS:
            registry = await self._context.backend.cluster_client.registry(namespace)
            names = {service.service for service in await registry.services()}
            self._services[namespace] = self._wall_ms(), names
        return names

    async def _post(
        self, to: pb.CollectorAddress, report: pb.TelemetryReport
    ) -> pb.TelemetryReceipt:
        body = report.SerializeToString()
        answer = await self._telemetry.post(to, NODE_REPORT_PATH, body, _POST_MS)
        return decode(pb.TelemetryReceipt, answer)


async def _read(address: Address, start_ms: int, figures: IntervalFigures) -> None:
    """Add a process's lines of one interval. Raises OSError, InvalidArgumentError."""
    reader, writer = await asyncio.open_connection(address.host, address.port)
    with closing(writer):
        # HTTP/1.0 ends with the connection. Sentinel's Content-Length is in the JVM's default
        # encoding, which need not be that of the text.
        during = f"startTime={start_ms}&endTime={start_ms + limits.INTERVAL_MS - 1}"
        writer.write(f"GET /metric?{during} HTTP/1.0\r\nHost: {address}\r\n\r\n".encode())
        try:
            if not (status := await reader.readline()):
                raise ConnectionResetError(0, "it closed the connection")
            if status.split()[1:2] != [b"200"]:
                raise InvalidArgumentError("its status is not 200")
            room_bytes, is_head = limits.ANSWER_BYTES_MAX, True
            while line := await reader.readline():
                if (room_bytes := room_bytes - len(line)) < 0:
                    raise InvalidArgumentError(f"it exceeds {limits.ANSWER_BYTES_MAX} bytes")
                if not is_head:
                    figures.add_line(line.decode(errors="replace"))
                is_head = is_head and bool(line.strip())
        except ValueError:
            raise InvalidArgumentError("a line is too long, or a count too large") from None
