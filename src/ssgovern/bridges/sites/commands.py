"""`ss-govern sites`: run a link, list the links, and forget a site."""

from __future__ import annotations

import asyncio
import os
import re
import socket
from collections.abc import Callable, Mapping
from contextlib import AsyncExitStack
from dataclasses import asdict, replace
from functools import partial
from typing import Any, TypeVar

import click

from ssgovern import limits
from ssgovern.bridges.migrate.options import patterns_option, seconds_option
from ssgovern.bridges.migrate.sides.side import NameFilter, for_each
from ssgovern.bridges.sites import status
from ssgovern.bridges.sites.link import FailoverDriver, LinkOptions, SiteLink, remove_report
from ssgovern.bridges.sites.sides import SiteReader, ThisSite
from ssgovern.cli.connection import connected
from ssgovern.cli.exits import EXIT_FAILED, EXIT_OK
from ssgovern.cli.interrupt import until_stopped
from ssgovern.cli.options import Target, client_command, pairs, print_done
from ssgovern.cli.output import counted, duration_text, print_json, print_table, visible
from ssgovern.errors import NotFoundError
from ssgovern.model import check_instance_id
from ssgovern.model.copies import site_of
from ssgovern.runtime.real import RealRuntime
from ssgovern.sdk.client.connections.credentials import read_token
from ssgovern.sdk.client.connections.tls import Tls
from ssgovern.server.api.cluster_client import ClusterClient

F = TypeVar("F", bound=Callable[..., Any])

_SITE = re.compile("[a-z][a-z0-9-]{0,31}")
_TOKEN_VARIABLE = "SS_GOVERN_SITE_TOKEN_"
_TTL_S = limits.LEASE_TTL_MS_MIN / 1000, limits.LEASE_TTL_MS_MAX / 1000
_FILES = ("token_file", "tls_ca", "tls_cert", "tls_key")


def _file_option(name: str, text: str) -> Callable[[F], F]:
    return click.option(name, multiple=True, callback=pairs, metavar="SITE=PATH", help=text)


@click.group()
def sites() -> None:
    """Link this cluster to independent clusters in other regions.

    \b
    Examples:
      ss-govern sites link east=east-1:7420,east-2:7420
      ss-govern sites list
    """


@sites.command()
@click.argument("others", nargs=-1, required=True, callback=pairs, metavar="SITE=ADDRESSES...")
@patterns_option("--service", "services", "Only the services that match NAME or GROUP/NAME.")
@patterns_option("--skip", "skipped", "Leave out the services that match.")
@patterns_option("--always", "always", "Keep the copies of these services enabled.")
@patterns_option("--config", "items", "Also copy the items that match; '*' for all.")
@click.option(
    "--min-local",
    type=click.IntRange(1, 100_000),
    default=1,
    show_default=True,
    metavar="N",
    help="Fail over while a service has fewer available instances here.",
)
@seconds_option("--failback", 30.0, 0, 86_400, "How long there must be enough again.")
@seconds_option("--probe", 5.0, 0, 3600, "Time between TCP checks of a copy; 0 for none.")
@seconds_option("--interval", 1.0, 0.05, 5, "Time between reads of another site.")
@seconds_option("--ttl", 600.0, *_TTL_S, "How long copies outlive the last link.")
@seconds_option("--hold", 90.0, 0, 86_400, "Delay of removals after an outage or a mass loss.")
@click.option("--name", default="", help="This link's name in reports.  [default: the host name]")
@_file_option("--site-token-file", f"A site's token.  [env with the value: {_TOKEN_VARIABLE}SITE]")
@_file_option("--site-tls-ca", "CA of a site's nodes.  [default: as for this site]")
@_file_option("--site-tls-cert", "Client certificate for a site.  [default: as for this site]")
@_file_option("--site-tls-key", "Its private key, if not in the certificate's file.")
@client_command
async def link(target: Target, /, others: dict[str, str], **given: Any) -> None:
    """Copy other sites' instances into this site, as standbys. Runs until Ctrl-C.

    Calls stay in this site. When a service has no instance left here, the link enables its copies,
    trying the sites in the given order. It only reads the other sites; --server is this site. Run
    it twice in each site, with the same options.

    \b
    Examples:
      ss-govern sites link east=east-1:7420,east-2:7420 --site-token-file east=east.token
      ss-govern sites link east=east-1 north=north-1 --always 'search-*' --config 'shop-*'
    """
    files = {kind: given.pop(f"site_{kind}") for kind in _FILES}
    given["name"] = given["name"] or socket.gethostname()
    options = LinkOptions(**given)
    check_instance_id(options.name)
    if 0 < options.probe < 1:
        raise click.UsageError("--probe is at least 1, or 0 for no checks")
    for kind, paths in files.items():
        for site in paths.keys() - others.keys():
            option = f"--site-{kind.replace('_', '-')}"
            raise click.UsageError(f"{option} names {site!r}; the sites are {', '.join(others)}")
    targets = {site: _target_of(site, at, files, target) for site, at in others.items()}
    async with AsyncExitStack() as stack:
        here = await _open(stack, target), target
        links = {
            site: SiteLink(site, (await _open(stack, there), there), here, options)
            for site, there in targets.items()
        }
        for site, site_link in links.items():
            await site_link.start()
            site_link.progress.note(f"reading {others[site]} into {target.server}; Ctrl-C stops")

        async def run() -> None:
            async with asyncio.TaskGroup() as tasks:
                tasks.create_task(FailoverDriver(links, SiteReader(*here), options).run())
                for site_link in links.values():
                    tasks.create_task(site_link.run())

        await until_stopped(run())
        for site_link in links.values():
            site_link.progress.note(
                f"stopped; the copies expire in {options.ttl:g} s unless a link runs"
            )


