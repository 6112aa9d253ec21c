"""What a capability's review receives (`Capability.item_review`)."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Sequence
from typing import NamedTuple

from ssgovern.model import ServiceKey
from ssgovern.sdk.client.registry import Registry
from ssgovern.sdk.configuration.values import ChangeWarning, ConfigVersion
from ssgovern.transport.worker_queue import WorkerQueue


class ItemChange(NamedTuple):
    """An item before and after a change. None stands for an item that does not exist."""

    key: ServiceKey
    before: ConfigVersion | None
    after: ConfigVersion | None
    """Its number is 0 if it has not been published."""
    trial: ConfigVersion | None = None
    """The version that was on trial before."""
    is_published: bool = False
    """Whether the change has been made."""


class ReviewContext(NamedTuple):
    """The means of one review."""

    registry: Registry
    """It has the node's rights, so ask `allows` before a warning reveals what it returns."""
    allows: Callable[[str, ServiceKey], bool]
    """Whether the reader of the warnings has a right."""
    reader: str
    workers: WorkerQueue
    now_s: float


ItemReview = Callable[[ReviewContext, Sequence[ItemChange]], AsyncIterator[ChangeWarning]]
"""Yields the warnings that need no look-up first, because it may be cancelled at any time."""
