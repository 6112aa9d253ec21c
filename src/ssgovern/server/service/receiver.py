"""The interface to a subscriber's connection that the modules `push` and `applied` use."""

from __future__ import annotations

from typing import NamedTuple, Protocol

from ssgovern.model import LogPosition, ServiceKey, SessionId


class SubscriberIdentity(NamedTuple):
    """Identifies a subscriber in listings."""

    session_id: SessionId
    client_name: str
    address: str
    features: str = ""
    """The traffic rule features that the client says it supports."""
    roles: str = ""
    """The client's part in enforcing those rules."""
    stated_address: str = ""


class PushReceiver(Protocol):
    """Receives the pushes of its subscriptions; in practice a connection."""

    behind: dict[ServiceKey, LogPosition]
    """The services for which the subscriber has missed pushes, each with the last position that the
    subscriber has.
    """
    applied: dict[ServiceKey, LogPosition] | None
    """The last applied position reported for each service, or None if the client never reports."""

    @property
    def who(self) -> SubscriberIdentity:
        """The client's identity."""

    @property
    def can_push(self) -> bool:
        """Whether pushes may be sent now: the connection is open and not congested."""

    def send_push(self, frame: bytes) -> None:
        """Send one push frame."""

    def schedule_catch_up(self) -> None:
        """Schedule `PushService.catch_up` for this receiver, which has missed a push."""
