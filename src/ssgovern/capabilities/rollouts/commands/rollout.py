"""`rollout`: start, follow and steer rollouts."""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING, Any, ParamSpec, TypeVar, get_args

import click

from ssgovern.capabilities.configuration.commands.text import read_text
from ssgovern.capabilities.rollouts.judging.signals import SignalName
from ssgovern.capabilities.rollouts.step_parser import read_steps
from ssgovern.cli.connection import connected
from ssgovern.cli.exits import EXIT_OK
from ssgovern.cli.options import Target, client_command
from ssgovern.cli.output import visible
from ssgovern.cli.services.groups import for_reading, naming_group, print_group_advice
from ssgovern.errors import InvalidArgumentError
from ssgovern.model.names import place_options
from ssgovern.sdk.client.registry import Registry
from ssgovern.sdk.configuration.values import Audience
from ssgovern.sdk.rules.language import values

if TYPE_CHECKING:
    from ssgovern.capabilities.rollouts.commands.progress import RolloutClient
    from ssgovern.capabilities.rollouts.model import Rollout

P = ParamSpec("P")
T = TypeVar("T")

_APPROVAL_S = 3600
_HELP = """\b
Examples:
  Send 5%, 25%, 50% and then all calls to v2, and wait for the outcome:
    ss-govern rollout start orders --to v2
    ss-govern rollout status orders --wait
  Ask a person after 5%, and keep each user on one version:
    ss-govern rollout start orders --to v2 --steps 5%,confirm,50% --sticky header:x-user
  Let your script start and stop the instances:
    ss-govern rollout start orders --to v2 --exec ./scale.sh
  Roll out a configuration change:
    ss-govern rollout start orders --config orders.yaml --file new/orders.yaml

Start the rollout first. Then start the new instances, which must register with the version that
--to names. At each step, the cluster compares the errors and the latency of both versions. This
needs a telemetry collector. The guide is docs/en/guides/traffic/rollouts.md.
"""


@click.group(epilog=_HELP)
def rollout() -> None:
    """Move traffic to a new version in steps, and roll back if that version is worse."""


def _seconds(_context: click.Context, _option: click.Parameter, given: str | None) -> int | None:
    try:
        return None if given is None else math.ceil(values.pause(given))
    except values.RuleSyntaxError as error:
        raise click.BadParameter(str(error)) from None


def _steps(_context: click.Context, _option: click.Parameter, given: str | None) -> object:
    try:
        return None if given is None else read_steps(given)
    except InvalidArgumentError as error:
        raise click.BadParameter(error.message) from None


def _time_option(name: str, text: str) -> Callable[[Callable[P, T]], Callable[P, T]]:
    field = f"{name.removesuffix('-time')}_s"
    return click.option(f"--{name}", field, callback=_seconds, metavar="TIME", help=text)


def _approval_option[**P, T](function: Callable[P, T]) -> Callable[P, T]:
    text = "With --wait, exit with 1 if a needed approval does not come in time.  [default: 1h]"
    return _time_option("approval-time", text)(function)


def _waiting[**P, T](function: Callable[P, T]) -> Callable[P, T]:
    function = click.option(
        "--exec",
        "script",
        default="",
        metavar="COMMAND",
        help="Like --wait, and run COMMAND on this machine to start and stop instances. It must "
        "leave $ROLLOUT_INSTANCES instances of $ROLLOUT_VERSION of $ROLLOUT_SERVICE running, and "
        "be safe to repeat.",
    )(function)
    text = "Show progress until the rollout ends. Exit with 0 if promoted, and 1 otherwise."
    return click.option("--wait", is_flag=True, help=text)(function)


def _client(registry: Registry, target: Target, service: str) -> RolloutClient:
    # Import here, so that `--help` does not load pydantic.
    from ssgovern.capabilities.rollouts.commands.progress import RolloutClient

    return RolloutClient(registry, target, service)


def _deadline_s(approval_s: int | None) -> float:
    """Return the loop's time at which the wait for an approval ends."""
    return asyncio.get_running_loop().time() + (_APPROVAL_S if approval_s is None else approval_s)


