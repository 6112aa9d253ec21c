"""Findings, and the cluster's health rating that follows from them.

Invariant: only `detail` may hold paths, fingerprints or the values of settings, because every
reader of the cluster's status sees the rest of a finding that changes the rating.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Literal, NamedTuple

from ssgovern.bilingual import Language, Text
from ssgovern.server.health.wording import WORDING
from ssgovern.wire.pb import health_pb2

Level = Literal["bad", "degraded", "warning", "advice"]
"""`bad`: requests fail. `degraded`: they soon may. `warning`: a mistake that leaves the rating
unchanged. `advice`: possibly intended.
"""
LEVELS: tuple[Level, ...] = ("bad", "degraded", "warning", "advice")
HealthRating = Literal["good", "degraded", "bad"]
BackupAge = int | Literal["never", "unknown"]
"""Milliseconds since the last online backup."""


@dataclass(frozen=True, slots=True)
class Finding:
    """One thing that is wrong, and what to do. `check` is a stable name for programs."""

    check: str
    level: Level
    problem: str
    remedy: str
    detail: str = ""
    nodes: tuple[int, ...] = ()
    chinese: tuple[str, str] | None = field(default=None, compare=False)
    cause: str = ""
    """The `Cause` of a failed connection, if the remedy depends on it."""
    subject: str = ""
    """What the finding is about, if `check` and `nodes` do not identify it."""

    @property
    def changes_rating(self) -> bool:
        """Whether the cluster is not good."""
        return self.level in ("bad", "degraded")

    def said(self, language: Language) -> tuple[str, str]:
        """Return the problem and the remedy in `en` or `zh`. A remedy may have several lines."""
        return self.chinese if language == "zh" and self.chinese else (self.problem, self.remedy)

    def document(self) -> dict[str, object]:
        """Return the finding as a JSON object. Keys are stable."""
        names = ("check", "level", "problem", "remedy", "detail")
        return {name: getattr(self, name) for name in names} | {"nodes": list(self.nodes)}


def found(
    wording: str, level: Level, nodes: Iterable[int] = (), detail: str = "", **values: object
) -> Finding:
    """Word a finding in both languages. The part of `wording` before a dot names the check."""
    ids = tuple(sorted(set(nodes)))
    values |= {"nodes": named(ids), "ids": "、".join(map(str, ids))}
    problem, remedy = (
        Text(*(template.format(**values) for template in text)) for text in WORDING[wording]
    )
    check = wording.partition(".")[0]
    return Finding(check, level, problem.en, remedy.en, detail, ids, (problem.zh, remedy.zh))


def named(nodes: Iterable[int]) -> str:
    """Return `node 1` or `nodes 1, 2`."""
    ids = sorted(set(nodes))
    return f"{'node' if len(ids) == 1 else 'nodes'} {', '.join(map(str, ids))}"


def span(ms: float) -> str:
    """Format a duration in one unit, which reads the same in both languages."""
    for unit, size_ms in (("d", 86_400_000), ("h", 3_600_000), ("min", 60_000)):
        if abs(ms) >= 2 * size_ms:
            return f"{round(abs(ms) / size_ms)} {unit}"
    return f"{round(abs(ms) / 1000)} s"


def grouped(values: Mapping[int, str]) -> dict[str, list[int]]:
    """Return the nodes that have each value."""
    groups: dict[str, list[int]] = {}
    for node, value in sorted(values.items()):
        groups.setdefault(value, []).append(node)
    return groups


def by_node(values: Mapping[int, str]) -> str:
    """Return `nodes 1, 2: a; node 3: b`."""
    return "; ".join(f"{named(ids)}: {value or 'none'}" for value, ids in grouped(values).items())


class Health(NamedTuple):
    """A cluster's rating, its reasons in one sentence, and all findings, the gravest first."""

    word: HealthRating
    sentence: str
    findings: tuple[Finding, ...]
    versions: Mapping[int, str]
    """The software version of each node that answered."""
    backup_age: BackupAge = "unknown"


def rated(findings: Iterable[Finding], versions: Mapping[int, str], if_good: str) -> Health:
    """Return the rating. `if_good` is the sentence of a good cluster."""
    ordered = tuple(sorted(findings, key=lambda finding: LEVELS.index(finding.level)))
    reasons = dict.fromkeys(finding.problem for finding in ordered if finding.changes_rating)
    if not reasons:
        return Health("good", if_good, ordered, versions)
    word: HealthRating = "bad" if ordered[0].level == "bad" else "degraded"
    return Health(word, ", ".join(reasons), ordered, versions)


def to_wire(finding: Finding) -> health_pb2.HealthFinding:
    """Convert a finding to its wire form, which is in English."""
    return health_pb2.HealthFinding(
        check=finding.check,
        level=finding.level,
        problem=finding.problem,
        remedy=finding.remedy,
        detail=finding.detail,
        nodes=finding.nodes,
        cause=finding.cause,
    )


def from_wire(messages: Sequence[health_pb2.HealthFinding]) -> list[Finding]:
    """Convert findings from their wire form. An unknown level counts as a warning."""
    return [
        Finding(
            finding.check,
            next((level for level in LEVELS if level == finding.level), "warning"),
            finding.problem,
            finding.remedy,
            finding.detail,
            tuple(finding.nodes),
            cause=finding.cause,
        )
        for finding in messages
    ]
