"""A blocking gRPC channel to a service.

A streaming RPC returns the library's own call object, once an instance is connected.
"""

from __future__ import annotations

import concurrent.futures
import contextvars
import functools
import threading
import time
from collections.abc import Callable, Iterator, Mapping
from typing import Any, Self

import grpc

from ssgovern.sdk.calls.call import GovernedCall
from ssgovern.sdk.calls.selection.balancing import Upstream
from ssgovern.sdk.hooks.attempts import BlockingAttempts
from ssgovern.sdk.hooks.exchange import (
    MIRROR_TIMEOUT_S,
    AnyRegistry,
    BlockingExchange,
    HeaderPairs,
    sooner,
)
from ssgovern.sdk.hooks.pools import DEFAULT_POLICY
from ssgovern.sdk.hooks.rpc.exchange import (
    CONNECT_S_MAX,
    RpcChannels,
    RpcExchange,
    RpcMethod,
    Shape,
)
from ssgovern.sdk.hooks.rpc.statuses import status_of

_IDLE, _CONNECTING, _READY = 0, 1, 2
"""The states of gRPC's core."""
FUTURE_THREADS_MAX = 256
"""The most unary futures in flight per channel.

Each runs in a thread. At the limit, `future` waits until one of them ends.
"""
FUTURE_WAIT_S_MAX = 30.0


class GovernedChannel(grpc.Channel):
    """Balances each RPC over the service's instances. Its state is READY until it is closed."""

    def __init__(
        self,
        registry: AnyRegistry | None,
        services: Mapping[str, str] | None,
        channels: RpcChannels,
    ) -> None:
        self._channels = channels
        self._attempts = BlockingAttempts(registry, services)
        self._threads = threading.BoundedSemaphore(FUTURE_THREADS_MAX)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        for channel in self._channels.take_all():
            channel.close()

    def subscribe(self, callback: Callable[[Any], None], try_to_connect: bool = False) -> None:
        state = grpc.ChannelConnectivity
        now = state.SHUTDOWN if self._channels.is_closed else state.READY
        # Call back from another thread, as grpcio does. `channel_ready_future` holds a lock while
        # it subscribes, so a direct call would deadlock.
        threading.Thread(target=callback, args=(now,), name="ssgovern rpc", daemon=True).start()

    def unsubscribe(self, callback: Callable[[Any], None]) -> None:
        """Do nothing: a callback is called only once."""

    def _callable(
        self,
        shape: Shape,
        /,
        method: str,
        request_serializer: Any = None,
        response_deserializer: Any = None,
        _registered_method: bool | None = False,
    ) -> Any:
        described = self._channels.method(shape, method, request_serializer, response_deserializer)
        return _RpcCallable(self._attempts, self._channels, described, self._threads)

    unary_unary: Any = functools.partialmethod(_callable, "unary_unary")
    unary_stream: Any = functools.partialmethod(_callable, "unary_stream")
    stream_unary: Any = functools.partialmethod(_callable, "stream_unary")
    stream_stream: Any = functools.partialmethod(_callable, "stream_stream")


class _RpcCallable:
    """Calls one RPC method, unary or streaming. grpcio calls such an object a "multi-callable"."""

    def __init__(
        self,
        attempts: BlockingAttempts,
        channels: RpcChannels,
        method: RpcMethod,
        threads: threading.Semaphore,
    ) -> None:
        self._threads = threads
        self._attempts = attempts
        self._channels = channels
        self._method = method

    def __call__(self, *arguments: Any, **keywords: Any) -> Any:
        rpc = self._run(self._exchange(*arguments, **keywords))
        return rpc if self._method.shape.endswith("stream") else rpc.result()

    def with_call(self, *arguments: Any, **keywords: Any) -> tuple[Any, Any]:
        rpc = self._run(self._exchange(*arguments, **keywords))
        return rpc.result(), rpc

    def future(self, *arguments: Any, **keywords: Any) -> Any:
        exchange = self._exchange(*arguments, **keywords)
        if exchange.is_streaming:
            return self._run(exchange)
        timeout_s = exchange.timeout_s
        if not self._threads.acquire(timeout=sooner(timeout_s, FUTURE_WAIT_S_MAX)):
            is_late = timeout_s is not None and timeout_s <= FUTURE_WAIT_S_MAX
            codes = grpc.StatusCode
            return SettledRpcError(
                [],
                codes.DEADLINE_EXCEEDED if is_late else codes.RESOURCE_EXHAUSTED,
                f"{FUTURE_THREADS_MAX} futures are in flight on this channel: use grpc.aio",
            )
        exchange.timeout_s = exchange.time_remaining()
        return _RpcFuture(exchange, self._run, self._threads.release)

    def _exchange(
        self,
        request: Any = None,
        timeout: float | None = None,
        metadata: Any = None,
        credentials: grpc.CallCredentials | None = None,
        wait_for_ready: bool | None = None,
        compression: grpc.Compression | None = None,
        *,
        request_iterator: Any = None,
    ) -> _BlockingRpcExchange:
        sent = request if request_iterator is None else request_iterator
        options = {
            "credentials": credentials,
            "wait_for_ready": wait_for_ready,
            "compression": compression,
        }
        return _BlockingRpcExchange(self._channels, self._method, sent, timeout, metadata, options)

    def _run(self, exchange: _BlockingRpcExchange) -> Any:
        try:
            return self._run_when_ready(exchange)
        except grpc.RpcError as error:
            # Return the error instead of raising it. A gRPC error also acts as a call object, which
            # raises the error when the application reads its result.
            return error

    def _run_when_ready(self, exchange: _BlockingRpcExchange) -> Any:
        while True:
            try:
                return self._attempts.run(self._channels.service, exchange)
            except SettledRpcError as error:
                if exchange.is_cancelled or (pause_s := exchange.pause_until_ready(error)) is None:
                    raise
            time.sleep(pause_s)
            exchange.start_again()


