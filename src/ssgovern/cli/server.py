"""`server`: run a node."""

from __future__ import annotations

import asyncio
import logging
import os
import re
import sys
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, TextIO

import click

from ssgovern.cli.banner import banner
from ssgovern.cli.exits import EXIT_OK
from ssgovern.cli.output import Cell, is_terminal, print_facts, print_json, visible
from ssgovern.model import instance_id
from ssgovern.runtime.container import check_writable, describe_probe
from ssgovern.server.node.config import processes
from ssgovern.server.node.config.keys import ConfigKey, ServerConfig, config_keys
from ssgovern.server.node.config.load import DEFAULT_FILE, load_config
from ssgovern.server.node.tls.requirement import credential_hosts, require_tls

if TYPE_CHECKING:
    from ssgovern.server.node.node import NodeReady
    from ssgovern.server.node.shards.recovery import StartProgress

_SHORT = {
    "listen.host": ("--host",),
    "listen.port": ("-p", "--port"),
    "listen.insecure": ("--insecure",),
    "listen.trusted_network": ("--trusted-network",),
    "data_dir": ("-d",),
    "node.name": ("--name",),
}

_WAITING = "waiting for "

_NACOS_VARIABLES = ("MODE", "PREFER_HOST_MODE", "NACOS_AUTH_ENABLE", "SPRING_DATASOURCE_PLATFORM")
"""Variables of Nacos's image, which remain in a compose file after a change of `image`."""
_HELP = """\b
Examples:
  ss-govern server
  ss-govern server --data-dir /var/lib/ss-govern --log-style files --log-dir /var/log/ss-govern
  ss-govern server --processes 5                        use five cores: ports 7420 to 7429
  ss-govern server --config ss-govern.toml --check      validate without starting
  SS_GOVERN_LISTEN_PORT=7500 ss-govern server --durability 'interval(100ms)'
\b
Every option is also a file key and an environment variable: --session-ttl-ms is ttl_ms under
[session] and SS_GOVERN_SESSION_TTL_MS. Options win over variables, variables over the file.
SIGTERM or Ctrl-C stops cleanly: acknowledged writes are on disk, clients are notified. A second
signal stops immediately, which loses nothing either, but makes the next start slower.
"""


def _with_key_options(command: Callable[..., int]) -> Callable[..., int]:
    for key in reversed(config_keys()):
        command = _key_option(key)(command)
    return command


def _key_option(key: ConfigKey) -> Callable[[Callable[..., int]], Callable[..., int]]:
    names = (_variable(key), *_SHORT.get(key.name, ()), key.flag)
    default = str(key.default).lower() if key.kind is bool else str(key.default)
    text = f"{key.description[0].upper()}{key.description[1:]}.  [default: {default}]"
    if key.kind is bool:
        return click.option(*names, is_flag=True, default=None, help=text)
    return click.option(*names, metavar=_metavar(key), help=text)


def _variable(key: ConfigKey) -> str:
    return "key_" + key.name.replace(".", "__").replace("-", "_")


def _metavar(key: ConfigKey) -> str:
    if key.name.endswith("dir"):
        return "PATH"
    if key.allowed.startswith('"'):
        return "|".join(re.findall(r'"([^"]+)"', key.allowed))
    if key.name.endswith("share"):
        return "SHARE"
    return "N" if key.kind in (int, float) else "TEXT"


