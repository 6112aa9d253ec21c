"""The section `[eureka]` of a node's configuration."""

from __future__ import annotations

from typing import Annotated

from pydantic import Field

from ssgovern.server.node.config.keys import ProtocolSection


class EurekaSettings(ProtocolSection):
    """`[eureka]`: the port for Eureka clients."""

    port: Annotated[
        int, Field(ge=0, le=65535, description="port for Eureka clients, usually 8761; 0: off")
    ] = 0
