"""A TCP load balancer, for clients that know only one address."""

from __future__ import annotations

import asyncio
import threading
from collections import deque
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress


async def _copy(
    source: asyncio.StreamReader, target: asyncio.StreamWriter, paused: threading.Event
) -> None:
    # A killed peer resets its connection; closing passes that on.
    with suppress(OSError):
        while chunk := await source.read(65_536):
            while paused.is_set():
                await asyncio.sleep(0.02)
            target.write(chunk)
            await target.drain()
    target.close()


async def _serve(server: asyncio.Server, stop: asyncio.Event) -> None:
    """Close the server at `stop`, and end its connections.

    This must run in the thread that has created their tasks, or `all_tasks` misses them.
    """
    await stop.wait()
    server.close()
    left = asyncio.all_tasks() - {asyncio.current_task()}
    for task in left:
        task.cancel()
    await asyncio.gather(*left, return_exceptions=True)


@contextmanager
def balancing(port: int, targets: Iterable[int]) -> Iterator[threading.Event]:
    """Forward a port to the first target, and to the next once that refuses a connection.

    While the returned event is set, the balancer holds all data back.
    """
    order, paused = deque(targets), threading.Event()

    async def forward(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            for target in tuple(order):
                try:
                    answers, requests = await asyncio.open_connection("127.0.0.1", target)
                except OSError:
                    if order[0] == target:
                        order.rotate(-1)
                    continue
                try:
                    await asyncio.gather(
                        _copy(reader, requests, paused), _copy(answers, writer, paused)
                    )
                finally:
                    requests.close()
                return
        finally:
            writer.close()

    with asyncio.Runner() as runner:
        loop, stop = runner.get_loop(), asyncio.Event()
        server = runner.run(asyncio.start_server(forward, "127.0.0.1", port))
        thread = threading.Thread(target=loop.run_until_complete, args=(_serve(server, stop),))
        thread.start()
        try:
            yield paused
        finally:
            loop.call_soon_threadsafe(stop.set)
            thread.join()
