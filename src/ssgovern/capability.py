"""Capability descriptors and their discovery.

A capability is one folder, either in `ssgovern.capabilities` or in a package that registers it as
an entry point. The node, console and command line are assembled from these descriptors. Components
are named as `module:attribute` and imported lazily, so clients load no server code and `--help`
stays fast.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from functools import cache
from importlib import import_module
from importlib.metadata import EntryPoint, entry_points
from typing import Any

from ssgovern.errors import ConfigError

ENTRY_POINTS = "ssgovern.capabilities"
"""The entry point group in which packages register capabilities."""
BUILT_IN = tuple(
    f"ssgovern.capabilities.{folder}"
    for folder in (
        "registry",
        "configuration",
        "checks",
        "nacos",
        "eureka",
        "consul",
        "dns",
        "migrate",
        "telemetry",
        "rules",
    )
)
_NAME = re.compile("[a-z][a-z0-9-]{0,31}")


@dataclass(frozen=True, slots=True)
class Capability:
    """Describes one capability. All components are optional."""

    name: str
    """The name used in the capability's log entries, topics (`config@@default`) and requests. It is
    empty for the registry, whose topics have no prefix.
    """
    actions: tuple[str, ...] = ()
    """The actions that roles can grant, each prefixed with the capability's name."""
    reads: str = ""
    """The action required to subscribe to the capability's topics. If it is empty, only admins may
    subscribe.
    """
    roles: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    """Built-in roles and the actions that each grants in all namespaces."""
    part: str = ""
    """The class of the capability's per-shard state machine (`registry.parts.Part`)."""
    service: str = ""
    """The class of the capability's per-node service, constructed with the node's
    `service.registry.RegistryService`.
    """
    settings: str = ""
    """The class of the capability's section in a node's configuration (`node.config.keys.Section`).
    The section has the capability's name.
    """
    serve: str = ""
    """An asynchronous context manager that serves the protocol of another registry.

    It is called with an `api.foreign.context.ProtocolContext` and the capability's settings. Those
    settings are a `node.config.keys.ProtocolSection`, which names the port to listen on.
    """
    derived_items: str = ""
    """The class of the read-only configuration items that the capability shows to Nacos clients
    (`api.foreign.derived.DerivedItems`).
    """
    configure: str = ""
    """A function that is called before the node starts serving.

    It receives the capability's service object, the `node.config.keys.ServerConfig`, the
    `runtime.Runtime` and the `service.access.Access`.
    """
    duty: str = ""
    """A coroutine function that every node runs in the background. It receives the service and an
    `api.gateway.Gateway` to other nodes.
    """
    companion: str = ""
    """An asynchronous context manager that is open while the node serves.

    It receives the `node.node.Node` and its configuration. The simulator never runs it, so it may
    start processes.
    """
    operations: str = ""
    """The capability's native protocol operations by name
    (`api.native.capabilities.NativeOperation`).
    """
    handlers: str = ""
    """Handlers for message types that belong to this capability (`api.native.connection.Handler`).
    Only the registry has its own message types.
    """
    http: str = ""
    """The operations that the capability adds to the HTTP API (`api.http.operation.Operation`)."""
    commands: Mapping[str, tuple[str, str]] = field(default_factory=dict)
    """Maps each command name to its click command and a short help text."""
    console: str = ""
    """The pages that the capability adds to the web console."""
    metrics: str = ""
    """A function that receives the service and yields `prometheus_client` metric families."""
    item_mark: str = ""
    """The text that marks a configuration item as belonging to this capability.

    It is searched for in item names of the form `@SERVICE/...`.
    """
    item_format: str = ""
    """The format that checks and compiles the items selected by `item_mark`.

    See `configuration.validating.formats.ItemFormat`.
    """
    implied_rights: str = ""
    """A function that yields the extra rights that come with a granted right.

    It receives the granted action and service pattern, and yields (action, pattern) pairs. Each
    yielded pattern ends in `*`. An implied right applies only to requests that stay within its
    pattern: a wider request is denied, not filtered.
    """
    simulated: str = ""
    """The capability's simulator workload and checker (see `sim.judges.capability`)."""

    def __repr__(self) -> str:
        return f"<Capability {self.name or 'registry'}>"

    def load(self, piece: str) -> Any:
        """Import and return a component named as `module:attribute`."""
        module, _, attribute = piece.partition(":")
        return getattr(import_module(module), attribute)


@cache
def capabilities() -> Mapping[str, Capability]:
    """Return all capabilities by name, the registry first and third-party ones last.

    Raises ConfigError if a package's capability is invalid.
    """
    found: dict[str, Capability] = {}
    for module in BUILT_IN:
        capability: Capability = import_module(module).CAPABILITY
        found[capability.name] = capability
    for entry in sorted(entry_points(group=ENTRY_POINTS), key=lambda each: each.name):
        capability = _load_entry_point(entry)
        _check(capability, found, entry)
        found[capability.name] = capability
    return found


@cache
def with_entries(*, built_in: bool = False) -> tuple[str, ...]:
    """Return the names of the capabilities whose log entries this node can apply.

    `built_in` excludes third-party capabilities.
    """
    found = capabilities().values()
    ours = {import_module(module).CAPABILITY.name for module in BUILT_IN}
    return tuple(each.name for each in found if each.part and (not built_in or each.name in ours))


def with_piece(piece: str) -> Iterable[tuple[Capability, Any]]:
    """Yield each capability that has the component named `piece`, with that component loaded."""
    for capability in capabilities().values():
        if named := getattr(capability, piece):
            yield capability, capability.load(named)


def _load_entry_point(entry: EntryPoint) -> Capability:
    try:
        capability = entry.load()
    except Exception as error:
        raise ConfigError(f"{_describe(entry)} cannot be imported: {error!r}") from error
    if not isinstance(capability, Capability):
        raise ConfigError(f"{_describe(entry)} is not an ssgovern.capability.Capability")
    return capability


def _check(capability: Capability, found: Mapping[str, Capability], entry: EntryPoint) -> None:
    name = capability.name
    if not _NAME.fullmatch(name):
        raise ConfigError(f"{_describe(entry)} is called {name!r}: allowed are {_NAME.pattern}")
    if name in found:
        raise ConfigError(
            f"{_describe(entry)}: there is another one called {name!r}: uninstall one"
        )
    rights = {*capability.actions, capability.reads, *sum(capability.roles.values(), ())} - {""}
    foreign = sorted(each for each in rights if not each.startswith(f"{name}-"))
    unknown = sorted(rights - {*capability.actions})
    if foreign or unknown:
        raise ConfigError(
            f"{_describe(entry)}: rights {', '.join(foreign or unknown)}: its rights are listed in"
            f" `actions` and begin with {name}-"
        )
    commands = {each for other in found.values() for each in other.commands}
    if taken := sorted(commands & {*capability.commands}):
        raise ConfigError(f"{_describe(entry)}: there is a command {taken[0]!r} already")


def _describe(entry: EntryPoint) -> str:
    package = "a package" if entry.dist is None else f"the package {entry.dist.name}"
    return f"the capability {entry.value!r} of {package}"
