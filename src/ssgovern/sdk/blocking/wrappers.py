"""Derives the blocking SDK from the asynchronous one, with its signatures and docstrings.

A blocking object wraps an asynchronous object and the thread that runs it. Each member is one line,
such as `status = waits(client.Registry.status)`. A member is written by hand only if it adds a
timeout, is overloaded or is generic.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
from abc import ABC, abstractmethod
from collections.abc import Callable, Coroutine
from types import TracebackType
from typing import Any, Concatenate, Protocol, Self, TypeVar

from ssgovern.errors import ClosedError
from ssgovern.sdk.blocking.thread import LoopThread

I_co = TypeVar("I_co", covariant=True)
I = TypeVar("I")  # noqa: E741 - the inner, asynchronous object
T = TypeVar("T")
T_co = TypeVar("T_co", covariant=True)


class Blocking(Protocol[I_co]):
    """An object of the blocking SDK."""

    def _opened(self) -> tuple[LoopThread, I_co]:
        """Return the thread and the wrapped object. Raises ClosedError if not open yet."""


class Wrapper[I]:
    """A blocking object around an asynchronous one."""

    def __init__(self, thread: LoopThread, inner: I) -> None:
        self._thread = thread
        self._inner = inner

    def __repr__(self) -> str:
        return repr(self._inner)

    def _opened(self) -> tuple[LoopThread, I]:
        return self._thread, self._inner

    def _wait(self, wait: Callable[[], Coroutine[Any, Any, T]], timeout: float | None) -> T:
        """Run `wait` with a timeout that is enforced on the loop.

        A timeout in the calling thread could lose an item that the loop has just dequeued.
        """

        async def bounded() -> T:
            async with asyncio.timeout(timeout):
                return await wait()

        return self._opened()[0].call(bounded())


class StreamWrapper(Wrapper[I], ABC):
    """A wrapper that `with` opens and closes, and from which items are read one by one."""

    def __init__(self, thread: LoopThread, make: Callable[[], I]) -> None:
        super().__init__(thread, thread.call_sync(make))

    def __repr__(self) -> str:
        return self._thread.call_sync(self._inner.__repr__)

    @abstractmethod
    def open(self) -> None:
        """Start the stream."""

    @abstractmethod
    def close(self) -> None:
        """Stop the stream."""

    def _next(self, wait: Callable[[], Coroutine[Any, Any, T]], timeout: float | None) -> T | None:
        try:
            return self._wait(wait, timeout)
        except ClosedError:
            return None

    def __enter__(self) -> Self:
        self.open()
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        self.close()


class Attribute(Protocol[T_co]):
    """The type of a read-only property made by `reads`."""

    def __get__(self, instance: object, owner: type | None = None, /) -> T_co: ...


def reads(kind: type, name: str, *, on_loop: bool = False) -> Attribute[Any]:
    """Return a property that reads an attribute of the wrapped object, an instance of `kind`.

    Set `on_loop` if the value is computed from mutable state and therefore must be read in the
    client's thread.
    """

    def read(self: Wrapper[Any]) -> Any:
        return getattr(self._opened()[1], name)

    def read_on_loop(self: Wrapper[Any]) -> Any:
        return self._thread.call_sync(lambda: read(self))

    original = getattr(kind, name, None)
    doc = original.__doc__ if isinstance(original, property) else f"See `{kind.__name__}.{name}`."
    return property(read_on_loop if on_loop else read, doc=doc)


def runs[I, **P, T](
    method: Callable[Concatenate[I, P], T],
) -> Callable[Concatenate[Blocking[I], P], T]:
    """Wrap a synchronous method: run it in the client's thread."""

    @functools.wraps(method)
    def call(self: Blocking[I], /, *args: P.args, **kwargs: P.kwargs) -> T:
        thread, inner = self._opened()
        return thread.call_sync(lambda: method(inner, *args, **kwargs))

    return call


def closes[S](method: Callable[[S], None]) -> Callable[[S], None]:
    """Make a blocking `close` a no-op once the client is closed, and in a forked child."""

    @functools.wraps(method)
    def call(self: S, /) -> None:
        with contextlib.suppress(ClosedError):
            method(self)

    return call


def waits[I, **P, T](
    method: Callable[Concatenate[I, P], Coroutine[Any, Any, T]],
) -> Callable[Concatenate[Blocking[I], P], T]:
    """Wrap a coroutine method: block until it returns."""

    @functools.wraps(method)
    def call(self: Blocking[I], /, *args: P.args, **kwargs: P.kwargs) -> T:
        thread, inner = self._opened()
        return thread.call(method(inner, *args, **kwargs))

    call.__doc__ = (method.__doc__ or "").replace("async with", "with")
    return call


def waits_for[T, S, I, **P](
    kind: Callable[[LoopThread, T], S],
    method: Callable[Concatenate[I, P], Coroutine[Any, Any, T]],
) -> Callable[Concatenate[Blocking[I], P], S]:
    """Like `waits`, and wrap the result in the blocking class `kind`."""

    @functools.wraps(method)
    def call(self: Blocking[I], /, *args: P.args, **kwargs: P.kwargs) -> S:
        thread, inner = self._opened()
        return kind(thread, thread.call(method(inner, *args, **kwargs)))

    return call


def makes[T, S, I, **P](
    kind: Callable[[LoopThread, Callable[[], T]], S], method: Callable[Concatenate[I, P], T]
) -> Callable[Concatenate[Blocking[I], P], S]:
    """Wrap a method that returns an async context manager; the result is used with `with`."""

    @functools.wraps(method)
    def call(self: Blocking[I], /, *args: P.args, **kwargs: P.kwargs) -> S:
        thread, inner = self._opened()
        return kind(thread, lambda: method(inner, *args, **kwargs))

    call.__doc__ = (method.__doc__ or "").replace("async with", "with")
    return call