async def _report(
    client: RolloutClient,
    target: Target,
    found: Rollout,
    *,
    wait: bool,
    script: str,
    approval_s: int | None = None,
) -> int:
    from ssgovern.capabilities.rollouts import wording
    from ssgovern.capabilities.rollouts.commands import progress

    if wait or script:
        try:
            return await progress.follow(client, target, found, script, _deadline_s(approval_s))
        except asyncio.CancelledError:
            progress.note(
                f"the rollout continues. To roll it back: ss-govern rollout abort {found.service}"
                + place_options(found.namespace, found.group)
            )
            raise
    if target.json:
        progress.print_view(found)
    else:
        state = ": ".join(filter(None, (wording.state(found), wording.waiting(found))))
        click.echo(visible(f"{found.service}, {wording.title(found)}: {state}"))
    return EXIT_OK


@rollout.command()
@click.argument("service")
@click.option("--to", metavar="VERSION", help="The version that the new instances register with.")
@click.option("--config", metavar="ITEM", help="Roll out a version of a configuration item.")
@click.option(
    "--file",
    type=click.Path(exists=True, dir_okay=False, allow_dash=True),
    help="The file with the item's new content.  [default: the item's version that is on trial, "
    "or else the file named ITEM]",
)
@click.option(
    "--steps",
    callback=_steps,
    metavar="LIST",
    help="The percentage of calls that the new version gets in each step; a last step of 100% is "
    "added. The step `confirm` waits for `rollout promote`.  [default: 5%,25%,50%]",
)
@click.option(
    "--blue-green",
    is_flag=True,
    help="Wait for `rollout promote`, then switch all calls at once. The same as --steps confirm.",
)
@click.option(
    "--sticky",
    metavar="KEY",
    help="Keep each user on one version. KEY identifies the user, as in header:x-user.",
)
@click.option(
    "--cookie/--no-cookie",
    default=None,
    help="Whether gateways keep each browser on one version, with a cookie that they set on page "
    "loads.  [default: --cookie]",
)
@click.option(
    "--by",
    type=click.Choice(["shares", "weights"]),
    help="`shares` splits the calls with a route rule. `weights` also sets the instances' weights, "
    "for callers that balance by weight, such as Dubbo.  [default: shares]",
)
@click.option(
    "--fail-on",
    multiple=True,
    metavar="[SERVICE/]ALARM",
    help="Roll back as soon as this alarm fires. Can be repeated.",
)
@click.option(
    "--ignore",
    multiple=True,
    type=click.Choice(get_args(SignalName)),
    help="Do not roll back for this difference, because the release intends it. Can be repeated.",
)
@click.option(
    "--ignore-caller",
    "ignore_callers",
    multiple=True,
    metavar="SERVICE",
    help="Do not judge by this caller's failures or wait for its alarms; '*' means all callers. "
    "Can be repeated.",
)
@click.option(
    "--instances",
    type=click.IntRange(min=1),
    help="How many new instances are needed to serve all calls. Each step waits for its percentage "
    "of them.  [default: as many as the old version has]",
)
@click.option(
    "--calls",
    type=click.IntRange(min=1),
    help="How many calls the new version must receive in each step.  [default: 300]",
)
@_time_option("step-time", "The minimum duration of a step; 20s or more.  [default: 2m]")
@_time_option("watch", "How long to watch the new version once it has all calls.  [default: 10m]")
@_time_option("ready", "Roll back if new instances are not healthy in this time.  [default: 10m]")
@_time_option(
    "grace",
    "How long to wait after the outcome before the unused version may be stopped. Set it above "
    "the refresh interval of Nacos, Eureka and DNS clients.  [default: 90s]",
)
@click.option("-c", "--comment", help="Comment for the history.")
@_waiting
@_approval_option
@client_command
async def start(
    target: Target,
    /,
    service: str,
    file: str | None,
    blue_green: bool,
    wait: bool,
    script: str,
    approval_s: int | None,
    **given: Any,
) -> int:
    """Start a rollout of a new version, or of a configuration change.

    Start the new instances after this command has returned. To deploy first, keep a route rule
    that sends the calls to the old version: the rollout takes over from it. It is safe to run the
    same command again.
    """
    from ssgovern.capabilities.rollouts import wording
    from ssgovern.capabilities.rollouts.commands.progress import finish_last, note, until_started

    plan = {name: value for name, value in given.items() if value not in (None, ())}
    if ("to" in plan) == ("config" in plan):
        raise click.UsageError("give either --to VERSION or --config ITEM")
    if "to" in plan and file:
        raise click.UsageError("--file can only be used with --config")
    if "config" in plan and script:
        raise click.UsageError("a rollout of configuration starts no processes: leave out --exec")
    if blue_green and plan.setdefault("steps", ["confirm"]) != ["confirm"]:
        raise click.UsageError("--blue-green is --steps confirm: give only one of them")
    async with connected(target) as registry:
        client = _client(registry, target, service)
        await print_group_advice(target, registry, service)
        if wait or script:
            await finish_last(client, target, plan.get("to", ""), script)
        if (item := plan.get("config")) and not await _put_on_trial(
            registry, target, service, item, file, _deadline_s(approval_s) if wait else None
        ):
            return await _report_unchanged(client, target, item, file or item)
        found = await client.rollout("start", plan)
        if found.is_decided:
            note(f"{wording.title(found)} has already promoted this version")
            note("warning: nothing is judged now. If the code has changed, give it a new version")
        for warning in wording.warnings(found):
            note(f"warning: {warning}")
        for line in filter(None, (wording.hold(found), wording.readers(found))):
            note(line)
        if not (wait or script):
            found = await until_started(client, found)
        return await _report(client, target, found, wait=wait, script=script, approval_s=approval_s)


