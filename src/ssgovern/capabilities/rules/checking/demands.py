"""The rights that a rule document needs on what it names, besides the right to publish it. Pure.

Routes, mirrors, limits and breakers reach only their own service, and so need none.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

from ssgovern.capabilities.rules.checking.collisions import first_collision
from ssgovern.capabilities.rules.checking.harm import admitting_any_key, team_of
from ssgovern.capabilities.rules.checking.hazards import unintended
from ssgovern.model import Demand, ServiceKey
from ssgovern.sdk.rules.language.entries import ANY_HOST
from ssgovern.sdk.rules.language.items import DocumentName
from ssgovern.sdk.rules.language.matching import split_negated
from ssgovern.sdk.rules.language.model import (
    EVERY_SERVICE,
    ConsumerRule,
    EntryRule,
    LaneRule,
    Rule,
    RuleDocument,
    SwitchRule,
    path_prefixes,
)

_PUBLISH = "config-publish"
_Rights = tuple[tuple[str, ServiceKey], ...]


def demands_of(
    item: ServiceKey,
    document: RuleDocument,
    stored: Sequence[RuleDocument],
    rivals: Mapping[ServiceKey, Sequence[RuleDocument]],
) -> Iterator[Demand]:
    """Yield what the publisher of a document needs. The arguments are those of `ItemFormat`."""

    def to_manage(service: str) -> _Rights:
        # The first right is the narrowest, so that an admin can allow only this.
        rules = item._replace(service=f"@{service}/ssg-rules.{document.kind}.yaml")
        key = item._replace(service=service)
        return (_PUBLISH, rules), ("register", key), ("write", key)

    def to_read(service: str) -> _Rights:
        return ("read", item._replace(service=service)), *to_manage(service)

    # A collector publishes a document again to throw its switch, with no right but to publish it.
    followed = {alarm for rule_document in stored for _, alarm in _alarms(rule_document)}
    for switch, alarm in _alarms(document):
        if alarm not in followed:
            service = alarm.rpartition("/")[0]
            whose = service or f"any service (write SERVICE/{alarm})"
            yield Demand(f"{switch.id} follows an alarm of {whose}", to_read(service or "*"))
    earlier = [rule for rule_document in stored for rule in rule_document.rules]
    for rule in document.rules:
        if isinstance(rule, EntryRule):
            # An address may be that of any service, or of anything else in the network.
            every = item._replace(service=DocumentName(EVERY_SERVICE, "entry").item)
            for branch in (entry for entry in rule.branches if entry.target):
                rights = ((_PUBLISH, every),) if branch.address else to_manage(branch.forward)
                yield Demand(f"{rule.id} forwards to {branch.target}", rights)
            if _takes_all_odd_paths(rule) and not any(map(_takes_all_odd_paths, earlier)):
                # It would take them from hosts that are added later, too.
                why = f"{rule.id} admits odd paths at every host (give it `hosts` or a path)"
                yield Demand(why, ((_PUBLISH, item._replace(service="@ssg-all/*")),))
            if ask := rule.auth.ask:
                yield Demand(f"{rule.id} asks {ask.service}", to_read(ask.service))
        elif isinstance(rule, LaneRule):
            of_all = _PUBLISH, item._replace(service=DocumentName(EVERY_SERVICE, "route").item)
            for service in _entrances(rule):
                why = f"requests enter {rule.document} at {service}"
                yield Demand(why, (*to_manage(service), of_all))
            if not split_negated(dict(rule.members).get("lane", ()))[0]:
                why = f"{rule.document} selects members of all services without the label lane"
                yield Demand(why, (of_all,))
    for key, versions in rivals.items():
        for rival in versions:
            if why := _conflict(document, rival, stored):
                yield Demand(why, ((_PUBLISH, key),), is_of_rival=True)


def _alarms(document: RuleDocument) -> Iterator[tuple[SwitchRule, str]]:
    return (
        (rule, rule.auto.alarm)
        for rule in document.rules
        if isinstance(rule, SwitchRule) and rule.auto
    )


def _takes_all_odd_paths(rule: Rule) -> bool:
    is_odd = isinstance(rule, EntryRule) and rule.odd_paths and not rule.hosts
    return is_odd and "/" in path_prefixes(rule.match)


def _entrances(lane: LaneRule) -> Iterator[str]:
    """Yield the patterns of the services at which requests enter, as a grant writes patterns."""
    for entrance in lane.enter:
        for pattern in split_negated(entrance.at)[0] or ["*"]:
            yield "*" if pattern[0] == "~" else pattern


def _conflict(document: RuleDocument, rival: RuleDocument, stored: Sequence[RuleDocument]) -> str:
    """Say what a document takes from another part of its gateway, or return ""."""
    if found := first_collision(document, rival, stored):
        host = "any host" if found.host == ANY_HOST else found.host
        return (
            f"{found.entry.id} would take requests for {found.path} at {host} from {rival.title} "
            "(choose other hosts or paths, or have an admin publish this entry once)"
        )
    is_new_team = document.kind == "consumer" and not any(
        rule_document.rules for rule_document in stored
    )
    if is_new_team and document.rules and team_of(document) not in ("", team_of(rival)):
        # Only the entry's owner may accept that another team's keys open it.
        for hazard in unintended(admitting_any_key(rival)):
            return f"{hazard.rule.id} would accept this team's keys (have it list its consumers)"
    taken = {mark for _, mark in _identities(rival)}
    # A name that an entry still lists would open that entry to the new consumer's key.
    listed = (
        rule.auth.keys.consumers
        for rule in rival.rules
        if isinstance(rule, EntryRule) and rule.auth.keys
    )
    taken.update(*listed)
    taken -= {mark for rule_document in stored for _, mark in _identities(rule_document)}
    for consumer, mark in _identities(document):
        if mark in taken:
            what = "name" if mark == consumer.name else "key"
            return f"{consumer.id} has the {what} of a consumer in {rival.title}"
    return ""


def _identities(document: RuleDocument) -> Iterator[tuple[ConsumerRule, str]]:
    """Yield each consumer with its name, and with each of its keys."""
    consumers = (rule for rule in document.rules if isinstance(rule, ConsumerRule))
    return ((consumer, mark) for consumer in consumers for mark in (consumer.name, *consumer.keys))
