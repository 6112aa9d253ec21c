"""What the reference company consists of. Pure, and the same in every run."""

import random
from collections.abc import Iterator
from dataclasses import dataclass
from functools import cache
from typing import NamedTuple

INSTANCES_PER_SERVICE = 5
TEAMS = 20
NAMESPACES = ("default", "staging", "dev")
COMMON_ITEM = "common.yaml"
"""Every program follows this item of its namespace."""
RECEIVER = "ops"
_NAMESPACE_OF = ("default",) * 7 + ("staging",) * 2 + ("dev",)
BUSY_RATE = 100
"""The requests that an instance of a busy service serves in a second."""
_CALLEES = 10
_ITEM_SUFFIXES = ("", "-db", "-mq", "-flags", "-log")
_RULES: tuple[tuple[str, dict[str, object]], ...] = (
    ("call", {"timeout": "2s"}),
    ("limit", {"rate": "500/s"}),
    ("breaker", {"failure": {"slower-than": "1s"}}),
)


class CompanyService(NamedTuple):
    number: int

    @property
    def team(self) -> str:
        return f"team{self.number // 10 % TEAMS:02}"

    @property
    def name(self) -> str:
        return f"{self.team}-svc{self.number:04}"

    @property
    def namespace(self) -> str:
        return _NAMESPACE_OF[self.number % 10]

    @property
    def is_busy(self) -> bool:
        """Whether it is one of the two in a thousand that serve `BUSY_RATE` in each instance."""
        return self.number % 500 == 150

    @property
    def items(self) -> list[str]:
        return [f"{self.name}{suffix}.yaml" for suffix in _ITEM_SUFFIXES]


class CompanyProgram(NamedTuple):
    """One process, which is one instance and one client."""

    number: int
    service: CompanyService
    callees: tuple[CompanyService, ...]

    @property
    def host(self) -> str:
        """A loopback address that no other program has."""
        return f"127.1.{self.number // 250}.{1 + self.number % 250}"

    @property
    def items(self) -> list[str]:
        """The items that the program follows."""
        return [COMMON_ITEM, *self.service.items[:2]]


@dataclass(frozen=True, slots=True)
class Company:
    """The company, scaled by `size`. Size 1 has 1,000 services."""

    size: float = 1.0

    @property
    def services(self) -> list[CompanyService]:
        return [CompanyService(number) for number in range(round(1_000 * self.size))]

    @property
    def programs(self) -> list[CompanyProgram]:
        services = self.services
        return [
            CompanyProgram(
                service.number * INSTANCES_PER_SERVICE + copy,
                service,
                _callees(service, len(services)),
            )
            for service in services
            for copy in range(INSTANCES_PER_SERVICE)
        ]

    def rule_documents(self) -> Iterator[tuple[str, dict[str, object]]]:
        """Yield namespaces and documents. Each service has a rule; half an alarm, half a route."""
        entries: dict[str, list[object]] = {}
        for service in self.services:
            name, (kind, rule) = service.name, _RULES[service.number % len(_RULES)]
            yield service.namespace, _document(kind, name, [{"name": "main", **rule}])
            if service.number % 2 == 0:
                when = {"metric": "p99", "above": "500ms"}
                alarm = {"name": "latency", "when": when, "tell": [RECEIVER]}
                yield service.namespace, _document("alarm", name, [alarm])
            if service.number % 10 < 5:
                entry = {"name": name, "match": {"path": f"/{name}/*"}, "forward": name}
                entries.setdefault(service.team, []).append(entry)
        for team, rules in entries.items():
            yield "default", {**_document("entry", "gateway", rules), "part": team}


def item_content(version: int) -> str:
    """Return about 1.4 KB of YAML."""
    settings = (f"setting-{number:02}: some-ordinary-value-{number}\n" for number in range(40))
    return f"version: {version}\n{''.join(settings)}"


def _document(kind: str, service: str, rules: list[object]) -> dict[str, object]:
    return {"kind": kind, "service": service, "rules": rules}


@cache
def _callees(caller: CompanyService, services: int) -> tuple[CompanyService, ...]:
    """Choose services of the caller's namespace. Those with low numbers are more popular."""
    rng, chosen = random.Random(caller.number), dict[CompanyService, None]()
    for _ in range(1_000):
        callee = CompanyService(int(rng.random() ** 2 * services))
        if callee != caller and callee.namespace == caller.namespace:
            chosen[callee] = None
        if len(chosen) == _CALLEES:
            break
    return tuple(chosen)
