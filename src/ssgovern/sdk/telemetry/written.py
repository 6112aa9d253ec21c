"""What the application's handlers have written for one record, after their filters and masking.

A part of the record counts as shown only if every handler's text has it. The starter's
`WrittenLine` mirrors this.
"""

from __future__ import annotations

import json
import logging
from logging.handlers import BufferingHandler, HTTPHandler, QueueHandler, SocketHandler

WITHHELD = "(no text: only a handler that ss-govern cannot read has it)"

_PLAIN_MODULES = ("logging", "logging.handlers", "rich.logging")
"""The `emit` of their handlers writes what `format` returns. Any other may mask by itself."""
_UNFORMATTED = (BufferingHandler, HTTPHandler, SocketHandler)
_DISTINCT_CHARS = 8
"""A shorter value may appear by chance, as in the time, so it must follow its name."""
_SEPARATORS = ("=", "='", '="', ": ", '":', '": ', '":"', '": "', "': ", "': '")


class WrittenLine:
    """Collects the texts of the handlers that accept a record."""

    __slots__ = ("is_accepted", "is_exported", "is_queued", "texts")

    def __init__(self) -> None:
        self.texts: list[str] = []
        self.is_accepted = self.is_queued = False
        self.is_exported = False
        """Whether OpenTelemetry's handler sends the record itself."""

    def add(self, handler: logging.Handler, record: logging.LogRecord) -> None:
        """Note a handler whose filters have accepted the record. Raises what its formatter does."""
        if isinstance(handler, QueueHandler):
            self.is_queued = True
            return
        self.is_exported |= type(handler).__module__.startswith("opentelemetry.")
        if handler.emit.__module__ in _PLAIN_MODULES and not isinstance(handler, _UNFORMATTED):
            # Some formatters change the record, and later handlers must not see that twice.
            own = object.__new__(type(record))
            vars(own).update(vars(record))
            self.texts.append(handler.format(own))
        self.is_accepted = True

    def shows(self, value: str) -> bool:
        """Whether every text has a value, plainly or escaped as in JSON."""
        return bool(self.texts) and self._without(value) is None

    def shows_field(self, name: str, value: str) -> bool:
        """Whether every text has a field of `extra`."""
        if not self.shows(value):
            return False
        return len(value) >= _DISTINCT_CHARS or any(
            self.shows(f"{name}{separator}{value}") for separator in _SEPARATORS
        )

    def body(self, message: str, stack: str) -> str:
        """Return the message if it and its stack are shown; else the text that hides one."""
        for part in (message, stack):
            if (masked := self._without(part)) is not None:
                return masked
        return message if self.texts else WITHHELD

    def _without(self, value: str) -> str | None:
        for text in self.texts:
            if value not in text and not any(
                json.dumps(value, ensure_ascii=is_ascii)[1:-1] in text for is_ascii in (True, False)
            ):
                return text
        return None
