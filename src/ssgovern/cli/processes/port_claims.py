"""Keeps a second server off the TCP ports that this machine's processes share.

The processes listen with SO_REUSEPORT, which would also let another server of the same user listen
there and receive a part of the clients. So the supervisor holds the UDP port of the same number,
which only one program can bind. It never reads from that socket.
"""

from __future__ import annotations

import errno
import logging
import socket
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

from ssgovern.errors import ConfigError
from ssgovern.server.node.config.keys import ServerConfig

log = logging.getLogger("ssgovern.supervisor")


@contextmanager
def claiming_shared_ports(config: ServerConfig) -> Iterator[None]:
    """Hold the shared ports during the block. Raises ConfigError if one is in use."""
    with ExitStack() as claims:
        for name, section in config.protocols.items():
            hosts = dict.fromkeys(section.hosts if section.shared_port else ())
            if "::" in hosts:
                hosts["0.0.0.0"] = None
            for host in hosts:
                try:
                    claim_port(host, section.shared_port, claims)
                except OSError as error:
                    if error.errno == errno.EADDRINUSE:
                        raise ConfigError(
                            f"cannot listen on {host}:{section.shared_port} for {name}:"
                            f" {error.strerror}; name another address with --{name}-host,"
                            f" --{name}-port"
                        ) from error
                    # The nodes report an address that is unusable for any other reason.
                    log.debug("cannot claim %s:%d: %s", host, section.shared_port, error)
        yield


def claim_port(host: str, port: int, claims: ExitStack) -> None:
    """Hold one port until `claims` is closed. Raises OSError."""
    addresses = socket.getaddrinfo(host, port, type=socket.SOCK_DGRAM)
    for family, _, _, _, address in dict.fromkeys(addresses):
        # Another product's server may listen with SO_REUSEPORT too, as those of gRPC do.
        socket.create_server(address, family=family).close()
        claim = claims.enter_context(socket.socket(family, socket.SOCK_DGRAM))
        if family == socket.AF_INET6:
            claim.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
        claim.bind(address)
