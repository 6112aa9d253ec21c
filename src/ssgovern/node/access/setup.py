"""Whether a node controls access, and what it refuses to begin without."""

from __future__ import annotations

import hmac
import logging
from collections.abc import Callable, Sequence

from ssgovern.errors import ConfigError
from ssgovern.node.config.keys import ServerConfig
from ssgovern.node.config.topology import is_loopback
from ssgovern.node.membership.cluster_secrets import ClusterSecrets
from ssgovern.runtime import Runtime
from ssgovern.service.access import Access
from ssgovern.service.node_tokens import NodeTokens

log = logging.getLogger("ssgovern.node")

_KEY_BYTES = 32


def open_access(config: ServerConfig, runtime: Runtime, secrets: ClusterSecrets) -> Access:
    """Return the access of a node, before anything of it is known."""
    return Access(
        runtime.wall_ms,
        NodeTokens(config.node.id, _node_keys(secrets, runtime), runtime.random_bytes),
        required=bool(reached_at(config)) and not config.listen.insecure,
        admin_tokens=config.admin_tokens,
    )


def reached_at(config: ServerConfig) -> str:
    """Return an address of the node that other machines reach; empty: there is none."""
    hosts = list(config.listen.hosts)
    if config.http.port:
        hosts += config.http.hosts
    return next((host for host in hosts if not is_loopback(host)), "")


def check_set_up(config: ServerConfig, access: Access) -> None:
    """Raise ConfigError if nobody could use what other machines reach."""
    if access.required and not access.has_admin:
        how = "`ss-govern access init"
        if config.is_clustered:
            how += (
                " --cluster`, which prints a token and a line for the configuration of every node"
            )
        else:
            how += f" --data-dir {config.data_dir}`, which makes an admin"
        raise ConfigError(
            f"other machines can reach {reached_at(config)}, and nobody is set up who may use this "
            f"node: run {how}, or listen on 127.0.0.1; listen.insecure = true would let everybody "
            "who reaches it do everything"
        )


def warn_if_open(config: ServerConfig, access: Access) -> None:
    """Say so in the log if strangers may do everything."""
    reached = reached_at(config)
    if reached and not access.enforced:
        log.warning(
            "access is not controlled: whoever reaches %s may do everything (listen.insecure)",
            reached,
        )


def _node_keys(secrets: ClusterSecrets, runtime: Runtime) -> Callable[[], Sequence[bytes]]:
    """Return what makes the keys by which nodes are known as clients, when they are needed."""
    own: list[bytes] = []

    def keys() -> Sequence[bytes]:
        if secrets.accepted:
            return [hmac.digest(each, b"ss-govern access", "sha256") for each in secrets.accepted]
        if not own:
            own.append(runtime.random_bytes(_KEY_BYTES))
        return own

    return keys
