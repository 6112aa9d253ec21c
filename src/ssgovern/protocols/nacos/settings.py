"""The section `[nacos]` of a node's configuration."""

from __future__ import annotations

from typing import Annotated

from pydantic import Field

from ssgovern.server.node.config.keys import ProtocolSection

GRPC_PORT_OFFSET = 1000
"""Clients find the gRPC port by adding this offset to the HTTP port."""


class NacosSettings(ProtocolSection):
    """`[nacos]`: the port for Nacos clients."""

    port: Annotated[
        int,
        Field(
            ge=0,
            le=65535 - GRPC_PORT_OFFSET,
            description="port for Nacos clients, usually 8848; gRPC uses it plus 1000; 0: off",
        ),
    ] = 0
    probe_persistent: Annotated[
        bool, Field(description="probe instances with ephemeral=false by TCP, as Nacos does")
    ] = True

    @property
    def shared_port(self) -> int:
        """The gRPC port, whose clients keep their connections."""
        return self.port + GRPC_PORT_OFFSET
