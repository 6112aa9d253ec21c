"""The banner that `server` prints when ready: identity, recovered state and commands to try."""

from __future__ import annotations

import sys
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING

from ssgovern.cli.options import DEFAULT_SERVER
from ssgovern.cli.output import counted, toned
from ssgovern.compiled import HOT_PATH
from ssgovern.model import instance_id
from ssgovern.server.node.config.topology import is_any
from ssgovern.version import __version__

if TYPE_CHECKING:
    from ssgovern.server.node.config.keys import ServerConfig
    from ssgovern.server.node.node import NodeReady


def banner(
    config: ServerConfig, ready: NodeReady, source: str, nodes: Sequence[NodeReady] = ()
) -> str:
    """Return the banner.

    `source` is the path of the configuration file, or empty. `nodes` are this machine's nodes.
    """
    out = sys.stdout
    address = instance_id(ready.host, ready.port)
    target = f"127.0.0.1:{ready.port}" if is_any(ready.host) else address
    server = "" if target == DEFAULT_SERVER else f" -s {target}"
    if config.tls.cert:
        server += f" --tls-ca {config.tls.ca}" if config.tls.ca else " --tls"
    if ready.services or ready.entries_replayed:
        found = (
            f"{counted(ready.services, 'service')}, {counted(ready.instances, 'instance')},"
            f" {counted(ready.sessions, 'session')}, in {ready.recovery_s:.1f} s"
        )
    else:
        found = "nothing: a fresh start"
    durability = (
        "sync: writes are acknowledged once on disk"
        if config.durability_interval_ms == 0
        else f"{config.durability}: a crash of the machine may lose that much"
    )
    reach = "other machines can connect, without access control" * config.listen.insecure
    facts = {
        "node": f"{config.node.name} (id {config.node.id})",
        "address": address + (f"   ({reach})" if reach else ""),
        **({"processes": _processes(config, nodes)} if len(nodes) > 1 else {}),
        **({"cluster": _part(config, ready)} if config.is_clustered else {}),
        **({"tls": _tls(config)} if config.tls.cert else {}),
        **({"console": _console(config)} if config.http.port else {}),
        **{
            name: instance_id(section.hosts[0], section.port)
            for name, section in config.protocols.items()
        },
        "data": str(Path(config.data_dir).resolve()),
        "durability": durability,
        "hot path": HOT_PATH,
        "recovered": found,
        "config": source or "defaults",
    }
    if config.log.style == "files":
        facts["log"] = str(Path(config.log.dir).resolve())

    def line(label: str, text: str) -> str:
        return f"  {toned(f'{label:<11}', 'dim', out)} {text}"

    return "\n".join(
        [
            "",
            f"  {toned(f'ss-govern {__version__}', 'strong', out)}  ready",
            "",
            *(line(label, text) for label, text in facts.items()),
            "",
            line("try", f"ss-govern register orders --port 8080{server}"),
            line("", f"ss-govern watch orders{server}"),
            line("", f"ss-govern services{server}"),
            line("stop", "Ctrl-C; press twice to stop immediately"),
            "",
        ]
    )


def _processes(config: ServerConfig, nodes: Sequence[NodeReady]) -> str:
    ports = ", ".join(str(node.port) for node in nodes)
    alone = "" if config.is_clustered else "; each shard has one copy"
    return f"{len(nodes)}, on ports {ports}{alone}"


def _console(config: ServerConfig) -> str:
    scheme = "https" if config.tls.cert else "http"
    host = config.http.hosts[0]
    return f"{scheme}://{instance_id('127.0.0.1' if is_any(host) else host, config.http.port)}/"


def _tls(config: ServerConfig) -> str:
    required_from = {"none": "nobody", "optional": "other nodes", "required": "everybody"}
    return f"on all ports; a certificate is required from {required_from[config.tls.client_auth]}"


def _part(config: ServerConfig, ready: NodeReady) -> str:
    reached = f"reached at {config.advertised(ready.port)}"
    if config.is_candidate:
        ids = ", ".join(str(candidate.node_id) for candidate in config.candidates)
        noun = "one of the candidates" if len(config.candidates) > 1 else "the only candidate,"
        return f"{noun} {ids}; {reached}"
    return f"joins through {', '.join(map(str, config.seeds))}; {reached}"
