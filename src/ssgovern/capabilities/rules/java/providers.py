"""Gives a Dubbo provider the labels of its process's HTTP port. Pure.

A process registers the two ports separately, and usually labels only the HTTP one. Nothing links
the registrations, so they are paired by host and by elimination (ADR 105).

Invariant: a provider is never paired by a guess. If several processes may own it, it keeps the
labels of each.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import NamedTuple

from ssgovern.model import Instance
from ssgovern.model.hosts import folded
from ssgovern.model.instance import dubbo_ports, instance_id, is_of_dubbo, version_of
from ssgovern.sdk.rules.language.matching import compile_labels, labels_of
from ssgovern.sdk.rules.language.model import Labels

VERSION = "application.version"
"""Dubbo's name for our label `version`. Its own `version` is that of an interface."""


class Provider(NamedTuple):
    """One process's registration for Dubbo."""

    instance: Instance
    addresses: tuple[str, ...]
    visible: Mapping[str, str]
    """The labels that Dubbo's consumers see."""
    possible: Sequence[Mapping[str, str]] = ()
    """The labels that it has as part of each process that may own it."""

    def label(self, name: str) -> str | None:
        """Return a label's value, which is empty if it has none; None if that is in doubt."""
        values = {each.get(name, "") for each in self.possible}
        return values.pop() if len(values) == 1 else None


class Selected(NamedTuple):
    """The providers that some labels select."""

    members: list[Provider]
    """Includes the doubtful ones, because Dubbo gives an empty side's calls to the others."""
    doubtful: list[Provider]
    needs_addresses: bool
    """Whether Dubbo would select other providers by the labels that it sees."""


def providers_among(
    instances: Iterable[Instance], of_interface: Iterable[Instance] = ()
) -> list[Provider]:
    """Return the providers among one service's instances of all groups.

    `of_interface` has its registrations for one interface, which may be the only ones.
    """
    listed, rest = list(instances), {each.address: each for each in of_interface}
    own: list[tuple[Provider, Mapping[str, str]]] = []
    for each in (each for each in listed if is_of_dubbo(each.metadata)):
        addresses = tuple(
            instance_id(each.host, port) for port in dubbo_ports(each.port, each.metadata)
        )
        twins = [rest.pop(address) for address in addresses if address in rest]
        visible = (_visible(twins[0]) if twins else {}) | _visible(each)
        own.append((Provider(each, addresses, visible), _stated(each, version_of(each))))
    for each in rest.values():
        stated = _stated(each, each.metadata.get(VERSION, ""))
        own.append((Provider(each, (each.address,), _visible(each)), stated))
    web = [_stated(e, version_of(e)) for e in listed if not is_of_dubbo(e.metadata)]
    owners = _owners([stated for _, stated in own], web)
    return [
        each._replace(possible=[{**each.visible, **owner, **stated} for owner in found or [{}]])
        for (each, stated), found in zip(own, owners, strict=True)
    ]


def select(labels: Labels, providers: Sequence[Provider]) -> Selected:
    """Return the providers that a rule means by some labels."""
    accepts = compile_labels(labels)
    verdicts = [(each, {*map(accepts, each.possible)}) for each in providers]
    return Selected(
        [each for each, verdict in verdicts if True in verdict],
        [each for each, verdict in verdicts if len(verdict) > 1],
        any((True in v) != _dubbo_accepts(labels, accepts, e.visible) for e, v in verdicts),
    )


def _dubbo_accepts(
    labels: Labels, accepts: Callable[[Mapping[str, str]], bool], visible: Mapping[str, str]
) -> bool:
    # In Dubbo, an absent label matches nothing, not even a negation.
    return all(name in visible for name, _ in labels) and accepts(visible)


def _visible(instance: Instance) -> dict[str, str]:
    return _present({**instance.metadata, "version": instance.metadata.get(VERSION, "")})


def _stated(instance: Instance, version: str) -> dict[str, str]:
    return _present(labels_of(instance) | {"version": version})


def _present(labels: Mapping[str, str]) -> dict[str, str]:
    return {name: value for name, value in labels.items() if value}


def _owners(
    providers: Sequence[Mapping[str, str]], web: Sequence[Mapping[str, str]]
) -> list[Sequence[Mapping[str, str]]]:
    """Return for each provider the HTTP ports that may belong to its process."""

    def place(labels: Mapping[str, str]) -> tuple[str, str]:
        return folded(labels["host"]), labels.get("version", "")

    by_place: defaultdict[tuple[str, str], list[Mapping[str, str]]] = defaultdict(list)
    for each in web:
        by_place[place(each)].append(each)
    # A process whose provider has a version cannot own another provider.
    taken = Counter(place(each) for each in providers if "version" in each)
    spare: defaultdict[str, list[Mapping[str, str]]] = defaultdict(list)
    for (host, version), ports in by_place.items():
        spare[host] += ports if len(ports) > taken[host, version] else []
    # On a machine with several addresses, Dubbo may choose another one than Spring Cloud.
    hosts = {place(each)[0] for each in providers}
    far = [each for each in web if place(each)[0] not in hosts]
    left = Counter(place(each)[1] for each in far)
    left -= Counter(each[1] for each in taken.elements() if each not in by_place)
    kinds = {(place(each)[1], each.get("lane", "")) for each in far if place(each)[1] in left}
    elsewhere = [_present({"version": version, "lane": lane}) for version, lane in sorted(kinds)]
    return [
        by_place[place(each)] if "version" in each else spare[place(each)[0]] or elsewhere
        for each in providers
    ]
