"""The result of a check, and its short form for a screen.

Invariant: the verdict and the JSON cover everything; only the printed text is cut.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from typing import Literal, NamedTuple

from ssgovern.cli.output import columns_of, counted, visible

Level = Literal["blocker", "difference", "unchecked", "change", "unseen"]

_HEADINGS: dict[Level, str] = {
    "blocker": "Would be refused or left behind",
    "difference": "Differences",
    "unchecked": "Could not be checked",
    "change": "Would change, or stays on one side",
    "unseen": "Not seen",
}
_FAILING: tuple[Level, ...] = ("blocker", "difference", "unchecked")
_UNLIKE = {"route": 4, "import": 2}
"""The codes whose cases have different remedies, and how many of them get a line of their own."""
_KINDS_SHOWN, _CLIENTS_SHOWN, _SUBJECT_CHARS = 12, 4, 100


class Observation(NamedTuple):
    """One thing that a check has found, or could not look at."""

    level: Level
    code: str
    subject: str
    problem: str
    remedy: str


class SideClient(NamedTuple):
    """The clients of one application that are alike except for their addresses."""

    application: str
    version: str
    logs_in: bool | None
    """None if the server does not show it."""
    addresses: tuple[str, ...]


@dataclass(slots=True)
class CheckReport:
    """Everything that one run has found."""

    summary: str = ""
    observations: list[Observation] = field(default_factory=list)
    old_clients: list[SideClient] = field(default_factory=list)
    our_clients: list[SideClient] | None = None
    """None unless our cluster has listed them."""
    is_compared: bool = False

    def add(self, level: Level, code: str, subject: str, problem: str, remedy: str) -> None:
        """Record an observation."""
        self.observations.append(Observation(level, code, subject, problem, remedy))

    @property
    def has_passed(self) -> bool:
        """Whether nothing stands in the way, and everything that was asked for was read."""
        return not any(observation.level in _FAILING for observation in self.observations)

    def document(self) -> dict[str, object]:
        """Return the whole report for JSON."""
        ours = self.our_clients
        return {
            "passed": self.has_passed,
            "compared": self.is_compared,
            "summary": self.summary,
            "findings": [observation._asdict() for observation in self.observations],
            "old_clients": [client._asdict() for client in self.old_clients],
            "our_clients": None if ours is None else [client._asdict() for client in ours],
        }

    def lines(self, title: str) -> Iterator[str]:
        """Yield the text, with one line for each kind of observation."""
        yield visible(self.summary)
        yield from _client_lines(title, self.old_clients)
        if self.our_clients is not None:
            yield from _client_lines("ss-govern", self.our_clients)
        counts = []
        for level, heading in _HEADINGS.items():
            found = [observation for observation in self.observations if observation.level == level]
            if found:
                yield f"{heading}:"
                kinds = by_kind(found)
                yield from (f"  {visible(kind)}" for kind in kinds[:_KINDS_SHOWN])
                if kinds[_KINDS_SHOWN:]:
                    yield f"  and {counted(len(kinds) - _KINDS_SHOWN, 'more kind')}"
            if found and level in _FAILING:
                counts.append(counted(len(found), "gap" if level == "unchecked" else level))
        verdict = "the two sides agree" if self.is_compared else "found no obstacle to the move"
        yield f"FAILED: {', '.join(counts)}." if counts else f"PASSED: {verdict}."
        yield "--json lists every client and finding."


def by_kind(observations: Iterable[Observation]) -> list[str]:
    """Return one sentence for each code: its first case, the number of others, and the remedy."""
    kinds: defaultdict[str, list[Observation]] = defaultdict(list)
    for observation in observations:
        kinds[observation.code].append(observation)
    sentences = []
    runs = []
    for code, found in kinds.items():
        alone = min(_UNLIKE.get(code, 0), len(found) - 1)
        # Only cases with the same remedy can share a sentence.
        rest: defaultdict[str, list[Observation]] = defaultdict(list)
        for observation in found[alone:]:
            rest[observation.remedy if code == "route" else ""].append(observation)
        runs += [*([observation] for observation in found[:alone]), *rest.values()]
    for first, *others in runs:
        more = f" (and {len(others):,} more)" if others else ""
        subject = f"{first.subject:.{_SUBJECT_CHARS}}{more}"
        sentences.append("; ".join(filter(None, (f"{subject}: {first.problem}", first.remedy))))
    return sentences


def merged(clients: Iterable[SideClient]) -> list[SideClient]:
    """Join clients that are alike. Those without a login come first, then the most numerous."""
    addresses: defaultdict[tuple[str, str, bool | None], set[str]] = defaultdict(set)
    for client in clients:
        addresses[client.application, client.version, client.logs_in].update(client.addresses)
    found = [SideClient(*traits, tuple(sorted(some))) for traits, some in addresses.items()]
    return sorted(
        found, key=lambda client: (bool(client.logs_in), -len(client.addresses), client[:2])
    )


def applications_text(clients: Sequence[SideClient]) -> str:
    """Name the first applications; an address stands in for a client without a name."""
    names = list(dict.fromkeys(client.application or client.addresses[0] for client in clients))
    more = f" and {len(names) - 3:,} more" if names[3:] else ""
    return visible(", ".join(f"{name:.40}" for name in names[:3])) + more


def _count(clients: Sequence[SideClient]) -> int:
    return sum(len(client.addresses) for client in clients)


def _client_lines(title: str, clients: Sequence[SideClient]) -> Iterator[str]:
    """Yield one line for each library version, because a company has few of those."""
    kinds: defaultdict[tuple[str, bool | None], list[SideClient]] = defaultdict(list)
    for client in clients:
        kinds[visible(f"{client.version:.40}") or "version unknown", client.logs_in].append(client)
    yield f"Clients of {title}: {_count(clients):,}"
    ranked = sorted(kinds.items(), key=lambda entry: (bool(entry[0][1]), -_count(entry[1])))
    shown = ranked[:_CLIENTS_SHOWN]
    width = max((columns_of(version) for (version, _), _ in shown), default=0)
    for (version, logs_in), some in shown:
        login = {True: "logs in", False: "no login", None: "-"}[logs_in]
        yield f"  {_count(some):>5,}  {version:<{width}}  {login:<8}  {applications_text(some)}"
    if len(kinds) > len(shown):
        yield f"  and {counted(len(kinds) - len(shown), 'more version')}"
