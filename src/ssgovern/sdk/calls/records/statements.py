"""What a request remembers of its calls to databases, until it knows whether its span is sent."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field


@dataclass(slots=True)
class RequestStatements:
    """The statements of one request. Its threads may race, which only blurs the numbers."""

    count: int = 0
    ordinary_spans: int = 0
    notable_spans: int = 0
    """The spans that were sent for their own sake, and that need the request's span."""
    held: list[Callable[[], None]] = field(default_factory=list)
    """Each sends the span of an ordinary statement."""

    def send_held(self) -> None:
        """Send the spans of the ordinary statements, because the request's own span is sent."""
        held, self.held = self.held, []
        for send in held:
            send()
