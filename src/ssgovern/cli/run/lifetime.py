"""What the commands that run until a signal share: `run`, `proxy` and `gateway`."""

from __future__ import annotations

import asyncio
import signal
import sys
from collections.abc import Callable, Coroutine
from contextlib import suppress
from typing import Self

import click

from ssgovern.cli.options import Target
from ssgovern.cli.output import print_json, visible
from ssgovern.cli.run.checks import NO_ANSWER, CheckSchedule, Readiness, follow
from ssgovern.cli.run.paused import PausedProgram
from ssgovern.sdk.client.registrations.auto_registration import AutoRegistration
from ssgovern.sdk.client.registry import Registry

_ENDING = (signal.SIGTERM, signal.SIGINT, signal.SIGQUIT)


def announcer(target: Target) -> Callable[[str], None]:
    """Return a function that prints a sentence for the operator."""

    def announce(sentence: str) -> None:
        # Write to standard error, because standard output belongs to the program. Ignore write
        # errors, so that we keep supervising the program even if standard error is closed.
        with suppress(OSError):
            if target.json:
                print_json({"ss-govern": sentence}, stream=sys.stderr)
            else:
                click.echo(f"ss-govern: {visible(sentence)}", err=True)

    return announce


async def keep_registered(
    auto_registration: AutoRegistration,
    service: str,
    readiness: Readiness,
    schedule: CheckSchedule,
    announce: Callable[[str], None],
    registry: Registry,
) -> None:
    """Keep a program in traffic while it is ready, until cancelled."""
    paused = PausedProgram(registry, auto_registration, announce)

    def on_change(fault: str) -> None:
        if fault:
            announce(f"the check fails: {fault}")
        paused.on_check(fault, is_unanswered=fault.startswith(NO_ANSWER))

    def on_silence(fault: str) -> None:
        announce(
            f"{service} is not registered, because it does not answer yet: {fault}. It is"
            " registered as soon as it does; verify --port and --check"
        )

    await first(follow(readiness, schedule, on_change, on_silence), paused.run())


async def first(*coroutines: Coroutine[object, object, object]) -> None:
    """Run coroutines until one of them is done, then cancel the others."""
    tasks = [asyncio.create_task(coroutine) for coroutine in coroutines]
    done, others = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
    for task in others:
        task.cancel()
    await asyncio.wait(tasks)
    for task in done:
        task.result()


class StopSignals:
    """Receives the termination signals of a command without a program. Use with `with`."""

    def __init__(self) -> None:
        self.requested = asyncio.Event()
        self.forced = asyncio.Event()
        """Set by a second signal."""

    def __enter__(self) -> Self:
        for number in _ENDING:
            asyncio.get_running_loop().add_signal_handler(number, self._on_signal)
        return self

    def __exit__(self, *_: object) -> None:
        for number in _ENDING:
            asyncio.get_running_loop().remove_signal_handler(number)

    def _on_signal(self) -> None:
        (self.forced if self.requested.is_set() else self.requested).set()