async def _report_unchanged(client: RolloutClient, target: Target, item: str, file: str) -> int:
    """Succeed if a rollout has brought this content, as when its job is run again."""
    for listed_rollout in await client.listed("history"):
        if listed_rollout.plan.config == item and listed_rollout.state == "done":
            return await _report(client, target, listed_rollout, wait=False, script="")
    raise click.ClickException(visible(f"{file} is the same as the current version of {item}"))


async def _put_on_trial(
    registry: Registry,
    target: Target,
    service: str,
    item: str,
    file: str | None,
    deadline_s: float | None,
) -> bool:
    """Publish the item's content as a trial that no program receives yet, if it is new.

    Wait for an approval until `deadline_s`, or not at all if that is None.
    """
    from ssgovern.capabilities.configuration.commands.waiting import wait_for_approval
    from ssgovern.capabilities.rollouts.commands.progress import note
    from ssgovern.capabilities.rollouts.model import AWAITING_ROLLOUT

    items, group = registry.configuration, target.group_name
    for listed_rollout in await _client(registry, target, "").listed("recent"):
        if (listed_rollout.group, listed_rollout.plan.config) == (
            group,
            item,
        ) and not listed_rollout.is_over:
            raise click.ClickException(
                visible(f"{item} is being rolled out to {listed_rollout.service}")
            )
    if not file and (trial := await items.trial(item, group=group)):
        note(f"rolling out version {trial.version} of {item}, which is on trial")
        return True
    if not (file or Path(item).is_file()):
        raise click.UsageError(f"no version of {item} is on trial: give its content with --file")
    content, present = read_text(file or item), await items.get(item, group=group, masked=True)
    if present.content == content.encode():
        return False
    audience = Audience(labels={AWAITING_ROLLOUT: service})
    comment = f"to be rolled out to {service}"
    version = await items.publish(item, content, group=group, audience=audience, comment=comment)
    if version.version:
        note(f"rolling out version {version.version} of {item}, from the file {file or item}")
        return True
    needs = f"somebody else has to approve proposal {version.proposal} of {item}"
    if deadline_s is None:
        raise click.ClickException(visible(f"{needs}; then start the rollout again"))
    await wait_for_approval(items, item, group, version.proposal, deadline_s)
    return True


@rollout.command()
@click.argument("service", default="", metavar="[SERVICE]")
@_waiting
@_approval_option
@client_command
async def status(
    target: Target, /, service: str, wait: bool, script: str, approval_s: int | None
) -> int:
    """Show a rollout's state, call counts and events. Without SERVICE, list recent rollouts."""
    from ssgovern.capabilities.rollouts.commands import progress

    if not service and (wait or script):
        raise click.UsageError("name the service to wait for")
    async with connected(target) as registry:
        if not script:
            target = await for_reading(target, registry, service)
        client = _client(registry, target, service)
        if not service:
            found = await client.listed("recent")
            await progress.show_list(target, registry, found, "no rollout in the last day")
        elif wait or script:
            newest = await client.rollout("newest")
            return await _report(
                client, target, newest, wait=True, script=script, approval_s=approval_s
            )
        else:
            progress.show(target, await client.rollout("newest"))
    return EXIT_OK


