"""Refuses a port that would carry credentials across a network without TLS (ADR 110).

It reads only the configuration, so `server --check` gives the same result while a node runs.
"""

from __future__ import annotations

from collections.abc import Mapping

from ssgovern.errors import ConfigError
from ssgovern.server.node.config.keys import ServerConfig
from ssgovern.server.node.config.topology import is_loopback


def credential_hosts(config: ServerConfig) -> dict[str, str]:
    """Return the `host` of each of a node's ports that carries credentials, by section."""
    hosts = {"listen": config.listen.host}
    if config.http.port:
        hosts["http"] = config.http.host
    for name, section in config.protocols.items():
        if section.carries_credentials:
            hosts[name] = section.host
    telemetry = config.section("telemetry")
    if telemetry.host and telemetry.start != "never":
        hosts["telemetry"] = telemetry.host
    return hosts


def require_tls(config: ServerConfig, hosts: Mapping[str, str]) -> None:
    """Raise ConfigError if one of `hosts` is beyond loopback, without TLS or a trusted network."""
    # `insecure` states more than trust: it offers every right to every client on the network.
    if config.tls.cert or config.listen.is_network_trusted or config.listen.insecure:
        return
    exposed = [
        f"{section}.host = {host}"
        for section, host in hosts.items()
        if not all(map(is_loopback, host.split(",")))
    ]
    if exposed:
        raise ConfigError(
            "passwords, tokens and secrets would cross the network unencrypted"
            f" ({', '.join(exposed)}). Set tls.cert, tls.key and tls.ca, for all nodes and clients"
            " together (docs/en/operate/tls.md). If no stranger can read this traffic, as in a"
            " service mesh or a container that is published only on 127.0.0.1, set"
            " listen.trusted_network = true instead (--trusted-network, or"
            " SS_GOVERN_LISTEN_TRUSTED_NETWORK=true)",
            key="listen.trusted_network",
        )
