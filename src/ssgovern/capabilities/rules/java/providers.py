"""Gives a Dubbo provider the labels of its process's HTTP port. Pure.

A process registers the two ports separately, and usually labels only the HTTP one. Nothing links
the registrations, so they are paired by host and by elimination (ADR 105).

Invariant: a provider is never paired by a guess. If several processes may own it, it keeps the
labels of each.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import NamedTuple

from ssgovern.model import Instance
from ssgovern.model.hosts import folded
from ssgovern.model.instance import dubbo_ports, instance_id, is_of_dubbo, version_of
from ssgovern.sdk.rules.language.matching import compile_labels, labels_of
from ssgovern.sdk.rules.language.model import Labels

VERSION = "application.version"
"""Dubbo's name for our label `version`. Its own `version` is that of an interface."""
_PAIRED_BY = "version", "lane"
"""The labels that the starter gives to both ports of a process."""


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
        values = {labels.get(name, "") for labels in self.possible}
        return values.pop() if len(values) == 1 else None


class Selected(NamedTuple):
    """The providers that some labels select."""

    members: list[Provider]
    doubtful: list[Provider]
    needs_addresses: bool
    """Whether Dubbo would select other providers by the labels that it sees."""


def providers_among(
    instances: Iterable[Instance], of_interface: Iterable[Instance] = ()
) -> list[Provider]:
    """Return the providers among one service's instances of all groups.

    `of_interface` has its registrations for one interface, which may be the only ones.
    """
    listed, rest = list(instances), {member.address: member for member in of_interface}
    own: list[tuple[Provider, Mapping[str, str]]] = []
    for instance in (member for member in listed if is_of_dubbo(member.metadata)):
        addresses = tuple(
            instance_id(instance.host, port)
            for port in dubbo_ports(instance.port, instance.metadata)
        )
        twins = [rest.pop(address) for address in addresses if address in rest]
        visible = (_visible(twins[0]) if twins else {}) | _visible(instance)
        own.append(
            (Provider(instance, addresses, visible), _stated(instance, version_of(instance)))
        )
    for instance in rest.values():
        stated = _stated(instance, instance.metadata.get(VERSION, ""))
        own.append((Provider(instance, (instance.address,), _visible(instance)), stated))
    if not own:
        return []
    web = [
        _stated(member, version_of(member)) for member in listed if not is_of_dubbo(member.metadata)
    ]
    owners = _owners([stated for _, stated in own], web)
    return [
        provider._replace(
            possible=[{**provider.visible, **owner, **stated} for owner in found or [{}]]
        )
        for (provider, stated), found in zip(own, owners, strict=True)
    ]


def select(labels: Labels, providers: Sequence[Provider], *, is_lane: bool = False) -> Selected:
    """Return the providers that a rule means by some labels.

    A doubtful provider is on a route's side, because Dubbo gives an empty side's calls to the
    others. It is not in a lane, because ordinary calls fail if every provider is in one.
    """
    accepts = compile_labels(labels)
    verdicts = [(provider, {*map(accepts, provider.possible)}) for provider in providers]
    is_member = all if is_lane else any
    return Selected(
        [provider for provider, verdict in verdicts if is_member(verdict)],
        [provider for provider, verdict in verdicts if len(verdict) > 1],
        any(
            is_member(v) != _dubbo_accepts(labels, accepts, provider.visible)
            for provider, v in verdicts
        ),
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
    near: defaultdict[str, list[Mapping[str, str]]] = defaultdict(list)
    for labels in web:
        near[folded(labels["host"])].append(labels)
    owners: list[Sequence[Mapping[str, str]]] = [()] * len(providers)
    on_host: defaultdict[str, list[int]] = defaultdict(list)
    for index, provider in enumerate(providers):
        on_host[folded(provider["host"])].append(index)
    for host, indexes in on_host.items():
        for index, kinds in _eliminate(providers, indexes, near[host]):
            owners[index] = [labels for labels in near[host] if _kind(labels) in kinds]
    # On a machine with several addresses, Dubbo may choose another one than Spring Cloud.
    far = [provider for host, ports in near.items() if host not in on_host for provider in ports]
    unpaired = [index for index, found in enumerate(owners) if not found]
    for index, kinds in _eliminate(providers, unpaired, far):
        owners[index] = [_present(dict(zip(_PAIRED_BY, kind, strict=True))) for kind in kinds]
    return owners


def _eliminate(
    providers: Sequence[Mapping[str, str]], indexes: Sequence[int], web: Sequence[Mapping[str, str]]
) -> Iterator[tuple[int, list[tuple[str, ...]]]]:
    """Yield the kinds of HTTP port that each provider may have.

    The providers that state more choose first, and their ports are lost to the others.
    """
    left = Counter(map(_kind, web))
    for stated in reversed(range(len(_PAIRED_BY) + 1)):
        free = sorted(+left)
        for index in indexes:
            own = _kind(providers[index])
            if sum(map(bool, own)) == stated:
                kinds = [
                    candidate
                    for candidate in free
                    if all(a in ("", b) for a, b in zip(own, candidate, strict=True))
                ]
                left.subtract(kinds if len(kinds) == 1 else ())
                yield index, kinds


def _kind(labels: Mapping[str, str]) -> tuple[str, ...]:
    return tuple(labels.get(name, "") for name in _PAIRED_BY)
