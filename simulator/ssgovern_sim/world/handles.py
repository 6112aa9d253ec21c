"""asyncio's callback handles, without the overhead of debug mode."""

from __future__ import annotations

from asyncio import AbstractEventLoop, Handle, TimerHandle
from collections.abc import Callable
from contextvars import Context, copy_context


class HandleLoop(AbstractEventLoop):
    """The base class of an event loop that runs `SimHandle` and `SimTimer` callbacks."""

    def _signal(self, handle: SimHandle) -> None:
        """Queue a reader or writer that the kernel found ready."""
        raise NotImplementedError

    def on_timer_cancelled(self) -> None:
        """Tell the scheduler that a timer in its heap was cancelled."""
        raise NotImplementedError


class SimHandle(Handle):
    """A callback in the ready queue."""

    __slots__ = ()

    _callback: Callable[..., object]
    _context: Context

    def __init__(
        self,
        callback: Callable[..., object],
        args: tuple[object, ...],
        loop: HandleLoop,
        context: Context | None,
    ) -> None:
        self._callback = callback
        self._args = args
        self._loop = loop
        self._context = copy_context() if context is None else context
        self._cancelled = False
        self._repr = self._source_traceback = None

    def cancel(self) -> None:
        self._cancelled = True
        self._callback = self._args = None  # type: ignore[assignment]


class SimTimer(SimHandle, TimerHandle):
    """A callback scheduled for a deadline, which its loop assigns to `_when`."""

    __slots__ = ()

    _when: float

    def cancel(self) -> None:
        if not self._cancelled:
            self._loop.on_timer_cancelled()
            SimHandle.cancel(self)
