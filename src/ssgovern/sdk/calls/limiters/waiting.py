"""Waits while a call or an incoming request is queued, in an event loop or in a thread.

The request's place in the queue is called a ticket. If the wait is cancelled, the place is given up
later, when the hook calls `end()`.
"""

from __future__ import annotations

import asyncio
import contextlib
import threading

from ssgovern.runtime.threads import wait_for
from ssgovern.sdk.calls.limiters.limited_request import LimitedRequest
from ssgovern.sdk.calls.limiters.limiting import Ticket


async def wait(request: LimitedRequest) -> None:
    """Wait until a request that is queued for a limit is either admitted or refused."""
    while (ticket := request.ticket) is not None:
        await _settled(ticket)
        request.resume()


def wait_blocking(request: LimitedRequest) -> None:
    """Like `wait`, but block the calling thread until the request is admitted or refused."""
    while (ticket := request.ticket) is not None:
        settled = threading.Event()
        ticket.wake = settled.set
        if not ticket.is_settled:
            wait_for(settled, ticket.wait_s)
        request.resume()


async def _settled(ticket: Ticket) -> None:
    loop = asyncio.get_running_loop()
    settled = asyncio.Event()

    def wake() -> None:
        # `wake` runs inside another call, the one that has just freed a place under the limit. That
        # call must not fail if the waiter's loop has been closed, so suppress the error.
        with contextlib.suppress(RuntimeError):
            loop.call_soon_threadsafe(settled.set)

    ticket.wake = wake
    if ticket.is_settled:
        # There is nothing to wait for, but let other tasks run once anyway. `Admission._yield_once`
        # issues an already settled ticket for that very purpose.
        await asyncio.sleep(0)
        return
    timer = loop.call_later(ticket.wait_s, settled.set)
    try:
        await settled.wait()
    finally:
        timer.cancel()
