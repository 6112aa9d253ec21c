"""Gives a caller the instances and the rules of a service at one revision of their shard.

Instances and rules are separate topics, so either can arrive first. A push for one topic says which
revisions of the other topic came before it. The push is held back until those revisions have
arrived; then both changes take effect together.

After `HOLD_S`, rule changes and removals of instances take effect without waiting further, because
a switch or a drain must not hang. Invariant: a new or changed instance never takes effect before an
earlier rule.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from typing import Any

from ssgovern.errors import SsGovernError
from ssgovern.model import Instance
from ssgovern.model.topics import UNVERSIONED, Usage
from ssgovern.runtime.backoff import Backoff
from ssgovern.sdk.calls.subscriptions.rule_feed import RuleFeed
from ssgovern.sdk.client.subscriptions.view import TopicView
from ssgovern.sdk.client.subscriptions.watches import Watches
from ssgovern.transport.signal import Signal

_logger = logging.getLogger("ssgovern.calls")

HOLD_S = 0.5
_LOOK_FIRST_S = 0.05
_LOOK_MOST_S = 2.0


class RuleSynchronizer:
    """Decides when changes to one service's instance list and rules take effect."""

    def __init__(
        self,
        watches: Watches,
        view: TopicView[Any],
        feed: RuleFeed,
        on_list: Callable[[tuple[Instance, ...]], object],
        instances: Callable[[], tuple[Instance, ...]] | None = None,
    ) -> None:
        """Pair the instances in `view` with the rules in `feed`.

        The callback `feed.on_rules` must set the rules and call `pass_list` without releasing its
        lock in between. `instances` decodes the list of a view that keeps it encoded.
        """
        self.has_passed = Signal()
        """Set once an instance list has taken effect in full, with nothing held back."""
        self._watches = watches
        self._view = view
        self._instances = instances or (lambda: view.documents)
        self._feed = feed
        self._on_list = on_list
        self._passed: tuple[object, ...] | None = None
        """The view's last list that took effect in full, with nothing held back."""
        self._in_force: tuple[Instance, ...] = ()
        self._waiting: asyncio.Task[None] | None = None
        self._overdue: asyncio.TimerHandle | None = None
        self._is_overdue = False
        self._is_holding = False
        """True while the disk cache must not store this service's instance list."""
        # The first instance list arrives before the service's rules have been requested. Keep it
        # out of the disk cache for now, so that it is not stored without them.
        self._set_holding(is_holding=True)
        view.users += (self._usage,)
        feed.on_received = self.step

    def __repr__(self) -> str:
        return f"<RuleSynchronizer {self._view.key} waiting={self._waiting is not None}>"

    @property
    def is_holding_back(self) -> bool:
        """Whether a received change waits for earlier ones, and must not be acknowledged yet."""
        return self._waiting is not None and not self._is_overdue

    def close(self) -> None:
        """Stop waiting. An instance list that is still held back never takes effect."""
        self._stop_waiting()
        self._view.users = tuple(usage for usage in self._view.users if usage != self._usage)
        self._feed.on_received = self._feed.apply
        self._set_holding(is_holding=False, agrees=False)
        if self._feed.has_unapplied:
            self._feed.apply()

    def step(self) -> None:
        """Apply the received rules and instances, or hold them until earlier changes arrive."""
        feed = self._feed
        if not feed.is_started:
            return
        lacks_rules = bool(self._missing())
        if not (lacks_rules or self._lacks_instances()):
            self._stop_waiting()
        elif self._waiting is None:
            self._waiting = asyncio.create_task(self._look(), name=f"ssgovern {self!r}")
            self._overdue = asyncio.get_running_loop().call_later(HOLD_S, self._on_overdue)
        if self.is_holding_back:
            self._set_holding(is_holding=True)
            return
        if feed.has_unapplied:
            feed.apply()
        self.pass_list()
        self._set_holding(is_holding=lacks_rules)
        if not lacks_rules:
            self._stop_waiting()

    def pass_list(self) -> None:
        """Put the received instance list into effect, except for changes that await rules."""
        view = self._view
        if not view.loaded or view.documents is self._passed or self._feed.has_unapplied:
            return
        if self._missing():
            if self._is_overdue and self._in_force:
                self._in_force = _without_departed(self._in_force, self._instances())
                self._on_list(self._in_force)
        elif self._is_overdue or not self._lacks_instances():
            self._passed, self._in_force = view.documents, self._instances()
            self._on_list(self._in_force)
            self.has_passed.set()

    def _lacks_instances(self) -> bool:
        feed, view = self._feed, self._view
        is_new = feed.has_unapplied or self._passed is None
        return is_new and view.loaded and feed.needed_revision() > view.position.revision

    def _missing(self) -> list[str]:
        view = self._view
        if view.companions is None or view.documents is self._passed:
            return []
        return self._feed.missing(view.companions)

    def _usage(self, _name: str) -> Usage | None:
        # While an instance list is held back, return None so that the client does not report it as
        # applied. That report would end a drain too early.
        return None if self.is_holding_back else UNVERSIONED

    def _set_holding(self, *, is_holding: bool, agrees: bool = True) -> None:
        cache = self._watches.cache
        if cache is not None and is_holding != self._is_holding:
            self._is_holding = is_holding
            if is_holding:
                cache.hold(self._view.key)
            else:
                cache.release(self._view.key, agrees=agrees)

    def _on_overdue(self) -> None:
        self._is_overdue = True
        if missing := self._missing():
            _logger.warning("new instances of %s wait for %s", self._view.key, ", ".join(missing))
        self.step()
        self._watches.report_again(self._view.key)

    def _stop_waiting(self) -> None:
        if self._waiting is not None and self._overdue is not None:
            self._waiting.cancel()
            self._overdue.cancel()
            self._waiting = self._overdue = None
            self._is_overdue = False
            self._watches.report_again(self._view.key)

    async def _look(self) -> None:
        """Poll for the changes that a held push is waiting for.

        Polling is needed because their own push may never come: a topic's revision can advance
        without a change, and a deleted item is not pushed.
        """
        backoff = Backoff(first_s=_LOOK_FIRST_S, most_s=_LOOK_MOST_S)
        while True:
            await asyncio.sleep(backoff.next_pause_s())
            try:
                await self._feed.look_for(self._missing())
            except SsGovernError as error:
                _logger.debug("the rules of %s cannot be read: %s", self._view.key, error)
            self.step()


def _without_departed(
    before: tuple[Instance, ...], now: tuple[Instance, ...]
) -> tuple[Instance, ...]:
    """Return the earlier list without the instances that have left, moved or become unavailable."""
    present = {instance.id: instance for instance in now}
    return tuple(
        old
        for old in before
        if (new := present.get(old.id)) is not None
        and (new.address, new.version, new.metadata) == (old.address, old.version, old.metadata)
        and (new.available or not old.available)
    )