def _target_of(
    site: str, addresses: str, files: Mapping[str, Mapping[str, str]], here: Target
) -> Target:
    """Return how to reach another site. It never gets this site's token."""
    if not _SITE.fullmatch(site) or not addresses.strip():
        raise click.UsageError(
            f"{site!r}: write SITE=HOST:PORT. A site's name has at most 32 lower-case letters,"
            " digits and hyphens, and starts with a letter"
        )
    token_file, ca, cert, key = (files[kind].get(site) for kind in _FILES)
    variable = _TOKEN_VARIABLE + site.upper().replace("-", "_")
    token = read_token(token_file) if token_file else os.environ.get(variable, "").strip()
    tls = here.tls
    if ca or cert or key:
        own = tls if isinstance(tls, Tls) else Tls()
        tls = Tls(ca or own.ca, *((cert, key) if cert or key else (own.cert, own.key)))
    return replace(here, server=addresses, token=token, tls=tls)


async def _open(stack: AsyncExitStack, target: Target) -> ClusterClient:
    client = ClusterClient(partial(connected, target, name="ss-govern-link"))
    stack.push_async_callback(client.close)
    await client.registry()
    return client


@sites.command("list")
@client_command
async def list_sites(target: Target, /) -> int:
    """Show each link and the age of its copies. Exits with 1 if a site's copies are stale."""
    async with connected(target) as registry:
        found = await status.linked_sites(registry)
    now_ms = RealRuntime().wall_ms()
    reports = [(site.name, report) for site in found for report in site.links]
    if target.json:
        print_json(
            [
                {
                    "site": site,
                    "state": report.state(now_ms),
                    "age_ms": report.age_ms(now_ms),
                    **asdict(report),
                }
                for site, report in reports
            ]
        )
    elif not reports:
        click.echo(
            f"No site is linked in the namespace {target.namespace} (-n). "
            "`ss-govern sites link --help` explains how to link one."
        )
    else:
        rows = [
            [
                *(site, report.link, report.state(now_ms), duration_text(report.age_ms(now_ms))),
                *(str(report.copies), str(report.unreachable), report.serving),
            ]
            for site, report in reports
        ]
        print_table(("SITE", "LINK", "STATE", "AGE", "COPIES", "UNREACHABLE", "ENABLED"), rows)
        for site, report in reports:
            for problem in report.problems.splitlines():
                click.echo(visible(f"{site}, link {report.link}: {problem}"))
    return (
        EXIT_FAILED
        if any(linked_site.age_ms(now_ms) > status.STALE_MS for linked_site in found)
        else EXIT_OK
    )


@sites.command()
@click.argument("site")
@client_command
async def forget(target: Target, /, site: str) -> int:
    """Remove a site's copies of instances and its reports. Stop its links first.

    Configuration that was copied stays.
    """
    async with AsyncExitStack() as stack:
        client = await _open(stack, target)
        registry = await client.registry()
        reports = await registry.get(status.service_of(site), group=status.GROUP)
        here = ThisSite(client, target, site, ttl_s=_TTL_S[0], probe_s=0)
        held = [
            instance for instance in await here.read(NameFilter()) if site_of(instance.instance)
        ]
        if not held and not reports:
            raise NotFoundError(f"the site {site!r} is not linked; see `ss-govern sites list`")
        await for_each(held, here.remove)
        for instance in reports:
            await remove_report(registry, site, instance.id)
    done = f"{counted(len(held), 'instance')} and {counted(len(reports), 'report')}"
    return print_done(target, f"removed {done} of {site}; a link that still runs restores them")
