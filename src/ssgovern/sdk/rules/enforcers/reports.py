"""The words with which clients report their kind and their features, and what follows from them."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Iterator
from dataclasses import replace
from typing import Literal
from zlib import crc32

from ssgovern.sdk.rules.enforcers.dubbo import DUBBO
from ssgovern.sdk.rules.enforcers.envoy import ENVOY
from ssgovern.sdk.rules.enforcers.grpc import GRPC
from ssgovern.sdk.rules.enforcers.sdk import DEFAULT_MARKS, KEYS, KNOWN_FEATURES, MARKS, SDK
from ssgovern.sdk.rules.enforcers.sentinel import SENTINEL
from ssgovern.sdk.rules.enforcers.starter import (
    BASIC_STARTER,
    BLOCKS,
    CLOSABLE_GAPS,
    DUBBO_LANES,
    FULL,
    SERVES_HTTP,
    SPRING_GATEWAY,
    STARTER,
)
from ssgovern.sdk.rules.enforcers.support import Enforcer, Gap
from ssgovern.sdk.rules.language import roles
from ssgovern.sdk.rules.language.matching import compile_patterns
from ssgovern.sdk.rules.language.model import (
    EVERY_SERVICE,
    LaneRule,
    LimitRule,
    Rule,
    RuleDocument,
)

ProxyKind = Literal["gateway", "sidecar", "grpc"]
"""Envoy as the gateway, Envoy beside a program, or a gRPC library that reads xDS itself."""

ENFORCERS = (SDK, ENVOY, GRPC, STARTER, SENTINEL, DUBBO)
_KINDS = {"is:sdk": SDK, "is:envoy": ENVOY, "is:grpc": GRPC, "is:starter": BASIC_STARTER}
_PROXIES = {"gateway": "is:envoy", "sidecar": "is:envoy", "grpc": "is:grpc"}
REPORTED_BY_SDK = ("is:sdk", *KNOWN_FEATURES)
POLLER = "polls"
"""The feature of every polling program."""
_STATED_FEATURES = ("lane", "switch", "route", "call", MARKS, DEFAULT_MARKS, KEYS)
_POLLER_DETAIL = re.compile(r"(off|no-timeouts|no-retries):[!-~]{1,48}")
_NAMED = re.compile(r"(beside:[\w+]{1,48}|no-fallback|no-key):(.+)")
_PLACE = re.compile(r"serves:(.+):([0-9]{1,5})")
_UNNAMED = "*"
"""Stands for every name, once a program has reported too many."""


def gaps_of(rule: Rule, kind: ProxyKind) -> list[Gap]:
    """Return what a kind of proxy cannot obey in a rule."""
    return _KINDS[_PROXIES[kind]].gaps_in(rule)


def gaps_in(documents: Iterable[RuleDocument]) -> Iterator[tuple[Rule, str, Gap]]:
    """Yield what Envoy and gRPC cannot obey, also in rules that are off."""
    for rule in (rule for document in documents for rule in document.rules):
        yield from ((rule, "Envoy", gap) for gap in gaps_of(rule, "gateway"))
        if not isinstance(rule, LimitRule) or rule.at == "caller":
            yield from ((rule, "gRPC", gap) for gap in gaps_of(rule, "grpc"))


def reported_by(kind: ProxyKind, *, serves: str = "") -> tuple[str, ...]:
    """Return the features that a proxy reports.

    `at-SIDE` says which limits are its to apply. `serves` names the service whose requests it
    receives; it applies the callee's limits of that service alone.
    """
    sides = [*_sides(serves), *["at-gateway"] * (kind == "gateway")]
    return (_PROXIES[kind], *KNOWN_FEATURES, *sides)


def reported_by_poller(stated: Collection[str], *, serves: str = "") -> tuple[str, ...]:
    """Return the features of a polling program, from the words in its poll."""
    known = [
        feature
        for feature in KNOWN_FEATURES
        if feature in stated or feature not in _STATED_FEATURES
    ]
    plain = *CLOSABLE_GAPS, BLOCKS, DUBBO_LANES, FULL, SERVES_HTTP, SPRING_GATEWAY
    places = filter(None, map(_PLACE.fullmatch, stated if serves else ()))
    named = filter(None, map(_NAMED.fullmatch, stated))
    return (
        "is:starter",
        *known,
        *_sides(serves),
        POLLER,
        *(feature for feature in plain if feature in stated),
        *(roles.serving_at(serves, match[1], int(match[2])) for match in places),
        *(
            f"{match[1]}:{match[2] if match[2] == _UNNAMED else roles.checksum(match[2])}"
            for match in named
        ),
        *filter(_POLLER_DETAIL.fullmatch, stated),
    )


def bypassing_clients(reported: Collection[str], service: str) -> list[str]:
    """Return the clients with which a starter calls a service beside its guard, or Sentinel's."""
    pairs = (value.partition(":") for value in values_of("beside", reported))
    found = (
        service_key for service_key, _, name in pairs if name in (_UNNAMED, roles.checksum(service))
    )
    return sorted({client for entry in found for client in entry.split("+")})


