"""Where coroutines that are driven by hand, without an event loop, give control back."""

from __future__ import annotations

from collections.abc import Generator


class _Pause:
    """What a disk operation awaits: control goes back to the machine."""

    __slots__ = ("operation",)

    def __init__(self, operation: str) -> None:
        self.operation = operation

    def __await__(self) -> Generator[str, None, None]:
        yield self.operation


async def pause(operation: str) -> None:
    """Stand before an operation until whoever drives this goes on with it."""
    await _Pause(operation)
