"""The section `[spring-config]` of a node's configuration."""

from __future__ import annotations

from typing import Annotated

from pydantic import Field

from ssgovern.server.node.config.keys import ProtocolSection


class SpringConfigSettings(ProtocolSection):
    """`[spring-config]`: the port for clients of Spring Cloud Config."""

    port: Annotated[
        int,
        Field(
            ge=0, le=65535, description="port for Spring Cloud Config clients, usually 8888; 0: off"
        ),
    ] = 0
