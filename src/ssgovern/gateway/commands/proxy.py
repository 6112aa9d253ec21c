"""`proxy`: what `run --proxy` does, for a program that something else starts."""

from __future__ import annotations

from contextlib import AbstractAsyncContextManager
from dataclasses import replace
from functools import partial
from pathlib import Path

import click

from ssgovern.cli.connection import ConnectionReport
from ssgovern.cli.options import Target, client_command
from ssgovern.cli.run.checks import CheckSchedule, Readiness, parse_check
from ssgovern.cli.run.lifetime import StopSignals, announcer, first, keep_registered
from ssgovern.cli.services.instances import instance_options
from ssgovern.gateway.commands.options import proxy_options
from ssgovern.gateway.commands.sidecar import ProgramProxy, ProxyChoice
from ssgovern.model import ServiceKey, check_key
from ssgovern.sdk.client.registrations.auto_registration import AutoRegistration, Place

_SCHEDULE = CheckSchedule(interval_s=2.0, failures=3)
_HELP = """\b
Examples:
  ss-govern proxy --service web
  ss-govern proxy --service web --port 8080 --check /healthz --proxy-port 18080
Give the program http_proxy=http://127.0.0.1:15001, and it calls services as http://orders/.
With --port, the program is also registered while it answers.
See docs/en/guides/services/any-language.md.
"""


@click.command(epilog=_HELP)
@click.option("--service", required=True, help="The program's service, on whose behalf it calls.")
@click.option(
    "--listen-port",
    type=click.IntRange(1, 65535),
    default=15001,
    show_default=True,
    help="Port on 127.0.0.1 for the program's calls.",
)
@partial(instance_options, needs_port=False)
@click.option(
    "--check",
    metavar="PATH|URL",
    help="HTTP health check; no traffic while it fails.  [default: only wait for the port]",
)
@click.option(
    "--grace",
    "grace_s",
    type=click.FloatRange(min=0.0),
    default=20.0,
    show_default=True,
    metavar="SECONDS",
    help="Time for requests in flight after SIGTERM.",
)
@proxy_options
@client_command
async def proxy(
    target: Target,
    service: str,
    listen_port: int,
    port: int | None,
    place: Place,
    check: str | None,
    grace_s: float,
    proxy_port: int | None,
    envoy: str | None,
    state_dir: Path | None,
    upstream_ca: Path | None,
) -> None:
    """Govern the HTTP calls of a program on this machine or in this pod, through Envoy."""
    if port is None and (proxy_port or check):
        raise click.UsageError("--proxy-port and --check need the program's --port")
    check_key(ServiceKey(target.namespace, target.group_name, service))
    announce = announcer(target)
    report = ConnectionReport("the proxy keeps serving what it knows", announce)
    choice = ProxyChoice(
        has_envoy=True,
        program_port=port,
        proxy_port=proxy_port,
        listen_port=listen_port,
        envoy=envoy,
        state_dir=state_dir,
        upstream_ca=upstream_ca,
    )
    place["group"] = target.group_name
    beside = ProgramProxy(choice, target, service, place, report)
    client: AbstractAsyncContextManager[object] = beside.registry
    if port is not None:
        parsed = None if check is None else parse_check(check, port)
        readiness = Readiness(port, place.get("host"), parsed, _SCHEDULE.interval_s)
        client = AutoRegistration(
            beside.registry,
            service,
            proxy_port or port,
            lambda _, sentence: announce(sentence),
            replace(readiness, port=proxy_port or port).listens_at,
            **place,
        )
    with beside.held(), StopSignals() as stop:
        async with client, beside.running(stop.requested.wait):
            agent = beside.agent
            assert agent is not None, "this command always has one"
            assert agent.envoy is not None, "this command always has one"
            if not stop.requested.is_set():
                announce(f"{service} can call through http://127.0.0.1:{listen_port}")
            if isinstance(client, AutoRegistration):
                checking = keep_registered(
                    client, service, readiness, _SCHEDULE, announce, beside.registry
                )
                await first(checking, agent.wait_failed(), stop.requested.wait())
                await first(client.drain(), stop.forced.wait())
            await first(agent.wait_failed(), stop.requested.wait())
            await first(agent.envoy.wait_idle(grace_s), stop.forced.wait())