class _BlockingRpcExchange(RpcExchange, BlockingExchange[Any]):
    is_cancellable = False
    is_cancelled = False
    rpc_in_flight: Any = None

    def send(self, call: GovernedCall) -> Any:
        began_s = time.monotonic()
        channel = self._channel(call)
        try:
            if self._channels.pools.retired:
                for unused in self._channels.pools.take_unused():
                    unused.close()
            if not _connected(channel, call.timeout_s):
                raise self._not_connected(call.upstream.address)
            rpc = self._start(channel, self._arguments(call, time.monotonic() - began_s))
        except BaseException as error:
            self._release()
            if isinstance(error, grpc.FutureCancelledError):
                call.cancelled()
            raise
        if not self.is_streaming:
            self._release()
            if rpc.code() is grpc.StatusCode.DEADLINE_EXCEEDED:
                raise rpc
            self._note(rpc.code(), rpc.trailing_metadata())
        elif not isinstance(rpc, grpc.Call):
            return _IteratedStream(rpc, functools.partial(self._end_stream, call))
        return rpc

    def discard(self, response: Any) -> None:
        response.cancel()
        self._release()

    def send_copy(self, upstream: Upstream, headers: HeaderPairs) -> None:
        channels, user = self._channels, object()
        borrowed = channels.pools.borrow(
            channels.service, self.target, upstream, DEFAULT_POLICY, user
        )
        try:
            self._method.on(borrowed.pool)(self._request, **self._with(headers, MIRROR_TIMEOUT_S))
        finally:
            borrowed.users.discard(user)

    def send_untouched(self) -> Any:
        channel = self._channels.plain()
        # gRPC itself would wait for DNS for ever, even if the name became that of a service.
        if self._options["wait_for_ready"] and not _connected(channel, self.timeout_s):
            raise self._not_connected(self._channels.service)
        rpc = self._start(channel, self._with((), self.time_remaining()))
        self.status = 200 if self.is_streaming else status_of(rpc.code())
        if self.status == 503 and self._may_be_mistyped:
            self._check_resolved(rpc.details())
        return rpc

    def hand_over(self, response: Any, call: GovernedCall) -> bool:
        if self.is_streaming and not isinstance(response, _IteratedStream):
            # The callback must not reference `response`: gRPC cancels an abandoned stream when that
            # object is garbage-collected, and a reference would prevent it.
            state = response._state
            if not response.add_callback(lambda: self._end_stream(call, state.code)):
                self._end_stream(call, state.code)
        return self.is_streaming

    def _start(self, channel: Any, arguments: dict[str, Any]) -> Any:
        """Send the RPC. A streaming RPC returns as soon as it has started, and a unary RPC returns
        when it has ended.
        """
        method = self._method.on(channel)
        if self.is_streaming:
            start = method.future if self._method.shape == "stream_unary" else method
            return start(self._request, **arguments)
        if self.is_cancellable:
            self.rpc_in_flight = rpc = method.future(self._request, **arguments)
            if self.is_cancelled:
                rpc.cancel()
            rpc.exception()
            return rpc
        try:
            return method.with_call(self._request, **arguments)[1]
        except grpc.RpcError as error:
            return error

    def _error(self, code: grpc.StatusCode, details: str) -> Exception:
        return SettledRpcError([], code, details)

    def _settled(self, messages: list[Any]) -> Any:
        return SettledRpcError(messages, grpc.StatusCode.OK, "")


def _connected(channel: Any, timeout_s: float | None) -> bool:
    # Use gRPC's private channel object, because the public `subscribe` would start a polling thread
    # for each instance. Instrumentation wraps channels, and keeps the inner one under that name.
    core = channel._channel
    while isinstance(core, grpc.Channel):
        core = core._channel  # type: ignore[attr-defined]
    state = core.check_connectivity_state(True)  # noqa: FBT003
    if state != _READY:
        until_s = time.time() + (sooner(timeout_s, CONNECT_S_MAX) or 0.0)
        while state in (_IDLE, _CONNECTING) and time.time() < until_s:
            core.watch_connectivity_state(state, until_s)
            state = core.check_connectivity_state(True)  # noqa: FBT003
    return bool(state == _READY)


