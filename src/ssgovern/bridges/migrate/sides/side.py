"""The interface that each registry in a migration must offer, so that instances can be copied to
and from it.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from fnmatch import fnmatchcase
from typing import Protocol

from ssgovern.bridges.migrate.copies import SideInstance
from ssgovern.bridges.migrate.item_steps import OldItem
from ssgovern.bridges.migrate.mirror import TargetTraits
from ssgovern.errors import SsGovernError
from ssgovern.runtime import concurrency

REQUESTS_AT_ONCE = 8


class OldRegistryError(Exception):
    """The old registry refused a request. The message names the next step and holds no secret."""


class OldRegistryDownError(OldRegistryError):
    """The old registry did not answer, or cannot serve now."""


FAILURES = (OldRegistryError, SsGovernError)
"""The errors that a request to either registry of a migration may raise."""


@dataclass(frozen=True, slots=True)
class NameFilter:
    """Selects the names that match one of `patterns` and none of `skipped`.

    Both hold shell patterns. Case is ignored, because Eureka ignores it.
    """

    patterns: tuple[str, ...] = ("*",)
    skipped: tuple[str, ...] = ()

    def __call__(self, name: str) -> bool:
        """Return whether a name is wanted."""
        return _matches(name, self.patterns) and not _matches(name, self.skipped)


def _matches(name: str, patterns: Sequence[str]) -> bool:
    return any(fnmatchcase(name.casefold(), pattern.casefold()) for pattern in patterns)


class RegistrySource(Protocol):
    """A registry whose instances can be read."""

    title: str

    async def read(self, wanted: NameFilter) -> list[SideInstance]:
        """Return all instances of the wanted services, or raise; never a partial list."""


class RegistrySide(RegistrySource, Protocol):
    """One of the two registries of a migration.

    A copied instance expires in that registry unless it is renewed.
    """

    traits: TargetTraits

    async def put(self, copy: SideInstance, previous: SideInstance | None) -> bool:
        """Create or replace the copy of an instance from the other registry.

        Returns False if a program has registered the same instance directly in this registry.
        """

    async def remove(self, copy: SideInstance) -> None:
        """Remove a copy, if it still exists."""

    async def renew(self, copies: Sequence[SideInstance]) -> list[SideInstance]:
        """Keep copies alive; return the ones that the registry no longer has."""


class OldItemSource(Protocol):
    """A registry that also stores configuration."""

    async def read_items(self, wanted: NameFilter) -> list[OldItem]:
        """Return the items that match `wanted` by their name in the old registry."""


@contextmanager
def unwrapped() -> Iterator[None]:
    """Raise a task's expected error, such as that of a wrong URL, without its exception groups."""
    try:
        yield
    except ExceptionGroup as group:
        error, unexpected = group.split((*FAILURES, BrokenPipeError))
        first: Exception | None = error
        while isinstance(first, ExceptionGroup):
            first = first.exceptions[0]
        if unexpected or first is None:
            raise
        raise first from None


async def for_each[T, R](
    items: Iterable[T], call: Callable[[T], Awaitable[R]], at_once: int = REQUESTS_AT_ONCE
) -> list[R]:
    """Call a function for each item, few enough at a time for another product's server."""
    return await concurrency.for_each(items, call, at_once)


async def lost_among(
    copies: Sequence[SideInstance], renew: Callable[[SideInstance], Awaitable[bool]]
) -> list[SideInstance]:
    """Renew each copied instance, and return the ones that the registry no longer has.

    If a renewal is rejected, the error is raised only after all the others have been tried.
    """
    refusals: list[OldRegistryError] = []

    async def is_lost(copy: SideInstance) -> bool:
        try:
            return not await renew(copy)
        except OldRegistryDownError:
            raise
        except OldRegistryError as error:
            refusals.append(error)
            return False

    lost = await for_each(copies, is_lost)
    if refusals:
        raise refusals[0]
    return [copy for copy, is_gone in zip(copies, lost, strict=True) if is_gone]
