"""Judges what is particular to a Spring application with our starter. Pure.

The starter applies limits and breakers itself, and takes them out of the application's Sentinel. A
jar of 0.9.0 may leave them to Sentinel instead. Invariant: a process enforces a rule only if all
its known clients do.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Sequence

from ssgovern.capabilities.rules.enforcement.evidence import ServiceEvidence
from ssgovern.capabilities.rules.enforcement.status import ProcessStatus
from ssgovern.model import Instance
from ssgovern.model.instance import is_of_dubbo
from ssgovern.sdk.client.admin.subscribers import Subscriber
from ssgovern.sdk.rules.enforcers import reports
from ssgovern.sdk.rules.enforcers.starter import BASIC_STARTER, BLOCKS, DUBBO_LANES, FULL
from ssgovern.sdk.rules.language import roles
from ssgovern.sdk.rules.language.model import (
    TOO_MANY_REQUESTS,
    BreakerRule,
    LimitRule,
    Rule,
    SwitchRule,
)


def is_full(client: Subscriber) -> bool:
    """Whether a client is a starter that applies limits and breakers."""
    return FULL in client.features


def guards_block(client: Subscriber, evidence: ServiceEvidence) -> bool:
    """Whether a starter has guarded methods, and follows a name that no instance has."""
    return BLOCKS in client.features and not (
        evidence.instances or evidence.is_dubbo or evidence.dubbo_groups
    )


def calls_only_by_dubbo(client: Subscriber, evidence: ServiceEvidence) -> bool:
    """Whether a starter follows a service only to guard the calls that Dubbo routes."""
    return _calls_by_dubbo(client, evidence) and all(
        is_of_dubbo(instance.metadata) for instance in evidence.instances
    )


def of_clients(
    status: ProcessStatus, client: Subscriber, rule: Rule, evidence: ServiceEvidence
) -> ProcessStatus:
    """Lower the status of a calling starter if some of its clients do not obey a rule."""
    if status.cause:
        return status
    bypassing = ", ".join(reports.bypassing_clients(client.features, evidence.service))
    if not is_full(client):
        is_of_sentinel = bypassing and isinstance(rule, LimitRule | BreakerRule)
        return (
            ProcessStatus(status.process, "sentinel-clients", bypassing)
            if is_of_sentinel
            else status
        )
    if _calls_by_dubbo(client, evidence):
        if isinstance(rule, BreakerRule) and rule.level == "instance":
            is_void = calls_only_by_dubbo(client, evidence)
            return status._replace(
                cause="dubbo-instances" if is_void else "dubbo-instances-in-part"
            )
        if _has_own_answer(rule):
            return status._replace(cause="dubbo-answer")
    fallback = rule.fallback if isinstance(rule, SwitchRule | BreakerRule) else ""
    if fallback and reports.lacks_fallback(client.features, fallback):
        return ProcessStatus(status.process, "no-fallback-bean", fallback)
    # The balancer applies routes and switches to the calls of any client that asks it.
    is_guarded = any(gap.name != "mirror" for gap in BASIC_STARTER.gaps_in(rule))
    if bypassing and is_guarded:
        return ProcessStatus(status.process, "unguarded-client", bypassing)
    return status


def advise_upgrade(status: ProcessStatus) -> ProcessStatus:
    """For a rule that an old starter leaves to Sentinel in vain, name the upgrade as the remedy."""
    if status.cause in ("no-data-source", "not-for-sentinel"):
        return ProcessStatus(status.process, "basic-mode", "limits and breakers")
    return status


def dubbo_consumers(callers: Iterable[Subscriber]) -> Counter[str]:
    """Count, for each application, the starters that guard the calls of their Dubbo consumer."""
    return Counter(caller.service for caller in callers if _has_dubbo(caller))


def unguarded(
    instances: Sequence[Instance], starters: Sequence[Subscriber], service: str
) -> list[Instance]:
    """Return the instances that belong to none of the starters which apply a limit."""
    places = {roles.place_in(starter.features, service) for starter in starters}
    left = [
        instance
        for instance in instances
        if (roles.checksum(instance.host), instance.port) not in places
    ]
    # Dubbo registers its own port, which the starter does not know, so those are counted.
    hosts = {place.host for place in places if place}
    of_dubbo = [instance for instance in left if is_of_dubbo(instance.metadata)]
    of_dubbo.sort(key=lambda instance: roles.checksum(instance.host) not in hosts)
    covered = {instance.id for instance in of_dubbo[: sum(map(_has_dubbo, starters))]}
    return [instance for instance in left if instance.id not in covered]


def _has_dubbo(client: Subscriber) -> bool:
    return is_full(client) and DUBBO_LANES in client.features


def _calls_by_dubbo(client: Subscriber, evidence: ServiceEvidence) -> bool:
    # Dubbo may have another registry, or register only its interfaces.
    is_elsewhere = bool(evidence.dubbo_groups) or not evidence.instances
    may_be_dubbo = _has_dubbo(client) and (is_elsewhere or evidence.is_dubbo)
    return may_be_dubbo and not guards_block(client, evidence)


def _has_own_answer(rule: Rule) -> bool:
    if isinstance(rule, BreakerRule):
        return bool(rule.answer or rule.fallback)
    return isinstance(rule, LimitRule) and rule.answer != TOO_MANY_REQUESTS
