"""Server interceptors: limits, context and counts around each handler of a gRPC server."""

from __future__ import annotations

import asyncio
import inspect
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import contextmanager
from typing import Any
from urllib.parse import unquote

import grpc

from ssgovern.sdk.calls.context import CARRIED, CURRENT
from ssgovern.sdk.calls.governor import Governor
from ssgovern.sdk.calls.guard import Admission, ServiceGuard
from ssgovern.sdk.calls.limiters.waiting import wait, wait_blocking
from ssgovern.sdk.calls.records.counts import CLOSED_STATUS
from ssgovern.sdk.hooks.facts import LazyFacts, joined
from ssgovern.sdk.hooks.header_trust import HeaderTrustPolicy
from ssgovern.sdk.hooks.rpc.statuses import code_of, status_of

_NO_DEADLINE_S = 1e8
"""A remaining time beyond this many seconds means that the RPC has no deadline.

For such an RPC, a blocking gRPC server reports a huge number instead of None.
"""


class _IncomingRpc(LazyFacts):
    method = "POST"

    def __init__(self, path: str, context: Any) -> None:
        self._context = context
        self.metadata = [
            (key, value)
            for key, value in context.invocation_metadata() or ()
            if isinstance(value, str)
        ]
        self.path = path
        self.rpc = path.removeprefix("/")

    @property
    def ip(self) -> str:  # type: ignore[override]
        family, _, address = unquote(self._context.peer()).partition(":")
        return address.rpartition(":")[0].strip("[]") if family.startswith("ip") else ""

    def header(self, name: str, /) -> str | None:
        return joined(name, (value for key, value in self.metadata if key == name))


class _RpcGate:
    """Wraps handlers of every style: functions, generators, and their asynchronous forms."""

    def __init__(
        self, governor: Governor, service: str, group: str, claims: HeaderTrustPolicy
    ) -> None:
        self._claims = claims
        self._governor = governor
        self._service = service
        self._group = group

    def _wrap(self, handler: Any, path: str) -> Any:
        if handler is None:
            return None
        shape = "_".join(
            "stream" if streams else "unary"
            for streams in (handler.request_streaming, handler.response_streaming)
        )
        behaviour = getattr(handler, shape)
        wrap: Callable[[Any, str, bool], Any]
        if inspect.isasyncgenfunction(behaviour):
            wrap = self._async_generator
        elif inspect.iscoroutinefunction(behaviour):
            wrap = self._coroutine
        else:
            wrap = self._generator if handler.response_streaming else self._function
        return getattr(grpc, f"{shape}_rpc_method_handler")(
            wrap(behaviour, path, shape != "unary_unary"),
            handler.request_deserializer,
            handler.response_serializer,
        )

    def _coroutine(self, behaviour: Any, path: str, is_stream: bool) -> Any:
        async def handle(request: Any, context: Any) -> Any:
            guard = await self._governor.load_guard(self._service, group=self._group)
            with self._admitted(guard, path, context, is_stream=is_stream) as admission:
                await _enter(admission, context)
                return await behaviour(request, context)

        return handle

    def _async_generator(self, behaviour: Any, path: str, is_stream: bool) -> Any:
        async def handle(request: Any, context: Any) -> AsyncIterator[Any]:
            guard = await self._governor.load_guard(self._service, group=self._group)
            with self._admitted(guard, path, context, is_stream=is_stream) as admission:
                await _enter(admission, context)
                async for message in behaviour(request, context):
                    yield message

        return handle

    def _function(self, behaviour: Any, path: str, is_stream: bool) -> Any:
        def handle(request: Any, context: Any) -> Any:
            guard = self._governor.load_guard_blocking(self._service, group=self._group)
            with self._admitted(guard, path, context, is_stream=is_stream) as admission:
                if not _enter_blocking(admission, context):
                    return None
                token = CURRENT.set(admission.context)
                try:
                    return behaviour(request, context)
                finally:
                    CURRENT.reset(token)

        return handle

    def _generator(self, behaviour: Any, path: str, is_stream: bool) -> Any:
        def handle(request: Any, context: Any) -> Iterator[Any]:
            guard = self._governor.load_guard_blocking(self._service, group=self._group)
            with self._admitted(guard, path, context, is_stream=is_stream) as admission:
                if not _enter_blocking(admission, context):
                    return
                messages = None
                while True:
                    # Set and reset the context around each message: other RPCs use this thread too,
                    # and the server may abandon the generator.
                    token = CURRENT.set(admission.context)
                    try:
                        if messages is None:
                            messages = iter(behaviour(request, context))
                        message = next(messages)
                    except StopIteration:
                        return
                    finally:
                        CURRENT.reset(token)
                    yield message

        return handle

    @contextmanager
    def _admitted(
        self, guard: ServiceGuard, path: str, context: Any, *, is_stream: bool
    ) -> Iterator[Admission]:
        request = _IncomingRpc(path, context)
        carried = {key: request.header(key) or "" for key, _ in request.metadata if key in CARRIED}
        if carried and not self._claims.is_member(guard, carried):
            carried = self._claims.trusted(carried, request.ip, request.header, "2")
        left_s = context.time_remaining()
        if left_s is not None and left_s < _NO_DEADLINE_S:
            carried.setdefault("ssg-timeout", str(max(0, int(left_s * 1000))))
        admission = guard.admit(request, carried)
        status = CLOSED_STATUS if is_stream else 0
        try:
            yield admission
            status = _status_set(context) or 200
        except GeneratorExit, asyncio.CancelledError:
            raise
        except BaseException:
            status = _status_set(context) or 500
            raise
        finally:
            admission.end(status if admission.refusal is None else admission.refusal.status, path)


