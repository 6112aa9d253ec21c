"""Judges whether a Java application enforces a rule through Sentinel. Pure.

The evidence is that a data source has read the present content of the item that holds the rule.
That suffices for a limit on a whole application. Any other rule also needs a call that Sentinel has
counted under its resource, because Sentinel accepts a rule for a resource that does not exist.
"""

from __future__ import annotations

import difflib
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

from ssgovern.capabilities.rules.enforcement.evidence import ServiceEvidence, host_of
from ssgovern.capabilities.rules.enforcement.status import NAMED_MAX, ProcessStatus
from ssgovern.capabilities.rules.java import gateway, sentinel
from ssgovern.model import Instance
from ssgovern.sdk.client.admin.subscribers import Subscriber
from ssgovern.sdk.rules.enforcers.sentinel import SENTINEL
from ssgovern.sdk.rules.language.model import LimitRule, Rule

_FLOWS = "-flow-rules"
_UNSEEN = ("sentinel-resource", "sentinel-path")
_SUMS = ("__total_inbound_traffic__", "(other)")


class SentinelOffer(NamedTuple):
    """Where an application finds a rule."""

    suffixes: dict[str, str]
    """Each item that holds the rule, with the resource that the code must guard, if any."""
    obstacle: str
    """Why no item holds the rule."""
    resource: str = ""
    """The resource in Sentinel's own rule; empty if the rule covers the whole application."""
    selects_callers: bool = False
    """Whether that rule needs the callers' names, of which only a refused call is evidence."""
    ignored: str = ""
    """The fields that the translation leaves out."""
    withheld: ProcessStatus | None = None
    """The status if the rule's group keeps it from Sentinel."""


def offer_of(rule: Rule, evidence: ServiceEvidence) -> SentinelOffer:
    """Return where Sentinel finds a limit, breaker or switch."""
    if withheld := evidence.withheld.get(rule.document):
        return SentinelOffer({}, "", withheld=withheld)
    rules, obstacles, resource, selects_callers = evidence.rules, [], "", False
    suffixes: dict[str, str] = {}
    for candidate, found, obstacle in sentinel.expressions(rules):
        if candidate.id == rule.id and found is not None:
            # Spring's routes and the system rules need nothing in the application's code.
            is_own = isinstance(rule, LimitRule) and rule.at == "callee" and not rule.by
            is_plain = is_own and not (rule.match.rpc or rule.match.caller)
            resource = str(found.fields["resource"]) if found.type != "system" else ""
            resource = evidence.service if resource == "-" else resource
            selects_callers = is_own and bool(rule.match.caller)
            needs = "" if is_plain else f"the resource {resource!r}"
            if selects_callers:
                needs += " and names its callers"
            suffixes |= {name: needs for name, of in sentinel.SUFFIXES.items() if of == found.type}
        obstacles += [obstacle] * (candidate.id == rule.id)
    for route, listed in (
        ("", gateway.of_gateway(rules)),
        (evidence.service, gateway.of_route(evidence.service, rules)),
    ):
        for listed_rule, translation, obstacle in listed:
            if listed_rule.id == rule.id and translation is not None:
                suffixes[gateway.FLOWS] = route and f"a route with the id {route!r}"
            obstacles += [obstacle] * (listed_rule.id == rule.id)
    ignored = ", ".join(map(str, SENTINEL.gaps_in(rule)))
    obstacle = next(filter(None, obstacles), "")
    return SentinelOffer(suffixes, obstacle, resource, selects_callers, ignored)


def items_for(application: str, offer: SentinelOffer) -> list[str]:
    """Return the items whose readers matter. Two common ones show whether it has Sentinel."""
    suffixes = [*offer.suffixes, _FLOWS, gateway.FLOWS, gateway.API_GROUPS]
    return [application + suffix for suffix in suffixes]


def has_sentinel(application: str, evidence: ServiceEvidence) -> bool:
    """Whether some data source asks for an item of an application."""
    names = (application + suffix for suffix in (*sentinel.SUFFIXES, *gateway.SUFFIXES))
    return any(evidence.readers.get(name) for name in names)


def is_gateway(application: str, evidence: ServiceEvidence) -> bool:
    """Whether an application is a Spring Cloud Gateway with Sentinel's adapter."""
    return bool(evidence.readers.get(application + gateway.FLOWS))


def of_caller(
    process: str, application: str, rule: Rule, evidence: ServiceEvidence
) -> ProcessStatus:
    """Judge a caller. Its data source has a connection of its own, so any of them stands for it."""
    offer = offer_of(rule, evidence)
    found = [status for _, status in _data_sources(application, offer, evidence)]
    found.sort(key=lambda status: status.cause in _UNSEEN)
    return next(iter(found), _absent(application, offer, evidence))._replace(process=process)


