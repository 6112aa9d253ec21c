"""Checks a plan against the service as it runs, and builds its rollout."""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from contextlib import suppress
from copy import copy
from itertools import pairwise

from ssgovern.capabilities.rollouts import limits, wording
from ssgovern.capabilities.rollouts.browsers import survey_gateways
from ssgovern.capabilities.rollouts.dubbo_ports import PortReader, ServicePorts
from ssgovern.capabilities.rollouts.judging.evidence import has_incoming_calls
from ssgovern.capabilities.rollouts.judging.intervals import aligned
from ssgovern.capabilities.rollouts.model import (
    AWAITING_ROLLOUT,
    PROMOTED,
    Alone,
    Rollout,
    RolloutPlan,
    RolloutWarning,
    Running,
)
from ssgovern.capabilities.rollouts.observer import Observer, Roster, alarms_named
from ssgovern.capabilities.rollouts.states import takeover, traffic_plan
from ssgovern.capabilities.rollouts.steps import ALL, LAST, percentages, splits_traffic
from ssgovern.capabilities.rules.checking.overlap import hidden_rules
from ssgovern.capabilities.rules.enforcement.followers import (
    unable_clients,
)
from ssgovern.capabilities.rules.java import dubbo
from ssgovern.capabilities.rules.java.interfaces import lacks_interfaces
from ssgovern.capabilities.rules.lanes import LaneLabels
from ssgovern.capabilities.rules.store import RuleStore, StoredDocument, rules_for
from ssgovern.errors import (
    InvalidArgumentError,
    NotFoundError,
    Retry,
    RevisionConflictError,
    SsGovernError,
    UnavailableError,
)
from ssgovern.input_problems import InputProblem
from ssgovern.model import DEFAULT_GROUP, Instance, ServiceKey, check_name
from ssgovern.model.instance import count_processes, is_of_dubbo
from ssgovern.model.names import place_options
from ssgovern.sdk.client.admin.namesakes import has_namesake
from ssgovern.sdk.client.admin.subscribers import NODE_CLIENT_NAME
from ssgovern.sdk.client.registry import Registry
from ssgovern.sdk.rules.language.items import DocumentName
from ssgovern.sdk.rules.language.model import EVERY_SERVICE, RouteRule, Rule, RuleDocument
from ssgovern.sdk.rules.language.values import suggestion

_NAMED_MAX = 10
_RECENT_MS = 120_000
_NO_NAME = "ssgovern-python/"
"""Begins the name of every SDK client that was given none."""


def completed(plan: RolloutPlan) -> RolloutPlan:
    """Return a plan whose last step is all traffic. Raises InvalidArgumentError."""
    if bool(plan.to) == bool(plan.config):
        raise InvalidArgumentError(InputProblem.VERSION_OR_ITEM(), field="to")
    if plan.to != plan.to.strip():
        raise InvalidArgumentError(
            f"the version {plan.to!r} begins or ends with a space", field="to"
        )
    if plan.config:
        check_name("config", plan.config)
        for name, default in (("sticky", ""), ("by", "shares"), ("instances", 0)):
            if getattr(plan, name) != default:
                raise InvalidArgumentError(
                    f"`{name}` cannot be used in a rollout of a configuration item", field=name
                )
    steps = plan.steps if plan.steps[-1:] == [LAST] else [*plan.steps, LAST]
    if any(earlier >= later for earlier, later in pairwise(percentages(steps))):
        raise InvalidArgumentError(InputProblem.FALLING_STEPS(), field="steps")
    changed = {"steps": steps, "ignore": sorted({*plan.ignore})}
    return RolloutPlan.model_validate(plan.model_dump() | changed)


async def ports_of(
    key: ServiceKey, registry: Registry, now_ms: int, *, is_own_group: bool = False
) -> ServicePorts:
    """Return a service's instances, each with its version and the label of its lane."""
    lanes = LaneLabels()
    await lanes.refresh(registry, now_ms / 1000)
    reader = PortReader(lanes)
    if not is_own_group:
        await reader.maybe_find_groups(key, registry, now_ms)
    return await reader.read(key, registry)


