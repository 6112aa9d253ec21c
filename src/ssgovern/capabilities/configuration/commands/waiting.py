"""`--wait`: waits until a change is approved, and the programs that follow its item have it.

A delivery covers the SDK's clients and the nodes. A node confirms before its Nacos clients have
read the version, so these are looked up among the item's followers afterwards.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import replace

import click

from ssgovern.cli.exits import EXIT_FAILED, EXIT_OK
from ssgovern.cli.options import Target
from ssgovern.cli.output import counted, visible
from ssgovern.cli.services.drain import (
    missing,
    print_unconfirmed,
    print_warnings,
    warn_of_dead_nodes,
)
from ssgovern.errors import DeadlineExceededError, NotFoundError, UnavailableError
from ssgovern.sdk.client.admin.delivery import ANSWER_S, OnDelivery
from ssgovern.sdk.client.admin.subscribers import NODE_CLIENT_NAME, Delivery, Subscriber
from ssgovern.sdk.client.registry import Registry
from ssgovern.sdk.configuration.configuration import Configuration
from ssgovern.sdk.configuration.values import ConfigVersion

_PAUSE_S = 0.25
_PROGRESS_S = 1.0
_DECISION_PAUSE_S = 0.5
_UNCOUNTED = {
    "consul": "Consul's clients",
    "spring-config": "Spring Cloud Config's clients without the starter",
    "zookeeper": "ZooKeeper's clients",
}
"""The clients of each port that read items, and do not confirm them."""

wait_option = click.option(
    "--wait",
    "wait_s",
    type=click.FloatRange(min=0.0),
    metavar="SECONDS",
    help="Wait until it is approved, if it must be, and every program uses it. Exit code 1 if it"
    " is refused or rejected, if a trial reaches no program, or on timeout.",
)


class NotApprovedError(click.ClickException):
    """A proposal was not published within the wait."""


async def wait_for_approval(
    items: Configuration, name: str, group: str, proposal: int, deadline_s: float
) -> ConfigVersion:
    """Return the version that a proposal became, by a time of the loop. Raises NotApprovedError."""
    loop, subject = asyncio.get_running_loop(), f"proposal {proposal} of {visible(name)}"
    click.echo(f"waiting: {subject} needs approval", err=True)
    while True:
        # A person takes longer than a node's restart, so an outage does not end the wait.
        with suppress(UnavailableError, DeadlineExceededError):
            try:
                pending = await items.proposal(name, proposal, group=group, masked=True)
            except NotFoundError:
                break
            if pending.state == "outdated":
                raise NotApprovedError(f"{subject} can no longer be approved: {pending.reason}")
        if (left_s := deadline_s - loop.time()) <= 0:
            raise NotApprovedError(
                f"{subject} is still waiting for approval. It stays pending, and takes effect if"
                " somebody approves it later"
            )
        await asyncio.sleep(min(left_s, _DECISION_PAUSE_S))
    # If the proposal was for a new item and is refused, there is no history.
    with suppress(NotFoundError):
        for version in await items.history(name, group=group):
            if version.proposal == proposal:
                click.echo(f"{subject} was approved, as version {version.version}", err=True)
                return version
    with suppress(NotFoundError):
        closed = await items.proposal(name, proposal, group=group, masked=True, closed=True)
        why = f"{closed.state} by {closed.state_by}: {closed.reason}".removesuffix(": ")
        raise NotApprovedError(f"{subject} was {visible(why)}")
    raise NotApprovedError(f"{subject} was refused, withdrawn or replaced")


async def finish_wait(
    target: Target, registry: Registry, name: str, version: ConfigVersion, wait_s: float | None
) -> int:
    """Wait for one item's new version if asked to, print the result, and return the exit code."""
    if wait_s is None:
        return EXIT_OK
    loop, group = asyncio.get_running_loop(), target.group_name
    if not version.version:
        deadline_s = loop.time() + wait_s
        items = registry.configuration
        version = await wait_for_approval(items, name, group, version.proposal, deadline_s)
        wait_s = max(deadline_s - loop.time(), ANSWER_S)
    on_progress = None if target.json else print_unconfirmed
    delivery = await wait_for_programs(registry, name, group, wait_s, on_progress, version)
    if not delivery.complete:
        click.echo(f"Not every program has it: {missing(delivery)}.", err=True)
        return EXIT_FAILED
    warn_of_dead_nodes(registry)
    if not delivery.subscribers and version.audience is not None:
        command = f"ss-govern config followers {visible(name)}{target.place}"
        click.echo(f"{unreached(version)}. `{command}` lists their names.", err=True)
        return EXIT_FAILED
    if not delivery.subscribers:
        click.echo(
            f"warning: no running program follows {name} in {target.namespace}/{group}: check"
            " these names. Consul and ZooKeeper clients are not counted, nor are Spring Cloud"
            " Config clients without the starter",
            err=True,
        )
    if not target.json:
        count = delivery.subscribers
        click.echo(f"{counted(count, 'program')} {'has' if count == 1 else 'have'} it")
    return EXIT_OK


