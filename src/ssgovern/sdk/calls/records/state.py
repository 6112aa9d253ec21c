"""A snapshot of the breakers and limits of this process, for debugging pages and telemetry."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass

from ssgovern.model.instance import version_of
from ssgovern.sdk.calls.guard import ServiceGuard
from ssgovern.sdk.calls.target import CallTarget


@dataclass(frozen=True, slots=True)
class ServedInstance:
    """The instance id and address under which this process serves a service.

    The fields are empty unless the program has supplied them.
    """

    instance_id: str = ""
    host: str = ""
    port: int = 0


@dataclass(frozen=True, slots=True)
class OpenBreaker:
    """A breaker that is open or half-open.

    `subject` names what the breaker applies to: an instance by its id, or a method and route. It is
    empty for the breaker of a whole service.
    """

    service: str
    rule: str
    level: str
    subject: str
    probe_in_s: float
    """0 once it is half-open."""


@dataclass(frozen=True, slots=True)
class LimitUsage:
    """The usage of one limit that this process applies.

    `in_use`, `waiting` and `places` describe a limit on concurrent calls. They are None for a rate
    limit.
    """

    service: str
    rule: str
    at: str
    rejected: int
    in_use: int | None = None
    waiting: int | None = None
    places: int | None = None
    """How many calls may run at once.

    A rule with `by` has a separate limit for each key; this is then the lowest of those limits.
    """


@dataclass(frozen=True, slots=True)
class CalledInstance:
    """An instance that this process has ejected, or whose answers it waits for."""

    service: str
    instance: str
    version: str
    is_ejected: bool
    """False once it is due for a probe, since an idle caller would never send one."""
    waiting: int
    """The calls whose answer has not begun."""


@dataclass(frozen=True, slots=True)
class GovernorState:
    """A snapshot of a governor: the services that it calls, its breakers and its limits."""

    services: tuple[str, ...]
    external_hosts: tuple[str, ...]
    open_breakers: tuple[OpenBreaker, ...]
    ejected: tuple[OpenBreaker, ...]
    limits: tuple[LimitUsage, ...]
    called: tuple[CalledInstance, ...] = ()


def loads_of(guards: Iterable[ServiceGuard]) -> dict[str, float]:
    """Return each service's load: the highest utilization among its limits on concurrent calls.

    The caller must hold the lock.
    """
    loads: dict[str, float] = {}
    for guard in guards:
        for limit in guard.limits:
            # Skip limits with `by`: they show the load of single keys, not of the whole service.
            if limit.bulkhead is not None and limit.key_of is None:
                in_use, waiting, places = limit.bulkhead.usage()
                load = (in_use + waiting) / max(1, places)
                loads[guard.name] = max(load, loads.get(guard.name, 0.0))
    return loads


def _is_host(target: CallTarget) -> bool:
    return target.is_passthrough or target.is_outside


def state_of(
    targets: Iterable[CallTarget], guards: Iterable[ServiceGuard], now_s: float
) -> GovernorState:
    """Build the snapshot. The caller holds the lock."""
    by_name = sorted(targets, key=lambda target: target.name)
    opened = [
        OpenBreaker(target.name, rule_id, level, key, max(0.0, circuit.probe_at_s - now_s))
        for target in by_name
        for (rule_id, level), group in target.breakers.items()
        for key, circuit in group.opened.items()
    ]
    shut = {
        (breaker.service, breaker.subject)
        for breaker in opened
        if breaker.level == "instance" and breaker.probe_in_s
    }
    called = (
        CalledInstance(target.name, upstream.id, version_of(upstream.instance), is_ejected, waiting)
        for target in by_name
        if not _is_host(target)
        for upstream in target.upstreams.values()
        for is_ejected, waiting in [
            ((target.name, upstream.id) in shut, upstream.in_flight - upstream.streams)
        ]
        if is_ejected or waiting > 0
    )
    subjects: list[CallTarget | ServiceGuard] = [*by_name, *guards]
    return GovernorState(
        services=tuple(target.name for target in by_name if not _is_host(target)),
        external_hosts=tuple(target.name for target in by_name if _is_host(target)),
        open_breakers=tuple(breaker for breaker in opened if breaker.level != "instance"),
        ejected=tuple(breaker for breaker in opened if breaker.level == "instance"),
        limits=tuple(
            LimitUsage(
                subject.name,
                limit.rule.id,
                limit.rule.at,
                limit.rejected,
                *(() if limit.bulkhead is None else limit.bulkhead.usage()),
            )
            for subject in subjects
            for limit in subject.limits
        ),
        called=tuple(called),
    )
