"""What a capability is made of, and which capabilities there are.

A capability is one folder, in `ssgovern.capabilities` or in a package of its own, which names it by
an entry point. Whoever puts a node, the console or the command line together asks here and knows no
capability by name. A piece is named, as `module:attribute`, and imported by who uses it: a client
needs no server code for it, and `--help` waits for none.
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
"""The group in which a package names its capability."""
_OURS = ("ssgovern.capabilities.registry", "ssgovern.capabilities.configuration")
_NAME = re.compile("[a-z][a-z0-9-]{0,31}")


@dataclass(frozen=True, slots=True)
class Capability:
    """One capability. What it does not have is left out."""

    name: str
    """In its log entries, its topics (`config@@default`), its requests. That of the registry is
    empty: services are called as they are."""
    actions: tuple[str, ...] = ()
    """Its rights. They begin with its name."""
    reads: str = ""
    """The one that it takes to follow its topics; empty: only an admin may."""
    roles: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    """Built-in roles, and which of its rights each has everywhere."""
    part: str = ""
    """A class, what its entries amount to in a shard (`registry.parts.Part`)."""
    service: str = ""
    """A class, its use cases on one node; made with the node's `service.registry.RegistryService`,
    which has the shards."""
    configure: str = ""
    """A function that hands this service more of the node: called with it, with the
    `node.config.keys.ServerConfig`, the `runtime.Runtime` and the `service.access.Access`, before
    the
    node serves."""
    duty: str = ""
    """A coroutine function that each node runs as long as it lives. It gets the use cases there,
    and a way to other nodes (`api.gateway.Gateway`)."""
    operations: str = ""
    """A table of what clients ask (`api.native.capabilities.NativeOperation`), by names."""
    handlers: str = ""
    """The registry's own: requests with types of their own (`api.native.connection.Handler`)."""
    http: str = ""
    """A table of operations of the open API (`api.http.operation.Operation`)."""
    commands: Mapping[str, tuple[str, str]] = field(default_factory=dict)
    """Commands by their names: each a click command, and a short help."""
    console: str = ""
    """What it brings for the console (`api.http.console.brought.Brought`)."""
    metrics: str = ""
    """A function that yields families of metrics, as `prometheus_client` has them, from its
    service."""
    simulated: str = ""
    """How the simulator uses and judges it (`sim.judges.capability.Judged`)."""

    def __repr__(self) -> str:
        return f"<Capability {self.name or 'registry'}>"

    def load(self, piece: str) -> Any:
        """Import one of its pieces and return it."""
        module, _, attribute = piece.partition(":")
        return getattr(import_module(module), attribute)


@cache
def capabilities() -> Mapping[str, Capability]:
    """Return all there are by their names, the registry first and those of packages last.

    Raises ConfigError for a package whose capability cannot be used.
    """
    found: dict[str, Capability] = {}
    for module in _OURS:
        capability: Capability = import_module(module).CAPABILITY
        found[capability.name] = capability
    for entry in sorted(entry_points(group=ENTRY_POINTS), key=lambda each: each.name):
        capability = _brought(entry)
        _check(capability, found, entry)
        found[capability.name] = capability
    return found


@cache
def with_entries(*, built_in: bool = False) -> tuple[str, ...]:
    """Return the names of the capabilities whose entries in a log can be applied here.

    `built_in`: only those that every node of this version has.
    """
    found = capabilities().values()
    ours = {import_module(module).CAPABILITY.name for module in _OURS}
    return tuple(each.name for each in found if each.part and (not built_in or each.name in ours))


def with_piece(piece: str) -> Iterable[tuple[Capability, Any]]:
    """Yield the capabilities that have a piece, with what it is."""
    for capability in capabilities().values():
        if named := getattr(capability, piece):
            yield capability, capability.load(named)


def _brought(entry: EntryPoint) -> Capability:
    try:
        capability = entry.load()
    except Exception as error:
        raise ConfigError(f"{_of(entry)} cannot be imported: {error!r}") from error
    if not isinstance(capability, Capability):
        raise ConfigError(f"{_of(entry)} is no ssgovern.capability.Capability")
    return capability


def _check(capability: Capability, found: Mapping[str, Capability], entry: EntryPoint) -> None:
    name = capability.name
    if not _NAME.fullmatch(name):
        raise ConfigError(f"{_of(entry)} is called {name!r}: allowed are {_NAME.pattern}")
    if name in found:
        raise ConfigError(f"{_of(entry)}: there is another one called {name!r}: uninstall one")
    rights = {*capability.actions, capability.reads, *sum(capability.roles.values(), ())} - {""}
    foreign = sorted(each for each in rights if not each.startswith(f"{name}-"))
    unknown = sorted(rights - {*capability.actions})
    if foreign or unknown:
        raise ConfigError(
            f"{_of(entry)}: rights {', '.join(foreign or unknown)}: its rights are listed in"
            f" `actions` and begin with {name}-"
        )
    commands = {each for other in found.values() for each in other.commands}
    if taken := sorted(commands & {*capability.commands}):
        raise ConfigError(f"{_of(entry)}: there is a command {taken[0]!r} already")


def _of(entry: EntryPoint) -> str:
    package = "a package" if entry.dist is None else f"the package {entry.dist.name}"
    return f"the capability {entry.value!r} of {package}"