def users_of(version: ConfigVersion | None, followers: Iterable[Subscriber]) -> list[Subscriber]:
    """Return the programs that a version is for. Of a trial, only those that report it are."""
    programs = [follower for follower in followers if follower.client_name != NODE_CLIENT_NAME]
    if version is None or version.audience is None:
        return programs
    return [subscriber for subscriber in programs if subscriber.version == version.version]


def unreached(trial: ConfigVersion) -> str:
    """Say that a trial has reached no program."""
    return f"No running program has version {trial.version}, so nothing has tried it"


async def wait_for_programs(
    registry: Registry,
    name: str,
    group: str,
    wait_s: float,
    on_progress: OnDelivery | None = None,
    version: ConfigVersion | None = None,
) -> Delivery:
    """Return how far an item has arrived after at most `wait_s`, counting only programs.

    If it is complete, only the programs that `version` is for count. Print their warnings.
    """
    loop, items = asyncio.get_running_loop(), registry.configuration
    deadline_s = loop.time() + wait_s
    delivery = await items.wait_applied(name, group=group, timeout=wait_s, on_progress=on_progress)
    if not delivery.complete:
        # The delivery has counted the nodes in place of their ports' clients.
        with suppress(UnavailableError, DeadlineExceededError):
            found = await items.followers(name, group=group, timeout=ANSWER_S)
            least = delivery.lacking_total + delivery.rejected_total
            return replace(delivery, subscribers=max(len(users_of(None, found.subscribers)), least))
        return delivery
    progress_s = loop.time() + _PROGRESS_S
    while True:
        left_s = deadline_s - loop.time()
        found = await items.followers(name, group=group, timeout=max(left_s, ANSWER_S))
        programs = users_of(None, found.subscribers)
        lacking = tuple(
            subscriber
            for subscriber in programs
            if subscriber.says and subscriber.connected and subscriber.behind_s
        )
        delivery = replace(
            delivery,
            complete=not lacking and not found.unanswered,
            subscribers=len(programs),
            lacking=lacking,
            lacking_total=len(lacking),
            unanswered=found.unanswered,
        )
        if delivery.complete or loop.time() + _PAUSE_S >= deadline_s:
            print_warnings(name, programs)
            if ports := [
                _UNCOUNTED[port] for port in found.unconfirmed_ports if port in _UNCOUNTED
            ]:
                click.echo(
                    f"warning: {visible(name)}: {' and '.join(ports)} may follow it too. They"
                    " cannot confirm a version, and are not counted",
                    err=True,
                )
            # Only now, because a Spring application's rejection may be that of an earlier version
            # until its refresh has finished.
            rejected = tuple(subscriber for subscriber in lacking if subscriber.rejection)
            lacking = tuple(subscriber for subscriber in lacking if not subscriber.rejection)
            return replace(
                delivery,
                subscribers=len(users_of(version if delivery.complete else None, programs)),
                lacking=lacking,
                lacking_total=len(lacking),
                rejected=rejected,
                rejected_total=len(rejected),
            )
        if on_progress is not None and loop.time() >= progress_s:
            progress_s = loop.time() + _PROGRESS_S
            on_progress(delivery)
        await asyncio.sleep(_PAUSE_S)
