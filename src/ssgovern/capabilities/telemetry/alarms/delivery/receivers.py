"""The receivers of alarms. Pure.

Invariant: no `repr` contains a URL, a password or a key.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import NamedTuple
from urllib.parse import parse_qsl, urlsplit

from ssgovern.bilingual import Language

_SECRET_CHARS_MIN = 8


@dataclass(frozen=True, slots=True, kw_only=True)
class AlarmReceiver:
    """A destination of messages."""

    type: str
    url: str = field(repr=False)
    secret: str = field(default="", repr=False)
    token: str = field(default="", repr=False)
    user: str = ""
    password: str = field(default="", repr=False)
    ca_file: str = ""
    sender: str = ""
    to: tuple[str, ...] = ()
    repeat_if_unsure: bool = True
    """Whether a message that may not have arrived is sent again."""
    language: Language = "en"
    notices: tuple[str, ...] | None = None
    """The kinds of notices that it gets. None: rollouts of the services whose alarms it gets."""
    namespaces: tuple[str, ...] = ()
    """The namespaces whose notices it gets; empty means all."""
    interval_s: int = 60
    """How often a heartbeat is called."""

    def redacted(self, text: str) -> str:
        """Return the text of a server's reply, with this receiver's secrets hidden."""
        url = urlsplit(self.url)
        parts = [*url.path.split("/"), *(value for _, value in parse_qsl(url.query))]
        long_parts = [part for part in parts if len(part) >= _SECRET_CHARS_MIN]
        for secret in filter(None, (self.url, self.secret, self.token, self.password, *long_parts)):
            text = text.replace(secret, "***")
        return text


class ReceiverList(NamedTuple):
    """The usable receivers by name, and the problems of the unusable ones."""

    receivers: dict[str, AlarmReceiver]
    problems: list[str]
    heartbeats: Mapping[str, AlarmReceiver] = {}
    """The URLs that the controller calls at intervals. They get no messages."""
