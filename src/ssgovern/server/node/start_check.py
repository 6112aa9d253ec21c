"""Implements `ss-govern server --check`: finds faults that would keep a node from starting.

It checks TLS, directories, the owner of the data, access control, and addresses.
Invariants: nothing is created or changed; if a node is already running with this configuration, its
use of the data directory and the ports is not reported as a fault.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from ssgovern.errors import ConfigError, SsGovernError
from ssgovern.runtime.real import RealDisk, RealRuntime
from ssgovern.server.node.access import store as access_store
from ssgovern.server.node.access.first_users import check_app_user
from ssgovern.server.node.access.setup import check_set_up, open_access
from ssgovern.server.node.config.keys import ServerConfig
from ssgovern.server.node.membership import identity
from ssgovern.server.node.membership.cluster_secrets import ClusterSecrets, check_strength
from ssgovern.server.node.offline.markers import check_finished
from ssgovern.server.node.tls.requirement import credential_hosts, require_tls
from ssgovern.transport.listening import listen

_WRITABLE = os.R_OK | os.W_OK

RUNS = "a node is running in this data directory: its ports were not tried"
CANNOT_FOUND = (
    "this node has no data and no admin token, so it waits for a restored or running cluster;"
    " a new cluster needs `ss-govern access init --cluster`"
)


def check_start(config: ServerConfig) -> str:
    """Check that the node could start; return a note for the operator, or "".

    Raises ConfigError listing every fault that would prevent the start.
    """
    return asyncio.run(_check(config))


async def _check(config: ServerConfig) -> str:
    faults: list[str] = []
    with _noted(faults):
        _check_tls(config)
    if config.log.style == "files":
        with _noted(faults):
            _check_directory("log.dir", Path(config.log.dir), "ss-govern.*")
    note = ""
    with _noted(faults):
        _check_directory("data_dir", Path(config.data_dir), "**/*")
        note = await _check_data(config)
    if note != RUNS:
        for section, host, port in (
            ("listen", config.listen.host, config.listen.port),
            ("http", config.http.host, config.http.port),
            *((name, protocol.host, protocol.port) for name, protocol in config.protocols.items()),
        ):
            with _noted(faults):
                await _check_address(section, host, port)
    if faults:
        lines = "".join(f"\n  {fault}" for fault in faults)
        raise ConfigError(f"this node would not start:{lines}", faults=len(faults))
    return note


@contextmanager
def _noted(faults: list[str]) -> Iterator[None]:
    """Collect a fault instead of raising it, so that all are reported together."""
    try:
        yield
    except SsGovernError as error:
        faults.append(error.message)


def _check_tls(config: ServerConfig) -> None:
    require_tls(config, credential_hosts(config))
    if config.tls.cert:
        # Imported lazily, so that a node without TLS does not load the certificate library.
        from ssgovern.server.node.tls.ports import NodeTls

        NodeTls(config.tls, RealRuntime().wall_ms)


def _check_directory(key: str, path: Path, ours: str) -> None:
    """Raise ConfigError unless `path` and its files that match the glob `ours` are writable."""
    there = path.absolute()
    # Avoid `Path.exists`, which raises if this user may not access a parent directory.
    while not os.path.exists(there):
        there = there.parent
    if not there.is_dir():
        raise ConfigError(f"{key} = {str(path)!r}: {there} is no directory", key=key)
    inside = there.glob(ours) if there == path.absolute() else ()
    closed = next((file for file in (there, *inside) if not os.access(file, _WRITABLE)), None)
    if closed is not None:
        raise ConfigError(
            f"{key} = {str(path)!r}: this user cannot write {closed}: run the check as the user of"
            " the service, or make it that user's (chown -R)",
            key=key,
        )


async def _check_data(config: ServerConfig) -> str:
    """Check what is in the data directory; return a note for the operator, or ""."""
    access = open_access(config, RealRuntime(), ClusterSecrets(config))
    known = None
    if Path(config.data_dir).is_dir():
        try:
            # Take the lock in shared mode, because another check may run concurrently.
            await RealDisk(config.data_dir, shared=True).close()
        except BlockingIOError:
            return RUNS
        disk = RealDisk(config.data_dir, read_only=True)
        try:
            has_identity = identity.FILE in disk.names()
            check_finished(disk, has_identity=has_identity)
            if has_identity:
                known = identity.read(disk)
                identity.check_ours(known, config.node.id, clustered=config.is_clustered)
            if known is None or not known.clustered:
                access.replace(access_store.load(disk))
                check_app_user(access.state, config.access)
        finally:
            await disk.close()
    if config.is_candidate:
        check_strength(config, founds=known is None or not known.is_member)
    # Check that an admin is set up, but only on a single node or in a new cluster. An existing
    # cluster keeps its users and tokens in the metadata log, which this check does not read.
    if not config.is_clustered or (config.is_candidate and not (known and known.clustered)):
        access_store.founding_access(config.access.founding_file if config.is_clustered else "")
        if config.is_clustered and known is None:
            # An empty candidate starts, because another one may bring the admin from a backup.
            return CANNOT_FOUND if access.required and not access.has_admin else ""
        if config.is_clustered or not config.in_container:
            check_set_up(config, access)
    return ""


async def _check_address(section: str, host: str, port: int) -> None:
    if not port:
        return
    try:
        found = await listen(asyncio.Protocol, host, port, backlog=1)
    except OSError as error:
        raise ConfigError(
            f"{section}.host = {host!r}, {section}.port = {port}: cannot listen there:"
            f" {error.strerror or error}",
            key=f"{section}.port",
        ) from error
    found.close()
