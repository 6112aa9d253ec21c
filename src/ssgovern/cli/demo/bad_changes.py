"""The shop's scenes of changes that go wrong: a bad version, and a bad configuration.

The second one plays while the rollout of the first waits for its second try.
"""

from __future__ import annotations

import shlex
import time
from typing import Any

import click

from ssgovern.cli.demo.children import Child
from ssgovern.cli.demo.shoppers import FAILED, outcomes, users
from ssgovern.cli.demo.stage import PLACE, Stage, verified, wait_for
from ssgovern.cli.demo.steps import print_result
from ssgovern.cli.exits import EXIT_FAILED
from ssgovern.model import DEFAULT_GROUP, DEFAULT_NAMESPACE

BAD_VERSION = "recommendations-v2"
SETTINGS = "orders.yaml"
_SERVICE = "recommendations"
_ROLLOUT = f"namespaces/{DEFAULT_NAMESPACE}/services/{DEFAULT_GROUP}/{_SERVICE}/rollout"
_QUICKLY = ("--steps", "25%,50%", "--step-time", "20s", "--grace", "1s")
_ORDERS = 10


async def bad_changes(stage: Stage) -> None:
    """Play both scenes."""
    progress = await _ship_bad_version(stage)
    await _bad_configuration(stage)
    await _verdict(stage, progress)


class _Progress:
    """Prints the output of a command that runs in the background."""

    def __init__(self, child: Child) -> None:
        self.child = child
        self._shown = 0

    def show(self) -> None:
        """Print the lines that are complete and new."""
        lines = self.child.log.read_text("utf-8", "replace").split("\n")[:-1]
        for line in lines[self._shown :]:
            click.echo(f"    {line}")
        self._shown = len(lines)


async def _ship_bad_version(stage: Stage) -> _Progress:
    stage.scene(
        "A rollout: catch a bug in the new version of recommendations",
        "A rollout moves the traffic to a new version in steps, and compares it with the old one."
        " It needs no query and no threshold. The percentages below are v2's share of the calls.",
    )
    await stage.type("rollout", "start", _SERVICE, "--to", "v2", *_QUICKLY)
    new = stage.children[BAD_VERSION]
    await new.start()
    print_result(f"Version v2 starts as process {new.pid}.")
    stage.link(f"/rollouts/{PLACE}/{_SERVICE}")
    progress = _Progress(await stage.start("rollout", "rollout", "status", _SERVICE, "--wait"))

    async def is_withdrawn() -> bool:
        if not new.is_alive:
            raise click.ClickException(f"{new.name} has ended:\n{new.log_tail()}")
        progress.show()
        return "withdrawn" in progress.child.log.read_text("utf-8", "replace")

    await wait_for("the withdrawal of v2", is_withdrawn)
    progress.show()
    print_result("v2 failed its first step, so it gets no calls now. It will get one more try.")
    print_result("The rollout continues in the background during the next scene.")
    return progress


async def _verdict(stage: Stage, progress: _Progress) -> None:
    async def has_ended() -> bool:
        is_alive = progress.child.is_alive
        progress.show()
        return not is_alive

    stage.scene("Back to the rollout: the second try of v2")
    await wait_for("the end of the rollout", has_ended)
    code, rollout = await progress.child.gone(), await stage.read(_ROLLOUT)
    causes = [event["cause"] for event in rollout["events"] if event["state"] == "reverting"]
    await stage.children[BAD_VERSION].stop()
    failed = outcomes(await stage.shoppers.crowd("GET", "/", users(8), at_once=8))[FAILED]
    verified(
        "Rolled back",
        f"the command exited with code {code}, which would fail a deployment job."
        f" v2 is stopped, and {failed} of 8 page requests fail.",
        holds=(code, causes, failed) == (EXIT_FAILED, ["failing"], 0),
    )


async def _bad_configuration(stage: Stage) -> None:
    async def failed_orders() -> int:
        visits = await stage.shoppers.crowd("POST", "/checkout/1", users(_ORDERS), at_once=1)
        return outcomes(visits)[FAILED]

    async def alarm() -> Any:
        alarms = (await stage.read("alarms?service=orders"))["alarms"]
        return next((candidate for candidate in alarms if candidate["phase"] == "firing"), None)

    stage.scene(
        "An alarm: detect a bad configuration change, and undo it",
        "First, an alarm on failed calls is published. Then somebody sets the currency to EURO"
        " instead of EUR, which breaks the service orders.",
    )
    await stage.apply("alarm.yaml", wait=False)
    path = stage.directory / SETTINGS
    path.write_text("currency: EURO\n", "utf-8")
    await stage.type("config", "publish", str(path), "-c", "charge in EURO", "--wait", "60")
    began_s = time.monotonic()
    print_result(
        f"{await failed_orders()} of {_ORDERS} orders fail. The alarm fires in about 20 s."
    )
    name = (await wait_for("the alarm", alarm))["name"]
    seconds = time.monotonic() - began_s
    await stage.type("alarms", "list")
    verified("Detected", f"the alarm fired after {seconds:.0f} s.", holds=name == "errors")
    stage.link(f"/telemetry/alarm?service=orders&name={name}")

    await stage.type("changes", "orders", "--limit", "1")
    change = (await stage.read("system-changes?service=orders&limit=1"))["changes"][0]
    verified("Cause found", f"{change['text']}.", holds=change["item"] == SETTINGS)

    await stage.type(*shlex.split(change["undo_command"])[1:])

    async def few_failures() -> tuple[int] | None:
        # The bank always fails every tenth payment.
        return (failed,) if (failed := await failed_orders()) <= _ORDERS // 5 else None

    (failed,) = await wait_for("orders to succeed", few_failures)
    currency = (await stage.shoppers.http.get(f"{stage.urls['orders']}/settings")).json()[
        "currency"
    ]
    verified(
        "Undone",
        f"the service orders charges in {currency} again, without a restart;"
        f" {_ORDERS - failed} of {_ORDERS} orders succeed.",
        holds=currency == "USD",
    )
