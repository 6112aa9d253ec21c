"""A rule's status, and how it follows from the statuses of single processes. Pure."""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from typing import NamedTuple

from ssgovern.bilingual import Language, Text
from ssgovern.capabilities.rules.enforcement.wording import CAUSES, OTHER_NAMES, Enforcement

NAMED_MAX = 5
"""How many processes with the same cause a message names."""
_AT = Text("{name} at {places}", "{name}（{places}）")
_OR = Text(" or ", " 或 ")
_SOME = Text(
    "{count} of the {total} instances of {placed}", "{placed}的 {total} 个实例中的 {count} 个"
)
_PLACED = re.compile(r"(?:(\d+) of the (\d+) instances of )?(.+) at (\S+(?: or \S+)*)")


def named(processes: Sequence[str], language: Language = "en") -> str:
    """Return the first few of some processes, for a message."""
    more = len(processes) - NAMED_MAX
    first = processes[:NAMED_MAX]
    names = "、".join(map(_in_chinese, first)) if language == "zh" else ", ".join(first)
    return names + (f" (+{more})" if more > 0 else "")


def _in_chinese(process: str) -> str:
    """Translate a process's name. It is kept in English, because JSON lists it so."""
    if (found := _PLACED.fullmatch(process)) is None:
        return process
    count, total, name, places = found.groups()
    placed = _AT.zh.format(name=name, places=places.replace(_OR.en, _OR.zh))
    return _SOME.zh.format(count=count, total=total, placed=placed) if count else placed


class Shortfall(NamedTuple):
    """Why some processes are not known to enforce a rule in full."""

    cause: str
    """A key of `CAUSES`. It is a stable name for programs."""
    processes: tuple[str, ...] = ()
    detail: str = ""
    reported: str = ""
    """The names that Sentinel has reported instead of the rule's resource."""

    @property
    def status(self) -> Enforcement:
        """How far these processes enforce the rule."""
        return CAUSES[self.cause].status

    def said(self, language: Language = "en") -> tuple[str, str]:
        """Return the reason and the remedy, which may be empty, in `en` or `zh`."""
        cause = CAUSES[self.cause]
        reason, remedy = cause.reason.of(language), cause.remedy.of(language)
        if self.reported:
            remedy = OTHER_NAMES.of(language)
            return reason.format(detail=self.detail), remedy.format(names=self.reported)
        return reason.format(detail=self.detail), remedy.format(detail=self.detail)

    @property
    def named(self) -> str:
        """The first few processes, for a message."""
        return named(self.processes)

    def named_in(self, language: Language) -> str:
        """Like `named`, in a language."""
        return named(self.processes, language)

    def __str__(self) -> str:
        reason, remedy = self.said()
        return f"{self.named}{self.named and ': '}{reason}.{remedy and f' {remedy}.'}"


class ProcessStatus(NamedTuple):
    """Whether one process enforces a rule."""

    process: str
    """Empty if the status concerns no single process."""
    cause: str = ""
    """Empty if the process enforces the rule; otherwise as in `Shortfall`."""
    detail: str = ""
    reported: str = ""


class RuleStatus(NamedTuple):
    """Whether the processes that would have to apply a rule do so."""

    rule: str
    """The rule's id."""
    enforcing: tuple[str, ...]
    shortfalls: tuple[Shortfall, ...]

    @classmethod
    def of(cls, rule: str, statuses: Iterable[ProcessStatus]) -> RuleStatus:
        """Group statuses by their cause."""
        groups: dict[tuple[str, ...], list[str]] = {}
        for process, *why in sorted(set(statuses)):
            groups.setdefault(tuple(why), []).extend(filter(None, [process]))
        enforcing = tuple(groups.pop(("", "", ""), ()))
        found = [
            Shortfall(cause, tuple(processes), *more)
            for (cause, *more), processes in groups.items()
        ]
        # The absence of processes is worth a mention only if nothing else is known.
        present = [shortfall for shortfall in found if not CAUSES[shortfall.cause].is_idle]
        return cls(rule, enforcing, tuple(present if present or enforcing else found[:1]))

    @property
    def status(self) -> Enforcement:
        """The result. It is `enforced` only with evidence from every process."""
        found = {shortfall.status for shortfall in self.shortfalls}
        if not found:
            return "enforced" if self.enforcing else "unknown"
        if "overridden" in found:
            return "overridden"
        # The clients of other ports may make no calls at all, but they never enforce a rule.
        sure = {
            shortfall.status for shortfall in self.shortfalls if shortfall.cause != "other-port"
        }
        if sure == {"not-enforced"} and not self.enforcing:
            return "not-enforced"
        if "partly-enforced" in found or ("not-enforced" in found and self.enforcing):
            return "partly-enforced"
        return "unknown"

    @property
    def words(self) -> str:
        """The status as it is printed."""
        return self.status.replace("-", " ")

    @property
    def enforcers(self) -> str:
        """The first few processes that enforce the rule, for a message."""
        return named(self.enforcing)

    def enforcers_in(self, language: Language) -> str:
        """Like `enforcers`, in a language."""
        return named(self.enforcing, language)

    @property
    def is_faulty(self) -> bool:
        """Whether some process is known not to enforce the rule in full."""
        return any(
            shortfall.status not in ("overridden", "unknown") for shortfall in self.shortfalls
        )

    @property
    def is_unchecked(self) -> bool:
        """Whether some process could not be checked, for example for lack of a right."""
        return any(shortfall.cause == "not-checked" for shortfall in self.shortfalls)

    @property
    def is_idle(self) -> bool:
        """Whether no process would have to apply the rule yet."""
        return not self.enforcing and all(
            CAUSES[shortfall.cause].is_idle for shortfall in self.shortfalls
        )

    def without_names(self) -> RuleStatus:
        """Return the same status for a user who may not see the processes."""
        shortfalls = dict.fromkeys(
            Shortfall(shortfall.cause, (), "…") for shortfall in self.shortfalls
        )
        return RuleStatus(self.rule, ("…",) * bool(self.enforcing), tuple(shortfalls))

    def document(self) -> dict[str, object]:
        """Return the status as a JSON object. Keys are stable."""
        shortfalls = [
            {
                "cause": shortfall.cause,
                "status": shortfall.status,
                "processes": list(shortfall.processes),
            }
            | dict(zip(("reason", "remedy"), shortfall.said(), strict=True))
            for shortfall in self.shortfalls
        ]
        return {
            "rule": self.rule,
            "status": self.status,
            "enforcing": list(self.enforcing),
            "shortfalls": shortfalls,
        }
