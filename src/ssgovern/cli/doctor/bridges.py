"""The reports that the bridge to a whole Nacos stores, and the findings that follow from them.

They are here because `doctor`, the console and the controller's notices all read them. A report is
a persistent instance. It outlives its bridge and holds the time of the last success, not a state,
so a bridge that hangs or dies cannot look healthy.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import asdict, dataclass, fields, replace
from typing import Any

from ssgovern.model import Instance, ServiceKey
from ssgovern.model.names import LINK_REPORTS_GROUP, SYSTEM_NAMESPACE
from ssgovern.sdk.client.registry import Registry
from ssgovern.server.health.findings import Finding, Level, found, span

REPORTS = ServiceKey(SYSTEM_NAMESPACE, LINK_REPORTS_GROUP, "ssg-bridges")
STALE_MS = 30_000
"""Well below the time for which copies outlive a bridge by default."""
_STARTING_MS_MAX = 900_000
"""The first copy of thousands of items takes minutes."""


@dataclass(frozen=True, slots=True)
class BridgeReport:
    """What the bridges to one Nacos last reported. Times are by a bridge's clock."""

    origin: str
    started_ms: int = 0
    reported_ms: int = 0
    in_step_ms: int = 0
    """When both sides were last read and their changes copied; 0 if that never happened."""
    copies_here: int = 0
    copies_there: int = 0
    items: int = 0
    conflict_count: int = 0
    problem_count: int = 0
    left_count: int = 0
    conflicts: str = ""
    """The first of them, one on each line, as in `problems` and `left_behind`."""
    problems: str = ""
    left_behind: str = ""
    stranded: int = 0
    """The number of instances whose clients have left us, and have not arrived at Nacos."""
    kept_ms: int = 0
    """How much longer those are kept; 0 until the switch back counts as failing."""
    undone_count: int = 0
    undone: str = ""
    """The recent changes to copies in Nacos that the bridge has undone."""
    unconditional: int = 0
    """1 if the bridge writes items to a Nacos that ignores the condition of a write."""

    def age_ms(self, now_ms: int) -> int:
        """Return the time since the bridge was last in step, or else since it first started."""
        return max(0, now_ms - (self.in_step_ms or self.started_ms))

    def state(self, now_ms: int) -> str:
        """Return `stopped` if the reports have ended, else `stale`, `starting` or `current`."""
        if now_ms - self.reported_ms > STALE_MS:
            return "stopped"
        is_first_copy = not (self.in_step_ms or self.problem_count)
        if self.age_ms(now_ms) > (_STARTING_MS_MAX if is_first_copy else STALE_MS):
            return "stale"
        return "current" if self.in_step_ms else "starting"

    def findings(self, now_ms: int) -> Iterator[Finding]:
        """Yield what a person must know of this bridge."""
        state = self.state(now_ms)
        stranded = self.stranded if self.kept_ms and state != "stopped" else 0
        cases: list[tuple[str, Level, int, str]] = [
            ("stopped", "warning", state == "stopped", self.problems),
            ("stranded", "warning", stranded, self.problems),
            # Its advice, not to switch the balancer, would be wrong while clients are stranded.
            ("stale", "warning", state == "stale" and not stranded, self.problems),
            ("undone", "warning", self.undone_count, self.undone),
            ("conflicts", "warning", self.conflict_count, self.conflicts),
            ("problems", "warning", self.problem_count if state == "current" else 0, self.problems),
            ("unconditional", "advice", self.unconditional, ""),
            ("left", "advice", self.left_count, self.left_behind),
        ]
        for name, level, count, lines in cases:
            if count:
                time = span(self.kept_ms if name == "stranded" else self.age_ms(now_ms))
                detail = "; ".join([self.origin, *lines.splitlines()])
                finding = found(f"nacos-bridge.{name}", level, detail=detail, time=time, n=count)
                yield replace(finding, subject=f"{name} {self.origin}")

    def to_instance(self) -> Instance:
        """Return the instance that stores the report. Its address means nothing."""
        metadata = {name: str(value) for name, value in asdict(self).items() if name != "origin"}
        return Instance(self.origin, "bridge.invalid", 1, ephemeral=False, metadata=metadata)

    @classmethod
    def from_instance(cls, instance: Instance) -> BridgeReport:
        """Read a report. Operators can edit instances, so a malformed number counts as 0."""
        values: dict[str, Any] = {}
        for field in fields(cls)[1:]:
            text = instance.metadata.get(field.name, "")
            is_number = text.isdecimal() and len(text) < 15
            values[field.name] = text if field.default == "" else int(text) if is_number else 0
        return cls(instance.id, **values)


async def bridge_reports(registry: Registry) -> list[BridgeReport]:
    """Return the reports of the moves that are not finished."""
    system = registry._scoped(REPORTS.namespace, None)
    listed = await system.get(REPORTS.service, group=REPORTS.group)
    return [BridgeReport.from_instance(instance) for instance in listed]