@click.command(epilog=_HELP)
@click.option(
    "-c",
    "--config",
    "config_file",
    envvar="SS_GOVERN_CONFIG",
    type=click.Path(path_type=Path),
    help=f"TOML file.  [./{DEFAULT_FILE} if there is one]",
)
@click.option("--check", is_flag=True, help="Validate and print the configuration, then exit.")
@click.option("--json", "as_json", is_flag=True, help="With --check: print JSON.")
@click.option("--debug", is_flag=True, help="Show a traceback on errors.")
@click.option("--failpoints", envvar="SS_GOVERN_FAILPOINTS", default="", hidden=True)
@_with_key_options
def server(
    config_file: Path | None,
    check: bool,
    as_json: bool,
    debug: bool,  # noqa: ARG001 - read by `cli.app`
    failpoints: str,
    **given: Any,
) -> int:
    """Run a node until SIGTERM or Ctrl-C."""
    if config_file is None and os.path.exists(DEFAULT_FILE):
        config_file = Path(DEFAULT_FILE)
    flags = {key.name: given[_variable(key)] for key in config_keys()}
    reread = partial(load_config, config_file, os.environ, flags)
    config = reread()
    source = "" if config_file is None else str(config_file)
    if check:
        from ssgovern.cli.cluster.stored_id import id_in
        from ssgovern.server.node.bootstrap import founder_id, with_id
        from ssgovern.server.node.start_check import check_start

        own = config
        if config.needs_id:
            own = with_id(config, id_in(Path(config.data_dir)) or founder_id(config) or 1)
        note = "".join({check_start(node_config) for node_config in _nodes_of(own).values()})
        _show(config, as_json=as_json)
        if note:
            click.echo(note, err=True)
        return EXIT_OK
    return run_server(config, source, failpoints, reread)


def _nodes_of(config: ServerConfig) -> dict[int, ServerConfig]:
    if not processes.needs_supervisor(config):
        return {0: config}
    return processes.plan(config, processes.find_directories(config.data_dir))


def _show(config: ServerConfig, *, as_json: bool) -> None:
    if as_json:
        print_json(config.model_dump())
        return
    facts: dict[str, str | Cell] = {}
    for key in config_keys():
        value: Any = config
        for part in key.name.split("."):
            value = getattr(value, part)
        if key.is_secret and value:
            value = "(set, not shown)"
        facts[key.name] = str(value).lower() if isinstance(value, bool) else str(value)
    print_facts(facts)


def run_server(
    config: ServerConfig,
    source: str,
    failpoints: str,
    reread: Callable[[], ServerConfig] | None = None,
) -> int:
    """Run a node, or a machine's nodes, until SIGTERM or Ctrl-C."""
    from ssgovern.compiled import HOT_PATH
    from ssgovern.runtime.real import RealRuntime
    from ssgovern.server.node.bootstrap import NodeBootstrap, with_id
    from ssgovern.server.node.logs import set_up_logs
    from ssgovern.server.node.process import run

    require_tls(config, credential_hosts(config))
    check_writable(config.data_dir)
    is_supervised = processes.needs_supervisor(config)
    # The supervisor logs to a subdirectory, because the first node logs to `log.dir` and two
    # processes cannot rotate the same file.
    own_dir = {"dir": str(Path(config.log.dir) / "supervisor")} if is_supervised else {}
    setup = set_up_logs(config.log.model_copy(update=own_dir))
    progress = StartProgressLine(sys.stderr, time.monotonic)
    _introduce_to_container(config)

    async def first_id() -> int:
        return await NodeBootstrap(config, RealRuntime(), progress.on_progress).first_id()

    def on_ready(nodes: list[NodeReady]) -> None:
        progress.end()
        ready = _summed(nodes)
        if config.log.style != "json":
            print(banner(with_id(config, ready.identity.node_id), ready, source, nodes), flush=True)
        if config.log.style != "console":
            # Repeat the banner's main facts in the log.
            facts = {
                "address": instance_id(ready.host, ready.port),
                "data_dir": config.data_dir,
                "durability": config.durability,
                "hot_path": HOT_PATH,
                "instances": ready.instances,
            }
            logging.getLogger("ssgovern.node").info("serving", extra=facts)

    try:
        if is_supervised:
            from ssgovern.cli.processes.port_claims import claiming_shared_ports
            from ssgovern.cli.processes.secret import with_secret
            from ssgovern.cli.processes.supervisor import ProcessSupervisor

            if config.needs_id:
                config = with_id(config, asyncio.run(first_id()))
            _nodes_of(config)  # Validate the configuration before a secret is written to disk.
            with claiming_shared_ports(config):
                return ProcessSupervisor(
                    _nodes_of(with_secret(config)),
                    failpoints=failpoints,
                    on_progress=progress.on_progress,
                    on_ready=on_ready,
                ).run()
        run(
            config,
            failpoints=failpoints,
            on_progress=progress.on_progress,
            on_ready=lambda ready: on_ready([ready]),
            reread=reread,
        )
    finally:
        progress.end()
        setup.close()
    return EXIT_OK