def is_repeat(last: Rollout, plan: RolloutPlan, instances: Sequence[Instance]) -> bool:
    """Whether a plan asks for what the last rollout is doing, or has already brought about."""
    if not last.is_decided:
        return last.plan == plan
    if last.state not in PROMOTED or not plan.to or last.plan.to != plan.to:
        return False
    versions = {instance.version for instance in traffic_plan.serving(last, instances)} - {
        *last.marks.kept_out
    }
    if (hold := last.hold) and not hold.yielded_ms:
        versions &= {*hold.holds}
    return plan.to in versions and (not last.marks.is_tidy or versions == {plan.to})


async def survey(
    rollout: Rollout,
    last: Rollout | None,
    ports: ServicePorts,
    registry: Registry,
    observer: Observer,
) -> bool:
    """Record in a new rollout what runs now, and the warnings. Raises if it cannot work.

    Returns whether a second person has already approved it.
    """
    plan, is_approved, instances = rollout.plan, False, ports.instances
    running = [
        instance for instance in traffic_plan.serving(rollout, instances) if instance.enabled
    ]
    if plan.config:
        if not running:
            raise NotFoundError(f"{rollout.service} has no healthy instance to try the item on")
        rollout.fleet = rollout.fleet._replace(
            old_instances=len(traffic_plan.item_readers(running))
        )
        is_approved = await _survey_item(rollout, registry)
    else:
        stored = await RuleStore(registry, rollout.group).stored(rollout.service)
        _survey_versions(rollout, last, instances, _take_over(rollout, stored, running))
        if ports.doubtful and not rollout.is_alone:
            raise RevisionConflictError(wording.doubtful_ports(ports.doubtful_named))
        is_grpc = any(
            instance.metadata.get("protocol", "").lower() == "grpc" for instance in instances
        )
        rollout.setup = rollout.setup._replace(is_grpc=is_grpc)
        await _survey_callers(rollout, ports, stored, registry)
    if rollout.is_alone:
        # Only telemetry remembers a version that came without a rollout. It may be down too.
        with suppress(UnavailableError):
            others = {instance.version for instance in instances} | {
                plan.to,
                *rollout.marks.kept_out,
            }
            recent = {*await observer.versions(rollout)} - others
            if recent.isdisjoint(old := rollout.fleet.old_versions):
                rollout.fleet = rollout.fleet._replace(old_versions=sorted({*old, *recent}))
        return is_approved
    if lanes := {instance.metadata.get("lane", "") for instance in instances} - {""}:
        rollout.caution("lanes", ", ".join(sorted(lanes)[:_NAMED_MAX]))
    await _survey_counts(rollout, instances, registry, observer)
    if plan.fail_on:
        await _survey_alarms(rollout, registry, observer)
    return is_approved


def _warn(rollout: Rollout, warning: RolloutWarning) -> None:
    rollout.setup = rollout.setup._replace(warnings=[*rollout.setup.warnings, warning])


def _take_over(
    rollout: Rollout, stored: Sequence[StoredDocument], running: Sequence[Instance]
) -> Sequence[Instance]:
    """Take over from the team's route; return the instances but for other held-back versions."""
    route = takeover.team_route(stored, rollout.setup.started_ms)
    takeover.follow(rollout, route)
    if route is None:
        return running
    selects = rollout.hold.holds.__contains__ if rollout.hold else route.selects
    served = {instance.version for instance in running if selects(instance.version)}
    if served == {rollout.plan.to} and any(instance.version not in served for instance in running):
        raise RevisionConflictError(f"{rollout.plan.to} already gets the calls of {route.rule.id}")
    if not served:
        return running
    return [
        instance
        for instance in running
        if selects(instance.version) or instance.version == rollout.plan.to
    ]


