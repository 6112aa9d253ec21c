"""Compares the two sides twice, and lists our clients."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable

import click

from ssgovern.bridges.migrate.check.report import CheckReport, Observation, SideClient, merged
from ssgovern.capabilities.clients.listing import list_clients
from ssgovern.errors import PermissionDeniedError
from ssgovern.server.api.cluster_client import ClusterClient

SETTLE_S = 8.0
"""A bridge stays within 5 s, so a difference that lasts longer is not a change on its way."""


def show_progress(text: str) -> None:
    """Print a step on standard error, which leaves the output to the result."""
    click.echo(f"{text} ...", err=True)


async def lasting(
    first: list[Observation], compare: Callable[[], Awaitable[list[Observation]]], settle_s: float
) -> list[Observation]:
    """Return the differences of a first comparison that a second one finds again."""
    if not settle_s or not any(observation.level == "difference" for observation in first):
        return first
    show_progress(f"comparing again in {settle_s:g} s, to leave out changes that are on their way")
    await asyncio.sleep(settle_s)
    # By subject, because a difference that has become another one has not gone away.
    subjects = {observation.subject for observation in first}
    return [
        observation
        for observation in await compare()
        if observation.subject in subjects or observation.level == "unchecked"
    ]


async def add_our_clients(
    report: CheckReport, cluster: ClusterClient, protocol: str, timeout_s: float
) -> None:
    """List the clients of one of our ports."""
    try:
        listing = await list_clients(cluster, timeout_s)
    except PermissionDeniedError:
        # Lists leave out what a token may not read, so the comparison may be partial as well.
        problem = "the token is no administrator's, so clients and data may be hidden"
        report.add("unchecked", "our-rights", "ss-govern", problem, "give an administrator's token")
        return
    report.our_clients = merged(
        SideClient(group.application, group.version, bool(group.user), group.addresses)
        for group in listing.groups
        if group.protocol == protocol and not group.version.startswith("ss-govern-migrate/")
    )
    for node, why in listing.failed:
        report.add("unseen", "our-node", f"the clients of node {node}", why, "run the check again")
    if protocol in listing.incomplete:
        report.add("unseen", "our-clients", "ss-govern", "it has more clients than it lists", "")