def _introduce_to_container(config: ServerConfig) -> None:
    if config.http.port:
        tls = config.tls
        describe_probe(config.http.hosts[0], config.http.port, "/healthz/live", tls.cert, tls.key)
    else:
        describe_probe(config.listen.hosts[0], config.listen.port)
    log = logging.getLogger("ssgovern.node")
    left_over = [name for name in _NACOS_VARIABLES if name in os.environ]
    if config.in_container and left_over and "nacos" not in config.protocols:
        log.warning(
            "the Nacos port is off, and Nacos's variables (%s) have no effect. For Nacos clients,"
            " set SS_GOVERN_NACOS_PORT=8848, and their login in SS_GOVERN_ACCESS_APP_USER and"
            " SS_GOVERN_ACCESS_APP_PASSWORD",
            ", ".join(left_over),
        )
    for name, section in config.protocols.items():
        if config.access.app_user and section.anonymous_roles:
            log.warning(
                "access.app_user does not close the %s port: it needs no login until you remove"
                " %s.anonymous_roles",
                *(name, name),
            )
        if config.in_container and "host" not in section.model_fields_set:
            log.warning(
                "nobody outside this container can reach the %s port, because it has"
                " anonymous_roles. To give those roles to all who reach the container, set"
                " SS_GOVERN_%s_HOST=0.0.0.0",
                name,
                name.upper().replace("-", "_"),
            )


def _summed(nodes: list[NodeReady]) -> NodeReady:
    """Return the first node's summary, with figures that cover all nodes.

    Nodes hold different shards, so services, instances and entries add up.
    """
    return nodes[0]._replace(
        services=sum(node.services for node in nodes),
        instances=sum(node.instances for node in nodes),
        sessions=max(node.sessions for node in nodes),
        entries_replayed=sum(node.entries_replayed for node in nodes),
        recovery_s=max(node.recovery_s for node in nodes),
    )


class StartProgressLine:
    """Prints the progress of a slow start: in place on a terminal, otherwise line by line.

    Recovery is reported only after one second. Waiting for other nodes is reported immediately,
    because it may never end.
    """

    def __init__(self, out: TextIO, clock: Callable[[], float]) -> None:
        self._out = out
        self._clock = clock
        self._next_s = clock() + 1.0
        self._waiting = ""
        self._open = False

    def on_progress(self, progress: StartProgress) -> None:
        """Report recovery progress, or which nodes the start is waiting for."""
        in_place = is_terminal(self._out)
        if progress.what.startswith(_WAITING):
            if progress.what != self._waiting:
                self._waiting = progress.what
                self._print(progress.what, in_place=in_place)
            return
        now_s = self._clock()
        if now_s >= self._next_s:
            self._next_s = now_s + (0.1 if in_place else 5.0)
            share = f"{100 * progress.done // progress.total:3d} %" if progress.total else ""
            self._print(f"recovering from {progress.what} {share}".rstrip(), in_place=in_place)

    def _print(self, text: str, *, in_place: bool) -> None:
        # The text may quote other nodes, so escape it.
        shown = visible(text)
        self._out.write(f"\r\x1b[K{shown}" if in_place else f"{shown}\n")
        self._out.flush()
        self._open = in_place

    def end(self) -> None:
        """Clear the line."""
        if self._open:
            self._out.write("\r\x1b[K")
            self._out.flush()
            self._open = False
