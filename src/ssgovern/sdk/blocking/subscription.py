"""Blocking subscriptions and event feeds: iteration waits for each change or event.

The list of a subscription that was closed stays readable.
"""

from __future__ import annotations

from collections.abc import Iterator
from datetime import datetime
from typing import TypeVar

from ssgovern.model import Instance
from ssgovern.sdk.blocking.wrappers import Attribute, StreamWrapper, closes, reads, runs, waits
from ssgovern.sdk.client.admin.event_feed import EventFeed as AsyncEventFeed
from ssgovern.sdk.client.admin.observed import Event
from ssgovern.sdk.client.subscriptions.subscription import (
    PrefixSubscription as AsyncPrefixSubscription,
)
from ssgovern.sdk.client.subscriptions.subscription import Subscription as AsyncSubscription
from ssgovern.sdk.client.values import Change

S = TypeVar("S", AsyncSubscription, AsyncPrefixSubscription)


class _Following(StreamWrapper[S]):
    """Base class of service and prefix subscriptions."""

    is_current: Attribute[bool] = reads(AsyncSubscription, "is_current", on_loop=True)
    stale_since: Attribute[datetime | None] = reads(AsyncSubscription, "stale_since", on_loop=True)

    def next_change(self, timeout: float | None = None) -> Change | None:
        """Wait for the next change. Return None if the subscription is closed.

        Raises TimeoutError if no change arrives in time. A timeout never loses a change.
        """
        return self._next(self._inner.next_change, timeout)

    def __iter__(self) -> Iterator[Change]:
        while (change := self.next_change()) is not None:
            yield change


class Subscription(_Following[AsyncSubscription]):
    """Follows the instances of one service. The blocking form of `ssgovern.Subscription`."""

    service: Attribute[str] = reads(AsyncSubscription, "service")
    instances: Attribute[tuple[Instance, ...]] = reads(AsyncSubscription, "instances", on_loop=True)
    revision: Attribute[int] = reads(AsyncSubscription, "revision", on_loop=True)
    open = waits(AsyncSubscription.open)
    close = closes(runs(AsyncSubscription.close))
    choose = runs(AsyncSubscription.choose)
    report_failure = runs(AsyncSubscription.report_failure)
    report_success = runs(AsyncSubscription.report_success)


class PrefixSubscription(_Following[AsyncPrefixSubscription]):
    """Follows services by name prefix. The blocking form of `ssgovern.PrefixSubscription`."""

    services: Attribute[tuple[str, ...]] = reads(AsyncPrefixSubscription, "services", on_loop=True)
    open = waits(AsyncPrefixSubscription.open)
    close = closes(runs(AsyncPrefixSubscription.close))
    instances = runs(AsyncPrefixSubscription.instances)


class EventFeed(StreamWrapper[AsyncEventFeed]):
    """A stream of new events. The blocking form of `ssgovern.EventFeed`."""

    open = waits(AsyncEventFeed.open)
    close = closes(waits(AsyncEventFeed.close))

    def next_event(self, timeout: float | None = None) -> Event | None:
        """Wait for the next event. Return None if the feed is closed.

        Raises TimeoutError if no event arrives in time. A timeout never loses an event.
        """
        return self._next(self._inner.next_event, timeout)

    def __iter__(self) -> Iterator[Event]:
        while (event := self.next_event()) is not None:
            yield event
