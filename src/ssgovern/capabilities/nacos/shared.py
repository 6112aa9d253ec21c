"""The objects that the Nacos HTTP port and the Nacos gRPC port both use."""

from __future__ import annotations

from typing import NamedTuple

from ssgovern.api.foreign.context import ProtocolContext
from ssgovern.capabilities.nacos.items import NacosItems
from ssgovern.capabilities.nacos.names import NacosNames
from ssgovern.capabilities.nacos.naming import Naming


class NacosParts(NamedTuple):
    """The objects that one node's HTTP and gRPC handlers both use."""

    context: ProtocolContext
    names: NacosNames
    naming: Naming
    items: NacosItems