class _IteratedStream:
    """A stream that instrumentation has reduced to an iterator. Only reading reveals its end."""

    def __init__(
        self, messages: Iterator[Any], end: Callable[[grpc.StatusCode | None], None]
    ) -> None:
        self._messages = messages
        self._end: Callable[[grpc.StatusCode | None], None] | None = end

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> Any:
        try:
            return next(self._messages)
        except StopIteration:
            self._ended(grpc.StatusCode.OK)
            raise
        except BaseException as error:
            self._ended(error.code() if isinstance(error, grpc.Call) else None)
            raise

    def close(self) -> None:
        """Abandon the stream. grpcio cancels it once nothing refers to it."""
        self._messages = iter(())
        self._ended(grpc.StatusCode.CANCELLED)

    __del__ = cancel = close

    def _ended(self, code: grpc.StatusCode | None) -> None:
        end, self._end = self._end, None
        if end is not None:
            end(code)


@grpc.Call.register
@grpc.Future.register
class SettledRpcError(grpc.RpcError):
    """An RPC that never reached an instance. As in grpcio, it is both a call and an exception."""

    def __init__(self, messages: list[Any], code: grpc.StatusCode, details: str) -> None:
        super().__init__(f"{code.name}: {details}")
        self._first = messages[:1]
        self._messages = iter(messages)
        self._code = code
        self._details = details

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> Any:
        if self.exception() is not None:
            raise self
        return next(self._messages)

    def result(self, timeout: float | None = None) -> Any:
        if self.exception() is not None:
            raise self
        return self._first[0]

    def exception(self, timeout: float | None = None) -> Exception | None:
        return None if self._code is grpc.StatusCode.OK else self

    def traceback(self, timeout: float | None = None) -> Any:
        return self.__traceback__

    def code(self) -> grpc.StatusCode:
        return self._code

    def details(self) -> str:
        return self._details

    debug_error_string = details

    def initial_metadata(self) -> tuple[Any, ...]:
        return ()

    trailing_metadata = initial_metadata

    def done(self) -> bool:
        return True

    def cancel(self) -> bool:
        return False

    cancelled = running = is_active = cancel

    def time_remaining(self) -> None:
        return None

    def add_callback(self, callback: Callable[[], None]) -> bool:
        return False

    def add_done_callback(self, callback: Callable[[Any], None]) -> None:
        callback(self)


def _delegated(name: str) -> Any:
    return lambda self: getattr(self._outcome(None), name)()


@grpc.Call.register
@grpc.Future.register
class _RpcFuture:
    """A unary RPC whose attempts run in a thread of their own."""

    def __init__(
        self, exchange: _BlockingRpcExchange, run: Callable[[Any], Any], on_end: Callable[[], None]
    ) -> None:
        exchange.is_cancellable = True
        self._exchange = exchange
        self._future: concurrent.futures.Future[Any] = concurrent.futures.Future()
        context = contextvars.copy_context()
        # Add this callback first, so that it releases the thread's slot before the application's
        # callbacks run: they may start new futures.
        self._future.add_done_callback(lambda _: on_end())
        try:
            threading.Thread(
                target=context.run, args=(self._run, run), name="ssgovern rpc", daemon=True
            ).start()
        except RuntimeError as error:
            self._future.set_exception(error)

    def result(self, timeout: float | None = None) -> Any:
        return self._outcome(timeout).result()

    def exception(self, timeout: float | None = None) -> Any:
        return self._outcome(timeout).exception()

    def traceback(self, timeout: float | None = None) -> Any:
        return self._outcome(timeout).traceback()

    def cancel(self) -> bool:
        if self.done():
            return False
        self._exchange.is_cancelled = True
        if self._exchange.rpc_in_flight is not None:
            self._exchange.rpc_in_flight.cancel()
        return True

    def cancelled(self) -> bool:
        return self._exchange.is_cancelled

    def done(self) -> bool:
        return self.cancelled() or self._future.done()

    def running(self) -> bool:
        return not self.done()

    is_active = running

    def time_remaining(self) -> float | None:
        return self._exchange.time_remaining()

    def add_done_callback(self, callback: Callable[[Any], None]) -> None:
        self._future.add_done_callback(lambda _: callback(self))

    def add_callback(self, callback: Callable[[], None]) -> bool:
        if self._future.done():
            return False
        self._future.add_done_callback(lambda _: callback())
        return True

    def code(self) -> Any:
        return grpc.StatusCode.CANCELLED if self.cancelled() else self._outcome(None).code()

    details = _delegated("details")
    initial_metadata = _delegated("initial_metadata")
    trailing_metadata = _delegated("trailing_metadata")

    def _run(self, run: Callable[[Any], Any]) -> None:
        try:
            self._future.set_result(run(self._exchange))
        except Exception as error:  # noqa: BLE001 - raised to the caller by `result`
            self._future.set_exception(error)

    def _outcome(self, timeout_s: float | None) -> Any:
        if self.cancelled():
            raise grpc.FutureCancelledError
        try:
            return self._future.result(timeout_s)
        except TimeoutError:
            raise grpc.FutureTimeoutError from None
