"""The section `[nacos]` of a node's configuration."""

from __future__ import annotations

from typing import Annotated

from pydantic import Field

from ssgovern.node.config.keys import ProtocolSection


class NacosSettings(ProtocolSection):
    """`[nacos]`: the port for Nacos clients."""

    port: Annotated[
        int, Field(ge=0, le=65535, description="port for Nacos clients, usually 8848; 0: off")
    ] = 0
