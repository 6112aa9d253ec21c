"""The admission of new connections, on real sockets."""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Callable
from contextlib import ExitStack, closing

import pytest
import uvloop

from ssgovern.transport.admission import Admission, AdmissionRate, PortGate
from ssgovern.transport.listening import listen
from ssgovern.transport.overload import OverloadReport


def admitted(rate: AdmissionRate, *, is_behind: bool) -> int:
    rate.on_tick(is_behind=is_behind)
    return sum(iter(rate.take, False))


def test_the_rate_follows_the_delay_but_never_reaches_zero() -> None:
    """It grows while it is used, falls while the node is behind, and starts low after a lull."""
    rate = AdmissionRate()
    first, *_, last = [admitted(rate, is_behind=False) for _ in range(20)]
    assert last > 20 * first
    for _ in range(40):
        rate.on_tick(is_behind=False)
    assert admitted(rate, is_behind=False) <= first
    assert 0 < sum([admitted(rate, is_behind=True) for _ in range(40)][-4:]) < first / 4


def test_clients_whose_work_comes_late_are_admitted_slowly_but_never_stop_others() -> None:
    """Regression: the rate grew for the 3 s before the first request, and thousands timed out."""
    rate, by_tick = AdmissionRate(), [0]
    for _ in range(600):
        rate.on_tick(is_behind=False, expected=sum(by_tick[-60:]))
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
            responses = [await response(each) for each in clients]
        running.cancel()
        await asyncio.wait([running])
        turned_away = admission.report.recent()["the echo port", "cpu"].turned_away
        assert (responses.count(b"hello"), responses.count(b"")) == (len(made), turned_away)
        assert len(made) + turned_away == len(clients)

    with ExitStack() as stack, asyncio.Runner(loop_factory=new_loop) as runner:
        runner.run(main(stack))
    assert caplog.text.count("the echo port turns clients away") == 1
