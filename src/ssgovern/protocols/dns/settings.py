"""The section `[dns]` of a node's configuration."""

from __future__ import annotations

from typing import Annotated

from pydantic import Field

from ssgovern.server.node.config.keys import ProtocolSection


class DnsSettings(ProtocolSection):
    """`[dns]`: the port for DNS clients."""

    carries_credentials = False

    port: Annotated[
        int, Field(ge=0, le=65535, description="port for DNS clients, usually 8600; 0: off")
    ] = 0
    ttl_s: Annotated[
        int, Field(ge=0, le=3_600, description="how long resolvers may cache an answer")
    ] = 1
    silent_when_cut_off: Annotated[
        bool, Field(description="a node that is cut off answers only resolvers that repeat a query")
    ] = False
