"""The cluster secret of processes that form a cluster by themselves."""

from __future__ import annotations

import asyncio
import secrets
from pathlib import Path

from ssgovern.cli.files.stopped import Stopped
from ssgovern.errors import ConfigError
from ssgovern.node.config.keys import ServerConfig
from ssgovern.node.membership.cluster_secrets import read_file
from ssgovern.storage.files import create_durably

FILE = "cluster.secret"
_SECRET_BYTES = 32


def with_secret(config: ServerConfig) -> ServerConfig:
    """Give a configuration without peers a secret, generated once and kept in its data directory.

    Without one, any program that reaches a port could join as a node. Raises ConfigError.
    """
    if config.is_clustered or config.cluster.secret:
        return config
    path = Path(config.data_dir) / FILE
    try:
        if not path.exists():
            with Stopped() as stopped:
                text = secrets.token_urlsafe(_SECRET_BYTES) + "\n"
                asyncio.run(create_durably(stopped.open(path.parent), FILE, [text.encode()]))
            path.chmod(0o600)
        secret = read_file(str(path))
    except (OSError, ValueError) as error:
        raise ConfigError(f"cannot use {path}: {error}") from error
    cluster = config.cluster.model_copy(update={"secret": secret, "secret_file": str(path)})
    return config.model_copy(update={"cluster": cluster})
