"""Checks a handler when it is declared, and puts the barrier around one that takes a database."""

from __future__ import annotations

import inspect
from collections.abc import Callable
from contextlib import AbstractContextManager, AsyncExitStack, nullcontext
from typing import Any

from ssgovern.errors import InvalidArgumentError
from ssgovern.sdk.client import arguments
from ssgovern.sdk.transactions.step import OrderName, Step
from ssgovern.sdk.transactions.sync_adapter import resolved

StepHandler = Callable[[Step], Any]
Connect = Callable[[], Any]
"""Returns a database connection, usually as a context manager that releases it."""


def prepared(order: OrderName, handler: Callable[..., Any], connect: Connect | None) -> StepHandler:
    """Return a declared handler as a function of the step alone. Raises InvalidArgumentError."""
    arguments.function(order, handler)
    if inspect.isgeneratorfunction(handler) or inspect.isasyncgenfunction(handler):
        raise InvalidArgumentError("a generator cannot be a handler: it would never run")
    if connect is None or order == "check":
        if _takes(handler, 2) and not _takes(handler, 1):
            raise InvalidArgumentError(
                f"this `{order}` handler takes `(step, db)`: pass `database=` to `resource`"
                if connect is None
                else "a `check` handler takes only the step; with a database, it needs none"
            )
        return handler
    if not _takes(handler, 2):
        raise InvalidArgumentError(
            f"the `{order}` handler of a resource with a database takes `(step, db)`"
        )

    async def in_barrier(step: Step) -> Any:
        return await _run_async(step, handler, connect())

    if inspect.iscoroutinefunction(handler):
        return in_barrier
    return lambda step: _run(step, handler, connect())


def check_with(connect: Connect) -> StepHandler:
    """Return the `check` handler of a resource with a database, blocking or asynchronous."""

    def check(step: Step) -> Any:
        opened = connect()
        return (_run_async if _is_async(opened) else _run)(step, None, opened)

    return check


def _takes(handler: Callable[..., Any], count: int) -> bool:
    try:
        # A decorator may supply an argument itself.
        inspect.signature(handler, follow_wrapped=False).bind(*[None] * count)
    except TypeError:
        return False
    except ValueError:
        # Some built-in functions have no signature.
        return True
    return True


def _is_async(opened: object) -> bool:
    return hasattr(opened, "__aenter__") or inspect.isawaitable(opened)


def _entered(opened: Any) -> AbstractContextManager[Any]:
    return opened if hasattr(opened, "__enter__") else nullcontext(opened)


def _run(step: Step, handler: Callable[..., Any] | None, opened: Any) -> Any:
    step.passage.skips_block = True
    if _is_async(opened):
        raise InvalidArgumentError("this database is asynchronous: make the handler `async def`")
    with _entered(opened) as db, step.barrier(db) as is_due:
        if handler is None:
            return is_due
        if not is_due:
            return step.result
        returned = handler(step, db)
        if inspect.iscoroutine(returned):
            returned.close()
            raise InvalidArgumentError("the handler returns a coroutine: make it `async def`")
        return _kept(step, returned)


async def _run_async(step: Step, handler: Callable[..., Any] | None, opened: Any) -> Any:
    step.passage.skips_block = True
    async with AsyncExitStack() as stack:
        if hasattr(opened, "__aenter__"):
            db = await stack.enter_async_context(opened)
        elif inspect.isawaitable(opened):
            db = await opened
            stack.push_async_callback(lambda: resolved(db.close()))
        else:
            db = stack.enter_context(_entered(opened))
        async with step.barrier(db) as is_due:
            if handler is None:
                return is_due
            return _kept(step, await handler(step, db)) if is_due else step.result


def _kept(step: Step, returned: object) -> object:
    """Store what a `do` has returned in its barrier's row."""
    if step.order == "do" and returned is not None:
        step.result = returned
    return returned
