"""What `gateway`, `proxy` and `run` share. It imports nothing that the extra `cli` lacks."""

from __future__ import annotations

import hashlib
import os
from collections.abc import Callable
from pathlib import Path

import click

from ssgovern.cli.connection import connected
from ssgovern.cli.options import Target
from ssgovern.gateway.envoy.directory import AgentDirectory
from ssgovern.sdk.client.registry import OnConnection, Registry


def envoy_options[F: Callable[..., object]](function: F) -> F:
    """Add `--envoy`, `--state-dir` and `--upstream-ca`."""
    function = click.option(
        "--upstream-ca",
        type=click.Path(exists=True, dir_okay=False, path_type=Path),
        metavar="FILE",
        help="CAs to trust beside the system's, when Envoy forwards by HTTPS.",
    )(function)
    function = click.option(
        "--state-dir",
        envvar="SS_GOVERN_STATE_DIR",
        type=click.Path(file_okay=False, path_type=Path),
        metavar="DIR",
        help="Where proxies keep their sockets and disk caches, each in a folder of its own."
        "  [default: ~/.local/state/ss-govern]  [env: SS_GOVERN_STATE_DIR]",
    )(function)
    return click.option(
        "--envoy",
        envvar="SS_GOVERN_ENVOY",
        metavar="PATH",
        help="The Envoy program.  [default: that on PATH, else that of the extra `gateway`]"
        "  [env: SS_GOVERN_ENVOY]",
    )(function)


def proxy_options[F: Callable[..., object]](function: F) -> F:
    """Add `--proxy-port` and the options of `envoy_options`."""
    return click.option(
        "--proxy-port",
        type=click.IntRange(1, 65535),
        help="Receive the program's requests at this port, under its `limit` rules, and register"
        " it instead of --port.",
    )(envoy_options(function))


def directory_for(state_dir: Path | None, host: str, port: int) -> AgentDirectory:
    """Return the directory of the proxy for an address, so that a restart finds its Envoy."""
    if state_dir is None:
        base = os.environ.get("XDG_STATE_HOME") or os.path.expanduser("~/.local/state")
        state_dir = Path(base, "ss-govern")
    return AgentDirectory(state_dir / f"{port}-{_short(host)}")


def agent_client(
    target: Target,
    directory: AgentDirectory,
    service: str,
    name: str,
    zone: str,
    on_connection: OnConnection,
) -> Registry:
    """Return a client with a disk cache, which holds only what these nodes have sent."""
    nodes = ",".join(sorted(part.strip() for part in target.server.split(",")))
    cache = directory.path / f"cache-{_short(nodes)}"
    return connected(target, on_connection, name=name, service=service, cache_dir=cache, zone=zone)


def _short(text: str) -> str:
    return hashlib.sha256(os.fsencode(text)).hexdigest()[:6]
