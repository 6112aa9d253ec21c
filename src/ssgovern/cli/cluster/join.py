"""`cluster join`: start a new node in a running cluster.

A node joins simply by starting with `cluster.join` set. This command finds an unused node id and
builds the configuration.
"""

from __future__ import annotations

import asyncio
import json
import os
from collections.abc import Mapping
from pathlib import Path

import click

from ssgovern.cli.cluster.stored_id import id_in
from ssgovern.cli.connection import log_for
from ssgovern.cli.exits import EXIT_OK
from ssgovern.errors import ConfigError
from ssgovern.limits import PROCESS_ID_STEP
from ssgovern.sdk.client.connections.addresses import parse_addresses
from ssgovern.sdk.client.connections.tls import Tls, TlsOption
from ssgovern.sdk.client.registry import connect
from ssgovern.version import __version__

_JOIN_HELP = """\b
Examples:
  ss-govern cluster join --to 127.0.0.1:7420 --port 7450 --data-dir n4
  ss-govern cluster join --to 10.0.0.1 --host 0.0.0.0 --advertise 10.0.0.4:7420 \\
      --tls-cert node.pem --tls-key node.key --tls-ca ca.pem \\
      --secret-file secret --data-dir /var/lib/ss-govern --write n4.toml
\b
Gets the next unused node id from the cluster and starts a node with it; with
--write it writes that node's configuration instead, for a service manager. A data directory
that has an id keeps it, so the same command restarts the node. Shards move to the new node
automatically; `ss-govern cluster status` shows the progress. With access control,
provide a token through SS_GOVERN_TOKEN or SS_GOVERN_TOKEN_FILE.
"""

_NAME_VARIABLE = "SS_GOVERN_NODE_NAME"
_NUMBERS = ("node.id", "listen.port", "processes")
_KEYS = {
    "name": "node.name",
    "zone": "node.zone",
    "processes": "processes",
    "host": "listen.host",
    "port": "listen.port",
    "advertise": "listen.advertise",
    "insecure": "listen.insecure",
    "trusted_network": "listen.trusted_network",
    "secret_file": "cluster.secret_file",
    "tls_cert": "tls.cert",
    "tls_key": "tls.key",
    "tls_ca": "tls.ca",
}


