"""A process's report settings, and their three sources.

The sources are the environment, `configure_reporting` and the configuration centre. Later sources
override earlier ones. Pure: each source is passed in as names and values.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, replace
from typing import Any

from ssgovern.errors import InvalidArgumentError
from ssgovern.model import DEFAULT_GROUP, ServiceKey

VARIABLE = "SS_GOVERN_REPORT"
ITEM = "ssg-report.properties"
NAMESPACE_ITEM = f"@ssg-all/{ITEM}"
LOGS_OFF = 1_000
INTERVAL_S_MIN, INTERVAL_S_MAX = 0.2, 10.0
"""The range of allowed reporting intervals.

The collector stores data in steps of 10 s, so a longer interval would leave some steps empty.
"""

_SWITCHES = dict.fromkeys(("on", "true", "yes", "1"), True) | dict.fromkeys(
    ("off", "false", "no", "0"), False
)
_LEVELS = {
    "debug": logging.DEBUG,
    "info": logging.INFO,
    "warn": logging.WARNING,
    "warning": logging.WARNING,
    "error": logging.ERROR,
    "critical": logging.CRITICAL,
    "fatal": logging.CRITICAL,
    "off": LOGS_OFF,
}

SettingChanges = Mapping[str, Any]
"""Validated values, keyed by the names of the fields of `ReportSettings`."""


@dataclass(frozen=True, slots=True)
class ReportSettings:
    """The settings in force."""

    enabled: bool = True
    interval: float = INTERVAL_S_MAX
    trace_share: float = 0.01
    log_level: int = logging.WARNING
    log_share: float = 1.0
    samples: bool = True
    statements: bool = True

    def changed(self, changes: SettingChanges) -> ReportSettings:
        """Return these settings with some replaced."""
        return replace(self, **changes)


def read_settings(given: Mapping[str, object]) -> SettingChanges:
    """Validate settings given by name, and convert those that are given as text.

    Raises InvalidArgumentError.
    """
    changes = {}
    for spelling, value in given.items():
        name = spelling.strip().lower().replace("-", "_").replace(".", "_")
        if name not in _READERS:
            known = ", ".join(_READERS)
            raise InvalidArgumentError(f"unknown setting {spelling[:40]!r}: use {known}")
        read, expected = _READERS[name]
        try:
            changes[name] = read(str(value).strip().strip("\"'").lower())
        except KeyError, ValueError:
            message = f"{name} is {str(value)[:40]!r}: use {expected}"
            raise InvalidArgumentError(message, field=name) from None
    return changes


def read_environment(environ: Mapping[str, str]) -> tuple[SettingChanges, list[str]]:
    """Return the settings that variables give, and a message for each unusable variable."""
    changes: dict[str, Any] = {}
    faults = []
    for variable, value in environ.items():
        if value.strip() and (variable == VARIABLE or variable.startswith(f"{VARIABLE}_")):
            try:
                changes |= read_settings({variable[len(VARIABLE) + 1 :] or "enabled": value})
            except InvalidArgumentError as error:
                faults.append(f"{variable} is ignored: {error.message}")
    return changes, faults


def item_of(service: str) -> str:
    """Return the name of the configuration item with the settings of a service."""
    return f"@{service}/{ITEM}"


def implied_rights(action: str, services: ServiceKey) -> Iterator[tuple[str, ServiceKey]]:
    """Yield the rights that come with the right `action`.

    A program that may send telemetry may also read the items that hold its report settings.
    """
    if action in ("register", "telemetry-write"):
        for item in (item_of(services.service), NAMESPACE_ITEM):
            yield "config-read", ServiceKey(services.namespace, DEFAULT_GROUP, item)


def _within(value: float, least: float, most: float) -> float:
    if not least <= value <= most:
        raise ValueError(value)
    return value


def _share(text: str) -> float:
    return _within(float(text[:-1]) / 100.0 if text.endswith("%") else float(text), 0.0, 1.0)


def _interval(text: str) -> float:
    return _within(float(text.removesuffix("s")), INTERVAL_S_MIN, INTERVAL_S_MAX)


def _level(text: str) -> int:
    # The lowest allowed level is 1, because `logging` reads level 0 as "not set".
    return int(_within(int(text), 1, LOGS_OFF)) if text.isdecimal() else _LEVELS[text]


_SHARE = "a share from 0 to 1, such as 0.05 or 5%"
_READERS: dict[str, tuple[Callable[[str], object], str]] = {
    "enabled": (_SWITCHES.__getitem__, "on or off"),
    "interval": (_interval, f"{INTERVAL_S_MIN:g} to {INTERVAL_S_MAX:g} seconds"),
    "trace_share": (_share, _SHARE),
    "log_level": (_level, "debug, info, warning, error, critical or off"),
    "log_share": (_share, _SHARE),
    "samples": (_SWITCHES.__getitem__, "on or off"),
    "statements": (_SWITCHES.__getitem__, "on or off"),
}
