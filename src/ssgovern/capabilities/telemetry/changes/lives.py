"""Tells starts, returns, stops and crashes apart in the registry's events. Pure.

A client that loses its connection registers again, exactly as a new process does. So an instance
has only returned if it had vanished, and has the same id, version and metadata as before.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import replace
from typing import Literal

from ssgovern.model import Instance, ServiceKey
from ssgovern.sdk.client.admin.observed import Event, EventKind

KINDS = (
    *(EventKind.REGISTERED, EventKind.REPLACED),
    *(EventKind.DEREGISTERED, EventKind.LEFT, EventKind.EXPIRED),
)
AWAY_MS_MAX = 3_600_000
"""After a longer absence, a registration is a start."""
_STATE_FIELDS = frozenset({"foreign", "healthy", "lease_ms", "status", "weight"})
"""A running program changes these by registering again.

`foreign` names its connection. `lease_ms` changes when a server's worker hands the instance to the
next one, as in a reload of gunicorn.
"""

Turn = Literal["stop", "crash", "return", "out", "in"]
"""With `out` and `in`, a program has changed its own status."""


class InstanceLives:
    """The story that some events of the `KINDS` tell. The events must be the oldest first."""

    def __init__(self, events: Iterable[Event]) -> None:
        self.starts: list[Event] = []
        self.turns: list[tuple[Turn, Event]] = []
        self._started_ms: dict[tuple[ServiceKey | None, str], int] = {}
        self._resumed = set[tuple[ServiceKey | None, str]]()
        """The instances whose last registration was no start."""
        last: dict[tuple[ServiceKey | None, str], Event] = {}
        for event in events:
            name = event.key, event.instance_id
            changed = {change.name: change.after for change in event.changes}
            if event.kind is EventKind.EXPIRED:
                self.turns.append(("crash", event))
            elif event.kind in (EventKind.DEREGISTERED, EventKind.LEFT):
                self.turns.append(("stop", event))
            elif _is_return(last.get(name), event):
                self._resumed.add(name)
                self.turns.append(("return", event))
            elif changed and changed.keys() <= _STATE_FIELDS:
                self._resumed.add(name)
                if "status" in changed:
                    self.turns.append(("in" if changed["status"] == "up" else "out", event))
            else:
                self._resumed.discard(name)
                self._started_ms[name] = event.time_ms
                self.starts.append(event)
            last[name] = event

    def corrected(self, key: ServiceKey, instances: Sequence[Instance]) -> list[Instance]:
        """Give each resumed instance the time of its start, or one before every range."""
        return [
            replace(instance, registered_at_ms=self._started_ms.get((key, instance.id), -1))
            if (key, instance.id) in self._resumed
            else instance
            for instance in instances
        ]


def _is_return(before: Event | None, event: Event) -> bool:
    return (
        before is not None
        and before.kind is EventKind.EXPIRED
        and event.time_ms - before.time_ms <= AWAY_MS_MAX
        and before.fingerprint == event.fingerprint != 0
    )
