"""Assigns numbers to the names of calls and samples, and limits how many names there are. Pure.

A name that is no longer used frees its place, and all tables are emptied once a day. A name can
therefore get several numbers over time. That is harmless, because queries group by name.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, TypeVar

from ssgovern.capabilities.telemetry import limits
from ssgovern.capabilities.telemetry.answers import CallView
from ssgovern.capabilities.telemetry.peers import is_statement
from ssgovern.capabilities.telemetry.quotas import SharedRoom
from ssgovern.collector.ingest.batch import (
    OTHER,
    AttemptName,
    CallKey,
    CallName,
    RuleName,
    SampleName,
)

N = TypeVar("N", bound=tuple[object, ...])


def own_service(name: CallName) -> str:
    """Return the service that reported a call."""
    return name.caller if CallView(name.view).is_callers else name.callee


class InstancePlaces:
    """Chooses the instances that have counts of their own; see `TELEMETRY_INSTANCES_MAX`."""

    def __init__(self) -> None:
        self._seen_s: dict[tuple[str, str], dict[str, int]] = {}
        self._room = SharedRoom(limits.TELEMETRY_ALL_INSTANCES_MAX)

    def admits(self, name: AttemptName, now_s: int) -> bool:
        """Whether the instance has a place, after giving it one if there is room."""
        namespace, service, instance, _, failed, _ = name
        seen_s = self._seen_s.get((namespace, service), {})
        if instance not in seen_s:
            most = limits.TELEMETRY_INSTANCES_MAX * (2 if failed is False else 3) // 2
            if len(seen_s) >= most or not self._room.take(namespace, service):
                return False
            self._seen_s[namespace, service] = seen_s
        seen_s[instance] = now_s
        return True

    def expire(self, now_s: int) -> None:
        """Free the places of idle instances, such as pods that were replaced."""
        since_s = now_s - limits.TELEMETRY_INSTANCE_IDLE_S
        for service, seen_s in list(self._seen_s.items()):
            for instance in [name for name, at_s in seen_s.items() if at_s <= since_s]:
                del seen_s[instance]
                self._room.release(*service)
            if not seen_s:
                del self._seen_s[service]


class NameTable[N: tuple[object, ...]]:
    """The numbers of one kind of name. A name ends after one to two times `idle_s` without use."""

    def __init__(self, places: int, idle_s: int, owner_of: Callable[[N], tuple[str, str]]) -> None:
        self.room, self.owner_of = SharedRoom(places), owner_of
        self.new: list[tuple[object, ...]] = []
        """The rows of new names. The caller must store them, and then clear the list."""
        self.used: dict[N, int] = {}
        self._idle: dict[N, int] = {}
        self._idle_s, self._expired_s = idle_s, 0

    def get(self, name: N) -> int:
        """Return a name's number, or 0 if it has none."""
        number = self.used.get(name, 0)
        if not number and (number := self._idle.pop(name, 0)):
            self.used[name] = number
        return number

    def expire(self, now_s: int) -> None:
        """Free the places of the names that have ended."""
        if abs(now_s - self._expired_s) >= self._idle_s:
            for name in self._idle:
                self.room.release(*self.owner_of(name))
            self._idle, self.used, self._expired_s = self.used, {}, now_s


class NameNumbers:
    """Numbers the names of the time since `since_s`. Methods return 0 if there is no room."""

    def __init__(self, last: int, since_s: int, places: int) -> None:
        self.last = last
        self.since_s = since_s
        long_s, short_s = limits.TELEMETRY_CALLS_IDLE_S, limits.TELEMETRY_SAMPLES_IDLE_S
        self._calls = NameTable[CallKey](
            places, long_s, lambda name: (name[0], own_service(CallName(*name)))
        )
        self._attempts = NameTable[AttemptName](places, long_s, lambda entry: entry[:2])
        self._rules = NameTable[RuleName](
            places, long_s, lambda name: (name.namespace, name.counted_by)
        )
        self._samples = NameTable[SampleName](
            places, short_s, lambda name: (name.namespace, name.service or name.machine)
        )
        self.tables: dict[str, NameTable[Any]] = {
            "call_names": self._calls,
            "attempt_names": self._attempts,
            "rule_names": self._rules,
            "sample_names": self._samples,
        }

    def _add(self, table: NameTable[N], name: N) -> int:
        if not table.room.take(*table.owner_of(name)):
            return 0
        table.used[name] = self.last = self.last + 1
        table.new.append((self.last, self.since_s, *name))
        return self.last

    def of_call(self, key: CallKey) -> int:
        """Return the number of a kind of call."""
        return self._calls.get(key) or self._add_call(CallName(*key))

    def _add_call(self, name: CallName) -> int:
        used = self._calls.room.used_by(name.namespace, own_service(name))
        # Statements leave half of the names to the service's own routes.
        share = 2 if is_statement(name.callee, name.route) else 1
        if used >= limits.TELEMETRY_SERVICE_NAMES_MAX // share:
            name = name._replace(route=OTHER, method="")
        if used >= 2 * limits.TELEMETRY_SERVICE_NAMES_MAX and not self._calls.get(name):
            is_callers = CallView(name.view).is_callers
            name = name._replace(callee=OTHER) if is_callers else name._replace(caller=OTHER)
            name = name._replace(lane="", version="")
        return self._calls.get(name) or self._add(self._calls, name)

    def of_attempts(self, name: AttemptName, *, has_place: bool) -> int:
        """Return the number of an instance's attempts."""
        if not has_place:
            name = (*name[:2], OTHER, *name[3:])
        return self._attempts.get(name) or self._add(self._attempts, name)

    def of_rule(self, name: RuleName) -> int:
        """Return the number of a rule's counts."""
        used = self._rules.room.used_by(name.namespace, name.counted_by)
        if (number := self._rules.get(name)) or used >= limits.TELEMETRY_SERVICE_NAMES_MAX:
            return number
        return self._add(self._rules, name)

    def of_sample(self, name: SampleName) -> int:
        """Return the number of a series."""
        return self._samples.get(name) or self._add(self._samples, name)
