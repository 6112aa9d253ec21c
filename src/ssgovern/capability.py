"""The descriptor of a capability, and the discovery of all descriptors.

A capability is one folder: a feature, a protocol, a bridge, the gateway, or a package that
registers an entry point. The node and the command are assembled from these.
"""

from __future__ import annotations

import pkgutil
import re
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass
from functools import cache
from importlib import import_module
from importlib.metadata import EntryPoint, entry_points
from typing import TYPE_CHECKING, Any

from ssgovern.cli.components import CommandComponents
from ssgovern.components import Component
from ssgovern.components import LazyModule as LazyModule
from ssgovern.errors import ConfigError
from ssgovern.server.components import NodeComponents, Service, Settings

if TYPE_CHECKING:
    from ssgovern.capabilities.configuration.inbox import OtherProposal
    from ssgovern.capabilities.configuration.review.changes import ItemReview
    from ssgovern.capabilities.configuration.validating.formats import ItemFormat
    from ssgovern.capabilities.telemetry.changes.bodies import ChangeSource
    from ssgovern.cli.options import Target
    from ssgovern.sdk.client.registry import Registry

ENTRY_POINTS = "ssgovern.capabilities"
"""The entry point group in which packages register capabilities."""
_FOLDERS = ("ssgovern.capabilities", "ssgovern.protocols", "ssgovern.bridges")
_LISTED_FIRST = (
    *("", "config", "checks", "nacos", "eureka", "consul", "dns"),
    *("migrate", "telemetry", "rules"),
)
"""The order of commands, menus and protocols. The other capabilities follow, by name."""
_NAME = re.compile("[a-z][a-z0-9-]{0,31}")


@dataclass(frozen=True, kw_only=True, repr=False)
class Capability(NodeComponents[Service, Settings], CommandComponents):
    """Describes one capability. All components are optional.

    Each program declares its own part. The fields here serve other capabilities.

    The type parameters are the classes of its service and its settings, or None. Build the object
    in a function: at the top level of a package, mypy may not know its modules' types yet.
    """

    item_mark: str = ""
    """The text that marks a configuration item as belonging to this capability.

    It is searched for in item names of the form `@SERVICE/...`.
    """
    item_format: Component[ItemFormat] = None
    """The format that checks and compiles the items selected by `item_mark`."""
    item_review: Component[ItemReview] = None
    """Finds the likely mistakes in changes to those items."""
    derives_item: Component[Callable[[str, str], object]] = None
    """Given a group and a name, returns None unless `derived_items` has an item of that name."""
    changes: Component[ChangeSource] = None
    """The capability's additions to the list of changes, and the versions that it hides there."""
    to_review: Component[Callable[[Registry, Target], Awaitable[list[OtherProposal]]]] = None
    """The capability's additions to what `config inbox` lists for the caller's review."""
    simulated: Component[object] = None
    """An extension's `ssgovern_sim.judges.capability.Judged`. Only the simulator loads it."""

    def __repr__(self) -> str:
        return f"<Capability {self.name or 'registry'}>"


type AnyCapability = Capability[Any, Any]


@cache
def built_in() -> Mapping[str, AnyCapability]:
    """Return the capabilities of this package by name, in their order."""
    packages = ["ssgovern.gateway"]
    for folder in map(import_module, _FOLDERS):
        packages += (
            module.name for module in pkgutil.iter_modules(folder.__path__, f"{folder.__name__}.")
        )
    found = {
        capability.name: capability
        for capability in (import_module(name).CAPABILITY for name in packages)
    }
    return {name: found[name] for name in (*_LISTED_FIRST, *sorted(found))}


@cache
def capabilities() -> Mapping[str, AnyCapability]:
    """Return all capabilities by name, the registry first and third-party ones last.

    Raises ConfigError if a package's capability is invalid.
    """
    found = dict(built_in())
    for entry in sorted(entry_points(group=ENTRY_POINTS), key=lambda point: point.name):
        capability = _load_entry_point(entry)
        _check(capability, found, entry)
        found[capability.name] = capability
    return found


def _load_entry_point(entry: EntryPoint) -> AnyCapability:
    try:
        capability = entry.load()
    except Exception as error:
        raise ConfigError(f"{_describe(entry)} cannot be imported: {error!r}") from error
    if not isinstance(capability, Capability):
        raise ConfigError(f"{_describe(entry)} is not an ssgovern.capability.Capability")
    return capability


def _check(
    capability: AnyCapability, found: Mapping[str, AnyCapability], entry: EntryPoint
) -> None:
    name = capability.name
    if not _NAME.fullmatch(name):
        raise ConfigError(f"{_describe(entry)} is called {name!r}: allowed are {_NAME.pattern}")
    if name in found:
        raise ConfigError(
            f"{_describe(entry)}: there is another one called {name!r}: uninstall one"
        )
    rights = {*capability.actions, capability.reads, *sum(capability.roles.values(), ())} - {""}
    foreign = sorted(right for right in rights if not right.startswith(f"{name}-"))
    unknown = sorted(rights - {*capability.actions})
    if foreign or unknown:
        raise ConfigError(
            f"{_describe(entry)}: rights {', '.join(foreign or unknown)}: its rights are listed in"
            f" `actions` and begin with {name}-"
        )
    commands = {command for other in found.values() for command in other.commands}
    if taken := sorted(commands & {*capability.commands}):
        raise ConfigError(f"{_describe(entry)}: there is a command {taken[0]!r} already")


def _describe(entry: EntryPoint) -> str:
    package = "a package" if entry.dist is None else f"the package {entry.dist.name}"
    return f"the capability {entry.value!r} of {package}"
