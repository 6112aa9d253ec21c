"""What a capability adds to a node."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from contextlib import AbstractAsyncContextManager
from dataclasses import dataclass
from functools import cache
from typing import TYPE_CHECKING, Any, TypeVar

from ssgovern.components import Component, Descriptor, installed
from ssgovern.errors import ConfigError

if TYPE_CHECKING:
    from prometheus_client import Metric

    from ssgovern.core.registry.parts import Part
    from ssgovern.model import Demand, ServiceKey
    from ssgovern.server.api.foreign.context import ProtocolContext
    from ssgovern.server.api.foreign.derived import DerivedItems
    from ssgovern.server.api.http.console.extensions import ConsoleExtension
    from ssgovern.server.api.http.operation import Operation
    from ssgovern.server.api.native.capabilities import NativeOperation
    from ssgovern.server.api.native.connection import Handler
    from ssgovern.server.node.config.keys import Section
    from ssgovern.server.node.lifecycle import RunContext
    from ssgovern.server.service.registry import RegistryService
    from ssgovern.wire.pb.health_pb2 import NodeFacts
    from ssgovern.wire.pb.model_pb2 import Instance

Service = TypeVar("Service")
Settings = TypeVar("Settings", bound="Section | None")


@dataclass(frozen=True, kw_only=True)
class NodeComponents[Service, Settings: "Section | None"](Descriptor):
    """The node's part of a `Capability`."""

    part: Component[Callable[[], Part]] = None
    """The class of the capability's per-shard state machine."""
    service: Component[Callable[[RegistryService], Service]] = None
    """The class of the capability's per-node service."""
    settings: Component[type[Settings]] = None
    """The class of the capability's section in a node's configuration.

    The section has the capability's name. A `ProtocolSection` gives the capability a port.
    """
    run: Component[Callable[[RunContext[Service, Settings]], AbstractAsyncContextManager[None]]] = (
        None
    )
    """The capability's life on a node (see `node/lifecycle.py`), unless its port is off."""
    derived_items: Component[Callable[[ProtocolContext], DerivedItems]] = None
    """The class of the read-only configuration items that the capability shows to Nacos clients."""
    operations: Component[Mapping[str, NativeOperation[Any]]] = None
    """The capability's native protocol operations by name."""
    handlers: Component[Mapping[int, Handler]] = None
    """Handlers by message type. Only the registry has its own message types."""
    http: Component[Iterable[Operation]] = None
    """The operations that the capability adds to the HTTP API."""
    console: Component[ConsoleExtension] = None
    """The pages, texts and audit phrases that the capability adds to the web console."""
    metrics: Component[Callable[[Service], Iterable[Metric]]] = None
    """A function that yields the metric families of the service."""
    implied_rights: Component[Callable[[str, ServiceKey], Iterable[tuple[str, ServiceKey]]]] = None
    """A function that yields the extra rights that come with a granted right.

    It receives the granted action and service pattern, and yields (action, pattern) pairs. Each
    yielded pattern ends in `*`. An implied right applies only to requests that stay within its
    pattern: a wider request is denied, not filtered.
    """
    instance_demands: Component[Callable[[ServiceKey, Instance], Iterable[Demand]]] = None
    """A function that yields the rights that an instance's foreign document needs.

    It is asked about instances whose foreign protocol is the capability's name.
    """
    facts: Component[Callable[[Service, NodeFacts], None]] = None
    """A function that adds the service's state to a node's facts for the health checks."""


@cache
def with_entries(*, built_in: bool = False) -> tuple[str, ...]:
    """Return the names of the capabilities whose log entries this node can apply.

    `built_in` excludes third-party capabilities.
    """
    found = installed(NodeComponents, built_in=built_in)
    return tuple(components.name for components in found.values() if components.part)


def has_part(capability: str) -> bool:
    """Whether a capability of this name is installed and stores state in shards."""
    known = installed(NodeComponents).get(capability)
    return known is not None and bool(known.part)


def make_part(capability: str) -> Part:
    """Return an empty part. Raises ConfigError if there is no such capability."""
    known = installed(NodeComponents).get(capability)
    if known is None or known.part is None:
        raise ConfigError(
            f"there are entries of {capability!r} here, which is not installed: install the package"
            " that provides it, in the version that wrote them or a newer one"
        )
    factory = known.part()
    return factory()
