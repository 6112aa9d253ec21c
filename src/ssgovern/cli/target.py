"""What a client command is aimed at."""

from __future__ import annotations

from dataclasses import dataclass, field

from ssgovern.model import DEFAULT_GROUP
from ssgovern.model.names import place_options
from ssgovern.sdk.client.connections.tls import TlsOption


@dataclass(frozen=True, slots=True)
class Target:
    """The shared client options: server, credentials, namespace, group and output format."""

    server: str
    namespace: str
    group: str | None
    timeout_s: float
    json: bool
    debug: bool
    tls: TlsOption = False
    token: str | None = field(default=None, repr=False)

    @property
    def group_name(self) -> str:
        """The group, or the default group if none was given."""
        return self.group or DEFAULT_GROUP

    @property
    def hint_timeout_s(self) -> float:
        """The time for a look-up that only gives a hint, and must not delay a command for long."""
        return self.timeout_s / 4

    @property
    def place(self) -> str:
        """The options that a suggested command needs for this namespace and group."""
        return place_options(self.namespace, self.group_name)
