"""An event loop and a runtime with which a page's timeouts do not depend on the machine's load."""

from __future__ import annotations

import asyncio
import pickle
import selectors
import time
from collections.abc import Callable
from typing import Any

from ssgovern.errors import SsGovernError
from ssgovern.runtime.real import RealRuntime


class _TimingSelector(selectors.DefaultSelector):
    """Adds up the time that it was asked to wait, and did."""

    def __init__(self) -> None:
        super().__init__()
        self.now_s = time.monotonic()

    def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
        began_s = time.monotonic()
        ready = super().select(timeout)
        waited_s = time.monotonic() - began_s
        self.now_s += waited_s if timeout is None else min(waited_s, timeout)
        return ready


class WaitOnlyClockLoop(asyncio.SelectorEventLoop):
    """A loop whose clock stands still while code runs, so only a real wait can time out."""

    def __init__(self) -> None:
        self._timing = _TimingSelector()
        super().__init__(self._timing)

    def time(self) -> float:
        return self._timing.now_s


class InlineWorkerRuntime(RealRuntime):
    """Calls a worker's function at once, on pickled arguments, instead of starting a process."""

    def run_in_worker(self, function: Callable[..., Any], *args: Any) -> asyncio.Future[Any]:
        done = asyncio.get_running_loop().create_future()
        function, args = _copied((function, args))
        try:
            done.set_result(_copied(function(*args)))
        except SsGovernError as error:
            done.set_exception(_copied(error))
        return done


def _copied(value: Any) -> Any:
    return pickle.loads(pickle.dumps(value))
