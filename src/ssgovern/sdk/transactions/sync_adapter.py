"""Lets one coroutine serve programs with an event loop and programs without one.

With a blocking database driver and a blocking client, such a coroutine never suspends, so the
caller's thread can run it to its end.
"""

from __future__ import annotations

import inspect
from collections.abc import Awaitable, Callable, Coroutine
from contextlib import AbstractAsyncContextManager
from types import TracebackType
from typing import Any, cast

type OnLoop = Callable[[Coroutine[Any, Any, Any]], Awaitable[Any]]
"""Runs a coroutine on the client's event loop."""


def directly[T](coroutine: Coroutine[Any, Any, T]) -> Awaitable[T]:
    """The `OnLoop` of a caller that runs on the client's loop."""
    return coroutine


async def resolved(value: Any) -> Any:
    """Return the result of a call that may or may not be asynchronous."""
    return await value if inspect.isawaitable(value) else value


def run_now[T](coroutine: Coroutine[Any, Any, T]) -> T:
    """Run a coroutine that never suspends."""
    try:
        coroutine.send(None)
    except StopIteration as end:
        return cast("T", end.value)
    coroutine.close()
    raise TypeError("this database connection is asynchronous: use `async with`")


class EitherWith[T]:
    """A context manager for `async with`, and also for `with` if it never suspends."""

    __slots__ = ("_make", "_manager")

    def __init__(self, make: Callable[[bool], AbstractAsyncContextManager[T]]) -> None:
        """`make` is told whether the manager may suspend."""
        self._make = make

    async def __aenter__(self) -> T:
        self._manager = self._make(True)  # noqa: FBT003
        return await self._manager.__aenter__()

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> bool | None:
        return await self._manager.__aexit__(kind, error, traceback)

    def __enter__(self) -> T:
        self._manager = self._make(False)  # noqa: FBT003
        return run_now(self._manager.__aenter__())

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> bool | None:
        return run_now(self.__aexit__(kind, error, traceback))
