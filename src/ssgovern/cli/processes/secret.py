"""Provides the cluster secret if the cluster consists only of one `server --processes`."""

from __future__ import annotations

import asyncio
from pathlib import Path

from ssgovern.cli.new_secret import new_secret
from ssgovern.core.storage.files import create_durably
from ssgovern.errors import ConfigError
from ssgovern.runtime.real import RealDisk
from ssgovern.server.node.config.keys import ServerConfig
from ssgovern.server.node.membership.cluster_secrets import read_file

FILE = "cluster.secret"


def with_secret(config: ServerConfig) -> ServerConfig:
    """Add a cluster secret to a configuration that has neither peers nor a secret.

    The secret is generated once and kept in the data directory. Without it, any program that
    reaches a port could join as a node. Raises ConfigError.
    """
    if config.is_clustered or config.cluster.secret:
        return config
    path = Path(config.data_dir) / FILE
    try:
        if not path.exists():
            asyncio.run(_create(config.data_dir))
        secret = read_file(str(path))
    except BlockingIOError as error:
        raise ConfigError(
            f"{config.data_dir} is in use by another process: stop that node first"
        ) from error
    except (OSError, ValueError) as error:
        raise ConfigError(f"cannot use {path}: {error}") from error
    cluster = config.cluster.model_copy(update={"secret": secret, "secret_file": str(path)})
    return config.model_copy(update={"cluster": cluster})


async def _create(data_dir: str) -> None:
    disk = RealDisk(data_dir, private=True)
    try:
        await create_durably(disk, FILE, [f"{new_secret()}\n".encode()])
    finally:
        await disk.close()
