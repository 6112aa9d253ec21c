"""`telemetry`: run a collector, or query the collectors."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from ssgovern.capabilities.telemetry.commands.backup import backup, restore
from ssgovern.capabilities.telemetry.commands.metrics import metrics
from ssgovern.capabilities.telemetry.commands.queries import COMMANDS
from ssgovern.capabilities.telemetry.commands.rule_counts import rules
from ssgovern.cli.exits import EXIT_OK
from ssgovern.cli.options import DEFAULT_SERVER
from ssgovern.cli.output import print_facts
from ssgovern.errors import ConfigError
from ssgovern.runtime.container import describe_probe

if TYPE_CHECKING:
    from ssgovern.capabilities.telemetry.answers import CollectorState
    from ssgovern.server.node.config.keys import ServerConfig

_HELP = """\b
Examples:
  ss-govern telemetry -s 10.0.0.1:7420 --dir /var/lib/ss-govern-telemetry
  ss-govern telemetry topology --since 1h
  ss-govern telemetry logs --service orders --level error
\b
A single node runs a collector by itself. Run this command for a cluster, or to add collectors:
they answer as one. It reads [telemetry], [tls] and [log] from the file and from variables as a
node does. With access control, its token needs the role telemetry-collector.
"""
_KEYS = {
    "telemetry.host": "Address to listen on.  [default: 127.0.0.1]",
    "telemetry.advertise": "Host at which senders reach the collector, if not where it listens.",
    "telemetry.advertise_port": "Port of the host to which a container's --http-port is mapped.",
    "telemetry.http_port": "Port for OTLP/HTTP and the SDK.  [default: 4318]",
    "telemetry.grpc_port": "Port for OTLP/gRPC.  [default: 4317]",
    "telemetry.skywalking_port": "Port for SkyWalking's agents, usually 11800.  [default: off]",
    "telemetry.processes": "If several, each also has a port after --http-port.  [default: 1]",
    "telemetry.dir": "Directory for its data.  [default: ss-govern-telemetry]",
    "telemetry.records_hours": "How long spans and logs are kept.  [default: 72]",
    "telemetry.counts_days": "How long counts and samples are kept.  [default: 90]",
    "telemetry.disk_bytes": "Size above which data is deleted.  [default: from the free space]",
    "telemetry.thinning": "Delete ordinary records before failed and slow ones.  [default: true]",
    "telemetry.slow_ms": "A trace with a span this long counts as slow.  [default: 500]",
    "telemetry.free_bytes": "Free disk space to leave alone.  [default: 256 MiB]",
    "telemetry.memory_bytes": "Memory for its databases.  [default: 1 GiB]",
    "telemetry.metrics_series": "Most series of applications' metrics.  [default: 250000]",
    "telemetry.metrics_disk_bytes": "Further disk space for those.  [default: 2 GiB]",
    "telemetry.receivers_file": "TOML file that defines where the messages of alarms go.",
    "telemetry.victorialogs_url": "Keep spans and logs in this VictoriaLogs.",
    "telemetry.victorialogs_write_url": "Write them to this vlagent instead.",
    "telemetry.victorialogs_headers_file": "File with HTTP headers for it, one a line.",
    "telemetry.forward_url": "Also send telemetry to this OTLP/HTTP receiver.",
    "telemetry.forward_signals": "Signals to forward.  [default: traces,logs,metrics]",
    "telemetry.forward_headers_file": "File with HTTP headers for the receiver, one a line.",
    "tls.cert": "Its certificate; turns TLS on, for its ports and towards the nodes.",
    "tls.key": "The key of the certificate.",
    "tls.ca": "CA of the nodes and of other collectors.  [default: the system's]",
}
_METAVARS = {
    **dict.fromkeys(("host", "advertise"), "HOST"),
    **dict.fromkeys(("dir", "file"), "PATH"),
    "url": "URL",
    "thinning": "true|false",
    "signals": "LIST",
}


def _variable(key: str) -> str:
    return key.removeprefix("telemetry.").replace(".", "_")


def _with_key_options(command: Callable[..., int]) -> Callable[..., int]:
    for key, text in reversed(_KEYS.items()):
        flag = "--" + _variable(key).replace("_", "-")
        ending = key.replace(".", "_").rpartition("_")[2]
        metavar = "PATH" if key.startswith("tls.") else _METAVARS.get(ending, "N")
        command = click.option(flag, metavar=metavar, help=text)(command)
    return command


@click.group(
    invoke_without_command=True, commands=[*COMMANDS, rules, metrics, backup, restore], epilog=_HELP
)
@click.option(
    "-s",
    "--server",
    envvar="SS_GOVERN_SERVER",
    default=DEFAULT_SERVER,
    show_default=True,
    metavar="HOST:PORT",
    help="Node addresses, separated by commas.  [env: SS_GOVERN_SERVER]",
)
@click.option("-c", "--config", "file", type=click.Path(path_type=Path), help="TOML file.")
@click.option(
    "--token-file", metavar="PATH", help="File with the token.  [env: SS_GOVERN_TOKEN_FILE]"
)
@_with_key_options
@click.option("--insecure", is_flag=True, help="Serve other machines without access control.")
@click.option(
    "--trusted-network", is_flag=True, default=None, help="Serve other machines without TLS."
)
@click.option("--debug", is_flag=True, help="Show a traceback on errors.")
@click.pass_context
def telemetry(
    context: click.Context,
    /,
    server: str,
    file: Path | None,
    token_file: str | None,
    insecure: bool,
    trusted_network: bool | None,
    **given: Any,
) -> int:
    """Run a collector until SIGTERM or Ctrl-C, or query the collectors."""
    if (command := context.invoked_subcommand) is not None:
        typed = click.core.ParameterSource.COMMANDLINE
        if any(context.get_parameter_source(name) is typed for name in context.params):
            raise click.UsageError(f"put the options after `{command}`")
        return EXIT_OK
    from ssgovern.capabilities.telemetry.child import NOT_INSTALLED, is_installed
    from ssgovern.runtime.process import allow_connections, loop_factory
    from ssgovern.server.node.config.load import load_config
    from ssgovern.server.node.logs import set_up_logs

    if not is_installed():
        raise ConfigError(NOT_INSTALLED)
    flags = {key: given[_variable(key)] for key in _KEYS}
    config = load_config(file, os.environ, flags | {"listen.trusted_network": trusted_network})
    logs = set_up_logs(config.log)
    allow_connections()
    try:
        with asyncio.Runner(loop_factory=loop_factory()) as runner:
            return runner.run(_collect(config, server, token_file, insecure=insecure))
    finally:
        logs.close()


async def _collect(
    config: ServerConfig, server: str, token_file: str | None, *, insecure: bool
) -> int:
    from ssgovern.capabilities.telemetry.child import instructions_for
    from ssgovern.cli.interrupt import stop_requested
    from ssgovern.collector.as_child import collector_of
    from ssgovern.runtime.tasks import cancelled
    from ssgovern.server.node.tls.requirement import require_tls

    settings = config.section("telemetry")
    settings = settings.model_copy(
        update={"host": settings.host or "127.0.0.1", "dir": settings.dir or "ss-govern-telemetry"}
    )
    listen = config.listen.model_copy(update={"insecure": insecure or config.listen.insecure})
    config = config.model_copy(update={"telemetry": settings, "listen": listen})
    if config.tls.ca and not config.tls.cert:
        raise ConfigError("nodes with TLS need collectors with TLS: give --tls-cert and --tls-key")
    require_tls(config, {"telemetry": settings.host})
    own = config.tls.cert, config.tls.key
    describe_probe(settings.host.split(",")[0], settings.http_port, "/healthz/ready", *own)
    instructions = instructions_for(config, server=server, token_file=token_file)

    def on_ready(state: CollectorState) -> None:
        scheme = "https" if config.tls.cert else "http"
        host, _, port = state.http_address.rpartition(":")
        facts = {
            "collector": f"{state.id}, ready",
            "OTLP/HTTP": f"{scheme}://{host}:{settings.http_port or port}",
            "OTLP/gRPC": state.grpc_address,
            "data": str(Path(settings.dir).resolve()),
        }
        print_facts(facts)
        print(end="", flush=True)

    running = asyncio.create_task(collector_of(config, instructions).run(on_ready))
    async with stop_requested() as stop:
        running.add_done_callback(lambda _: stop.set())
        await stop.wait()
    await cancelled(running)
    return EXIT_OK
