"""The section `[consul]` of a node's configuration."""

from __future__ import annotations

from typing import Annotated

from pydantic import AfterValidator, Field

from ssgovern.model import DEFAULT_GROUP
from ssgovern.server.node.config import values
from ssgovern.server.node.config.keys import Allowed, ProtocolSection


class ConsulSettings(ProtocolSection):
    """`[consul]`: the port for Consul clients."""

    port: Annotated[
        int, Field(ge=0, le=65535, description="port for Consul clients, usually 8500; 0: off")
    ] = 0
    datacenter: Annotated[
        str,
        AfterValidator(values.namespace),
        Allowed("a name without spaces"),
        Field(description="datacenter name that Consul clients see"),
    ] = "dc1"
    kv_group: Annotated[
        str,
        AfterValidator(values.namespace),
        Allowed("the name of a group"),
        Field(description="group of the configuration items that are Consul's keys"),
    ] = DEFAULT_GROUP
    shared_agent: Annotated[
        bool, Field(description="all clients share one agent, instead of one per address")
    ] = False
    session_ttl_ms_min: Annotated[
        int, Field(ge=1_000, le=86_400_000, description="shortest TTL of a Consul session")
    ] = 10_000
