"""Puts any block of code under the switches, limits and breakers of a name, and counts it.

A block is a call to an outside host with one attempt, which the program makes itself. Invariants:
the block's own exception always reaches its caller, and every block that begins is ended.
"""

from __future__ import annotations

import annotationlib
import asyncio
import functools
import inspect
import json
import threading
from collections.abc import Callable, Mapping, Sequence
from types import TracebackType
from typing import Any, TypeVar, cast

from ssgovern.model import check_name
from ssgovern.sdk.calls.call import AttemptError, GovernedCall
from ssgovern.sdk.calls.fallbacks import fallback_named
from ssgovern.sdk.calls.governor import governor_of
from ssgovern.sdk.calls.limiters.keys import declare_arguments
from ssgovern.sdk.calls.limiters.waiting import wait, wait_blocking
from ssgovern.sdk.calls.names import BLOCK, parse_name
from ssgovern.sdk.calls.refusal import CallRefusal
from ssgovern.sdk.hooks.exchange import AnyRegistry
from ssgovern.sdk.hooks.facts import LazyFacts

Function = TypeVar("Function", bound=Callable[..., Any])
type Failures = type[Exception] | tuple[type[Exception], ...]


def guard(
    name: str,
    operation: str = "",
    *,
    failures: Failures = Exception,
    keys: Mapping[str, object] | None = None,
    registry: AnyRegistry | None = None,
) -> BlockGuard:
    """Put a function, or a `with` or `async with` block, under the rules of `service: NAME`.

        @ssgovern.guard("mysql")
        def find_user(id): ...

        async with ssgovern.guard("redis", "get", failures=redis.ConnectionError): ...

    Rules match `operation` as `rpc`; for a function, the default is its name. Only the exceptions
    in `failures` count against a breaker. A refused block raises a `CallRefusedError`, but a
    function first tries the rule's `fallback`, then its `answer` if that has a status of 2xx. A
    block is never interrupted or repeated.

    A limit with `by: key:NAME` counts by the function's argument of that name, or by `keys[NAME]`.
    """
    if not isinstance(name, str):
        raise TypeError('a name is missing: @ssgovern.guard("mysql")')
    called = parse_name(BLOCK + name)
    check_name("service", called.service)
    check_name("group", called.group)
    return BlockGuard(BLOCK + name, operation, failures, keys or {}, registry)


class GuardedBlock(LazyFacts):
    """One run of a block, as rules and fallbacks see it."""

    def __init__(
        self,
        operation: str,
        keys: Mapping[str, object],
        parameters: Sequence[inspect.Parameter] = (),
        args: tuple[Any, ...] = (),
        kwargs: Mapping[str, Any] | None = None,
    ) -> None:
        self.rpc = operation
        self.args = args
        self.kwargs = kwargs or {}
        self._given, self._parameters = keys, parameters

    @functools.cached_property
    def arguments(self) -> Mapping[str, object]:
        """The values that a limit can count by, by name and by position."""
        values = dict(self.kwargs)
        positions = _positions(self._parameters)
        for index, parameter in enumerate(self._parameters):
            if parameter.kind is not parameter.KEYWORD_ONLY and index < len(self.args):
                values[parameter.name] = self.args[index]
            elif parameter.default is not parameter.empty:
                values.setdefault(parameter.name, parameter.default)
        by_position = {position: values.get(name) for position, name in positions.items()}
        return {**values, **by_position, **self._given}

    def header(self, name: str, /) -> str | None:
        return None


