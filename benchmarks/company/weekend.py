"""Measure whether failures outlast a weekend, in a short run with a small disk budget.

The reference company makes 259 million traces in 72 hours, and has 20 GB for them. This run sends
as many traces for each byte of its budget, and goes on until the budget has turned over five times.
One trace in a hundred fails, and one service is down until its alarm fires. The exit code is 1
unless every failed trace is whole at the end, and the console leads from that alarm to a trace.
"""

import argparse
import asyncio
import html
import os
import random
import re
import struct
import sys
import tempfile
import time
from contextlib import AsyncExitStack, closing
from pathlib import Path

import uvloop

from benchmarks.company.agents import PERIOD_S, Agents, field
from benchmarks.company.monitoring import MonitoredCompany
from benchmarks.company.plan import Company
from benchmarks.harness.contender import Place, on_cores
from benchmarks.harness.cpu import no_full_collections
from ssgovern.collector.store.records import trace_numbers
from ssgovern.collector.store.segments import DuckRecords

_TRACES_PER_BYTE = 72 * 3_600 * 1_000 / 20e9
_TURNOVERS = 5
_SPANS = 4
_THROWN = "java.lang.IllegalStateException: the stock of order %d is negative"


class WeekendAgents(Agents):
    """Each request holds several traces, and each trace has one log line."""

    def __init__(self, company: Company, rate: float) -> None:
        super().__init__(company, time.time())
        self.each = round(rate * PERIOD_S / len(self.programs))
        self.down: int | None = None
        """The service that fails all its calls."""
        self.traces = 0
        self.failed: list[bytes] = []
        self._lines = [bytearray() for _ in self.programs]

    def body(self, signal: str, number: int, now_s: float) -> bytes:
        if signal == "logs":
            lines, self._lines[number] = bytes(self._lines[number]), bytearray()
            return self.request(number, lines)
        service = self.programs[number].service.number
        for _ in range(self.each):
            is_failed = service == self.down or random.random() < 0.01
            self.faults = {service: "errors"} if is_failed else {}
            trace = self.add_trace(self.programs[number], now_s)
            text = "handled order_id=%d for a customer"
            if is_failed:
                text = f"{_THROWN}\n\tat com.shop.Orders.place(Orders.java:42)"
                self.failed.append(trace)
            line = field(5, field(1, (text % random.getrandbits(23)).encode())) + field(9, trace)
            head = struct.pack("<cQcB", b"\x09", int(now_s * 1e9), b"\x10", 17 if is_failed else 9)
            self._lines[number] += field(2, head + line)
        self.traces += self.each
        return self.request(number, self.take_spans(number))


class DiskWatch:
    """Follows the sizes of a collector's files."""

    def __init__(self, directory: Path) -> None:
        self._directory, self._sizes = directory, dict[str, int]()
        self.most_bytes = self.counts_bytes = 0

    def look(self) -> int:
        """Return the bytes of all files of whole records that have ever existed."""
        sizes = {}
        for path in self._directory.rglob("*.duckdb*"):
            if (size := _size_of(path)) and not path.name.startswith("metrics"):
                sizes[path.name] = size
        self.counts_bytes = sum(size for k, size in sizes.items() if k.startswith("counts"))
        self.most_bytes = max(self.most_bytes, sum(sizes.values()))
        self._sizes |= {k: size for k, size in sizes.items() if re.fullmatch(r"\d+\.duckdb", k)}
        return sum(self._sizes.values())


def _size_of(path: Path) -> int:
    try:
        return path.stat().st_size
    except FileNotFoundError:
        return 0


async def _from_the_alarm(run: MonitoredCompany, service: str) -> bool:
    """Follow the console's links from the history of alarms to a failed trace."""
    text, _ = await run.page("/telemetry/alarms")
    for name, link in (
        ("the alarm", rf'href="([^"]*/alarm\?service={service}&amp;name=errors&amp;until=[^"]*)"'),
        ("its failed traces", r'href="([^"]*/traces\?[^"]*failed=1[^"]*)"'),
        ("a trace", r'href="([^"]*/traces/[0-9a-f]{32}[^"]*)"'),
    ):
        if (found := re.search(link, text)) is None:
            print(f"  there is no link to {name}")
            return False
        text, took = await run.page(html.unescape(found[1]))
        (run.place.directory / f"{name}.html").write_text(text)
        has_error = "is negative" in text
        print(f"  {name}: {took}; error shown: {has_error}; says thinned: {'tm-thinned' in text}")
    return has_error


