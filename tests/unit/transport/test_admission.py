"""The admission of new connections, on real sockets."""

from __future__ import annotations

import asyncio
import socket
import sys
import time
from collections.abc import Awaitable, Callable
from contextlib import ExitStack, closing

import pytest
import uvloop
from support.waiting import until

from ssgovern.sdk.client.connections.links import OVERLOADED_REDIAL_MOST_S
from ssgovern.transport.admission import Admission, AdmissionRate, PortGate, Refusal
from ssgovern.transport.listening import listen
from ssgovern.transport.overload import OverloadReport
from ssgovern.transport.priority import Priority
from ssgovern_sim.world.runtime import SimRuntime
from ssgovern_sim.world.world import World


def admitted(rate: AdmissionRate, *, is_behind: bool) -> int:
    rate.on_tick(2.0 if is_behind else 0.0)
    return sum(iter(rate.take, False))


def test_the_rate_follows_the_delay_but_never_reaches_zero() -> None:
    """It grows while it is used, falls while the node is behind, and starts low after a lull."""
    rate = AdmissionRate()
    first, *_, last = [admitted(rate, is_behind=False) for _ in range(20)]
    assert last > 20 * first
    for _ in range(40):
        rate.on_tick(0.0)
    assert admitted(rate, is_behind=False) <= first
    assert 0 < sum([admitted(rate, is_behind=True) for _ in range(40)][-4:]) < first / 4


def test_clients_whose_work_comes_late_are_admitted_slowly_but_never_stop_others() -> None:
    """Regression: the rate grew for the 3 s before the first request, and thousands timed out."""
    rate, by_tick = AdmissionRate(), [0]
    for _ in range(600):
        rate.on_tick(0.0, expected=sum(by_tick[-60:]))
        by_tick.append(sum(1 for _ in iter(rate.take, False)))
    assert sum(by_tick[:60]) < 300
    assert sum(by_tick[-60:]) > 1_000


@pytest.mark.parametrize("new_loop", [asyncio.new_event_loop, uvloop.new_event_loop])
def test_a_connection_is_served_whole_or_costs_no_work(
    new_loop: Callable[[], asyncio.AbstractEventLoop], caplog: pytest.LogCaptureFixture
) -> None:
    """Waiting loses no bytes; a connection that waits too long gets no protocol, and is logged."""
    made: list[asyncio.Protocol] = []

    class Echo(asyncio.Protocol):
        def connection_made(self, transport: asyncio.Transport) -> None:
            made.append(self)
            self.transport = transport

        def data_received(self, data: bytes) -> None:
            self.transport.write(data)
            self.transport.close()

    async def response(client: socket.socket) -> bytes:
        try:
            return await asyncio.get_running_loop().sock_recv(client, 16)
        except ConnectionResetError:
            return b""

    async def main(stack: ExitStack) -> None:
        admission = Admission(OverloadReport())
        admission.queue_delays.append(lambda: 0.5)
        gate, running = PortGate(admission, "the echo port"), asyncio.create_task(admission.run())
        with closing(await listen(Echo, "127.0.0.1", 0, backlog=512, gate=gate)) as port:
            clients = []
            for number in range(300):
                clients.append(stack.enter_context(socket.create_connection(port.address)))
                clients[-1].sendall(b"hello")
                clients[-1].setblocking(False)
                if number % 10 == 0:
                    await asyncio.sleep(0)
            responses = [await response(client) for client in clients]
        running.cancel()
        await asyncio.wait([running])
        turned_away = admission.report.recent()["the echo port", "cpu"].turned_away
        assert (responses.count(b"hello"), responses.count(b"")) == (len(made), turned_away)
        assert len(made) + turned_away == len(clients)

    with ExitStack() as stack, asyncio.Runner(loop_factory=new_loop) as runner:
        runner.run(main(stack))
    assert caplog.text.count("the echo port turns clients away") == 1


def test_the_rate_stays_low_after_a_long_stall() -> None:
    """Regression: a few calm ticks restored a rate that stalled a slow node for seconds."""
    rate = AdmissionRate()
    rate.on_tick(30.0)
    for _ in range(100):
        rate.on_tick(0.0, is_cautious=True)
    counts = []
    for _ in range(40):
        counts.append(sum(iter(rate.take, False)))
        rate.on_tick(0.0, is_cautious=True)
    assert max(counts[:5]) <= 3
    assert counts[-1] > 32


class Caller:
    """A waiting connection that records its fate."""

    def __init__(self, fates: list[str], name: str, host: str = "", *, has_left: bool = False):
        self.fates, self.name, self.host, self.is_gone = fates, name, host, has_left

    def peek(self) -> bytes:
        return self.name.encode()

    def has_left(self) -> bool:
        return self.is_gone

    def admit(self) -> None:
        self.fates.append(self.name)

    def turn_away(self, refusal: Refusal | None) -> None:
        self.fates.append(f"no {self.name}")


