"""Points at which a coroutine pauses until the crash fuzzer resumes it.

The fuzzer runs its coroutines step by step, without an event loop.
"""

from __future__ import annotations

from collections.abc import Generator


class _Pause:
    """An awaitable that yields an operation's name to the fuzzer."""

    __slots__ = ("operation",)

    def __init__(self, operation: str) -> None:
        self.operation = operation

    def __await__(self) -> Generator[str]:
        yield self.operation


async def pause(operation: str) -> None:
    """Suspend before an operation until the fuzzer resumes the coroutine."""
    await _Pause(operation)