class BlockGuard:
    """What `guard` returns. Threads and tasks may share it, and may nest it."""

    def __init__(
        self,
        name: str,
        operation: str,
        failures: Failures,
        keys: Mapping[str, object],
        registry: AnyRegistry | None,
    ) -> None:
        self._name = name
        self._keys = keys
        if keys:
            declare_arguments(parse_name(name).shown, keys)
        self._operation = operation
        self._failures = failures
        self._governor = governor_of(registry)
        self._lock = threading.RLock()
        self._entered: list[tuple[object, GovernedCall]] = []
        """The blocks in progress, each with the task or thread that entered it."""

    def __repr__(self) -> str:
        return f"<BlockGuard {self._name.removeprefix(BLOCK)} entered={len(self._entered)}>"

    def __enter__(self) -> None:
        self._enter(self._begin_blocking(GuardedBlock(self._operation, self._keys)))

    async def __aenter__(self) -> None:
        self._enter(await self._begin(GuardedBlock(self._operation, self._keys)))

    def __exit__(
        self, kind: object, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        owner = _owner()
        with self._lock:
            # A framework may leave a block in another thread than the one that entered it.
            own = (n for n in reversed(range(len(self._entered))) if self._entered[n][0] == owner)
            _, call = self._entered.pop(next(own, 0))
        self._end(call, error)

    async def __aexit__(
        self, kind: object, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        self.__exit__(kind, error, traceback)

    def __call__(self, function: Function) -> Function:
        """Guard every call of a function."""
        if isinstance(function, staticmethod | classmethod):
            return cast("Function", type(function)(self(function.__func__)))
        written = inspect.unwrap(function)
        if inspect.isgeneratorfunction(written) or inspect.isasyncgenfunction(written):
            raise TypeError(
                f"{written.__name__} is a generator: put `with ssgovern.guard(...)` inside it"
            )
        operation = self._operation or getattr(function, "__name__", "")
        parameters = _parameters_of(function)
        names = [*(parameter.name for parameter in parameters), *_positions(parameters)]
        declare_arguments(parse_name(self._name).shown, names)

        def blocking(*args: Any, **kwargs: Any) -> Any:
            block = GuardedBlock(operation, self._keys, parameters, args, kwargs)
            call = self._begin_blocking(block)
            if call.refusal is not None:
                return _substitute(call.refusal, block, may_await=False)
            try:
                result = function(*args, **kwargs)
            except BaseException as error:
                self._end(call, error)
                raise
            if inspect.isawaitable(result):
                # The work lies ahead, where no limit would hold it and no breaker see it fail.
                call.end()
                if inspect.iscoroutine(result):
                    result.close()
                raise TypeError(
                    f"{operation} returns an awaitable but is no `async def`: await it inside "
                    "`async with ssgovern.guard(...)`"
                )
            self._end(call, None)
            return result

        async def awaiting(*args: Any, **kwargs: Any) -> Any:
            block = GuardedBlock(operation, self._keys, parameters, args, kwargs)
            call = await self._begin(block)
            if call.refusal is not None:
                value = _substitute(call.refusal, block, may_await=True)
                return await value if inspect.isawaitable(value) else value
            try:
                result = await function(*args, **kwargs)
            except BaseException as error:
                self._end(call, error)
                raise
            self._end(call, None)
            return result

        guarded = awaiting if inspect.iscoroutinefunction(function) else blocking
        return cast("Function", functools.wraps(function)(guarded))

    async def _begin(self, block: GuardedBlock) -> GovernedCall:
        """Return the block's call, admitted, or else refused and ended."""
        governor = self._governor
        call = (governor.target(self._name) or await governor.find(self._name)).begin(block)
        try:
            await wait(call)
        finally:
            _end_unless_admitted(call)
        return call

    def _begin_blocking(self, block: GuardedBlock) -> GovernedCall:
        governor = self._governor
        call = (governor.target(self._name) or governor.find_blocking(self._name)).begin(block)
        try:
            wait_blocking(call)
        finally:
            _end_unless_admitted(call)
        return call

    def _enter(self, call: GovernedCall) -> None:
        if call.refusal is not None:
            raise call.refusal._replace(fallback="").error()
        with self._lock:
            self._entered.append((_owner(), call))

    def _end(self, call: GovernedCall, error: BaseException | None) -> None:
        if error is None or isinstance(error, GeneratorExit):
            call.answered(200)
        elif not isinstance(error, Exception):
            call.cancelled()
        elif not isinstance(error, self._failures):
            call.answered(400)
        elif kind := _kind_of(error):
            call.failed(kind)
        else:
            call.answered(500)
        call.end()


def _parameters_of(function: Callable[..., Any]) -> list[inspect.Parameter]:
    """Return a function's named parameters."""
    try:
        # An annotation may name a class that is imported only for type checkers.
        signature = inspect.signature(function, annotation_format=annotationlib.Format.FORWARDREF)
    except ValueError:
        # Some functions that are written in C have no signature.
        return []
    variable = inspect.Parameter.VAR_POSITIONAL, inspect.Parameter.VAR_KEYWORD
    return [named for named in signature.parameters.values() if named.kind not in variable]


def _positions(parameters: Sequence[inspect.Parameter]) -> dict[str, str]:
    """Return the parameters' names by position. As in Java, a method's own object has none."""
    names = [parameter.name for parameter in parameters]
    own = names[1:] if names[:1] in (["self"], ["cls"]) else names
    return {str(position): name for position, name in enumerate(own)}


def _kind_of(error: Exception) -> AttemptError | None:
    # Drivers have classes of their own: `redis.TimeoutError` is not Python's `TimeoutError`.
    names = " ".join(kind.__name__ for kind in type(error).__mro__)
    return "timeout" if "Timeout" in names else "connect" if "Connection" in names else None


def _owner() -> object:
    try:
        return asyncio.current_task()
    except RuntimeError:
        return threading.get_ident()


def _end_unless_admitted(call: GovernedCall) -> None:
    if call.ticket is not None or call.refusal is not None:
        call.end()


def _substitute(refusal: CallRefusal, block: GuardedBlock, *, may_await: bool) -> Any:
    """Return the result of a refused function, or raise the refusal's error."""
    function, answer = fallback_named(refusal.fallback), refusal.answer
    if function is not None:
        if not may_await and inspect.iscoroutinefunction(function):
            raise TypeError(
                f"the fallback {refusal.fallback!r} is asynchronous, but {block.rpc} blocks"
            )
        return function(block)
    if answer is None or answer.status // 100 != 2:
        raise refusal.error()
    if "json" in dict(answer.headers).get("content-type", ""):
        return json.loads(answer.body)
    return answer.body.decode() or None
