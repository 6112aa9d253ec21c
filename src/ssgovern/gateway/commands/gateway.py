"""`gateway`: run Envoy as the way in from outside, steered by the rules of kind `entry`."""

from __future__ import annotations

import os
from collections.abc import Callable
from pathlib import Path

import click
from click.core import ParameterSource

from ssgovern.cli.connection import ConnectionReport
from ssgovern.cli.options import Target, client_command, pairs
from ssgovern.cli.run.lifetime import StopSignals, announcer, first
from ssgovern.errors import ConfigError, PermissionDeniedError, SsGovernError
from ssgovern.gateway.agent.agent import Agent
from ssgovern.gateway.agent.gateway import GatewayLayout
from ssgovern.gateway.agent.hosts import HostNames, is_address
from ssgovern.gateway.agent.record import gateway_id, keep_record, remove_record
from ssgovern.gateway.agent.source import AgentContext
from ssgovern.gateway.commands.options import agent_client, directory_for, envoy_options
from ssgovern.gateway.commands.signals import OperatorSignals
from ssgovern.gateway.compiling.model import HEADERS_KIB_DEFAULT, ProxyIdentity
from ssgovern.gateway.entries.credentials import CredentialWatcher
from ssgovern.gateway.entries.error_pages import read_error_pages
from ssgovern.gateway.entries.gateway import GatewayOptions
from ssgovern.gateway.envoy.binary import find_envoy
from ssgovern.gateway.envoy.directory import AgentDirectory, held_in_turn
from ssgovern.gateway.envoy.memory import default_heap_bytes
from ssgovern.gateway.envoy.supervisor import EnvoySupervisor
from ssgovern.gateway.envoy.trust import write_trust
from ssgovern.model import ServiceKey, check_key
from ssgovern.model.hosts import network_in
from ssgovern.runtime.container import describe_probe
from ssgovern.sdk.calls.records.state import ServedInstance
from ssgovern.sdk.client.registry import Registry
from ssgovern.sdk.rules.enforcers.reports import reported_by
from ssgovern.sdk.rules.language.items import (
    GATEWAY_ID,
    KNOWS_ITS_FRONT,
    WITHHOLDS_CREDENTIALS,
    check_service,
)

_TLS_PORT = 8443
_ASK_S = 5.0
_PORT = click.IntRange(1, 65535)
_HELP = """\b
Examples:
  ss-govern gateway --port 8080
  ss-govern gateway --host 0.0.0.0 --port 80 --tls-port 443 --certificates /etc/certificates
Nothing is exposed until a rule of kind `entry` says so: see docs/en/guides/gateway/routes.md.
\b
Envoy is restarted if it ends. It goes on serving if this command is killed, and the same command
then takes it over. Under systemd, Envoy is killed with the command, and both are started again.
SIGTERM and Ctrl-C wait for requests in flight, and end both.
SIGUSR2 restarts this command as it is installed now, while Envoy serves. SIGHUP reopens the log.
"""
_NO_PROXIES = ("none",)


def _networks(
    ctx: click.Context, param: click.Parameter, given: tuple[str, ...]
) -> tuple[str, ...]:
    if param.name == "trusted_proxies" and given == _NO_PROXIES:
        return given
    try:
        return tuple(dict.fromkeys(str(network_in(network, strict=False)) for network in given))
    except ValueError as error:
        raise click.BadParameter(f"{error}; an example is 10.0.0.0/8", ctx, param) from None