def priority_by_name(_host: str, name: bytes) -> Priority:
    return {b"peer": Priority.URGENT, b"script": Priority.AHEAD}.get(name, Priority.NEW)


def in_overload(body: Callable[[Admission, PortGate], Awaitable[None]]) -> None:
    """Run a test in virtual time, with a queue that admits one connection in two ticks."""

    async def main(_runtime: SimRuntime) -> None:
        admission = Admission(OverloadReport())
        admission.queue_delays.append(lambda: 10.0)
        running = asyncio.create_task(admission.run())
        await asyncio.sleep(1)
        await body(admission, PortGate(admission, "the port", priority_of=priority_by_name))
        running.cancel()

    with World(1) as world:
        process = world.process("node", main)
        process.start()
        world.run(60)
        assert (world.errors, process.alive) == ([], False)


def test_peers_go_first_then_begun_work_then_the_newest_client() -> None:
    async def body(admission: Admission, gate: PortGate) -> None:
        fates: list[str] = []
        admission.enqueue(gate, Caller(fates, "first", "10.0.0.1"))
        await asyncio.sleep(0.2)
        for name, host in [
            ("peer", "10.0.0.2"),
            ("script", "10.0.0.3"),
            ("follow-up", "10.0.0.1"),
            ("older", "10.0.0.4"),
            ("newer", "10.0.0.5"),
        ]:
            admission.enqueue(gate, Caller(fates, name, host))
        admission.enqueue(gate, Caller(fates, "gone", "10.0.0.6", has_left=True))
        await asyncio.sleep(1)
        assert "no gone" in fates
        fates.remove("no gone")
        assert fates == ["first", "peer", "follow-up", "script", "newer", "older"]

    in_overload(body)


def test_a_flood_from_one_address_or_of_urgent_claims_stays_paced() -> None:
    """Neither follow-ups nor a claimed priority admit without bound."""

    async def body(admission: Admission, gate: PortGate) -> None:
        fates: list[str] = []
        admission.enqueue(gate, Caller(fates, "first", "10.0.0.1"))
        await asyncio.sleep(0.2)
        for _ in range(100):
            admission.enqueue(gate, Caller(fates, "flood", "10.0.0.1"))
        admission.enqueue(gate, Caller(fates, "other", "10.0.0.2"))
        await asyncio.sleep(3)
        assert fates.index("other") == 5
        for _ in range(1_000):
            admission.enqueue(gate, Caller(fates, "peer"))
        await asyncio.sleep(3)
        assert 80 <= fates.count("peer") <= 110

    in_overload(body)


def test_a_port_blocks_until_a_refused_client_can_be_back() -> None:
    """Sessions do not expire meanwhile, and a port that is closed leaves nothing waiting."""

    async def body(admission: Admission, gate: PortGate) -> None:
        fates: list[str] = []
        assert not gate.is_blocking()
        for _ in range(100):
            admission.enqueue(gate, Caller(fates, "client"))
        await asyncio.sleep(2.2 + OVERLOADED_REDIAL_MOST_S)
        assert (len(fates), gate.is_blocking()) == (100, True)
        await asyncio.sleep(2)
        assert not gate.is_blocking()
        admission.enqueue(gate, Caller(fates, "last"))
        admission.close_port(gate)
        assert (fates[-1], gate.waiting) == ("no last", 0)

    in_overload(body)


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux shows that a client has left")
def test_clients_that_left_during_a_stall_cost_no_work() -> None:
    """Regression: a node computed handshakes for thousands of connections that were closed."""
    received: list[bytes] = []

    class Reader(asyncio.Protocol):
        def connection_made(self, transport: asyncio.Transport) -> None:
            self.transport = transport

        def data_received(self, data: bytes) -> None:
            received.append(data)
            self.transport.close()

    async def main(stack: ExitStack) -> None:
        gate = PortGate(Admission(OverloadReport()), "the port")
        with closing(await listen(Reader, "127.0.0.1", 0, backlog=512, gate=gate)) as port:
            for name in [b"waits", *[b"left"] * 200, b"waits"]:
                client = stack.enter_context(socket.create_connection(port.address))
                client.sendall(name)
                if name == b"left":
                    client.close()
            time.sleep(0.6)
            half_closed = stack.enter_context(socket.create_connection(port.address))
            half_closed.sendall(b"half")
            half_closed.shutdown(socket.SHUT_WR)
            await until(lambda: len(received) >= 3)
        assert sorted(received) == [b"half", b"waits", b"waits"]

    with ExitStack() as stack:
        uvloop.run(main(stack))
