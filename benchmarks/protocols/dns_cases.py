"""DNS case: SRV queries over UDP, each answered with three instances and their addresses."""

import asyncio
import struct
import sys
import time
from typing import cast

import ssgovern
from benchmarks.harness.bench import OURS, Bench, Case
from benchmarks.harness.contender import HOST, free_port, running
from benchmarks.harness.load import LoadError
from benchmarks.harness.ours import OurServer
from benchmarks.harness.report import Result
from benchmarks.protocols.protocol_cases import figure_of
from ssgovern.protocols.dns.messages import INTERNET, SRV, wire_name

_SERVICES, _INSTANCES, _IN_FLIGHT = 200, 3, 32
_WANTED = 15_000


class _QueryLoop(asyncio.DatagramProtocol):
    """Sends a query for the next service whenever a response arrives."""

    def __init__(self) -> None:
        header, question = struct.pack(">6H", 1, 0, 1, 0, 0, 0), struct.pack(">HH", SRV, INTERNET)
        names = (wire_name(f"orders-{index}.default.default.ssg") for index in range(_SERVICES))
        self._queries = [header + name + question for name in names if name]
        self.transport: asyncio.DatagramTransport
        self.answered = self.wrong = 0

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast("asyncio.DatagramTransport", transport)
        for query in self._queries[:_IN_FLIGHT]:
            self.transport.sendto(query)

    def datagram_received(self, data: bytes, addr: object) -> None:
        self.answered += 1
        self.wrong += data[7] != _INSTANCES
        self.transport.sendto(self._queries[self.answered % _SERVICES])


async def dns(bench: Bench) -> list[Result]:
    """32 queries in flight, over 200 services."""
    port, dns_port = free_port(), free_port()
    argv = [sys.executable, "-m", "ssgovern.cli.main", "server", "--data-dir", "data"]
    argv += ["--listen-port", str(port), "--dns-port", str(dns_port)]
    async with running(argv, bench.place(OURS)) as process:
        await process.until_serving(OurServer(process, port).open)
        async with ssgovern.connect(f"{HOST}:{port}") as registry:
            await registry.register_all(
                (f"orders-{service}", ssgovern.Instance(f"i-{index}", f"10.0.0.{index + 1}", 8080))
                for service in range(_SERVICES)
                for index in range(_INSTANCES)
            )
            loop = asyncio.get_running_loop()
            _, load = await loop.create_datagram_endpoint(_QueryLoop, remote_addr=(HOST, dns_port))
            await asyncio.sleep(bench.timing.warm_up_s)
            rates = []
            for _ in range(bench.rounds):
                before, begun_s = load.answered, time.perf_counter()
                await asyncio.sleep(bench.timing.measure_s)
                rates.append((load.answered - before) / (time.perf_counter() - begun_s))
            load.transport.close()
    if load.wrong:
        raise LoadError(f"{load.wrong} responses did not have {_INSTANCES} records")
    figure = figure_of(rates, "/s")
    what = f"DNS: SRV answers with {_INSTANCES} instances, {_IN_FLIGHT} in flight"
    return [Result(what, {OURS: figure}, wanted=f"≥ {_WANTED:,} /s", met=figure.value >= _WANTED)]


CASES = [Case("dns", dns)]
