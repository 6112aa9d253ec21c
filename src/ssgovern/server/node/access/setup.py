"""Sets up a node's access control, and checks it at startup."""

from __future__ import annotations

import hmac
import logging
from collections.abc import Callable, Sequence

from ssgovern.errors import ConfigError
from ssgovern.runtime import Runtime
from ssgovern.server.node.config.keys import ServerConfig
from ssgovern.server.node.config.topology import is_loopback
from ssgovern.server.node.membership.cluster_secrets import ClusterSecrets
from ssgovern.server.service.access import Access
from ssgovern.server.service.node_tokens import NodeTokens

log = logging.getLogger("ssgovern.node")

_KEY_BYTES = 32


def open_access(config: ServerConfig, runtime: Runtime, secrets: ClusterSecrets) -> Access:
    """Create a node's `Access`, with no users, tokens or roles loaded yet."""
    return Access(
        runtime.wall_ms,
        NodeTokens(config.node.id, _node_keys(secrets, runtime), runtime.random_bytes),
        required=bool(reached_at(config)) and not config.listen.insecure,
        admin_tokens=config.admin_tokens,
    )


def reached_at(config: ServerConfig) -> str:
    """Return a non-loopback address that the node listens on; empty if there is none."""
    hosts = list(config.listen.hosts)
    if config.http.port:
        hosts += config.http.hosts
    for section in config.protocols.values():
        hosts += section.hosts
    return next((host for host in hosts if not is_loopback(host)), "")


def check_set_up(config: ServerConfig, access: Access) -> None:
    """Raise ConfigError if access control is required and there is no admin."""
    if access.required and not access.has_admin:
        how = "`ss-govern access init"
        if config.is_clustered:
            how += (
                " --cluster`, which prints a token and a line for the configuration of every node"
            )
        else:
            how += f" --data-dir {config.data_dir}`, which makes an admin"
        raise ConfigError(
            f"other machines can reach {reached_at(config)}, and no admin is set up for this "
            f"node: run {how}, or listen on 127.0.0.1; listen.insecure = true would let everybody "
            "who reaches it do everything"
        )


def warn_if_open(config: ServerConfig, access: Access) -> None:
    """Log a warning if other machines have unrestricted access."""
    reached = reached_at(config)
    if reached and not access.enforced:
        log.warning(
            "access is not controlled: any client that reaches %s has all rights (listen.insecure)",
            reached,
        )


def _node_keys(secrets: ClusterSecrets, runtime: Runtime) -> Callable[[], Sequence[bytes]]:
    """Return a function that derives the keys that nodes use to log in to each other as clients."""
    own: list[bytes] = []

    def keys() -> Sequence[bytes]:
        if secrets.accepted:
            return [
                hmac.digest(secret, b"ss-govern access", "sha256") for secret in secrets.accepted
            ]
        if not own:
            own.append(runtime.random_bytes(_KEY_BYTES))
        return own

    return keys
