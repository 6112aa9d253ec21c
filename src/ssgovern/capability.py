"""Capability descriptors and their discovery.

A capability is one folder, either in `ssgovern.capabilities` or in a package that registers it as
an entry point. The node, console and command line are assembled from these descriptors. Components
are imported on first use, so clients load no server code and `--help` stays fast.

This module imports the layers above it for the type checker only.
"""

from __future__ import annotations

import pkgutil
import re
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import AbstractAsyncContextManager
from dataclasses import dataclass, field, fields
from functools import cache, partial
from importlib import import_module
from importlib.metadata import EntryPoint, entry_points
from types import ModuleType
from typing import TYPE_CHECKING, Any, Generic, TypeAlias, TypeVar

from ssgovern.errors import ConfigError

if TYPE_CHECKING:
    import click
    from prometheus_client import Metric

    from ssgovern.capabilities.configuration.review.changes import ItemReview
    from ssgovern.capabilities.configuration.validating.formats import ItemFormat
    from ssgovern.capabilities.telemetry.changes.bodies import ChangeSource
    from ssgovern.cli.doctor.visit import DoctorCheck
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
    from ssgovern.sim.judges.capability import Judged
    from ssgovern.wire.pb.health_pb2 import NodeFacts
    from ssgovern.wire.pb.model_pb2 import Instance

Service = TypeVar("Service")
Settings = TypeVar("Settings", bound="Section | None")
T = TypeVar("T")
Component: TypeAlias = Callable[[], T] | None
"""A function that imports and returns a component; None if the capability has no such component."""

ENTRY_POINTS = "ssgovern.capabilities"
"""The entry point group in which packages register capabilities."""
_BUILT_IN = "ssgovern.capabilities"
_LISTED_FIRST = (
    *("registry", "configuration", "checks", "nacos", "eureka", "consul", "dns"),
    *("migrate", "telemetry", "rules"),
)
"""The order of commands, menus and ports. A folder that is not named here follows, by name."""
_NAME = re.compile("[a-z][a-z0-9-]{0,31}")


class LazyModule:
    """Stands in for a package, and imports its modules when their attributes are read."""

    def __init__(self, name: str) -> None:
        self.__name = name

    def __getattr__(self, attribute: str) -> object:
        module = import_module(self.__name)
        if attribute.startswith("__"):
            return getattr(module, attribute)
        if not hasattr(module, attribute) and hasattr(module, "__path__"):
            import_module(f"{self.__name}.{attribute}")
        found = getattr(module, attribute)
        return LazyModule(found.__name__) if isinstance(found, ModuleType) else found


@dataclass(frozen=True, slots=True)
class Capability(Generic[Service, Settings]):
    """Describes one capability. All components are optional.

    The type parameters are the classes of its service and its settings, or None. Build the object
    in a function: at the top level of a package, mypy may not know its modules' types yet.
    """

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
    """The capability's life on a node (see `node.lifecycle`). A port that is off is not run."""
    derived_items: Component[Callable[[ProtocolContext], DerivedItems]] = None
    """The class of the read-only configuration items that the capability shows to Nacos clients."""
    operations: Component[Mapping[str, NativeOperation[Any]]] = None
    """The capability's native protocol operations by name."""
    handlers: Component[Mapping[int, Handler]] = None
    """Handlers by message type. Only the registry has its own message types."""
    http: Component[Iterable[Operation]] = None
    """The operations that the capability adds to the HTTP API."""
    commands: Mapping[str, tuple[Callable[[], click.Command], str]] = field(default_factory=dict)
    """Maps each command name to its click command and a short help text."""
    console: Component[ConsoleExtension] = None
    """The pages, texts and audit phrases that the capability adds to the web console."""
    metrics: Component[Callable[[Service], Iterable[Metric]]] = None
    """A function that yields the metric families of the service."""
    item_mark: str = ""
    """The text that marks a configuration item as belonging to this capability.

    It is searched for in item names of the form `@SERVICE/...`.
    """
    item_format: Component[ItemFormat] = None
    """The format that checks and compiles the items selected by `item_mark`."""
    item_review: Component[ItemReview] = field(default=None, kw_only=True)
    """Finds the likely mistakes in changes to those items."""
    implied_rights: Component[Callable[[str, ServiceKey], Iterable[tuple[str, ServiceKey]]]] = None
    """A function that yields the extra rights that come with a granted right.

    It receives the granted action and service pattern, and yields (action, pattern) pairs. Each
    yielded pattern ends in `*`. An implied right applies only to requests that stay within its
    pattern: a wider request is denied, not filtered.
    """
    simulated: Component[Judged] = None
    """The capability's simulator workload and checker."""

    # Aliases for packages that were written before `run` (see `node.older_hooks`).
    configure: str = ""
    duty: str = ""
    companion: str = ""
    serve: str = ""

    changes: Component[ChangeSource] = None
    """The capability's additions to the list of changes, and the versions that it hides there."""
    instance_demands: Component[Callable[[ServiceKey, Instance], Iterable[Demand]]] = None
    """A function that yields the rights that an instance's foreign document needs.

    It is asked about instances whose foreign protocol is the capability's name.
    """

    facts: Component[Callable[[Service, NodeFacts], None]] = None
    """A function that adds the service's state to a node's facts for the health checks."""
    doctor: Component[DoctorCheck] = None
    """The capability's own checks, which `ss-govern doctor` runs with an admin's client."""

    def __post_init__(self) -> None:
        # Those packages also name their components as `module:attribute`.
        for each in fields(self):
            if each.default is None and isinstance(named := getattr(self, each.name), str):
                object.__setattr__(self, each.name, as_component(named) if named else None)
        commands = {name: (as_component(one), text) for name, (one, text) in self.commands.items()}
        object.__setattr__(self, "commands", commands)

    def __repr__(self) -> str:
        return f"<Capability {self.name or 'registry'}>"

    @property
    def has_older_hooks(self) -> bool:
        """Whether the capability has one of the four hooks that `run` replaces."""
        return any((self.configure, self.duty, self.companion, self.serve))


