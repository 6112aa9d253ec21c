"""A `grpc.aio` channel to a service. Each RPC is a task that runs the attempts."""

from __future__ import annotations

import asyncio
import functools
from collections.abc import AsyncIterator, Callable, Generator, Mapping
from contextlib import suppress
from typing import Any, Self

import grpc
from grpc import aio

from ssgovern.runtime.tasks import cancelled
from ssgovern.sdk.calls.call import GovernedCall
from ssgovern.sdk.calls.governor import governor_of
from ssgovern.sdk.calls.selection.balancing import Upstream
from ssgovern.sdk.hooks.attempts import AsyncAttempts
from ssgovern.sdk.hooks.exchange import (
    MIRROR_TIMEOUT_S,
    AnyRegistry,
    AsyncExchange,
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

_State = grpc.ChannelConnectivity


class GovernedAioChannel(aio.Channel):
    """Balances each RPC over the service's instances. Its state is READY until it is closed."""

    def __init__(
        self,
        registry: AnyRegistry | None,
        services: Mapping[str, str] | None,
        channels: RpcChannels,
    ) -> None:
        self._registry = registry
        self._name = (services or {}).get(channels.service, channels.service)
        self._channels = channels
        self._attempts = AsyncAttempts(registry, services)
        self._tasks: dict[asyncio.Task[None], None] = {}
        self._closed = asyncio.Event()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def close(self, grace: float | None = None) -> None:
        """Give the RPCs in flight `grace` seconds, then cancel them."""
        self._channels.is_closed = True
        self._closed.set()
        if grace and self._tasks:
            await asyncio.wait(self._tasks, timeout=grace)
        for task in list(self._tasks):
            await cancelled(task)
        await self._attempts.close()
        for channel in self._channels.take_all():
            await channel.close()

    def get_state(self, try_to_connect: bool = False) -> grpc.ChannelConnectivity:
        return _State.SHUTDOWN if self._closed.is_set() else _State.READY

    async def wait_for_state_change(self, last_observed_state: grpc.ChannelConnectivity) -> None:
        if last_observed_state is _State.READY:
            await self._closed.wait()

    async def channel_ready(self) -> None:
        """Wait for the service's first list of instances."""
        await governor_of(self._registry).find(self._name)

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
        return functools.partial(self._start, described)

    unary_unary: Any = functools.partialmethod(_callable, "unary_unary")
    unary_stream: Any = functools.partialmethod(_callable, "unary_stream")
    stream_unary: Any = functools.partialmethod(_callable, "stream_unary")
    stream_stream: Any = functools.partialmethod(_callable, "stream_stream")

    def _start(
        self,
        method: RpcMethod,
        request: Any = None,
        timeout: float | None = None,
        metadata: Any = None,
        credentials: grpc.CallCredentials | None = None,
        wait_for_ready: bool | None = None,
        compression: grpc.Compression | None = None,
        *,
        request_iterator: Any = None,
    ) -> _AioRpc:
        sent = request if request_iterator is None else request_iterator
        options = {
            "credentials": credentials,
            "wait_for_ready": wait_for_ready,
            "compression": compression,
        }
        exchange = _AioExchange(self._channels, method, sent, timeout, metadata, options)
        task = asyncio.create_task(self._run(exchange), name=f"ssgovern {method.path}")
        self._tasks[task] = None
        task.add_done_callback(self._tasks.pop)
        task.add_done_callback(exchange.on_task_done)
        return _AioRpc(exchange, task)

    async def _run(self, exchange: _AioExchange) -> None:
        try:
            exchange.outcome = await self._run_when_ready(exchange)
        except Exception as error:  # noqa: BLE001 - raised to the caller by `_SettledAioRpc`
            exchange.outcome = _SettledAioRpc([], error)
        exchange.started.set()
        await exchange.finish()

    async def _run_when_ready(self, exchange: _AioExchange) -> Any:
        while True:
            try:
                return await self._attempts.run(self._channels.service, exchange)
            except aio.AioRpcError as error:
                if (pause_s := exchange.pause_until_ready(error)) is None:
                    raise
            await asyncio.sleep(pause_s)
            exchange.start_again()


class _AioExchange(RpcExchange, AsyncExchange[Any]):
    def __init__(self, *arguments: Any) -> None:
        super().__init__(*arguments)
        self.outcome: Any = None
        self.started = asyncio.Event()
        """Set once `outcome` holds the RPC that is returned to the caller."""
        self._call: GovernedCall | None = None

    async def send(self, call: GovernedCall) -> Any:
        loop = asyncio.get_running_loop()
        began_s = loop.time()
        channel = self._channel(call)
        rpc = None
        try:
            if self._channels.pools.retired:
                for unused in self._channels.pools.take_unused():
                    await unused.close()
            if not await _connected(channel, call.timeout_s):
                raise self._not_connected(call.upstream.address)
            arguments = self._arguments(call, loop.time() - began_s)
            rpc = self._method.on(channel)(self._request, **arguments)
            if self.is_streaming:
                return rpc
            code = await _code(rpc)
            if code is grpc.StatusCode.DEADLINE_EXCEEDED:
                await rpc
            self._note(code, await rpc.trailing_metadata())
        except BaseException:
            if rpc is not None:
                rpc.cancel()
            self._release()
            raise
        self._release()
        return rpc

    async def discard(self, response: Any) -> None:
        response.cancel()

    async def send_copy(self, upstream: Upstream, headers: HeaderPairs) -> None:
        channels, user = self._channels, object()
        borrowed = channels.pools.borrow(
            channels.service, self.target, upstream, DEFAULT_POLICY, user
        )
        rpc = self._method.on(borrowed.pool)(self._request, **self._with(headers, MIRROR_TIMEOUT_S))
        try:
            await rpc.code()
        finally:
            rpc.cancel()
            borrowed.users.discard(user)

    async def send_untouched(self) -> Any:
        channel = self._channels.plain()
        # gRPC itself would wait for DNS for ever, even if the name became that of a service.
        if self._options["wait_for_ready"] and not await _connected(channel, self.timeout_s):
            raise self._not_connected(self._channels.service)
        arguments = self._with((), self.time_remaining())
        self.outcome = rpc = self._method.on(channel)(self._request, **arguments)
        if not self._may_be_mistyped:
            self.started.set()
        self.status = status_of(await _code(rpc))
        if self.status == 503 and self._may_be_mistyped:
            self._check_resolved(await rpc.details())
        return rpc

    def hand_over(self, response: Any, call: GovernedCall) -> bool:
        if self.is_streaming:
            self._call = call
        return self.is_streaming

    async def finish(self) -> None:
        """Wait until a streaming RPC has ended, and then end its `GovernedCall`."""
        if self._call is not None:
            code = None
            # An interceptor's own error reaches the caller when it reads from the stream.
            with suppress(Exception):
                code = await _code(self.outcome)
            self._end_stream(self._call, code)

    def on_task_done(self, task: asyncio.Task[None]) -> None:
        """If the task was cancelled, cancel the RPC too.

        This is a callback, because a task that is cancelled before it starts runs none of its code.
        """
        if not task.cancelled():
            return
        if self.outcome is None:
            self.outcome = _SettledAioRpc([], asyncio.CancelledError())
        self.outcome.cancel()
        self.started.set()
        if self._call is not None:
            self._end_stream(self._call, grpc.StatusCode.CANCELLED)

    def _error(self, code: grpc.StatusCode, details: str) -> Exception:
        return aio.AioRpcError(code, aio.Metadata(), aio.Metadata(), details)

    def _settled(self, messages: list[Any]) -> Any:
        return _SettledAioRpc(messages, None)


async def _code(rpc: Any) -> grpc.StatusCode:
    """Wait for the end of an RPC, and return its code."""
    code: grpc.StatusCode = await rpc.code()
    # With interceptors, grpcio turns the cancellation of the waiting task into a code.
    if (task := asyncio.current_task()) is not None and task.cancelling():
        raise asyncio.CancelledError
    return code


async def _connected(channel: aio.Channel, timeout_s: float | None) -> bool:
    state = channel.get_state(try_to_connect=True)
    if state is not _State.READY:
        with suppress(TimeoutError):
            async with asyncio.timeout(sooner(timeout_s, CONNECT_S_MAX)):
                while state in (_State.IDLE, _State.CONNECTING):
                    await channel.wait_for_state_change(state)
                    state = channel.get_state(try_to_connect=True)
    return state is _State.READY


def _delegated(name: str) -> Any:
    async def method(self: _AioRpc, *arguments: Any) -> Any:
        await self._exchange.started.wait()
        return await getattr(self._exchange.outcome, name)(*arguments)

    return method


class _AioRpc(aio.Call):
    """The call object returned to the caller, unary or streaming. It wraps the final attempt."""

    def __init__(self, exchange: _AioExchange, task: asyncio.Task[None]) -> None:
        self._exchange = exchange
        self._task = task
        self._loop = task.get_loop()
        self._is_cancelled = False

    def __del__(self) -> None:
        # Cancel a stream that nothing refers to any more, as grpcio does with its own streams.
        if self._exchange.is_streaming and not self._task.done() and not self._loop.is_closed():
            self._loop.call_soon_threadsafe(self._task.cancel)

    def __await__(self) -> Generator[Any, None, Any]:
        return self._result().__await__()

    async def __aiter__(self) -> AsyncIterator[Any]:
        await self._start()
        async for message in self._exchange.outcome:
            yield message

    def cancel(self) -> bool:
        if self.done():
            return False
        self._is_cancelled = True
        return self._task.cancel()

    def cancelled(self) -> bool:
        outcome = self._exchange.outcome
        return self._is_cancelled or (outcome is not None and bool(outcome.cancelled()))

    def done(self) -> bool:
        outcome = self._exchange.outcome
        return self._is_cancelled or (outcome is not None and bool(outcome.done()))

    def time_remaining(self) -> float | None:
        return self._exchange.time_remaining()

    def add_done_callback(self, callback: Callable[[Any], None]) -> None:
        self._task.add_done_callback(lambda _: callback(self))

    initial_metadata = _delegated("initial_metadata")
    trailing_metadata = _delegated("trailing_metadata")
    code = _delegated("code")
    details = _delegated("details")
    debug_error_string = _delegated("debug_error_string")
    wait_for_connection = _delegated("wait_for_connection")
    read = _delegated("read")
    write = _delegated("write")
    done_writing = _delegated("done_writing")

    async def _start(self) -> None:
        try:
            await self._exchange.started.wait()
        except asyncio.CancelledError:
            self.cancel()
            raise

    async def _result(self) -> Any:
        await self._start()
        return await self._exchange.outcome


class _SettledAioRpc:
    """An RPC that is answered locally, without reaching an instance.

    It either yields the messages that a rule or a fallback supplied, or raises an error.
    """

    def __init__(self, messages: list[Any], error: BaseException | None) -> None:
        self._messages = iter(messages)
        self._first = messages[:1]
        self._error = error

    def __await__(self) -> Generator[Any, None, Any]:
        yield from self.wait_for_connection().__await__()
        return self._first[0]

    async def __aiter__(self) -> AsyncIterator[Any]:
        await self.wait_for_connection()
        for message in self._messages:
            yield message

    def cancel(self) -> bool:
        return False

    def cancelled(self) -> bool:
        return isinstance(self._error, asyncio.CancelledError)

    def done(self) -> bool:
        return True

    async def initial_metadata(self) -> aio.Metadata:
        return aio.Metadata()

    trailing_metadata = initial_metadata

    async def code(self) -> grpc.StatusCode:
        if isinstance(self._error, aio.AioRpcError):
            return self._error.code()
        if self._error is None:
            return grpc.StatusCode.OK
        return grpc.StatusCode.CANCELLED if self.cancelled() else grpc.StatusCode.INTERNAL

    async def details(self) -> str:
        if isinstance(self._error, aio.AioRpcError):
            return self._error.details() or ""
        return str(self._error or "")

    debug_error_string = details

    async def wait_for_connection(self, *_: object) -> None:
        if self._error is not None:
            raise self._error

    write = done_writing = wait_for_connection

    async def read(self) -> Any:
        await self.wait_for_connection()
        return next(self._messages, aio.EOF)
