"""The section `[sentinel]` of a node's configuration."""

from __future__ import annotations

from typing import Annotated

from pydantic import AfterValidator, Field

from ssgovern.model import DEFAULT_NAMESPACE
from ssgovern.server.node.config import values
from ssgovern.server.node.config.keys import Allowed, ProtocolSection


def _namespaces(text: str) -> str:
    return ",".join(values.namespace(part.strip()) for part in text.split(",") if part.strip())


class SentinelSettings(ProtocolSection):
    """`[sentinel]`: the port that takes the place of Sentinel's dashboard."""

    carries_credentials = False

    port: Annotated[
        int,
        Field(ge=0, le=65535, description="port for Sentinel's heartbeats, usually 8858; 0: off"),
    ] = 0
    namespace: Annotated[
        str,
        AfterValidator(values.namespace),
        Allowed("the name of a namespace"),
        Field(description="namespace in which the applications are registered"),
    ] = DEFAULT_NAMESPACE
    other_namespaces: Annotated[
        str,
        AfterValidator(_namespaces),
        Allowed("names of namespaces, separated by commas", several=True),
        Field(description="further namespaces in which to look for an application"),
    ] = ""
    allowed_networks: Annotated[
        str,
        AfterValidator(values.networks),
        Allowed("addresses and networks (10.0.0.0/8), separated by commas", several=True),
        Field(description="networks whose heartbeats are accepted; they have no credentials"),
    ] = "127.0.0.0/8,::1/128"

    @property
    def namespaces(self) -> list[str]:
        """The namespaces in which applications are looked up, in order."""
        return [self.namespace, *filter(None, self.other_namespaces.split(","))]
