"""Turns the product's entry points into steps, with the help of `steps.toml`."""

import re
import tomllib
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

from benchmarks.timings.surface import EntryPoint

PLACEHOLDER = re.compile(r"\{(\w+)\}")
FIRST_PAGE = "GET /overview: the first page after a start"
_PLAN = tomllib.loads(Path(__file__).with_name("steps.toml").read_text("utf-8"))
ENTRIES: Mapping[str, Any] = _PLAN["steps"]
EXCUSES: Mapping[str, str] = {
    name: excuse["reason"] for excuse in _PLAN["not-timed"] for name in excuse["names"]
}
TARGETS: Mapping[str, Mapping[str, float]] = _PLAN["targets"]


@dataclass(frozen=True, slots=True)
class Step:
    """One command or request. A `{name}` in it stands for that fact of the sample."""

    name: str
    entry_point: EntryPoint
    arguments: str = ""
    stdin: str = ""
    path: str = ""
    query: Mapping[str, Any] = field(default_factory=dict)
    body: Mapping[str, Any] = field(default_factory=dict)
    headers: Mapping[str, str] = field(default_factory=dict)
    may_exit_1: bool = False
    """Whether the command reports its findings with that exit code."""
    may_exceed_limit: bool = False
    """Whether a documented limit refuses the step for a large sample."""
    adds_data: bool = False
    """Whether it enlarges the sample, so that it must run last and only once."""

    @property
    def facts(self) -> list[str]:
        """The names of the facts that the step needs."""
        text = f"{self.arguments} {self.path} {self.query} {self.body} {self.headers}"
        return list(dict.fromkeys(PLACEHOLDER.findall(text)))


def steps_of(entry_points: Iterable[EntryPoint]) -> list[Step]:
    """Return the steps of all entry points that are not excused."""
    steps = []
    for point in entry_points:
        if point.name not in EXCUSES:
            names = [name for name in ENTRIES if name.partition(": ")[0] == point.name]
            steps += [_step(name, point) for name in names or [point.name]]
    return sorted(steps, key=lambda step: (step.name != FIRST_PAGE, step.adds_data))


def _step(name: str, point: EntryPoint) -> Step:
    entry = ENTRIES.get(name, {})
    if point.kind == "command":
        derived = Step(name, point, " ".join(map(_argument, point.required)))
        return replace(derived, **({"arguments": entry} if isinstance(entry, str) else entry))
    fields = {required: f"{{{required}}}" for required in point.required} | entry
    options = {key: fields.pop(key) for key in ("headers", "may_exceed_limit") if key in fields}
    query = fields.pop("query", {})
    path = PLACEHOLDER.sub(lambda found: str(fields.pop(found[1], found[0])), point.path)
    query, body = (fields, {}) if point.method == "GET" else (query, fields)
    return Step(name, point, path=path, query=query, body=body, **options)


def _argument(required: str) -> str:
    fact = f"{{{required.lstrip('-').replace('-', '_')}}}"
    return f"{required} {fact}" if required.startswith("-") else fact
