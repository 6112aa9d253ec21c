"""Assigns numbers to the names of calls and samples, and limits how many names there are. Pure.

The table of numbers is emptied once a day, so that memory holds only the names in use. A name can
therefore get several numbers over time. That is harmless, because queries group by name.
"""

from __future__ import annotations

from collections import Counter

from ssgovern.capabilities.telemetry import limits
from ssgovern.capabilities.telemetry.ingest.batch import (
    OTHER,
    CallKey,
    CallName,
    CallView,
    SampleName,
)


def own_service(name: CallName) -> str:
    """Return the service that reported a call."""
    return name.caller if CallView(name.view).is_callers else name.callee


class NameNumbers:
    """Assigns a number to each name of a call or a sample; covers the time since `since_s`.

    New assignments collect in `new_calls` and `new_samples`. The caller must store the contents of
    these lists and then clear them.
    """

    def __init__(self, last: int, since_s: int) -> None:
        self.last = last
        self.since_s = since_s
        self.new_calls: list[tuple[object, ...]] = []
        self.new_samples: list[tuple[object, ...]] = []
        self._calls: dict[CallKey, int] = {}
        self._samples: dict[SampleName, int] = {}
        self._by_service: Counter[tuple[str, str]] = Counter()

    def of_call(self, key: CallKey) -> int:
        """Return the number assigned to this kind of call, or 0 if the table of names is full."""
        return self._calls.get(key) or self._add_call(CallName(*key))

    def _add_call(self, name: CallName) -> int:
        owner = name.namespace, own_service(name)
        used = self._by_service[owner] / limits.TELEMETRY_SERVICE_NAMES_MAX
        if used >= 1:
            name = name._replace(route=OTHER, method="")
        if used >= 2 and name not in self._calls:
            is_callers = CallView(name.view).is_callers
            name = name._replace(callee=OTHER) if is_callers else name._replace(caller=OTHER)
            name = name._replace(lane="", version="")
        if name not in self._calls and len(self._calls) < limits.TELEMETRY_NAMES_MAX:
            self._calls[name] = self.last = self.last + 1
            self._by_service[owner] += 1
            self.new_calls.append((self.last, self.since_s, *name))
        return self._calls.get(name, 0)

    def of_sample(self, name: SampleName) -> int:
        """Return the number assigned to this series, or 0 if the table of names is full."""
        if name not in self._samples and len(self._samples) < limits.TELEMETRY_NAMES_MAX:
            self._samples[name] = self.last = self.last + 1
            self.new_samples.append((self.last, self.since_s, *name))
        return self._samples.get(name, 0)
