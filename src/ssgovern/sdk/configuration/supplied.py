"""The items that a test supplies in place of a node's (`ssgovern.testing`).

Every client asks whether there are any, so this module imports little. Invariant: when `replace`
returns, every open live value has the new items.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, Protocol
from weakref import WeakSet

from ssgovern.errors import InvalidArgumentError

if TYPE_CHECKING:
    from ssgovern.sdk.configuration.values import ConfigVersion

type Items = Mapping[tuple[str, str], ConfigVersion]
"""By group and name. They stand for the items of every namespace."""


class _Follower(Protocol):
    def update(self) -> list[str]:
        """Apply the present items, and return why the live value rejects some."""


class SuppliedItems:
    """The items of this process while a test supplies them."""

    def __init__(self) -> None:
        self.items: Items | None = None
        self.followers: WeakSet[_Follower] = WeakSet()

    @property
    def is_on(self) -> bool:
        """Whether clients must not connect to a node."""
        return self.items is not None

    def replace(self, items: Items | None) -> None:
        """Change all items. Raises InvalidArgumentError if an open live value rejects one."""
        self.items = items
        faults = [fault for follower in list(self.followers) for fault in follower.update()]
        if faults:
            raise InvalidArgumentError("; ".join(faults), field="items")


SUPPLIED = SuppliedItems()