@click.command(epilog=_HELP)
@click.option("-p", "--port", type=_PORT, help="Port for HTTP.  [default: 8080, without TLS only]")
@click.option(
    "--host",
    default="127.0.0.1",
    show_default=True,
    metavar="ADDRESS",
    help="Address to listen at; 0.0.0.0 for all.",
)
@click.option(
    "--certificates",
    type=click.Path(exists=True, file_okay=False, path_type=Path),
    metavar="DIR",
    help="Certificates and keys for HTTPS. New files take effect without a restart.",
)
@click.option("--tls-port", type=_PORT, help=f"Port for HTTPS.  [default: {_TLS_PORT}]")
@click.option(
    "--trusted-proxies",
    multiple=True,
    callback=_networks,
    metavar="NETWORK",
    help="Believe X-Forwarded-For from these load balancers, or from `none`. Repeatable.",
)
@click.option(
    "--proxy-protocol",
    multiple=True,
    callback=_networks,
    metavar="NETWORK",
    help="Accept connections only from these TCP load balancers, and read the client's address"
    " from their PROXY protocol header (version 1 or 2). Repeatable.",
)
@click.option(
    "--x-real-ip",
    "sends_real_ip",
    is_flag=True,
    help="Send the client's address in X-Real-IP, as well as in X-Forwarded-For.",
)
@click.option(
    "--error-pages",
    type=click.Path(exists=True, file_okay=False, path_type=Path),
    metavar="DIR",
    help="Files such as 404.html, 50x.html or 5xx.json, for the gateway's own errors.",
)
@click.option(
    "--access-log",
    type=click.Path(dir_okay=False, allow_dash=True, resolve_path=True),
    metavar="FILE|-",
    help="Write a line of JSON for each request; - is standard output.",
)
@click.option(
    "--max-header-size",
    "headers_kib_max",
    type=click.IntRange(8, 8192),
    default=HEADERS_KIB_DEFAULT,
    show_default=True,
    metavar="KIB",
    help="Size of all headers of a request, or of a response.",
)
@click.option(
    "--max-memory",
    "memory_mib_max",
    type=click.IntRange(64, 1 << 24),
    metavar="MIB",
    help="Envoy's memory, near which it ends uploads."
    "  [default: half of the container's or machine's]",
)
@click.option(
    "--service", default="gateway", show_default=True, help="The service whose entries it serves."
)
@click.option("--zone", default="", help="Zone, for rules that prefer nearby instances.")
@click.option(
    "-m",
    "--meta",
    multiple=True,
    callback=pairs,
    metavar="KEY=VALUE",
    help="Label for `caller-labels` and trials of rules. Repeatable.",
)
@click.option(
    "--concurrency",
    type=click.IntRange(1, 1024),
    help="Envoy's worker threads.  [default: one for each core that it may use]",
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
@envoy_options
@client_command
async def gateway(
    target: Target,
    port: int | None,
    host: str,
    certificates: Path | None,
    tls_port: int | None,
    upstream_ca: Path | None,
    trusted_proxies: tuple[str, ...],
    proxy_protocol: tuple[str, ...],
    sends_real_ip: bool,
    error_pages: Path | None,
    access_log: str | None,
    headers_kib_max: int,
    memory_mib_max: int | None,
    service: str,
    zone: str,
    meta: dict[str, str],
    concurrency: int | None,
    grace_s: float,
    envoy: str | None,
    state_dir: Path | None,
) -> None:
    """Expose services to requests from outside, through Envoy."""
    if not is_address(host):
        raise click.BadParameter(f"{host!r} is no IP address", param_hint="--host")
    if certificates is None and tls_port is not None:
        raise click.UsageError("--tls-port needs --certificates DIR")
    if certificates is None:
        port = port or 8080
    elif (tls_port := tls_port or _TLS_PORT) == port:
        raise click.UsageError("--port and --tls-port must differ; leave out --port for HTTPS only")
    key = ServiceKey(target.namespace, target.group_name, service)
    check_key(key)
    check_service(service)
    options = GatewayOptions(
        host,
        port,
        tls_port,
        () if trusted_proxies == _NO_PROXIES else trusted_proxies,
        access_log or "",
        headers_kib_max,
        proxy_protocol,
        sends_real_ip,
        read_error_pages(error_pages) if error_pages else (),
        is_outermost=trusted_proxies == _NO_PROXIES,
    )
    ports = {scheme: number for scheme, number in (("http", port), ("https", tls_port)) if number}
    labels = {**meta, "zone": zone} if zone else meta
    announce = announcer(target)
    is_default = click.get_current_context().get_parameter_source("host") is ParameterSource.DEFAULT
    if is_default and os.environ.get("SS_GOVERN_IN_CONTAINER") == "true":
        announce("warning: nobody outside this container can reach the gateway: add --host 0.0.0.0")
    describe_probe(host, min(ports.values()))
    home = directory_for(state_dir, host, min(ports.values()))
    heap_bytes = memory_mib_max << 20 if memory_mib_max else default_heap_bytes()
    binary = find_envoy(envoy)
    report = ConnectionReport("the gateway keeps serving what it knows", announce)

    hosts = HostNames(announce)

    def recompose() -> None:
        steering.recompose()

    def read_files() -> None:
        write_trust(directory, upstream_ca)
        if error_pages:
            read_error_pages(error_pages)

    async def serve() -> None:
        await agent.wait_serving()
        shown = f"[{host}]" if ":" in host else host
        urls = " and ".join(f"{scheme}://{shown}:{number}" for scheme, number in ports.items())
        announce(f"{service} serves {urls}")
        if proxy_protocol:
            announce(f"it accepts only the PROXY protocol, from {', '.join(proxy_protocol)}")
        if names := [f"{page.statuses}.{page.suffix}" for page in options.error_pages]:
            announce(f"its error pages are {', '.join(names)}")
        if not steering.rules.entries:
            announce(await _why_nothing_is_exposed(registry, key))
        await signals.wait_upgrade(read_files)

    with StopSignals() as stop, OperatorSignals(announce) as signals:
        async with held_in_turn(home, announce) as directory:
            credentials = _credentials(certificates, recompose, directory)
            supervisor = EnvoySupervisor(
                binary,
                directory,
                service,
                announce,
                concurrency=concurrency,
                heap_bytes_max=heap_bytes,
            )
            on_state = report.on_state_change
            registry = agent_client(target, directory, service, "gateway", zone, on_state)
            id_ = gateway_id(directory, registry.capability("rules").runtime.random_bytes(8))
            features = (*reported_by("gateway", serves=service), GATEWAY_ID + id_)
            features += (WITHHOLDS_CREDENTIALS,)
            if options.trusted_proxies or options.is_outermost or options.proxy_protocol:
                features += (KNOWS_ITS_FRONT,)
            context = AgentContext(registry, key, labels, features, hosts, announce)
            trust = write_trust(directory, upstream_ca)
            layout = GatewayLayout(options, credentials, hosts, recompose)
            async with registry, Agent(context, directory) as agent:
                with report.while_needed():
                    await agent.start_envoy(
                        supervisor, [(host, number) for number in ports.values()]
                    )
                    proxy = ProxyIdentity(
                        kind="gateway",
                        service=service,
                        labels=labels,
                        trust=trust,
                        headers_kib_max=headers_kib_max,
                    )
                    place = ServedInstance(port=min(ports.values()))
                    steering = await agent.steer(proxy, layout, place)
                    agent.spawn(credentials.run())
                    agent.spawn(signals.reopen_logs(supervisor))
                    recording = keep_record(context, steering, id_, min(ports.values()))
                    await first(serve(), recording, agent.wait_failed(), stop.requested.wait())
                    agent.leaves_envoy = signals.is_upgrading and not stop.requested.is_set()
                    if not agent.leaves_envoy:
                        await first(supervisor.drain(grace_s), stop.forced.wait())
                        await remove_record(context, id_)
    if agent.leaves_envoy and stop.requested.is_set():
        await supervisor.stop()
    elif agent.leaves_envoy:
        signals.upgrade()


async def _why_nothing_is_exposed(registry: Registry, key: ServiceKey) -> str:
    """Tell missing entries from entries that the token may not read, which look the same."""
    try:
        await registry.get(key.service, group=key.group, timeout=_ASK_S)
    except PermissionDeniedError:
        place = f"{key.namespace} {key.group}"
        return (
            f"nothing is exposed, because the token may not read the rules of {key.service}. Its"
            f" role needs the grants '{place}/* read' and '{place}/{key.service} register'"
        )
    except SsGovernError as error:
        return f"nothing is exposed, and the rules of {key.service} could not be checked: {error}"
    return f"nothing is exposed until {key.service} has rules of kind `entry`"


def _credentials(
    certificates: Path | None, on_change: Callable[[], None], directory: AgentDirectory
) -> CredentialWatcher:
    credentials = CredentialWatcher(certificates, on_change, directory.key_sets)
    if certificates is not None and not credentials.current.certificates:
        raise ConfigError(
            f"{certificates} holds no certificate with its key:"
            " see docs/en/guides/gateway/operating.md"
        )
    return credentials
