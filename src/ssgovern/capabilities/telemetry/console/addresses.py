"""The URLs of the telemetry pages, and the choices that a page reads from its own URL. Pure.

Invariant: no URL is rejected. Long values are cut, and invalid ones are replaced by defaults.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple
from urllib.parse import quote, urlencode

from ssgovern import limits
from ssgovern.capabilities.telemetry.console.bounds import NamespaceBounds
from ssgovern.model import DEFAULT_GROUP, DEFAULT_NAMESPACE, ServiceKey

HOME = "/telemetry"
ALARM_COUNT = f"{HOME}/alarm-count"
CHANGES = f"{HOME}/changes"
RANGES_S = {
    "1m": 60,
    "15m": 900,
    "1h": 3_600,
    "6h": 21_600,
    "24h": 86_400,
    "7d": 604_800,
    "30d": 2_592_000,
}
LONG_RANGES = tuple(RANGES_S)[1:]
_MS_MAX = 10**13 - 1
_RANGE_S_MIN = 10
_RANGE = re.compile("([0-9]{1,8})([smhd])")
_UNITS_S = {"s": 1, "m": 60, "h": 3_600, "d": 86_400}


class TimeWindow(NamedTuple):
    """A range of time."""

    since_ms: int
    until_ms: int


def url(path: str, **parameters: object) -> str:
    """Return a URL with the parameters that are not empty."""
    query = urlencode({name: value for name, value in parameters.items() if value})
    return f"{path}?{query}" if query else path


def during(since_ms: int, until_ms: int) -> dict[str, object]:
    """Return the parameters that make a page show a range of time."""
    return {"range": f"{max(-((since_ms - until_ms) // 1000), _RANGE_S_MIN)}s", "until": until_ms}


def service_path(namespace: str, service: str) -> str:
    """Return the path of a service's charts."""
    return f"{HOME}/services/{quote(namespace, safe='')}/{quote(service, safe='')}"


def around(namespace: str, service: str, time_ms: int) -> str:
    """Return the URL of a service's charts for the half hour around a moment."""
    return url(service_path(namespace, service), **during(time_ms - 900_000, time_ms + 900_000))


def of_service(key: ServiceKey) -> str:
    """Return the URL of the charts of a service in the registry."""
    group = "" if key.group == DEFAULT_GROUP else key.group
    return url(service_path(key.namespace, key.service), group=group)


def records_of(page: str, key: ServiceKey) -> str:
    """Return the URL of a service's `metrics`, `logs`, `traces` or `changes`."""
    namespace = "" if key.namespace == DEFAULT_NAMESPACE else key.namespace
    group = "" if key.group == DEFAULT_GROUP else key.group
    return url(f"{HOME}/{page}", ns=namespace, service=key.service, group=group)


@dataclass(frozen=True, slots=True)
class PageAddress:
    """A page's path and parameters.

    `ranges` lists the time ranges that the page offers. The first one is the default. The parameter
    `range` may also be any other length, such as `90s`, up to the longest of them.
    """

    path: str
    parameters: tuple[tuple[str, str], ...]
    namespace: str
    ranges: tuple[str, ...]
    bounds: NamespaceBounds = field(default=NamespaceBounds(), compare=False)
    """The namespace's bounds, once the page has loaded them. Every macro receives the address."""

    @classmethod
    def of(
        cls, path: str, names: Mapping[str, str], query: Mapping[str, str], ranges: Sequence[str]
    ) -> PageAddress:
        """Build the address of a page from a request's path, path parameters and query."""
        kept = {
            name: value.strip()[: limits.NAME_CHARS_MAX]
            for name, value in sorted(query.items())
            if value.strip() and name not in ("lang", "token")
        }
        namespace = names.get("namespace") or kept.get("ns", DEFAULT_NAMESPACE)
        return cls(path, tuple(kept.items()), namespace, tuple(ranges))

    def text(self, name: str) -> str:
        """Return a parameter; empty if it is absent."""
        return dict(self.parameters).get(name, "")

    def choice(self, name: str, allowed: Sequence[str]) -> str:
        """Return a parameter in lower case if it is in `allowed`; otherwise `allowed[0]`."""
        given = self.text(name).lower()
        return given if given in allowed else allowed[0]

    def number(self, name: str, most: int = _MS_MAX) -> int:
        """Return a parameter as a whole number up to `most`; 0 if it is missing or invalid."""
        given = self.text(name)
        return min(int(given), most) if given.isascii() and given.isdigit() else 0

    @property
    def range(self) -> str:
        """The chosen range: a key of `RANGES_S`, or a number of seconds such as `90s`."""
        return next((k for k, s in RANGES_S.items() if s == self.range_s), f"{self.range_s}s")

    @property
    def range_s(self) -> int:
        """The length of the chosen range."""
        if (given := _RANGE.fullmatch(self.text("range").lower())) is None:
            return RANGES_S[self.ranges[0]]
        longest_s = max(RANGES_S[name] for name in self.ranges)
        return min(max(int(given[1]) * _UNITS_S[given[2]], _RANGE_S_MIN), longest_s)

    def but(self, **changes: object) -> str:
        """Return this page's URL with some parameters changed, and with paging reset."""
        kept = {k: v for k, v in self.parameters if k not in ("first", "before", "skip")}
        return url(self.path, **{**kept, **changes})

    def to(self, page: str, **parameters: object) -> str:
        """Return the URL of another telemetry page, for the same namespace and time."""
        is_implied = self.namespace == DEFAULT_NAMESPACE and parameters.get("service")
        namespace = "" if is_implied else self.namespace
        group = self.text("group") if parameters.get("service") else ""
        return url(
            f"{HOME}{page}", **{"ns": namespace, "group": group, **self._time(), **parameters}
        )

    def service(self, name: str, **parameters: object) -> str:
        """Return the URL of a service's charts, for the same time."""
        return url(service_path(self.namespace, name), **{**self._time(), **parameters})

    def _time(self) -> dict[str, str]:
        return {"range": self.text("range"), "until": self.text("until")}