async def survey_readers(
    rollout: Rollout, registry: Registry, observer: Observer, may_read: Callable[[str], bool]
) -> None:
    """Record the other services that follow a rollout's item, and which of them it can watch."""
    followers = await registry.configuration.followers(rollout.plan.config, group=rollout.group)
    # A port's client is called `orders (Nacos)` if its application is known.
    of_ports = {
        subscriber.service
        for subscriber in followers.subscribers
        if subscriber.port and subscriber.service != subscriber.client_name
    }
    names = sorted({*of_ports, *await observer.readers(rollout)} - {rollout.service, ""})
    readers = [*filter(may_read, names)][: limits.ROLLOUT_READERS_MAX]
    unwatched = sorted({*names} - {*readers})[: limits.ROLLOUT_READERS_MAX]
    rollout.setup = rollout.setup._replace(readers=readers)
    rollout.evidence = rollout.evidence._replace(unwatched=unwatched)


def _survey_versions(
    rollout: Rollout, last: Rollout | None, listed: Sequence[Instance], running: Sequence[Instance]
) -> None:
    to, has_won = rollout.plan.to, last is not None and last.state in PROMOTED
    lost = {
        *rollout.marks.kept_out,
        *(last.fleet.old_versions if last and has_won and not last.marks.is_tidy else ()),
    }
    # A version that has lost is the old one only if it alone serves.
    serving = [instance for instance in running if instance.version not in lost] or running
    if old := [instance for instance in serving if instance.version != to]:
        versions, size = sorted({instance.version for instance in old}), count_processes(old)
        rollout.fleet = rollout.fleet._replace(old_versions=versions, old_instances=size)
        if lost.issuperset(versions):
            rollout.caution("rejected")
        return
    rollout.mode, size = Alone(), 1
    if last is not None and last.plan.to:
        # The old version's instances may have crashed, and so be listed no more.
        versions = sorted({*([last.plan.to] if has_won else last.fleet.old_versions)} - {to})
        rollout.fleet = rollout.fleet._replace(old_versions=versions)
        size = last.instances_for(ALL) if has_won else last.fleet.old_instances
    traffic_plan.note_old_versions(rollout, listed)
    down = [
        instance
        for instance in listed
        if traffic_plan.takes_part(instance) and instance.version in rollout.fleet.old_versions
    ]
    size = max(size, *map(count_processes, (down, serving)))
    rollout.fleet = rollout.fleet._replace(old_instances=size)


async def _survey_item(rollout: Rollout, registry: Registry) -> bool:
    items, name, group = registry.configuration, rollout.plan.config, rollout.group
    trial = await items.trial(name, group=group)
    if trial is None or trial.audience is None:
        raise NotFoundError(
            f"no version of {name} is on trial: give the new one with --file", field="config"
        )
    if splits_traffic(rollout.plan.steps) and rollout.fleet.old_instances < 2:
        raise InvalidArgumentError(
            f"{rollout.service} has only one instance, so there is no other to compare it with. "
            "Start a second one, or use --steps all to compare it with the time before the change",
            field="steps",
        )
    present = await items.get(name, group=group, masked=True)
    rollout.setup = rollout.setup._replace(new_config=trial.version, old_config=present.version)
    followers = (await items.followers(name, group=group)).subscribers
    if rejecting := [follower for follower in followers if follower.rejection]:
        raise RevisionConflictError(
            f"{rejecting[0].client_name} at {rejecting[0].address} already rejects its version "
            f"of {name}: see `ss-govern config followers {name}"
            f"{place_options(rollout.namespace, rollout.group)}`"
        )
    if (
        confirming := sum(bool(follower.version) for follower in followers)
    ) < rollout.fleet.old_instances:
        _warn(rollout, RolloutWarning(kind="unconfirmed", detail=str(confirming)))
    return bool(trial.approved_by) and trial.audience.labels == {AWAITING_ROLLOUT: rollout.service}


