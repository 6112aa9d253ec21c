"""The part of the check that `migrate finish` needs."""

from __future__ import annotations

import click

from ssgovern.bridges.migrate.check.comparison import SETTLE_S
from ssgovern.bridges.migrate.check.report import applications_text, by_kind
from ssgovern.bridges.migrate.nacos.check.steps import NacosCheck
from ssgovern.bridges.migrate.nacos.client import OldNacosClient
from ssgovern.bridges.migrate.sides.http import OldRegistryHttp
from ssgovern.cli.connection import connected
from ssgovern.cli.options import Target
from ssgovern.protocols.nacos.names import NacosNames
from ssgovern.server.api.cluster_client import ClusterClient


def show_progress(text: str) -> None:
    """Print a step on standard error, which leaves the output to the result."""
    click.echo(f"{text} ...", err=True)


async def obstacles_to_finish(
    target: Target, http: OldRegistryHttp, credentials: str, settle_s: float = SETTLE_S
) -> list[str]:
    """Return each reason not to leave Nacos for good, with its remedy.

    Raises OldRegistryError or SsGovernError if a side cannot be read.
    """
    names = NacosNames(target.namespace)
    check = NacosCheck(OldNacosClient(http, credentials), credentials, names, show_progress)
    cluster = ClusterClient(lambda: connected(target))
    try:
        await check.read(cluster)
        await check.compare(cluster, settle_s)
        await check.list_clients()
    finally:
        await cluster.close()
    # These names have no counterpart, so the comparison does not see them.
    obstacles = by_kind(
        each
        for each in check.report.observations
        if each.level in ("difference", "unchecked") or each.code in ("name", "name-clash")
    )
    if clients := check.report.old_clients:
        obstacles.append(
            f"Nacos still has clients ({applications_text(clients)}); move them, and close their"
            " connections at the load balancer"
        )
    return obstacles