def of_instances(
    instances: Sequence[Instance], rule: Rule, evidence: ServiceEvidence
) -> Iterator[ProcessStatus]:
    """Judge a service's instances. Each has one data source for an item, so they are counted."""
    service, offer = evidence.service, offer_of(rule, evidence)
    sources = list(_data_sources(service, offer, evidence))
    # An instance may register another address than it connects from, so the rest forms one group.
    shared = {instance.host for instance in evidence.instances} & {host for host, _ in sources}
    groups: defaultdict[str, tuple[list[Instance], list[ProcessStatus]]]
    groups = defaultdict(lambda: ([], []))
    for instance in instances:
        groups[instance.host if instance.host in shared else ""][0].append(instance)
    for host, status in sources:
        groups[host if host in shared else ""][1].append(status)
    for members, statuses in groups.values():
        statuses.sort(key=lambda process: not process.cause)
        statuses += [_absent(service, offer, evidence)] * (len(members) - len(statuses))
        addresses = [member.address for member in members]
        hosts = sorted({member.host for member in members})[:NAMED_MAX]
        if len(set(statuses)) == 1 or len(members) == 1:
            yield from (
                statuses[0]._replace(process=f"{service} at {address}") for address in addresses
            )
            continue
        for status in set(statuses) if members else ():
            count = min(statuses.count(status), len(members))
            named = f"{count} of the {len(members)} instances of {service} at {'/'.join(hosts)}"
            yield status._replace(process=named)


def of_unregistered(rule: Rule, evidence: ServiceEvidence) -> list[ProcessStatus]:
    """Judge an application that registers no instance, and is known only by its data sources."""
    service = evidence.service
    if not has_sentinel(service, evidence):
        return []
    offer, name = offer_of(rule, evidence), f"{service} (Sentinel)"
    sources = _data_sources(service, offer, evidence)
    found = [status._replace(process=f"{name} at {host}") for host, status in sources]
    return found or [_absent(service, offer, evidence)._replace(process=name)]


def _data_sources(
    application: str, offer: SentinelOffer, evidence: ServiceEvidence
) -> Iterator[tuple[str, ProcessStatus]]:
    """Yield the host of each reader of an item that holds the rule, and its status."""
    # A gateway's adapter has no resources for paths, so a gateway obeys only its own item.
    is_of_gateway = is_gateway(application, evidence)
    counted = evidence.resources.get(application, {})
    is_counted = counted.get(offer.resource, -1) >= (1 if offer.selects_callers else 0)
    for suffix, wanted in offer.suffixes.items():
        item = application + suffix
        needs = "" if is_counted and suffix != gateway.FLOWS else wanted
        if is_of_gateway and suffix == _FLOWS:
            continue
        for reader in evidence.readers.get(item) or ():
            status = _of_reader(reader, item, needs, is_stored=bool(evidence.versions))
            groups = application + gateway.API_GROUPS
            needs_groups = suffix == gateway.FLOWS and not (needs or status.cause)
            if needs_groups and all(
                subscriber.rejection for subscriber in evidence.readers.get(groups) or ()
            ):
                status = ProcessStatus("", "no-data-source", groups)
            if offer.ignored and status.cause in ("", "sentinel-resource"):
                status = ProcessStatus("", "partly-supported", offer.ignored)
            if suffix == _FLOWS and offer.resource and not (is_counted or status.cause):
                status = ProcessStatus("", "sentinel-path", offer.resource)
            if status.cause in _UNSEEN and offer.resource and offer.resource not in counted:
                status = status._replace(reported=_nearest(offer.resource, counted))
            yield host_of(reader), status


def _nearest(resource: str, counted: Iterable[str]) -> str:
    """Name the reported resources that are most like one which Sentinel has not reported."""
    names = [name for name in counted if name not in _SUMS]
    return ", ".join(difflib.get_close_matches(resource, names, NAMED_MAX, cutoff=0.0))


def _of_reader(reader: Subscriber, item: str, needs: str, *, is_stored: bool) -> ProcessStatus:
    if reader.rejection:
        return ProcessStatus("", "reader-refused", f"{item} is {reader.rejection}")
    if reader.version:
        return ProcessStatus("", "item-replaced", item)
    if reader.behind_s and is_stored:
        # `--wait` waits for the readers whose status names an item.
        return ProcessStatus("", "behind", item if reader.says and reader.connected else "")
    return ProcessStatus("", "sentinel-resource", needs) if needs else ProcessStatus("")


def _absent(application: str, offer: SentinelOffer, evidence: ServiceEvidence) -> ProcessStatus:
    """Return the status of a process that reads none of the items that hold the rule."""
    if offer.withheld:
        return offer.withheld
    items = [application + suffix for suffix in offer.suffixes]
    if any(evidence.readers.get(item) is None for item in items):
        return ProcessStatus("", "not-checked", f"no right to list the readers of {items[0]}")
    is_of_gateway = is_gateway(application, evidence)
    usable = [item for item in items if item.endswith(gateway.FLOWS) == is_of_gateway]
    if not usable and offer.obstacle:
        return ProcessStatus("", "not-for-sentinel", offer.obstacle)
    return ProcessStatus("", "no-data-source", (usable or items)[0])
