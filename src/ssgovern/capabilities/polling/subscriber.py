"""What a program's subscriptions to services and to items have in common: how they are woken."""

from __future__ import annotations

import asyncio
from abc import ABC, abstractmethod
from collections.abc import Collection
from contextvars import Context
from itertools import islice
from typing import Protocol

from ssgovern import limits
from ssgovern.model import ServiceKey
from ssgovern.model.hosts import address_in, without_brackets
from ssgovern.server.service.receiver import SubscriberIdentity
from ssgovern.server.service.relayed import Confirmation

_WOKEN_AT_ONCE = 128
"""Each woken poll costs a response and a new request, in the next turns of the event loop."""


class Waker(Protocol):
    """An open poll."""

    def set(self) -> None:
        """Make it look for news."""


class Wakeups:
    """Wakes polls a few at a time, so that a common change does not stall the event loop."""

    def __init__(self) -> None:
        self.loop = asyncio.get_running_loop()
        self._context = Context()
        self._due: dict[Waker, None] = {}

    def add(self, poll: Waker) -> None:
        """Wake a poll soon."""
        if not self._due:
            self.loop.call_soon(self._wake_some, context=self._context)
        self._due[poll] = None

    def _wake_some(self) -> None:
        polls = list(islice(self._due, _WOKEN_AT_ONCE))
        for poll in polls:
            del self._due[poll]
        if self._due:
            self.loop.call_soon(self._wake_some)
        for poll in polls:
            poll.set()


class PollingSubscriber(ABC):
    """A program's subscriptions of one kind, which waits and listings see as one subscriber.

    Invariant: it confirms a state only after the program has named that state's tag.
    """

    __slots__ = ("_wakeups", "is_due", "lagging_since_s", "poll", "polled_s", "rights_seen", "who")

    def __init__(self, who: SubscriberIdentity, wakeups: Wakeups) -> None:
        self.who = who
        self.poll: Waker | None = None
        """Wakes the open poll. Only the latest poll counts as open."""
        self.polled_s = wakeups.loop.time()
        """When the last poll ended."""
        self.rights_seen = -1
        """The `Programs.rights_revision` at which the program's rights were last checked."""
        self.is_due = True
        """Whether the program may lack something. A poll of an idle program looks no further."""
        self.lagging_since_s: float | None = None
        self._wakeups = wakeups

    def __repr__(self) -> str:
        return f"<{type(self).__name__} {self.who.client_name} due={self.is_due}>"

    def introduce(self, name: str, host: str, features: str = "") -> None:
        """Set how the program appears in lists of subscribers."""
        who = self.who
        self.who = who._replace(
            client_name=name.encode()[: limits.CLIENT_NAME_BYTES_MAX].decode(errors="ignore"),
            features=features,
            stated_address=host
            if address_in(host)
            else without_brackets(who.address.rpartition(":")[0]),
        )

    def wake(self) -> None:
        """Note that a followed topic has changed."""
        self.is_due = True
        if self.lagging_since_s is None:
            self.lagging_since_s = self._wakeups.loop.time()
        self.wake_poll()

    def wake_poll(self) -> None:
        """Make the open poll look for news, if there is one."""
        if self.poll is not None:
            self._wakeups.add(self.poll)

    @abstractmethod
    def on_poll(self) -> None:
        """Settle the last answer. The program has received it by now, or never will."""

    @abstractmethod
    def topics(self) -> Collection[ServiceKey]:
        """Return the services or items that the program follows."""

    @abstractmethod
    def confirmation(self, topic: ServiceKey) -> Confirmation | None:
        """Return what the program has confirmed of a topic, or None if it does not follow that."""

    @abstractmethod
    def close(self) -> None:
        """Stop following."""
