"""`ss-govern migrate bridge` and `ss-govern migrate finish`."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

import click

from ssgovern import limits
from ssgovern.bridges.migrate.group_bridge import fail
from ssgovern.bridges.migrate.nacos import completion
from ssgovern.bridges.migrate.nacos.bridge_tasks import MoveOptions, NacosMove
from ssgovern.bridges.migrate.nacos.check.steps import NacosCheck
from ssgovern.bridges.migrate.nacos.client import OldNacosClient
from ssgovern.bridges.migrate.nacos.register import find_move
from ssgovern.bridges.migrate.nacos.translation import SILENCE_S_MAX
from ssgovern.bridges.migrate.nacos.users.tokens import stop_issuing
from ssgovern.bridges.migrate.options import (
    NACOS_DEFAULTS,
    access_log_option,
    check_bridge_name,
    login_options,
    name_option,
    open_old,
    patterns_option,
    seconds_option,
)
from ssgovern.bridges.migrate.progress import BridgeProgress
from ssgovern.bridges.migrate.sides.side import OldRegistryError
from ssgovern.cli.connection import connected
from ssgovern.cli.exits import EXIT_FAILED, EXIT_OK
from ssgovern.cli.interrupt import until_stopped
from ssgovern.cli.options import Target, client_command
from ssgovern.cli.output import counted
from ssgovern.protocols.nacos.names import BRIDGE_HEADER
from ssgovern.server.api.cluster_client import ClusterClient


@click.command("bridge")
@click.argument("url")
@patterns_option(
    "--skip", "skipped", "Leave out the services and items whose NAMESPACE/GROUP/NAME matches."
)
@click.option(
    "--direction",
    type=click.Choice(["both", "in"]),
    default="both",
    show_default=True,
    help="`in` never writes to Nacos, so you cannot simply go back.",
)
@click.option("--dry-run", is_flag=True, help="Show what would be copied, and change nothing.")
@click.option(
    "--remove-copies", is_flag=True, help="Give up the move: remove the copies, and exit."
)
@seconds_option("--interval", 1.0, 0.05, 10, "Time between comparisons.")
@seconds_option(
    "--ttl", 120.0, limits.LEASE_TTL_MS_MIN / 1000, SILENCE_S_MAX, "How long copies outlive it."
)
@seconds_option("--hold", 45.0, 0, 86_400, "Delay of removals in a switch, or after an outage.")
@seconds_option("--keep", 1800.0, 0, 86_400, "How long instances stay if a switch back fails.")
@name_option
@login_options
@client_command
async def bridge(target: Target, /, url: str, *, remove_copies: bool, **given: Any) -> int:
    """Keep a whole Nacos and ss-govern in step, so that clients can switch and switch back.

    Carries all namespaces and groups in both directions: instances, configuration, beta releases
    and services' settings. Runs until `migrate finish` or Ctrl-C.

    URL names all of Nacos's own servers, with commas, and not the balancer that you will switch.
    The bridge needs an administrator's login at Nacos, and an admin's token here. --namespace is
    the nodes' nacos.namespace, which stands for Nacos's `public`.

    \b
    Examples:
      ss-govern migrate bridge http://nacos-1:8848 --credentials-file nacos.txt --dry-run
      ss-govern migrate bridge http://nacos-1:8848,http://nacos-2:8848 --credentials-file nacos.txt
    """
    login = given.pop("credentials_file"), given.pop("old_ca")
    options = MoveOptions(**given)
    is_single = options.dry_run or remove_copies
    if is_single:
        options = options._replace(hold=0.0, keep=0.0)
    work = _remove_copies if remove_copies else _dry_run if options.dry_run else _keep_in_step
    return await _run(target, url, login, options, work, with_time=not is_single)


@click.command("finish")
@click.argument("url")
@click.option(
    "--force",
    is_flag=True,
    help="Finish without access logs, or although Nacos has clients, differs, or does not answer.",
)
@click.option("--dry-run", is_flag=True, help="Only tell whether the move can be finished.")
@access_log_option
@name_option
@login_options
@client_command
async def finish(
    target: Target, /, url: str, name: str, *, force: bool, dry_run: bool, **given: Any
) -> int:
    """End the move from Nacos. You cannot go back afterwards.

    Refuses while clients use Nacos, or while the two sides differ. Otherwise it stops the bridge,
    makes Nacos's persistent instances our own, removes the other copies on both sides, and stops
    issuing tokens that Nacos accepts. Give it the same URL and --name as `migrate bridge`.

    It needs fresh access logs of all servers, because only they show the clients that poll over
    HTTP, such as APISIX.

    \b
    Examples:
      ss-govern migrate finish http://nacos-1:8848 --credentials-file nacos.txt --access-log logs
    """

    async def work(move: NacosMove) -> int:
        progress = move.progress
        await completion.require_known(move)
        was_finished = await move.register.is_finished()
        if not (was_finished or await _may_finish(move, given["logs"], force=force)):
            progress.note("nothing was changed; fix this and try again, or finish with --force")
            return EXIT_FAILED
        if dry_run:
            progress.note("the move is finished" if was_finished else "the move can be finished")
            return EXIT_OK
        return await _finish(move)

    files = given["credentials_file"], given["old_ca"]
    return await _run(target, url, files, MoveOptions(name), work, with_time=False)


async def _run(
    target: Target,
    url: str,
    files: tuple[str | None, str | None],
    options: MoveOptions,
    work: Callable[[NacosMove], Awaitable[int]],
    *,
    with_time: bool,
) -> int:
    check_bridge_name(options.name)
    if target.group:
        raise click.UsageError("this command covers all groups; leave --group out")
    http, credentials = open_old("Nacos", url, NACOS_DEFAULTS, target.timeout_s, *files)
    server = OldNacosClient(http, credentials, {BRIDGE_HEADER: "1"})
    client = ClusterClient(lambda: connected(target, name="ss-govern migrate"))
    progress = BridgeProgress(as_json=target.json, with_time=with_time)
    names = (
        [options.name] if options.name else [old_server.authority for old_server in http.servers]
    )
    try:
        register = await find_move(client, names)
        return await work(NacosMove(target, register, server, options, progress))
    except OldRegistryError as error:
        return fail(error, as_json=target.json)
    finally:
        await http.close()
        await client.close()


async def _keep_in_step(move: NacosMove) -> int:
    progress = move.progress
    await move.register.enter()
    if await move.register.is_finished():
        progress.note(f"the move from {move.register.origin} is finished, so no bridge may run")
        return EXIT_FAILED
    progress.note(f"keeping all of Nacos at {move.nacos.http.servers[0]} in step; Ctrl-C stops")
    why = "the move is finished"
    if await until_stopped(move.run()) != EXIT_OK:
        why = "the copies expire after --ttl unless a bridge runs"
    requests = counted(move.nacos.session.requests, "request")
    progress.note(f"stopped after {requests} to Nacos; {why}")
    return EXIT_OK


async def _dry_run(move: NacosMove) -> int:
    await move.compare_once()
    changes, problems = move.progress.changes, move.progress.problems
    move.progress.note(f"{counted(changes, 'change')} to make, {counted(problems, 'problem')}")
    return EXIT_FAILED if problems else EXIT_OK


async def _remove_copies(move: NacosMove) -> int:
    progress = move.progress
    await completion.require_known(move)
    # A wrong password or address must fail before anything is removed.
    await move.nacos.connect(any_version=True)
    if not await completion.wait_for_bridges(move):
        raise click.UsageError("a bridge is running, and would write the copies again; stop it")
    await move.cycle.remove_copies()
    if not (progress.problems or move.is_dry):
        await move.register.remove_report()
    progress.note(f"{counted(progress.changes, 'change')}; configuration stays on both sides")
    return EXIT_FAILED if progress.problems else EXIT_OK


async def _may_finish(move: NacosMove, logs: tuple[Path, ...], *, force: bool) -> bool:
    move.progress.note("comparing both sides")
    try:
        # This comes first, because our Nacos port refuses it with the clearest message.
        await move.nacos.connect()
        check = NacosCheck(move.nacos, move.cycle.nacos.names, move.client, logs)
        obstacles = await check.obstacles_to_finish(move.progress.note)
    except OldRegistryError as error:
        if not force:
            raise
        obstacles = [str(error)]
    if (report := (await move.register.reports()).get(move.register.origin)) and report.stranded:
        # Both sides have their copies, so the comparison finds no difference.
        obstacles.append(f"{report.stranded} instances are on neither side; switch forward again")
    for obstacle in obstacles:
        move.progress.note(f"{'ignored' if force else 'cannot finish'}: {obstacle}")
    return force or not obstacles


async def _finish(move: NacosMove) -> int:
    progress = move.progress
    await move.register.note_finished()
    if not await completion.wait_for_bridges(move):
        raise click.ClickException("a bridge still runs; stop it, and run this command again.")
    adopted = await completion.adopt_persistent(move)
    progress.note(await stop_issuing(await move.client.registry()))
    try:
        await move.cycle.remove_copies()
    except OldRegistryError as error:
        progress.note(f"the copies in Nacos stay until they expire: {error}")
    if progress.problems:
        progress.note("some copies could not be removed; run this command again")
        return EXIT_FAILED
    await move.register.remove_report()
    progress.note(
        f"the move is finished, with {counted(adopted, 'persistent instance')} taken over;"
        " you can turn Nacos off"
    )
    return EXIT_OK
