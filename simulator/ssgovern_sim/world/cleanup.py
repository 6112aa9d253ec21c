"""Finalizes the coroutines of killed processes without warnings.

A killed process runs no more code, but its coroutine objects remain. Dropping them would emit
warnings ("never awaited", "ignored GeneratorExit") and run their `finally` blocks whenever the
garbage collector chooses. They are finalized here instead, when the world closes.
"""

from __future__ import annotations

from collections.abc import AsyncGenerator, Coroutine, Generator
from typing import Any, Final

# A coroutine is ended by throwing exceptions into it, and each `await` in a `finally` block takes
# one more exception. This limit on the attempts prevents an endless loop.
_ATTEMPTS_MAX: Final = 100


class _Unwind(BaseException):
    """Thrown into a coroutine to unwind it from its innermost await outwards.

    `close()` is not enough: if an inner coroutine awaits while closing, the outer one ends first
    and the inner one leaks.
    """


def finalize_coroutine(
    coroutine: Coroutine[Any, Any, object] | Generator[Any, Any, object],
) -> None:
    """Unwind a coroutine even if its `finally` blocks await; discard their exceptions."""
    for _ in range(_ATTEMPTS_MAX):
        try:
            coroutine.throw(_Unwind())
        except KeyboardInterrupt:
            raise
        except BaseException:  # noqa: BLE001 - any exception means that it has ended
            return


def close_async_generator(generator: AsyncGenerator[object, object]) -> None:
    """End an asynchronous generator outside of any loop."""
    closing = generator.aclose()
    try:
        closing.send(None)
    except KeyboardInterrupt:
        raise
    except BaseException:  # noqa: BLE001 - any exception means that it has ended
        return
    finalize_coroutine(closing)