def _count_whole(directory: Path, failed: list[bytes]) -> int:
    with closing(DuckRecords(directory / "records", 1 << 30)) as records:
        records.maintain(int(time.time()), 72 * 3_600, 1 << 50)
        ids = "select trace_hi, trace_lo, span from"
        spans, logs = (
            " union ".join(f"{ids} {file.alias}.{table}" for file in records.files.attached)
            for table in ("spans", "logs")
        )
        sql = (
            f"select trace_hi, trace_lo from ({spans}) semi join ({logs})"
            f" using (trace_hi, trace_lo) group by all having count(*) = {_SPANS}"
        )
        with records.database.writing() as connection:
            whole = set(connection.execute(sql).fetchall())
    return sum(trace_numbers(trace_id.hex()) in whole for trace_id in failed)


async def _measure(asked: argparse.Namespace, place: Place, cores: list[int]) -> bool:
    budget_bytes, directory = asked.budget << 20, place.directory / "telemetry"
    async with AsyncExitStack() as stack:
        run = MonitoredCompany(Company(asked.size), place)
        run.agents = agents = WeekendAgents(run.company, asked.rate)
        await run.start(stack, 0, cores, budget_bytes)
        victim, disk, began_s = run.company.services[0], DiskWatch(directory), time.monotonic()
        async with run.sending([run.ports["http"]], signals=["traces", "logs"]):
            agents.down = victim.number
            said_s = 0.0
            while (turns := disk.look() / budget_bytes) < _TURNOVERS or (
                agents.traces < _TRACES_PER_BYTE * budget_bytes
            ):
                if (victim.name, "errors") in run.late_s:
                    agents.down = None
                if time.monotonic() > said_s + 60:
                    said_s = time.monotonic()
                    outage = "" if agents.down is None else "; no alarm yet"
                    print(f"  {agents.traces:,} traces, {turns:.1f} times the budget{outage}")
                await asyncio.sleep(0.5)
            agents.each = 0
            await asyncio.sleep(2 * PERIOD_S)
        hours = 72 * agents.traces / _TRACES_PER_BYTE / budget_bytes
        print(
            f"{agents.traces:,} traces in {time.monotonic() - began_s:.0f} s, as in {hours:.0f}"
            f" hours with 20 GB: {turns:.1f} times the budget, which was used to at most"
            f" {disk.most_bytes / budget_bytes:.0%}, by counts to"
            f" {disk.counts_bytes / budget_bytes:.0%}"
        )
        is_found = await _from_the_alarm(run, victim.name)
        run.collector.kill()
        run.collector.wait()
        whole = _count_whole(directory, agents.failed)
        print(f"{whole:,} of {len(agents.failed):,} failed traces have all spans and their line")
    return is_found and whole == len(agents.failed)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    add = parser.add_argument
    add("--budget", type=int, default=256, help="the disk budget in MiB")
    add("--size", type=float, default=0.05, help="1 is 1,000 services and 5,000 agents")
    add("--rate", type=float, default=8_000, help="traces a second")
    add("--dir", type=Path, default=Path(".bench"), help="where the run leaves its logs and pages")
    asked, cores = parser.parse_args(), sorted(os.sched_getaffinity(0))
    asked.dir.mkdir(parents=True, exist_ok=True)
    directory = Path(tempfile.mkdtemp(prefix="weekend-", dir=asked.dir)).resolve()
    print(f"logs and pages are in {directory}")
    with on_cores(cores[-1:]), no_full_collections():
        return int(not uvloop.run(_measure(asked, Place(directory, cores[:1], cores[-1:]), cores)))


if __name__ == "__main__":
    sys.exit(main())
