"""Read-only configuration items that a capability computes (`Capability.derived_items`).

A protocol shows such an item only while no stored item has its name. It checks the caller's right
to read that name first.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import NamedTuple, Protocol, runtime_checkable

from ssgovern.model import ServiceKey


class DerivedContent(NamedTuple):
    """The present content of a derived item."""

    type: str
    content: bytes
    changed_at_ms: int


class DerivedItem(Protocol):
    """A derived item that is being watched for changes."""

    async def read(self) -> DerivedContent | None:
        """Return the content, or None if there is none. Raises `SsGovernError`s."""

    def close(self) -> None:
        """Stop following the item."""


class DerivedItems(Protocol):
    """The derived items of one capability. It is constructed with the `ProtocolContext`."""

    def open(self, key: ServiceKey, on_change: Callable[[], None]) -> DerivedItem | None:
        """Return the item, or None if the capability derives no item of this name. Does no I/O.

        `on_change` is called when the content differs from the one that was last read.
        """


@runtime_checkable
class ItemsWithReaders(Protocol):
    """`DerivedItems` whose names show which application reads them."""

    def reader_of(self, key: ServiceKey) -> str | None:
        """Return that application, "" if many read the item, or None if it is not derived."""


class DerivedListing(Protocol):
    """The derived items of one group, which are being watched for changes."""

    @property
    def digests(self) -> Mapping[str, int]:
        """For each item that has content, a number that changes with the content."""

    async def read(self) -> object:
        """Bring `digests` up to date. Raises `SsGovernError`s."""

    def close(self) -> None:
        """Stop following the group."""


@runtime_checkable
class ListedItems(Protocol):
    """`DerivedItems` that can also be listed, for clients that follow a whole group."""

    def open_listing(
        self, namespace: str, group: str, on_change: Callable[[], None]
    ) -> DerivedListing | None:
        """Return a group's listing, or None if it has none. Does no I/O.

        After the first read, `on_change` is called whenever `digests` has changed.
        """
