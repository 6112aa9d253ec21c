"""The values of the guide that shows how programs connect to this node. Pure."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import NamedTuple

from ssgovern.model import DEFAULT_NAMESPACE, instance_id

_LOOPBACK = ("127.", "::1", "localhost")
_ANY = ("", "0.0.0.0", "::")


class NodePorts(NamedTuple):
    """Where a node listens."""

    listening: Mapping[str, tuple[str, int]] = {
        "native": ("127.0.0.1", 7420),
        "http": ("127.0.0.1", 7421),
    }
    """The host and port of `native`, `http` and each other registry's protocol that is on."""
    advertised_host: str = "127.0.0.1"
    has_tls: bool = False
    nacos_public: str = DEFAULT_NAMESPACE
    """The namespace that Nacos clients use if they name none."""

    def addresses(self, asked_host: str) -> dict[str, str]:
        """Return the address at which a program reaches each port, given a request's `Host`."""
        asked = re.sub(r":\d+$", "", asked_host).strip("[]")
        own = asked if self.advertised_host in _ANY else self.advertised_host
        return {
            name: instance_id(own if host in _ANY else host, port)
            for name, (host, port) in self.listening.items()
        }

    def local_addresses(self) -> list[str]:
        """Return the addresses that other machines cannot reach."""
        return [
            instance_id(*address)
            for address in self.listening.values()
            if address[0].startswith(_LOOPBACK)
        ]
