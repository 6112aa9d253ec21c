"""Derives each node's configuration when the key `processes` starts several on one machine.

Process 0 is the node as configured, so a machine can gain processes without moving any data. The
id, name, ports and directory of every other process follow from its number (ADR 41).
"""

from __future__ import annotations

import re
from collections.abc import Collection
from itertools import count, islice
from pathlib import Path
from typing import NamedTuple

from ssgovern import limits
from ssgovern.errors import ConfigError
from ssgovern.server.node.config.keys import Section, ServerConfig
from ssgovern.server.node.config.topology import Address, is_any, parse_address

PORT_STEP = 2
"""The distance between the native ports of two processes. An HTTP port fits in between."""
LEFT = ".left"
"""The suffix added to a process's data directory once that process has left the cluster.

The process's node id is never reused.
"""

_DIRECTORY = re.compile(rf"process-([1-9][0-9]{{0,3}})({re.escape(LEFT)})?")


class ProcessDirectories(NamedTuple):
    """The processes other than process 0 that have a subdirectory in a data directory.

    `present` holds the numbers of those still in the cluster, and `left` of those that have left
    it.
    """

    present: tuple[int, ...]
    left: tuple[int, ...]


def directory_of(parent: str | Path, number: int) -> Path:
    """Return the data or log directory of process `number`. Process 0 uses `parent` itself."""
    return Path(parent) / f"process-{number}" if number else Path(parent)


def find_directories(data_dir: str | Path) -> ProcessDirectories:
    """List the directories of the additional processes. An unreadable `data_dir` has none."""
    found = [_DIRECTORY.fullmatch(path.name) for path in Path(data_dir).glob("process-*")]
    return ProcessDirectories(
        tuple(sorted(int(match[1]) for match in found if match and not match[2])),
        tuple(sorted(int(match[1]) for match in found if match and match[2])),
    )


def needs_supervisor(config: ServerConfig) -> bool:
    """Whether the configuration has several processes, or this data directory ever had several."""
    return config.processes > 1 or any(find_directories(config.data_dir))


def plan(config: ServerConfig, found: ProcessDirectories) -> dict[int, ServerConfig]:
    """Return each process's configuration by its number. Raises ConfigError."""
    numbers = list(islice((n for n in count() if n not in found.left), config.processes))
    _check(config, numbers, found)
    machine = _changed(config.node, machine=config.node.machine or _machine_name(config))
    first = _changed(config, node=machine, processes=1)
    if not config.is_clustered:
        alone = _changed(
            config.cluster,
            candidates=f"{config.node.id}@{config.advertised(config.listen.port)}",
            copies=config.cluster.copies or 1,
        )
        first = _changed(first, cluster=alone)
    return {number: _further(first, number) if number else first for number in numbers}


def _further(first: ServerConfig, number: int) -> ServerConfig:
    step = PORT_STEP * number
    reached = parse_address(first.advertised(first.listen.port))
    suffix = f"-p{number}"
    return _changed(
        first,
        node=_changed(
            first.node,
            id=_node_id(first, number),
            name=first.node.name[: limits.CLIENT_NAME_BYTES_MAX - len(suffix)] + suffix,
        ),
        listen=_changed(
            first.listen,
            port=first.listen.port + step,
            advertise=str(Address(reached.host, reached.port + step)),
        ),
        http=_changed(first.http, port=first.http.port and first.http.port + step),
        cluster=_changed(
            first.cluster, candidates="", join=",".join(map(str, (reached, *first.seeds)))
        ),
        data_dir=str(directory_of(first.data_dir, number)),
        log=_changed(first.log, dir=str(directory_of(first.log.dir, number))),
        telemetry=_changed(first.section("telemetry"), start="never"),
        backup=_changed(first.section("backup"), dir=""),
        # Other products' clients know only one port, so it is either shared or process 0 has it.
        **{
            name: _changed(section, port=0)
            for name, section in first.protocols.items()
            if not section.shared_port
        },
    )


def _machine_name(config: ServerConfig) -> str:
    """Return a unique machine name. It includes the node id, because host names can repeat."""
    suffix = f"/{config.node.id}"
    return config.node.name[: limits.CLIENT_NAME_BYTES_MAX - len(suffix)] + suffix


def _node_id(config: ServerConfig, number: int) -> int:
    return number * limits.PROCESS_ID_STEP + config.node.id


def _changed[S: Section](section: S, **values: object) -> S:
    return section.model_copy(update=values)


def _check(config: ServerConfig, numbers: Collection[int], found: ProcessDirectories) -> None:
    faults = []
    if surplus := [number for number in found.present if number not in numbers]:
        ids = " ".join(str(_node_id(config, number)) for number in surplus)
        faults.append(
            f"{config.data_dir} holds the shards of more processes: start with processes ="
            f" {config.processes + len(surplus)}, run `ss-govern cluster leave {ids} --wait`,"
            " and lower the number afterwards"
        )
    if config.node.id >= limits.PROCESS_ID_STEP:
        faults.append(
            f"node.id must be below {limits.PROCESS_ID_STEP}: the other processes' ids are derived"
            " from it"
        )
    if config.durability != "sync":
        faults.append('durability must be "sync", as in every cluster')
    if not config.listen.port:
        faults.append("listen.port cannot be 0: the other processes' ports are derived from it")
    elif is_any(parse_address(config.advertised(config.listen.port)).host):
        faults.append("clients need this machine's address to reach them: set listen.advertise")
    else:
        faults += _port_faults(config, numbers)
    if faults:
        lines = "".join(f"\n  {fault}" for fault in faults)
        raise ConfigError(
            f"cannot run with processes = {config.processes}:{lines}", key="processes"
        )


def _port_faults(config: ServerConfig, numbers: Collection[int]) -> list[str]:
    users = {section.port: f"{name}.port" for name, section in config.protocols.items()}
    for key, base in (("listen.port", config.listen.port), ("http.port", config.http.port)):
        for number in numbers if base else ():
            port, user = base + PORT_STEP * number, f"{key} of process {number}"
            if port > 65535:
                return [f"{user} would be {port}: choose a lower {key}"]
            if users.setdefault(port, user) != user:
                return [f"port {port} would be both {users[port]} and {user}: move one of them"]
    return []
