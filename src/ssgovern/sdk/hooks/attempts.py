"""Runs a governed call, including its waits, attempts, mirroring and fallback.

There is an asynchronous and a blocking version. The governor makes the decisions and an `Exchange`
sends the requests, so this module depends on no HTTP library. Invariant: every call that begins is
also ended, either here or by the response object that takes it over.
"""

from __future__ import annotations

import asyncio
import inspect
import logging
import os
import sys
import threading
import time
from collections.abc import Mapping

from ssgovern.errors import DeadlineExceededError
from ssgovern.runtime.tasks import cancelled
from ssgovern.sdk.calls.call import GovernedCall
from ssgovern.sdk.calls.fallbacks import fallback_named
from ssgovern.sdk.calls.governor import governor_of
from ssgovern.sdk.calls.limiters.waiting import wait, wait_blocking
from ssgovern.sdk.calls.names import services_by_host
from ssgovern.sdk.calls.refusal import CallRefusal
from ssgovern.sdk.calls.selection.balancing import Upstream
from ssgovern.sdk.calls.unknown import GATEWAY_STATUSES
from ssgovern.sdk.hooks.exchange import (
    AnyRegistry,
    AsyncExchange,
    BlockingExchange,
    Exchange,
    HeaderPairs,
    Response,
)
from ssgovern.sdk.hooks.inherited_deadline import send_within, send_within_blocking

MIRROR_TASKS_MAX = 100
"""The most mirrored requests in flight per client.

Extra ones are dropped, so that a slow mirror does not burden the caller.
"""
MIRROR_THREADS_MAX = 8

_logger = logging.getLogger("ssgovern.calls")


class AsyncAttempts:
    """Runs the governed calls of one asynchronous client.

    A URL's host is taken as the service name, unless `services` maps it to a different name.
    """

    def __init__(self, registry: AnyRegistry | None, services: Mapping[str, str] | None) -> None:
        self._governor = governor_of(registry)
        self._services = services_by_host(services, os.environ)
        self._mirrors: dict[asyncio.Task[None], None] = {}

    async def run(self, host: str, exchange: AsyncExchange[Response]) -> Response:
        """Make a governed call and return its response, or raise the client library's error."""
        name, governor = self._services.get(host, host), self._governor
        exchange.target = target = governor.targets.get(name) or await governor.find(name)
        if target.is_passthrough:
            return await self._pass_untouched(name, exchange)

        call = target.begin(
            exchange, exchange.route, exchange.timeout_s, exchange.idempotent, exchange.replayable
        )
        is_handed_over = False
        try:
            if call.ticket is not None:
                await wait(call)
            if call.refusal is None and call.mirror is not None:
                self._mirror(exchange, call.mirror, call.mirror_headers())
            while call.refusal is None:
                try:
                    response = await send_within(exchange, call)
                except BaseException as error:
                    pause_s = _pause_after(error, exchange, call)
                    if call.has_fallen_back:
                        continue
                    if pause_s is None:
                        raise
                else:
                    pause_s = _pause_after_answer(exchange, call)
                    if pause_s is None:
                        is_handed_over = exchange.may_stream and exchange.hand_over(response, call)
                        return response
                    await exchange.discard(response)
                await asyncio.sleep(pause_s)
                call.retry()
        finally:
            if is_handed_over:
                call.streams()
            else:
                call.end()

        function = fallback_named(call.refusal.fallback)
        if function is None:
            return _refuse(exchange, call.refusal)
        value = function(exchange)
        return exchange.substitute(await value if inspect.isawaitable(value) else value)

    async def close(self) -> None:
        """Cancel the mirrored requests in flight."""
        for task in list(self._mirrors):
            await cancelled(task)

    async def _pass_untouched(self, name: str, exchange: AsyncExchange[Response]) -> Response:
        began_s = time.monotonic()
        try:
            try:
                response = await exchange.send_untouched()
            finally:
                _count_external(exchange, began_s)
        except Exception as error:
            if exchange.failure(error) == "connect":
                _note(error, await self._governor.unknown.explain(name))
            raise
        if exchange.status in GATEWAY_STATUSES:
            self._governor.unknown.warn_soon(name)
        return response

    def _mirror(
        self, exchange: AsyncExchange[Response], upstream: Upstream, headers: HeaderPairs
    ) -> None:
        async def send() -> None:
            try:
                await exchange.send_copy(upstream, headers)
            except Exception:
                _logger.debug("the copy for %s failed", upstream.address, exc_info=True)

        if len(self._mirrors) < MIRROR_TASKS_MAX:
            task = asyncio.create_task(send(), name="ssgovern mirror")
            self._mirrors[task] = None
            task.add_done_callback(self._mirrors.pop)


