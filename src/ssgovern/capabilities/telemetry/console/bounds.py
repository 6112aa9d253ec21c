"""When a service's calls count as failing or slow, and the item that changes this. Pure.

The item's lines are `SERVICE.failing = 10%` and `SERVICE.slow = 30s`, where `*` is every service.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import NamedTuple

from ssgovern.capabilities.telemetry.answers import CallFigures
from ssgovern.text import decode_text

ITEM = "@ssg-all/ssg-health.properties"
_FAULTS_MAX = 3
_PORT = re.compile(r"(?<!\\):(?=[0-9]+\.(?:failing|slow)\b)")
"""The colon of a database's address, at which the format of properties would end the key."""


class CallBounds(NamedTuple):
    """The share of errors, and the p99, from which calls deserve attention."""

    failing_share: float = 0.02
    slow_ms: float = 250

    def is_failing(self, figures: CallFigures) -> bool:
        """Whether enough calls fail."""
        return figures.errors > 0 and figures.errors >= self.failing_share * figures.calls

    def is_slow(self, figures: CallFigures) -> bool:
        """Whether the slowest calls are slow enough."""
        return figures.p99_ms >= self.slow_ms


class NamespaceBounds(NamedTuple):
    """The bounds of a namespace's services."""

    by_service: Mapping[str, CallBounds] = {}
    fault: str = ""
    """Why the item, or some of its lines, could not be used."""

    def of(self, service: str) -> CallBounds:
        """Return the bounds of a service."""
        return self.by_service.get(service) or self.by_service.get("*") or CallBounds()


def read_bounds(content: bytes) -> NamespaceBounds:
    """Parse the item. A wrong line is ignored, and named in `fault`."""
    # Imported here, so that a node does not have to load the rule language at startup.
    from ssgovern.sdk.configuration.properties import properties_documents
    from ssgovern.sdk.configuration.tree import ParseError
    from ssgovern.sdk.rules.language.values import RuleSyntaxError, duration, share

    try:
        documents = properties_documents(_PORT.sub(r"\\:", decode_text(content)))
    except UnicodeDecodeError:
        return NamespaceBounds(fault="save it as UTF-8")
    except ParseError as error:
        return NamespaceBounds(fault=str(error))
    found: dict[str, CallBounds] = {}
    faults = []
    lines = {key: value for document in documents for key, value in document.items()}
    for key in sorted(lines, key=lambda line: not line.startswith("*.")):
        service, _, name = key.rpartition(".")
        before = NamespaceBounds(found).of(service)
        try:
            if service and name == "failing":
                found[service] = before._replace(failing_share=share(lines[key].strip()))
            elif service and name == "slow":
                found[service] = before._replace(slow_ms=1000 * duration(lines[key].strip()))
            else:
                faults.append(f"{key!r:.80}: write SERVICE.failing or SERVICE.slow")
        except RuleSyntaxError as error:
            faults.append(f"{key!r:.80}: {error}")
    return NamespaceBounds(found, "; ".join(faults[:_FAULTS_MAX]))
