"""The objects that the Nacos HTTP port and the Nacos gRPC port both use."""

from __future__ import annotations

from typing import NamedTuple

from ssgovern.protocols.nacos.items import NacosItems
from ssgovern.protocols.nacos.names import NacosNames
from ssgovern.protocols.nacos.naming import Naming
from ssgovern.protocols.nacos.old_logins import OldLogins
from ssgovern.server.api.foreign.context import ProtocolContext


class NacosParts(NamedTuple):
    """The objects that one node's HTTP and gRPC handlers both use."""

    context: ProtocolContext
    names: NacosNames
    naming: Naming
    items: NacosItems
    old_logins: OldLogins
