"""The section `[consul]` of a node's configuration."""

from __future__ import annotations

from typing import Annotated

from pydantic import Field

from ssgovern.node.config.keys import ProtocolSection


class ConsulSettings(ProtocolSection):
    """`[consul]`: the port for Consul clients."""

    port: Annotated[
        int, Field(ge=0, le=65535, description="port for Consul clients, usually 8500; 0: off")
    ] = 0
