"""The telemetry of a modelled starter: its classes `Collectors`, `Reporter` and `Delivery`.

A starter asks a node for the collectors every 30 s, and sooner while it knows none or doubts one.
Since 0.9, it does not ask while its polls show that nothing has changed.
In the first second of every 10 s, it sends one report on a new connection. The model's report has
the samples of a JVM, and one served and one sent call a second. It drops a report that fails.
"""

import asyncio
import gzip
import os
import random
import time
from contextlib import closing
from functools import cache
from typing import Any

from benchmarks.company.fleet import FAILURES, Fleet
from benchmarks.company.http_clients import HttpExchange
from benchmarks.company.plan import CompanyProgram
from benchmarks.company.starter_application import PORT
from benchmarks.company.starter_requests import NodeRequests
from benchmarks.harness.contender import HOST
from benchmarks.harness.load import LoadError
from ssgovern.wire.pb import telemetry_pb2 as pb

_PAUSE_S_MIN, _PAUSE_S_MAX = 2.0, 30.0
_INTERVAL_S, _SPREAD_S = 10.0, 1.0
_CHANGED_S = 10.0
_TIMEOUT_S = 7.0
_CELL_OF_20_MS = -91
_POOLS = ("G1 Eden Space", "G1 Survivor Space", "G1 Old Gen", *(f"Code {n}" for n in range(5)))
_LEVELS = {
    "jvm.thread.count": 40.0,
    "process.memory.usage": 3e8,
    "process.open_file_descriptor.count": 60.0,
    "process.open_file_descriptor.limit": 1e6,
    "process.calls.in_flight": 0.02,
    "system.cpu.load_average.1m": 0.5,
    "system.cpu.utilization": 0.1,
    "system.memory.utilization": 0.4,
}


@cache
def _samples(time_ms: int) -> bytes:
    report = pb.TelemetryReport()
    for name, value in _LEVELS.items():
        report.samples.add(time_ms=time_ms, name=name, value=value)
    report.samples.add(time_ms=time_ms, name="jvm.cpu.time", value=time_ms / 1e5, is_total=True)
    for pool in _POOLS:
        kind = "heap" if "G1" in pool else "non_heap"
        labels = {"jvm.memory.pool.name": pool, "jvm.memory.type": kind}
        for name, value in ("jvm.memory.used", 25e6), ("jvm.memory.limit", 256e6):
            report.samples.add(time_ms=time_ms, name=name, labels=labels, value=value)
    return report.SerializeToString()


class Reporter:
    """Follows the collectors, and reports to the first one if the fleet sends reports."""

    def __init__(self, fleet: Fleet, program: CompanyProgram, nodes: NodeRequests) -> None:
        self._fleet, self._program, self._nodes = fleet, program, nodes
        self._id, self._sequence = os.urandom(16), 0
        self._collector_port = 0
        self._is_doubted = False
        self._tag = ""
        self.polled_tag = ""
        """The tag of the collectors and settings in the last answer of `pollAll`."""

    async def run(self) -> None:
        """Run until cancelled."""
        pause_s, left_s, asks_at_s = _PAUSE_S_MIN, 0.0, 0.0
        while True:
            if left_s >= _PAUSE_S_MAX and self._tag and self._tag == self.polled_tag:
                asks_at_s = time.time() + _PAUSE_S_MIN + random.uniform(0.0, _CHANGED_S)
            if self._is_doubted or time.time() >= asks_at_s:
                await self._ask()
                is_found = self._collector_port != 0
                pause_s = _PAUSE_S_MIN if is_found else min(1.5 * pause_s, _PAUSE_S_MAX)
                # The starter looks at its clock once in each shortest pause.
                left_s = _PAUSE_S_MAX if is_found else pause_s + -pause_s % _PAUSE_S_MIN
                asks_at_s = time.time() + left_s
            now_s = time.time()
            ends_at_s = now_s - now_s % _INTERVAL_S + _INTERVAL_S
            if asks_at_s < ends_at_s:
                await asyncio.sleep(asks_at_s - now_s + 0.001)
                continue
            await asyncio.sleep(ends_at_s - now_s + random.uniform(0.0, _SPREAD_S))
            if self._fleet.sends_reports and self._collector_port:
                await self._report(round((ends_at_s - _INTERVAL_S / 2) * 1000))

    async def _ask(self) -> None:
        self._is_doubted = False
        answer = await self._nodes.send("GET", f"reporting/{self._program.service.name}")
        if answer is not None:
            self._tag = answer.get("tag", "")
            ports = [
                collector["port"] for collector in answer["collectors"] if collector["is_available"]
            ]
            self._collector_port = ports[0] if ports else 0

    async def _report(self, time_ms: int) -> None:
        fleet = self._fleet
        await fleet.until_turn()
        try:
            async with asyncio.timeout(_TIMEOUT_S):
                connection = await fleet.dial(self._program, self._collector_port, HttpExchange)
                with closing(connection.transport):
                    status, body = await connection.exchange(self._request(time_ms))
            if status != 200:
                raise LoadError(f"status {status}: {body[:200]!r}")
        except FAILURES as error:
            fleet.count_failure("reports", error)
            self._is_doubted = True
        else:
            fleet.reports_stored += 1

    def _request(self, time_ms: int) -> bytes:
        program, service = self._program, self._program.service
        self._sequence += 1
        report = pb.TelemetryReport(
            reporter=self._id,
            sequence=self._sequence,
            sent_ms=round(time.time() * 1000),
            namespace=service.namespace,
            service=service.name,
            instance=f"{program.host}:{PORT}",
            version="v1",
            machine=f"pod-{program.number}",
        )
        calls: Any = {"time_ms": time_ms, "method": "GET", "status_class": 2, "version": "v1"}
        calls["cells"] = [_CELL_OF_20_MS]
        report.calls.add(is_incoming=True, route="/checkout", counts=[10], **calls)
        for callee in program.callees:
            report.calls.add(peer=callee.name, counts=[1], **calls)
        body = gzip.compress(report.SerializeToString() + _samples(time_ms), 1)
        head = (
            f"POST /ssg/v1/report HTTP/1.1\r\nHost: {HOST}\r\nconnection: close\r\n"
            f"authorization: Bearer {self._fleet.installation.team_tokens[service.team]}\r\n"
            "content-type: application/x-protobuf\r\ncontent-encoding: gzip\r\n"
            f"Content-Length: {len(body)}\r\n\r\n"
        )
        return head.encode() + body