def lacks_fallback(reported: Collection[str], name: str) -> bool:
    """Whether a starter has reported that its application lacks a fallback."""
    return bool({_UNNAMED, roles.checksum(name)} & {*values_of("no-fallback", reported)})


def lacks_key(reported: Collection[str], service: str, name: str) -> bool:
    """Whether a starter has reported that its application supplies no such key for a service."""
    return bool({_UNNAMED, roles.checksum(f"{service}/{name}")} & {*values_of("no-key", reported)})


def enforcers_of(reported: Collection[str]) -> list[Enforcer]:
    """Return what a client that follows rules is. An agent may serve both Envoy and gRPC.

    The result is empty for a client that is too old to state its kind.
    """
    if FULL in reported:
        return [STARTER]
    return [enforcer for word, enforcer in _KINDS.items() if word in reported]


def values_of(name: str, reported: Collection[str]) -> list[str]:
    """Return the values of the features `NAME:VALUE`."""
    return [
        feature.removeprefix(f"{name}:") for feature in reported if feature.startswith(f"{name}:")
    ]


def _sides(serves: str) -> list[str]:
    return ["at-caller", *["at-callee", serving(serves)] * bool(serves)]


def serving(service: str) -> str:
    """Return the feature of a proxy that receives a service's requests."""
    # A service's name may be longer than the whole list of features may be.
    return "at-callee" if service == EVERY_SERVICE else f"of-{crc32(ascii(service).encode()):x}"


def unobeyed(document: RuleDocument, reported: Collection[str], service: str) -> list[Gap]:
    """Return what a client of a service, which reports these features, cannot obey."""

    def own_part(rule: Rule, enforcer: Enforcer) -> Rule:
        if not isinstance(rule, LaneRule):
            return rule
        # An Envoy that receives the program's requests puts them into the lane for its gRPC calls.
        is_done = enforcer is GRPC and serving(service) in reported
        own = (entrance for entrance in rule.enter if compile_patterns(entrance.at)(service))
        return replace(rule, enter=() if is_done else tuple(own))

    def is_its_task(rule: Rule) -> bool:
        if not isinstance(rule, LimitRule):
            return True
        if rule.at == "gateway" and SPRING_GATEWAY in reported:
            return True
        return (serving(document.service) if rule.at == "callee" else f"at-{rule.at}") in reported

    gaps: dict[str, Gap] = {}
    for enforcer in enforcers_of(reported):
        for rule in document.rules:
            is_incoming = isinstance(rule, LimitRule) and rule.at != "caller"
            if (
                rule.on
                and (enforcer is SDK or is_its_task(rule))
                and not (enforcer is GRPC and is_incoming)
            ):
                gaps |= {gap.name: gap for gap in enforcer.gaps_in(own_part(rule, enforcer))}
    for name in (gap for gap in CLOSABLE_GAPS if gap in gaps and gap in reported):
        if clients := values_of(f"no-{name}", reported):
            # It is obeyed in the program's other HTTP clients, so no field is lost.
            gaps[name] = Gap(name, "", f"not in its {' and '.join(clients)}")
        else:
            del gaps[name]
    return [*gaps.values()]
