"""Patches methods of production classes for the duration of one world.

Observers and planted bugs patch classes instead of one node's objects, because the classes'
interfaces change less often than the way a node wires its objects together. A patch thus applies to
all simulated processes, and finds the current one through the running event loop. Only one world
may run at a time in a real process.

Invariants: all patches are undone when the `with` block ends; a patch also takes effect if the hot
path is compiled.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import ExitStack
from types import ModuleType, TracebackType

from ssgovern.compiled import references_only
from ssgovern_sim.bypassed import BYPASSED
from ssgovern_sim.world.loop import SimLoop
from ssgovern_sim.world.process import Process

Method = Callable[..., object]
"""An unbound method, which takes its object as the first argument."""

_ABSENT = object()


class Taps:
    """A context manager that applies patches and undoes them on exit."""

    def __init__(self) -> None:
        self._before: list[tuple[type | ModuleType, str, object]] = []
        self._uncompiled = ExitStack()

    def replace(
        self, owner: type | ModuleType, name: str, make: Callable[[Method], object]
    ) -> None:
        """Replace an attribute of a class or module with `make(original)`."""
        original = getattr(owner, name, None)
        assert original is not None, f"{owner.__name__} has no {name}: has it been renamed?"
        if getattr(original, "__qualname__", "") in BYPASSED:
            self._uncompiled.enter_context(references_only())
        self._before.append((owner, name, owner.__dict__.get(name, _ABSENT)))
        setattr(owner, name, make(original))

    def after(self, owner: type, name: str, callback: Callable[..., None]) -> None:
        """Call `callback(process, object, arguments...)` after each call of the method."""

        def make(original: Method) -> Method:
            def watched(target: object, *arguments: object, **named: object) -> object:
                result = original(target, *arguments, **named)
                process = current_process()
                if process is not None:
                    callback(process, target, *arguments, **named)
                return result

            return watched

        self.replace(owner, name, make)

    def before(self, owner: type, name: str, callback: Callable[..., None]) -> None:
        """Call `callback(process, object, arguments...)` before each call of the method."""

        def make(original: Method) -> Method:
            def watched(target: object, *arguments: object, **named: object) -> object:
                process = current_process()
                if process is not None:
                    callback(process, target, *arguments, **named)
                return original(target, *arguments, **named)

            return watched

        self.replace(owner, name, make)

    def __enter__(self) -> Taps:
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        self._uncompiled.close()
        while self._before:
            owner, name, original = self._before.pop()
            if original is _ABSENT:
                delattr(owner, name)
            else:
                setattr(owner, name, original)


def current_process() -> Process | None:
    """Return the simulated process whose code is running."""
    loop = asyncio._get_running_loop()
    return loop.process if isinstance(loop, SimLoop) and isinstance(loop.process, Process) else None