async def _survey_callers(
    rollout: Rollout,
    service: ServicePorts,
    stored: Sequence[StoredDocument],
    registry: Registry,
) -> None:
    store, name = (RuleStore(registry, rollout.group), DocumentName.of_rollout(rollout.service))
    if any(document.name == name and not document.is_of_rollout for document in stored):
        raise RevisionConflictError(
            f"the document {name.title} is reserved for rollouts: give yours another `part`"
        )
    if rollout.is_alone:
        return
    documents = [
        document.document for document in stored if document.document and not document.is_of_rollout
    ]
    is_mixed = any(_mixes_versions(rule) for document in documents for rule in document.rules)
    rollout.setup = rollout.setup._replace(has_mixed_rule=is_mixed)
    share = percentages(rollout.plan.steps)[0]
    first = copy(rollout)
    first.phase = Running("shifting", share, until_ms=rollout.setup.started_ms)
    try:
        checked = await store.check(traffic_plan.route_text(first))
        _check_not_hidden(checked.document, documents)
        await store.try_publish(checked)
    except InvalidArgumentError as error:
        # The position in a document that the user has not written would only confuse.
        reason = error.message.partition(": ")[2] if "line" in error.fields else error.message
        reason = re.sub(r"^rules\[\d+\]\.", "", reason)
        raise InvalidArgumentError(f"the rollout's rule cannot be published: {reason}") from None
    unable = await unable_clients(store, checked.document)
    # A node follows a service for its ports, which are named below if a client has asked there.
    clients = [client.client for client in unable if client.client.client_name != NODE_CLIENT_NAME]
    named = [f"{subscriber.client_name} at {subscriber.address}" for subscriber in clients]
    subscribers = await registry.subscribers(rollout.service, group=rollout.group)
    await survey_gateways(rollout, store, subscribers.subscribers)
    if (position := subscribers.position) is not None:
        wait_s = limits.ROLLOUT_ACKNOWLEDGED_MS / 1000
        delivery = await registry.await_applied(
            rollout.service, position, group=rollout.group, timeout=wait_s
        )
        # A busy node may not answer within the short wait.
        unconfirmed = {*subscribers.unconfirmed_ports, *delivery.unconfirmed_ports}
        ports = [f"port {port}" for port in sorted(unconfirmed)]
        in_dubbo = await _ports_of_consumers(service, ports, registry)
        documents = [checked.document, *documents]
        if in_dubbo and await _reaches_dubbo(rollout, service.instances, documents, registry):
            rollout.caution("dubbo", ", ".join(in_dubbo))
            own = (instance for instance in service.instances if instance.id not in service.places)
            if any(is_of_dubbo(instance.metadata) for instance in own):
                ports = [port for port in ports if port not in in_dubbo]
            if not (named := [*ports, *named]):
                # They are still recorded as callers, because they confirm no change.
                named = in_dubbo
                rollout.caution("only-dubbo")
        else:
            named = [*sorted({*ports, *in_dubbo}), *named]
    if named:
        more = f" (+{len(named) - _NAMED_MAX})" if len(named) > _NAMED_MAX else ""
        detail = ", ".join(named[:_NAMED_MAX]) + more
        _warn(rollout, RolloutWarning(kind="callers", detail=detail))


async def _ports_of_consumers(
    service: ServicePorts, own: Sequence[str], registry: Registry
) -> list[str]:
    """Return the ports through which Dubbo's consumers may follow a service, in any group."""
    ports = {*own}
    for key in sorted({*service.places.values()}):
        found = await registry.subscribers(key.service, group=key.group)
        ports |= {f"port {port}" for port in found.unconfirmed_ports}
    return sorted(ports & {"port nacos", "port zookeeper"})


