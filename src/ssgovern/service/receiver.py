"""A subscriber's connection, as `push` and `applied` see it."""

from __future__ import annotations

from typing import NamedTuple, Protocol

from ssgovern.model import LogPosition, ServiceKey, SessionId


class SubscriberIdentity(NamedTuple):
    """Identifies a subscriber in listings."""

    session_id: SessionId
    client_name: str
    address: str


class PushReceiver(Protocol):
    """Receives the pushes of its subscriptions; in practice a connection."""

    behind: dict[ServiceKey, LogPosition]
    """Services of which it has missed pushes, with the position it has of each."""
    applied: dict[ServiceKey, LogPosition] | None
    """The positions it most recently reported as applied; None if it does not report."""

    @property
    def who(self) -> SubscriberIdentity:
        """The client's identity."""

    @property
    def can_push(self) -> bool:
        """Whether pushes may be sent now: it is open and not congested."""

    def send_push(self, frame: bytes) -> None:
        """Send one push frame."""

    def schedule_catch_up(self) -> None:
        """Schedule `PushService.catch_up` for this receiver, which has missed a push."""
