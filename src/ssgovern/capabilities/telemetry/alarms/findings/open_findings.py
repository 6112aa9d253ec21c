"""Decides when a finding about the cluster begins and ends, and what each receiver is told. Pure.

There is no queue of messages. A receiver is sent the difference between the open findings and those
that it has been told of, so memory is bounded however long it is unreachable.

Invariants: a finding begins only after every check for `hold_ms` has found it, and ends only after
no check has for as long. A check that could not run ends nothing.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from typing import Literal

from pydantic import Field

from ssgovern.bilingual import Text
from ssgovern.capabilities.telemetry.alarms.ledger import AlarmRecord, Bilingual, QueuedNotice
from ssgovern.model.names import SYSTEM_NAMESPACE
from ssgovern.server.health.findings import LEVELS, Finding, Level

KIND = "cluster"
"""The word by which receivers ask for these notices."""
_LEVELS = {
    "bad": Text("BAD", "故障"),
    "degraded": Text("DEGRADED", "降级"),
    "warning": Text("WARNING", "警告"),
}


class OpenFinding(AlarmRecord):
    """A finding that has begun. It is stored without its detail, which may quote settings."""

    source: str
    """The part of the checks that found it."""
    check: str
    nodes: tuple[int, ...] = ()
    subject: str = ""
    level: Level
    since_ms: int
    problem: Bilingual
    remedy: Bilingual

    @property
    def key(self) -> str:
        """The identity, which does not depend on the numbers in the text."""
        return f"{self.check}/{','.join(map(str, self.nodes))}/{self.subject}"


class ToldFindings(AlarmRecord):
    """By receiver and key: the findings whose beginning it was sent, but not their end."""

    receivers: dict[str, dict[str, OpenFinding]] = Field(default_factory=dict)


class FindingNotice(QueuedNotice):
    """The beginning or the end of a finding, with the fields that programs need."""

    change: Literal["firing", "resolved"]
    check: str
    level: Level
    nodes: tuple[int, ...]
    key: str


class FindingWatch:
    """The open findings, as one controller sees them."""

    def __init__(self, hold_ms: int) -> None:
        self._hold_ms = hold_ms
        self.told = ToldFindings()
        self._open: dict[str, OpenFinding] = {}
        self._details: dict[str, str] = {}
        self._found_since_ms: dict[str, float] = {}
        self._gone_since_ms: dict[str, float] = {}

    def restore(self, stored: ToldFindings) -> None:
        """Take over the findings of an earlier controller, so that their ends are sent too."""
        for name, findings in stored.receivers.items():
            self.told.receivers[name] = findings | self.told.receivers.get(name, {})
            self._open = findings | self._open

    def on_checked(
        self,
        findings: Mapping[str, Iterable[Finding]],
        is_unchecked: Callable[[OpenFinding], bool],
        now_ms: float,
        wall_ms: int,
    ) -> None:
        """Apply one round of checks, given by source.

        Advice begins nothing, but keeps a finding open: a token that was about to expire has not
        been mended by expiring.
        """
        present: dict[str, OpenFinding] = {}
        self._details = {}
        for source, of_source in findings.items():
            for finding in sorted(of_source, key=lambda candidate: LEVELS.index(candidate.level)):
                open_finding = _opened(source, finding, wall_ms)
                present.setdefault(open_finding.key, open_finding)
                self._details.setdefault(open_finding.key, finding.detail)
        faults = {key: tracked for key, tracked in present.items() if tracked.level != "advice"}
        self._found_since_ms = {key: self._found_since_ms.get(key, now_ms) for key in faults}
        for key, open_finding in faults.items():
            if key in self._open:
                self._open[key] = open_finding.model_copy(
                    update={"since_ms": self._open[key].since_ms}
                )
            elif now_ms - self._found_since_ms[key] >= self._hold_ms:
                self._open[key] = open_finding
        gone = [
            k for k, tracked in self._open.items() if k not in present and not is_unchecked(tracked)
        ]
        self._gone_since_ms = {key: self._gone_since_ms.get(key, now_ms) for key in gone}
        for key in gone:
            if now_ms - self._gone_since_ms[key] >= self._hold_ms:
                del self._open[key]

    def due(self, receiver: str, wall_ms: int) -> list[FindingNotice]:
        """Return the notices that a receiver lacks: the gravest beginnings first, then the ends."""
        told = self.told.receivers.get(receiver, {})
        begun = [
            finding
            for key, finding in self._open.items()
            if key not in told or LEVELS.index(finding.level) < LEVELS.index(told[key].level)
        ]
        begun.sort(key=lambda finding: LEVELS.index(finding.level))
        ended = [
            finding
            for key, finding in told.items()
            if key not in self._open and not self._goes_on(finding)
        ]
        return [
            *(
                _notice(finding, "firing", self._details.get(finding.key, ""), wall_ms)
                for finding in begun
            ),
            *(_notice(finding, "resolved", "", wall_ms) for finding in ended),
        ]

    def _goes_on(self, ended: OpenFinding) -> bool:
        """Whether the fault persists on some of its nodes, as a finding with another key.

        It also persists while its subject has another fault, as when a token has expired.
        """
        return any(
            (finding.check == ended.check and not set(finding.nodes).isdisjoint(ended.nodes))
            or (
                finding.subject
                and (finding.source, finding.subject) == (ended.source, ended.subject)
            )
            for finding in self._open.values()
        )

    def on_sent(self, receiver: str, notices: Iterable[FindingNotice]) -> None:
        """Record that a receiver has got some of the notices of the latest `due`."""
        told = self.told.receivers.setdefault(receiver, {})
        for notice in notices:
            if notice.change == "firing":
                told[notice.key] = self._open[notice.key]
            else:
                del told[notice.key]


def _opened(source: str, finding: Finding, wall_ms: int) -> OpenFinding:
    problem, remedy = zip(finding.said("en"), finding.said("zh"), strict=True)
    return OpenFinding(
        source=source,
        check=finding.check,
        nodes=finding.nodes,
        subject=finding.subject,
        level=finding.level,
        since_ms=wall_ms,
        problem=problem,
        remedy=remedy,
    )


def _notice(
    finding: OpenFinding, change: Literal["firing", "resolved"], detail: str, wall_ms: int
) -> FindingNotice:
    english, chinese = finding.problem
    title, lines = Text(f"RESOLVED: {english}", f"已恢复：{chinese}"), []
    if change == "firing":
        level = _LEVELS[finding.level]
        title = Text(f"{level.en}: {english}", f"{level.zh}：{chinese}")
        lines = [(detail, detail), finding.remedy] if detail else [finding.remedy]
    return FindingNotice(
        id=f"{finding.key}/{finding.since_ms}/{finding.level}/{change}",
        kind=KIND,
        namespace=SYSTEM_NAMESPACE,
        time_ms=wall_ms,
        title=title,
        lines=lines,
        path="/cluster",
        change=change,
        check=finding.check,
        level=finding.level,
        nodes=finding.nodes,
        key=finding.key,
    )