async def _reaches_dubbo(
    rollout: Rollout,
    instances: Sequence[Instance],
    documents: Sequence[RuleDocument],
    registry: Registry,
) -> bool:
    """Whether Dubbo's consumers receive the rollout's rule, which is the first document."""
    is_dubbo = any(is_of_dubbo(instance.metadata) for instance in instances)
    if not is_dubbo or rollout.plan.by == "weights":
        return False
    if await lacks_interfaces(registry, rollout.service):
        return False
    if rollout.group != DEFAULT_GROUP:
        listed = await registry.services(rollout.service)
        if await has_namesake(
            registry, [service.key for service in listed if service.service == rollout.service]
        ):
            return False
    # The first step's rule ends at `started_ms`.
    rules = rules_for(rollout.service, documents, rollout.setup.started_ms // 1000 - 1)
    return all(rule.document != documents[0].title for rule, _ in dubbo.obstacles(rules))


def _check_not_hidden(own: RuleDocument, others: Sequence[RuleDocument]) -> None:
    """Raise InvalidArgumentError if one of the user's routes would leave the rollout no calls."""
    routes = [
        document
        for document in others
        if (document.service, document.kind) == (own.service, own.kind)
    ]
    for rule, before in hidden_rules([own, *routes]):
        if rule.document == own.title and before.document != own.title:
            raise InvalidArgumentError(
                f"{before.id} already decides where these calls go, and a rollout can take over "
                "only from a rule that selects versions and does nothing else. Change that rule, "
                "and start the rollout again"
            )


def _mixes_versions(rule: Rule) -> bool:
    """Whether a rule sends calls to instances of both versions, which a proxy counts together."""
    if not isinstance(rule, RouteRule):
        return False
    return any("version" not in dict(to) for to in [side.to for side in rule.split] or [rule.to])


async def _survey_counts(
    rollout: Rollout, instances: Sequence[Instance], registry: Registry, observer: Observer
) -> None:
    now_ms, roster = rollout.setup.started_ms, Roster()
    roster.update(instances)
    since_ms = aligned(now_ms - _RECENT_MS)
    try:
        counts = await observer.counts(rollout, roster, since_ms, now_ms)
    except SsGovernError as error:
        failure = UnavailableError(f"a rollout needs call counts: {error.message}")
        failure.retry = Retry.NEVER
        raise failure from None
    is_proxied, has_calls = (
        any(interval.is_proxied for interval in counts),
        any(map(has_incoming_calls, counts)),
    )
    rollout.evidence = rollout.evidence._replace(is_proxied=is_proxied, has_calls=has_calls)
    if any(interval.whole for interval in counts):
        rollout.caution("apportioned")
    if has_calls:
        return
    subscribers = (await registry.subscribers(rollout.service, group=rollout.group)).subscribers
    callers = [
        subscriber for subscriber in subscribers if subscriber.client_name != NODE_CLIENT_NAME
    ]
    has_callers = bool(callers) or any(
        warning.kind == "callers" for warning in rollout.setup.warnings
    )
    rollout.setup = rollout.setup._replace(has_callers=has_callers)
    rollout.evidence = rollout.evidence._replace(is_worker=not has_callers)
    if not any(interval.old.total for interval in counts):
        _warn(rollout, RolloutWarning(kind="no-calls"))
    if nameless := [
        caller.address for caller in callers if caller.client_name.startswith(_NO_NAME)
    ]:
        rollout.caution("nameless", ", ".join(nameless[:_NAMED_MAX]))


async def _survey_alarms(rollout: Rollout, registry: Registry, observer: Observer) -> None:
    store = RuleStore(registry, rollout.group)
    for name in rollout.plan.fail_on:
        known: list[str] = []
        for service, alarm in alarms_named(name, rollout.service):
            stored = await store.stored(service, EVERY_SERVICE)
            documents = [
                document.document
                for document in stored
                if document.document and document.name.kind == "alarm"
            ]
            known = [rule.name for document in documents for rule in document.rules if rule.on]
            if alarm in known:
                break
        else:
            hint = suggestion(name, known) if known else "publish a rule of kind alarm"
            raise NotFoundError(f"there is no alarm {name!r}: {hint}", field="fail_on")
    if firing := await observer.firing(rollout):
        raise RevisionConflictError(
            f"the alarm {firing[0]!r} is already firing: resolve it first", field="fail_on"
        )
