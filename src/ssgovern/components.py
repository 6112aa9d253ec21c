"""Lets a program load the components that capabilities give it, without importing their folders.

Each program declares its part of `Capability` as a subclass of `Descriptor`, in its own
`components.py`. Components are imported on first use, so that `--help` stays fast.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field
from functools import cache, partial
from importlib import import_module
from types import ModuleType

type Component[T] = Callable[[], T] | None
"""A function that imports and returns a component; None if the capability has no such component."""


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


@dataclass(frozen=True)
class Descriptor:
    """The name and the rights of a capability."""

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


def installed[D: "Descriptor"](_part: type[D], *, built_in: bool = False) -> Mapping[str, D]:
    """Return one program's part of each capability by name; with `built_in`, not of packages."""
    found: Mapping[str, D] = _catalogue().built_in() if built_in else _catalogue().capabilities()
    return found


def with_component[D: "Descriptor", T](
    part: type[D], choose: Callable[[D], Component[T]]
) -> Iterator[tuple[D, T]]:
    """Yield each capability that has the chosen component, with that component imported."""
    for capability in installed(part).values():
        if (load := choose(capability)) is not None:
            yield capability, load()


_catalogue = cache(partial(import_module, "ssgovern.capability"))
