"""What all live values share: listeners, followers, and their state after a fork.

Invariant: an open value is never readable in a process where nothing updates it.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Callable

from ssgovern.errors import ClosedError
from ssgovern.model.topics import split_group
from ssgovern.sdk.configuration.item_follower import ItemFollower, ItemSource
from ssgovern.sdk.configuration.listeners import Listeners

SourceOf = Callable[[str], ItemSource]
"""Returns the item source for a group name."""


class LiveValue:
    """Base class of `Config`, `ConfigLayers` and `ConfigPrefix`."""

    def __init__(self, name: str) -> None:
        self._listeners = Listeners(name)
        self._changed = asyncio.Event()
        self._followers: list[ItemFollower] = []
        self._is_closed = False
        self._process: int | None = os.getpid()
        """The only process that may read the value. None if a blocking client resumes it."""

    def close(self) -> None:
        """Stop following. The last value stays readable."""
        for follower in self._followers:
            follower.close()

    def _on_closed(self) -> None:
        self._is_closed = True
        self._listeners.close()

    def _check_process(self) -> None:
        if self._process not in (None, os.getpid()) and not self._is_closed:
            raise ClosedError(
                "this value gets no updates in a forked process: connect again here, or use"
                " `ssgovern.blocking`, whose values follow changes after a fork"
            )

    def _resume(self, source_of: SourceOf) -> list[ItemFollower]:
        """Move to a forked child's own client. Return the followers, which must `catch_up`."""
        if self._is_closed:
            return []
        self._listeners.restart()
        self._changed = asyncio.Event()
        for follower in self._followers:
            follower.resume(source_of(split_group(follower.targets[0].group)[1]))
        return self._followers