AnyCapability: TypeAlias = Capability[Any, Any]


def as_component(given: Callable[[], T] | str) -> Callable[[], T]:
    """Accept the text `module:attribute` for a component. mypy cannot check that form."""
    return partial(pkgutil.resolve_name, given) if isinstance(given, str) else given


@cache
def built_in_by_package() -> Mapping[str, AnyCapability]:
    """Return the capability of each folder in `ssgovern.capabilities`."""
    folders = [each.name for each in pkgutil.iter_modules(import_module(_BUILT_IN).__path__)]
    packages = (f"{_BUILT_IN}.{folder}" for folder in (*_LISTED_FIRST, *sorted(folders)))
    return {package: import_module(package).CAPABILITY for package in packages}


@cache
def capabilities() -> Mapping[str, AnyCapability]:
    """Return all capabilities by name, the registry first and third-party ones last.

    Raises ConfigError if a package's capability is invalid.
    """
    found = {each.name: each for each in built_in_by_package().values()}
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
    found = built_in_by_package() if built_in else capabilities()
    return tuple(each.name for each in found.values() if each.part)


def has_part(capability: str) -> bool:
    """Whether a capability of this name is installed and stores state in shards."""
    known = capabilities().get(capability)
    return known is not None and bool(known.part)


def make_part(capability: str) -> Part:
    """Return an empty part. Raises ConfigError if there is no such capability."""
    known = capabilities().get(capability)
    if known is None or known.part is None:
        raise ConfigError(
            f"there are entries of {capability!r} here, which is not installed: install the package"
            " that provides it, in the version that wrote them or a newer one"
        )
    factory = known.part()
    return factory()


def with_component(
    choose: Callable[[AnyCapability], Component[T]],
) -> Iterator[tuple[AnyCapability, T]]:
    """Yield each capability that has the chosen component, with that component imported."""
    for capability in capabilities().values():
        if (load := choose(capability)) is not None:
            yield capability, load()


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
    foreign = sorted(each for each in rights if not each.startswith(f"{name}-"))
    unknown = sorted(rights - {*capability.actions})
    if foreign or unknown:
        raise ConfigError(
            f"{_describe(entry)}: rights {', '.join(foreign or unknown)}: its rights are listed in"
            f" `actions` and begin with {name}-"
        )
    if capability.run and capability.has_older_hooks:
        raise ConfigError(
            f"{_describe(entry)}: move `configure`, `duty`, `companion` and `serve` into its `run`"
        )
    commands = {each for other in found.values() for each in other.commands}
    if taken := sorted(commands & {*capability.commands}):
        raise ConfigError(f"{_describe(entry)}: there is a command {taken[0]!r} already")


def _describe(entry: EntryPoint) -> str:
    package = "a package" if entry.dist is None else f"the package {entry.dist.name}"
    return f"the capability {entry.value!r} of {package}"