class BlockingAttempts:
    """Runs the calls of one blocking client, from any number of threads."""

    def __init__(self, registry: AnyRegistry | None, services: Mapping[str, str] | None) -> None:
        self._governor = governor_of(registry)
        self._services = services_by_host(services, os.environ)
        self._mirrors = threading.BoundedSemaphore(MIRROR_THREADS_MAX)

    def run(self, host: str, exchange: BlockingExchange[Response]) -> Response:
        """Make a governed call and return its response, or raise the client library's error."""
        name = self._services.get(host, host)
        exchange.target = target = self._governor.target(name) or self._governor.find_blocking(name)
        if target.is_passthrough:
            return self._pass_untouched(name, exchange)

        call = target.begin(
            exchange, exchange.route, exchange.timeout_s, exchange.idempotent, exchange.replayable
        )
        is_handed_over = False
        try:
            if call.ticket is not None:
                wait_blocking(call)
            if call.refusal is None and call.mirror is not None:
                self._mirror(exchange, call.mirror, call.mirror_headers())
            while call.refusal is None:
                try:
                    response = send_within_blocking(exchange, call)
                except BaseException as error:
                    pause_s = _pause_after(error, exchange, call)
                    if call.has_fallen_back:
                        continue
                    if pause_s is None:
                        raise
                else:
                    pause_s = _pause_after_answer(exchange, call)
                    if pause_s is None:
                        is_handed_over = exchange.hand_over(response, call)
                        return response
                    exchange.discard(response)
                time.sleep(pause_s)
                call.retry()
        finally:
            if is_handed_over:
                call.streams()
            else:
                call.end()

        function = fallback_named(call.refusal.fallback)
        if function is None:
            return _refuse(exchange, call.refusal)
        if inspect.iscoroutinefunction(function):
            raise TypeError(
                f"the fallback {call.refusal.fallback!r} is asynchronous, but this client blocks"
            )
        return exchange.substitute(function(exchange))

    def _pass_untouched(self, name: str, exchange: BlockingExchange[Response]) -> Response:
        began_s = time.monotonic()
        try:
            try:
                response = exchange.send_untouched()
            finally:
                _count_external(exchange, began_s)
        except Exception as error:
            if exchange.failure(error) == "connect":
                _note(error, self._governor.unknown.explain_blocking(name))
            raise
        if exchange.status in GATEWAY_STATUSES:
            self._governor.unknown.warn_soon(name)
        return response

    def _mirror(
        self, exchange: BlockingExchange[Response], upstream: Upstream, headers: HeaderPairs
    ) -> None:
        def send() -> None:
            try:
                exchange.send_copy(upstream, headers)
            except Exception:
                _logger.debug("the copy for %s failed", upstream.address, exc_info=True)
            finally:
                self._mirrors.release()

        if self._mirrors.acquire(blocking=False):
            threading.Thread(target=send, name="ssgovern mirror", daemon=True).start()


def _note(error: Exception, explanation: str) -> None:
    if explanation:
        error.add_note(explanation)


def _pause_after_answer(exchange: Exchange[Response], call: GovernedCall) -> float | None:
    if exchange.status is None:
        return None
    return call.answered(exchange.status, exchange.retry_after, mark=exchange.failure_mark)


def _pause_after(
    error: BaseException, exchange: Exchange[Response], call: GovernedCall
) -> float | None:
    """Report a failed attempt. Return the pause before a retry, or None for no retry."""
    if not isinstance(error, Exception):
        # asyncio, AnyIO and gevent end an attempt with exceptions of this kind.
        call.cancelled()
        return None
    is_late = isinstance(error.__cause__, DeadlineExceededError)
    kind = "timeout" if is_late else exchange.failure(error)
    pause_s = None if kind is None else call.failed(kind)
    return None if exchange.is_out_of_time else pause_s


def _refuse(exchange: Exchange[Response], refusal: CallRefusal) -> Response:
    if refusal.answer is not None:
        return exchange.canned(refusal.answer)
    error = refusal.error()
    raise exchange.translate(error) from error


def _count_external(exchange: Exchange[Response], began_s: float) -> None:
    seconds = time.monotonic() - began_s
    is_cancelled = not isinstance(sys.exception(), Exception | None)
    status = exchange.status or (None if is_cancelled else 0)
    exchange.target.count_external(exchange.method, status, seconds)
