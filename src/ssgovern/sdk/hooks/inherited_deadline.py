"""Ends an attempt at the deadline of the request being served, unless that request was answered.

A handler may start a call in the background and respond. The library's time-out would then still
cut that call, so the deadline is kept out of it and enforced here.
"""

from __future__ import annotations

import asyncio
import contextvars
import threading
from concurrent.futures import Future, wait
from functools import partial

from ssgovern.errors import DeadlineExceededError
from ssgovern.sdk.calls.call import GovernedCall
from ssgovern.sdk.hooks.exchange import (
    AsyncExchange,
    BlockingExchange,
    Exchange,
    Response,
)

SENDING_THREADS_MAX = 64
"""The most attempts that run in threads of their own. Further ones end at the deadline anyway."""

_threads = threading.BoundedSemaphore(SENDING_THREADS_MAX)


async def send_within(exchange: AsyncExchange[Response], call: GovernedCall) -> Response:
    """Make one attempt. A missed deadline raises an error caused by `DeadlineExceededError`."""
    left_s = call.detach_inherited_deadline()
    if left_s is None:
        return await exchange.send(call)
    scope = asyncio.timeout(None)

    def maybe_expire() -> None:
        if call.inherits_deadline:
            scope.reschedule(0.0)

    timer = asyncio.get_running_loop().call_later(left_s, maybe_expire)
    try:
        async with scope:
            return await exchange.send(call)
    except TimeoutError:
        if not scope.expired():
            raise
    finally:
        timer.cancel()
    raise _too_late(exchange)


def send_within_blocking(exchange: BlockingExchange[Response], call: GovernedCall) -> Response:
    """Like `send_within`, from a thread.

    A thread cannot be interrupted, so an attempt that can outlive the response runs in another one,
    which is abandoned at the deadline.
    """
    if not (call.inherits_deadline and _may_outlive(call) and _threads.acquire(blocking=False)):
        return exchange.send(call)
    left_s = call.detach_inherited_deadline()
    if left_s is None:
        _threads.release()
        return exchange.send(call)
    outcome: Future[Response] = Future()

    def send() -> None:
        try:
            outcome.set_result(exchange.send(call))
        except BaseException as error:  # noqa: BLE001 - raised in the calling thread
            outcome.set_exception(error)
        finally:
            _threads.release()

    run = contextvars.copy_context().run
    threading.Thread(target=run, args=(send,), name="ssgovern attempt", daemon=True).start()
    if wait([outcome], left_s).not_done and call.inherits_deadline:
        outcome.add_done_callback(partial(_discard, exchange))
        raise _too_late(exchange)
    return outcome.result()


def _may_outlive(call: GovernedCall) -> bool:
    # Starlette and FastAPI run `def` handlers in AnyIO's threads, and the response waits for those.
    if call.serving_thread == threading.get_ident():
        return False
    return not type(threading.current_thread()).__module__.startswith("anyio.")


def _discard(exchange: BlockingExchange[Response], outcome: Future[Response]) -> None:
    if outcome.exception() is None:
        exchange.discard(outcome.result())


def _too_late(exchange: Exchange[Response]) -> Exception:
    name = exchange.target.name
    cause = DeadlineExceededError(
        f"{name}: no answer before the deadline of the request being served", service=name
    )
    error = exchange.translate(cause)
    error.__cause__ = cause
    return error