@rollout.command("list")
@client_command
async def list_recent(target: Target) -> None:
    """List the newest rollout of each service that had one in the last day."""
    from ssgovern.capabilities.rollouts.commands import progress

    async with connected(target) as registry:
        found = await _client(registry, target, "").listed("recent")
        await progress.show_list(target, registry, found, "no rollout in the last day")


@rollout.command()
@click.argument("service")
@client_command
async def history(target: Target, /, service: str) -> None:
    """List a service's last rollouts, and why they ended."""
    from ssgovern.capabilities.rollouts.commands import progress

    async with connected(target) as registry:
        target = await for_reading(target, registry, service)
        found = await _client(registry, target, service).listed("history")
        await progress.show_list(target, registry, found, f"{service} has had no rollout")


async def _steer(
    target: Target, service: str, command: str, *, wait: bool = False, script: str = "", **seen: int
) -> int:
    async with connected(target) as registry, naming_group(target, registry, service):
        client = _client(registry, target, service)
        found = await client.rollout("command", {"command": command, **seen})
        return await _report(client, target, found, wait=wait, script=script)


_if_rollout = click.option(
    "--if-rollout",
    type=click.IntRange(min=1),
    metavar="N",
    help="Only if the rollout has this number.",
)


def _seen(if_rollout: int | None, if_step: int | None = None) -> dict[str, Any]:
    """Return a command's preconditions. People count the steps from 1."""
    seen: dict[str, Any] = {"number": if_rollout} if if_rollout else {}
    return seen | ({"step": if_step - 1, "stopped": False} if if_step else {})


@rollout.command()
@click.argument("service")
@click.option("--all", "to_all", is_flag=True, help="Skip all remaining steps and comparisons.")
@_if_rollout
@click.option(
    "--if-step",
    type=click.IntRange(min=1),
    metavar="N",
    help="Only if it is at its Nth step, and not on hold.",
)
@_waiting
@client_command
async def promote(
    target: Target,
    /,
    service: str,
    to_all: bool,
    if_rollout: int | None,
    if_step: int | None,
    wait: bool,
    script: str,
) -> int:
    """Go to the next step without waiting for the comparison, or resume after `hold`.

    If the rollout is already promoted or rolled back, this stops it from waiting for callers to
    acknowledge, or for a healthy instance of the version that stays.
    """
    command = "promote-all" if to_all else "promote"
    return await _steer(
        target, service, command, wait=wait, script=script, **_seen(if_rollout, if_step)
    )


@rollout.command()
@click.argument("service")
@_if_rollout
@_waiting
@client_command
async def resume(
    target: Target, /, service: str, if_rollout: int | None, wait: bool, script: str
) -> int:
    """Go on after `hold`, or after a stop for an alarm or a caller. This never skips a step."""
    return await _steer(target, service, "resume", wait=wait, script=script, **_seen(if_rollout))


@rollout.command()
@click.argument("service")
@_if_rollout
@client_command
async def hold(target: Target, /, service: str, if_rollout: int | None) -> int:
    """Stay at the current step until `resume`. A worse version is still rolled back."""
    return await _steer(target, service, "hold", **_seen(if_rollout))


@rollout.command()
@click.argument("service")
@client_command
async def abort(target: Target, /, service: str) -> int:
    """Roll back now: return all calls to the old version. This needs no approval."""
    return await _steer(target, service, "abort")


@rollout.command()
@click.argument("service")
@click.argument("version", default="", metavar="[VERSION]")
@client_command
async def admit(target: Target, /, service: str, version: str) -> None:
    """Allow calls to a rolled-back or retired version again, at once and without a comparison."""
    from ssgovern.capabilities.rollouts.commands import progress

    async with connected(target) as registry:
        asked = {"command": "admit", "version": version}
        found = await _client(registry, target, service).rollout("command", asked)
    if target.json:
        progress.print_view(found)
    else:
        click.echo(visible(f"{service}: {found.marks.admitted[-1]} may receive calls again"))


@rollout.command()
@click.argument("service")
@_if_rollout
@client_command
async def approve(target: Target, /, service: str, if_rollout: int | None) -> int:
    """Approve another person's rollout, if the rules or the item that it changes need approval."""
    return await _steer(target, service, "approve", **_seen(if_rollout))