class AioServerInterceptor(_RpcGate, grpc.aio.ServerInterceptor):
    """Governs the calls to an asyncio server. Pass it in `grpc.aio.server(interceptors=[...])`."""

    async def intercept_service(self, continuation: Any, handler_call_details: Any) -> Any:
        return self._wrap(await continuation(handler_call_details), handler_call_details.method)


class BlockingServerInterceptor(_RpcGate, grpc.ServerInterceptor):
    """Governs the calls to a blocking server. Pass it in `grpc.server(..., interceptors=[...])`."""

    def intercept_service(self, continuation: Any, handler_call_details: Any) -> Any:
        return self._wrap(continuation(handler_call_details), handler_call_details.method)


async def _enter(admission: Admission, context: Any) -> None:
    """Wait for admission, and abort the RPC if it is refused.

    The context variable `CURRENT` need not be reset when the RPC ends, because each RPC runs in its
    own task.
    """
    if admission.ticket is not None:
        await wait(admission)
    if admission.refusal is not None:
        await context.abort(*_abort_with(admission))
    CURRENT.set(admission.context)


def _enter_blocking(admission: Admission, context: Any) -> bool:
    if admission.ticket is not None:
        wait_blocking(admission)
    if admission.refusal is not None:
        # `abort` raises in a blocking server. In a worker thread of an asynchronous server, it
        # returns instead.
        context.abort(*_abort_with(admission))
    return admission.refusal is None


def _abort_with(admission: Admission) -> tuple[grpc.StatusCode, str]:
    assert admission.refusal is not None, "the caller has checked"
    answer = admission.refusal.answer
    assert answer is not None, "a callee's refusal always has an answer"
    code = code_of(answer.status)
    details = answer.body.decode(errors="replace") or "refused by a rule"
    return grpc.StatusCode.UNAVAILABLE if code is grpc.StatusCode.OK else code, details


def _status_set(context: Any) -> int | None:
    """Return the status that the handler has set on `context`.

    Return None if the handler has set none, or if this kind of context has no `code` method.
    """
    code = context.code() if hasattr(context, "code") else None
    if isinstance(code, int) and code:
        # An asynchronous server of an old grpcio gives the code's number, and 0 if there is none.
        code = next((status for status in grpc.StatusCode if status.value[0] == code), None)
    return status_of(code) if isinstance(code, grpc.StatusCode) else None