@click.command(epilog=_JOIN_HELP)
@click.option(
    "--to", required=True, metavar="HOST:PORT", help="Existing nodes, separated by commas."
)
@click.option(
    *("-d", "--data-dir"),
    default="ss-govern-data",
    show_default=True,
    metavar="PATH",
    help="Where the node keeps its data.",
)
@click.option(
    *("-c", "--config", "config_file"),
    type=click.Path(path_type=Path),
    help="TOML file with the settings shared by all nodes.",
)
@click.option(
    "--id",
    "node_id",
    type=click.IntRange(1, 2**31 - 1),
    help="Node id.  [default: the next unused one]",
)
@click.option("--name", help="Display name.  [default: host name and node id]")
@click.option("--zone", help="Failure domain, such as a rack or a room.")
@click.option("--processes", metavar="N", help="Nodes to run on this machine.  [default: 1]")
@click.option("--host", help="Address to listen on.  [default: 127.0.0.1]")
@click.option("-p", "--port", help="Port to listen on.  [default: 7420]")
@click.option(
    "--advertise", metavar="HOST:PORT", help="Address to publish, if not the listen address."
)
@click.option(
    "--insecure", is_flag=True, default=None, help="Allow remote clients without access control."
)
@click.option(
    "--trusted-network", is_flag=True, default=None, help="Serve other machines without TLS."
)
@click.option("--secret-file", metavar="PATH", help="File with the cluster's secret.")
@click.option("--tls-cert", metavar="PATH", help="Certificate of the new node; turns TLS on.")
@click.option("--tls-key", metavar="PATH", help="Private key for --tls-cert.")
@click.option("--tls-ca", metavar="PATH", help="CA of the nodes' certificates.")
@click.option(
    "--write",
    type=click.Path(path_type=Path),
    help="Write a configuration file instead of starting.",
)
@click.option(
    "--timeout",
    type=click.FloatRange(0.1, 3600),
    default=10.0,
    show_default=True,
    help="How long to wait for the cluster's answer, in seconds.",
)
@click.option("--debug", is_flag=True, help="Show a traceback on errors.")
def join(
    to: str,
    data_dir: str,
    config_file: Path | None,
    node_id: int | None,
    write: Path | None,
    timeout: float,
    debug: bool,
    **given: str | bool | None,
) -> int:
    """Start a node that joins a running cluster."""
    from ssgovern.server.node.config.keys import numbered_name
    from ssgovern.server.node.config.load import load_config
    from ssgovern.server.node.tls.requirement import credential_hosts, require_tls

    log_for(debug=debug)
    if write is not None and config_file is not None:
        raise click.UsageError(
            "--write cannot be combined with --config; add the shared settings to the written file"
        )
    seeds = ",".join(str(address) for address in parse_addresses(to))
    known = id_in(Path(data_dir))
    if known is not None and node_id not in (None, known):
        raise ConfigError(f"{data_dir} belongs to node {known}, not to {node_id}: omit --id")
    chosen = node_id or known or asyncio.run(_next_id(seeds, timeout, _tls(given)))
    flags: dict[str, str | bool | None] = {
        "node.id": str(chosen),
        "data_dir": data_dir,
        "cluster.join": seeds,
        **{_KEYS[name]: value for name, value in given.items()},
    }
    config = load_config(config_file, os.environ, flags)
    if not (given["name"] or os.environ.get(_NAME_VARIABLE)):
        # Put the node id in the default name, so that the name is unique on this machine and stable
        # across restarts.
        flags["node.name"] = numbered_name(chosen)
        config = load_config(config_file, os.environ, flags)
    if write is not None:
        require_tls(config, credential_hosts(config))
        write_new(write, toml_of(flags), mode=0o644)
        click.echo(f"{write} is for node {chosen}: ss-govern server --config {write}")
        return EXIT_OK
    from ssgovern.cli.server import run_server

    click.echo(f"joining as node {chosen}", err=True)
    return run_server(config, "", "")


def _tls(given: Mapping[str, str | bool | None]) -> TlsOption:
    """Return client TLS settings that use the new node's own certificate."""
    paths = {
        name: str(given[f"tls_{name}"] or os.environ.get(f"SS_GOVERN_TLS_{name.upper()}") or "")
        for name in ("ca", "cert", "key")
    }
    if not any(paths.values()):
        return False
    return Tls(**{name: path or None for name, path in paths.items()})


async def _next_id(seeds: str, timeout_s: float, tls: TlsOption) -> int:
    name = f"ss-govern/{__version__}"
    async with connect(seeds, client_name=name, timeout=timeout_s, tls=tls) as registry:
        found = await registry.cluster_status()
    # Choose an id above all earlier ids, because the ids of removed nodes are never reused.
    return max([found.node_id_next, *(1 + node.node_id % PROCESS_ID_STEP for node in found.nodes)])


def toml_of(flags: Mapping[str, str | int | None]) -> str:
    """Render settings with dotted keys as TOML."""
    tables: dict[str, list[str]] = {"": []}
    for key, value in flags.items():
        if value is None:
            continue
        section, _, leaf = key.rpartition(".")
        number = isinstance(value, str) and value.isdigit() and key in _NUMBERS
        # JSON string syntax is also valid in TOML.
        text = value if number else json.dumps(value)
        tables.setdefault(section, []).append(f"{leaf} = {text}")
    lines = [*tables.pop("")]
    for section, given in tables.items():
        lines += ["", f"[{section}]", *given]
    return "\n".join(lines) + "\n"


def write_new(file: Path, text: str, *, mode: int) -> None:
    """Create a file. Raises ConfigError if it exists."""
    try:
        number = os.open(file, os.O_WRONLY | os.O_CREAT | os.O_EXCL, mode)
    except FileExistsError:
        raise ConfigError(f"{file} already exists; choose another file") from None
    except OSError as error:
        raise ConfigError(f"cannot write {file}: {error.strerror}") from error
    with os.fdopen(number, "w", encoding="utf-8") as out:
        out.write(text)
