"""Decides, for each process that would have to apply a rule, whether it does. Pure.

Invariant: a process counts as enforcing a rule only if it has said that it supports the rule and
that it is in the place where the rule applies. Callers that never ask a node cannot be seen.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import replace

from ssgovern.capabilities.rules.enforcement import of_providers, of_sentinel, of_starter
from ssgovern.capabilities.rules.enforcement.evidence import (
    ServiceEvidence,
    host_of,
    interfaces_in,
    name_of,
)
from ssgovern.capabilities.rules.enforcement.of_ejection import unprotected
from ssgovern.capabilities.rules.enforcement.status import NAMED_MAX, ProcessStatus, named
from ssgovern.capabilities.rules.java import dubbo
from ssgovern.model import DEFAULT_GROUP, Instance
from ssgovern.sdk.calls.records.counts import OLD_MARKS
from ssgovern.sdk.client.admin.subscribers import Subscriber
from ssgovern.sdk.rules.enforcers import reports
from ssgovern.sdk.rules.enforcers.dubbo import DUBBO
from ssgovern.sdk.rules.enforcers.envoy import ENVOY
from ssgovern.sdk.rules.enforcers.grpc import GRPC
from ssgovern.sdk.rules.enforcers.sdk import DEFAULT_MARKS, MARKS, SDK, features_of
from ssgovern.sdk.rules.enforcers.starter import (
    BASIC_STARTER,
    CLOSABLE_GAPS,
    DUBBO_LANES,
    SPRING_GATEWAY,
    STARTER,
    applies_incoming,
)
from ssgovern.sdk.rules.enforcers.support import Gap
from ssgovern.sdk.rules.language import roles
from ssgovern.sdk.rules.language.fields import used_fields
from ssgovern.sdk.rules.language.matching import compile_patterns, parse_address
from ssgovern.sdk.rules.language.model import (
    EVERY_SERVICE,
    GATEWAY_KINDS,
    BreakerRule,
    CallRule,
    LaneEntrance,
    LaneRule,
    LimitRule,
    Match,
    RouteRule,
    Rule,
    RuleDocument,
    SwitchRule,
    key_names,
    matches_of,
)

_NOTICEABLY_LATE_S = 3.0
"""A time-out below this is only partly enforced if it may end a call 1 s late."""
_REST_CLIENTS = "RestTemplate/RestClient", "RequestFactory"
"""The starter's names for the clients whose time-outs only their request factory can set."""


def process_statuses(
    rule: Rule, document: RuleDocument, evidence: ServiceEvidence
) -> list[ProcessStatus]:
    """Judge the processes of one service that would have to apply a rule of a document."""
    alone = replace(document, rules=(rule,))
    if address := _address_as_caller(rule):
        return [ProcessStatus("", "caller-is-address", address)]
    if document.kind in GATEWAY_KINDS:
        gateways = (
            follower
            for follower in evidence.followers
            if _is_gateway(follower) and _serves(follower, evidence)
        )
        found = [_of_follower(gateway, alone, evidence) for gateway in gateways]
        return found or [ProcessStatus("", "no-gateway")]
    if not (isinstance(rule, LimitRule) and rule.at == "callee"):
        only_gateways = isinstance(rule, LimitRule) and rule.at == "gateway"
        found = list(_of_callers(alone, evidence, only_gateways=only_gateways))
        found += of_providers.unselected(rule, evidence)
        if isinstance(rule, LaneRule):
            found += _of_entrances(rule, alone, evidence)
        if isinstance(rule, BreakerRule) and (unable := without_ejection(rule, evidence)):
            overruled = {ProcessStatus(process.process) for process in unable}
            found = [process for process in found if process not in overruled] + unable
        if evidence.marks and isinstance(rule, BreakerRule) and rule.failure.is_marked_by_default:
            found = _of_marks(found, evidence)
        is_absent = not (evidence.instances or document.service == EVERY_SERVICE)
        is_for_sentinel = isinstance(rule, LimitRule | BreakerRule | SwitchRule)
        if not found and is_absent and is_for_sentinel and evidence.group != DEFAULT_GROUP:
            # The name may be that of a route in a Spring Cloud Gateway, which never registers.
            return [ProcessStatus("", "absent-from-group")]
        return found or [ProcessStatus("", "no-gateway" if only_gateways else "no-callers")]
    found = list(_of_instances(alone, evidence))
    if (
        found
        and not any(process.cause for process in found)
        and _has_no_matching_caller(rule, evidence)
    ):
        found.append(ProcessStatus("", "no-matching-caller", ", ".join(rule.match.caller)))
    if not found and document.service != EVERY_SERVICE:
        # The SDK applies the limits of an outside host or a guarded block in the caller.
        callers = (caller for caller in _governed_callers(evidence) if _is_sdk(caller))
        found = [_of_follower(caller, alone, evidence) for caller in callers]
        found += (
            of_starter.of_clients(_of_follower(caller, alone, evidence), caller, rule, evidence)
            for caller in _governed_callers(evidence)
            if of_starter.guards_block(caller, evidence)
        )
    if not (evidence.instances or _starters_applying(rule, evidence)):
        found += of_sentinel.of_unregistered(rule, evidence)
    return found or [ProcessStatus("", "no-instances")]


def _of_marks(found: list[ProcessStatus], evidence: ServiceEvidence) -> list[ProcessStatus]:
    """Lower the statuses of the callers whose breaker misses the service's marked failures."""
    callers = () if OLD_MARKS in evidence.marks else evidence.followers
    counting = {name_of(client) for client in callers if DEFAULT_MARKS in client.features}
    return [
        status
        if status.cause or status.process in counting
        else ProcessStatus(status.process, "ignores-marks", evidence.service)
        for status in found
    ]


def proxies_calling(evidence: ServiceEvidence) -> list[Subscriber]:
    """Return the callers that are Envoy, or a gRPC library that reads xDS."""
    return [
        caller
        for caller in _governed_callers(evidence)
        if not (_is_sdk(caller) or _is_poller(caller))
    ]


def without_ejection(rule: BreakerRule, evidence: ServiceEvidence) -> list[ProcessStatus]:
    """Judge the proxies in which a breaker cannot eject the instances of some destination."""
    callers = [
        subscriber for subscriber in proxies_calling(evidence) if _may_match(rule, subscriber)
    ]
    rules = evidence.in_force or evidence.rules
    names = unprotected(rule, evidence.service, rules, evidence.instances) if callers else []
    return [
        ProcessStatus(name_of(caller), "too-few-instances", named(names))
        for caller in callers
        if names
    ]


def sentinel_items(rules: Sequence[Rule], evidence: ServiceEvidence) -> set[str]:
    """Return the items whose readers `process_statuses` needs in `evidence.readers`."""
    callers = {
        subscriber.service
        for subscriber in evidence.subscribers
        if subscriber.port or _is_poller(subscriber)
    }
    callers |= {
        subscriber.service
        for _, there in evidence.dubbo_groups
        for subscriber in there.subscribers
        if subscriber.port
    }
    own = [evidence.service] if _unguarded(evidence)[0] or not evidence.instances else []
    found: set[str] = set()
    for rule in rules:
        is_own = isinstance(rule, LimitRule) and rule.at == "callee"
        if isinstance(rule, LimitRule | BreakerRule | SwitchRule) and (own if is_own else callers):
            offer = of_sentinel.offer_of(rule, evidence)
            for application in own if is_own else callers:
                found.update(of_sentinel.items_for(application, offer))
    return found


# --- kinds of clients ----------------------------------------------------------------------


def _is_sdk(client: Subscriber) -> bool:
    return SDK in reports.enforcers_of(client.features)


def _is_gateway(client: Subscriber) -> bool:
    return "at-gateway" in client.features


def _is_poller(client: Subscriber) -> bool:
    return reports.POLLER in client.features or "is:starter" in client.features


def _serves(client: Subscriber, evidence: ServiceEvidence) -> bool:
    """Whether a client says that it receives the service's requests."""
    is_stated = roles.place_in(client.roles, evidence.service) is not None
    return is_stated or reports.serving(evidence.service) in client.features


# --- one client that follows the rules -----------------------------------------------------


def _of_follower(
    client: Subscriber, alone: RuleDocument, evidence: ServiceEvidence
) -> ProcessStatus:
    [rule], name = alone.rules, name_of(client)
    if not reports.enforcers_of(client.features):
        return ProcessStatus(name, "unsupported-release")
    unknown = features_of(alone) - {*client.features}
    # An older starter reads the rest of such a rule, while an older SDK rejects all of it.
    if unknown and not (unknown == {MARKS} and _is_poller(client)):
        return ProcessStatus(name, "too-old", ", ".join(sorted(unknown)))
    gaps = reports.unobeyed(alone, client.features, client.service)
    is_basic = BASIC_STARTER in reports.enforcers_of(client.features)
    needs_mode = is_basic and not STARTER.gaps_in(rule)
    if gaps and _is_void(rule, gaps):
        return _of_gaps(client, gaps, "setting-off", "basic-mode" if needs_mode else "unsupported")
    report = evidence.reports.get(alone.title, {}).get(client.session_id)
    if (version := evidence.versions.get(alone.title)) is not None:
        if report is not None and report.rejection:
            cause = "rejected" if rule.id in report.rejection else "document-rejected"
            return ProcessStatus(name, cause, report.rejection)
        if report is None or report.version < version:
            return ProcessStatus(name, "behind")
    if lacked := _lacked_keys(client, rule, report.warning if report else "", evidence):
        return ProcessStatus(name, "no-key-bean" if _is_poller(client) else "no-key", lacked)
    if gaps:
        untimed = reports.values_of("no-timeouts", client.features)
        has_factory = any(client_name.endswith(_REST_CLIENTS) for client_name in untimed)
        needs_factory = has_factory and any(gap.name == "timeouts" for gap in gaps)
        cause = "request-factory" if needs_factory else "partly-supported"
        cause = "basic-mode-in-part" if needs_mode else cause
        return _of_gaps(client, gaps, "setting-off-in-part", cause)
    if unknown and not (isinstance(rule, BreakerRule) and rule.failure.marked is False):
        return ProcessStatus(name, "blind-to-marks")
    if isinstance(rule, SwitchRule | BreakerRule) and rule.fallback and report is not None:
        # An SDK warns about a document only if it lacks one of its fallbacks.
        is_lacked = report.warning and roles.having(rule.fallback) not in client.roles
        if is_lacked:
            return ProcessStatus(name, "no-fallback", rule.fallback)
    is_short = isinstance(rule, CallRule) and 0 < (rule.timeout_s or 0) < _NOTICEABLY_LATE_S
    return ProcessStatus(name, "late-timeout" * (is_short and roles.LATE_TIMEOUTS in client.roles))


def _lacked_keys(client: Subscriber, rule: Rule, warning: str, evidence: ServiceEvidence) -> str:
    """Name the keys of a limit that a client's application does not supply."""
    return ", ".join(
        name
        for name in key_names([rule])
        if name in roles.keys_lacked(warning)
        or reports.lacks_key(client.features, evidence.service, name)
    )


def _is_void(rule: Rule, gaps: Sequence[Gap]) -> bool:
    """Whether a client's gaps leave nothing of a rule."""
    if any(gap.skips_rule for gap in gaps):
        return True
    if isinstance(rule, BreakerRule):
        return any(gap.name == "in-a-row" for gap in gaps) and rule.open_when.ratio is None
    # A call that fails with a code has still met its fault.
    lost = [gap for gap in gaps if gap.name != "answer"]
    own = [path for path in used_fields(rule) if path.startswith(("call.", "route."))]
    return bool(own) and all(any(gap.covers(path) for gap in lost) for path in own)


def _of_gaps(client: Subscriber, gaps: Sequence[Gap], if_off: str, otherwise: str) -> ProcessStatus:
    settings = reports.values_of("off", client.features)
    if settings and any(gap.name in CLOSABLE_GAPS for gap in gaps):
        return ProcessStatus(name_of(client), if_off, settings[0])
    return ProcessStatus(name_of(client), otherwise, ", ".join(map(str, gaps)))


# --- the service's instances ---------------------------------------------------------------


def _guards(evidence: ServiceEvidence) -> list[Subscriber]:
    return [
        follower
        for follower in evidence.followers
        if _serves(follower, evidence) and not _is_poller(follower)
    ]


def _starters_applying(rule: Rule, evidence: ServiceEvidence) -> list[Subscriber]:
    return [
        follower
        for follower in evidence.followers
        if isinstance(rule, LimitRule)
        and _serves(follower, evidence)
        and applies_incoming(rule, follower.features)
    ]


def _unguarded(evidence: ServiceEvidence) -> tuple[list[Instance], list[Instance]]:
    """Return the instances that receive calls, and that no client says it serves.

    The second list has those that were only counted against clients that state no port.
    """
    counted: list[Instance] = []
    places: Counter[roles.StatedPlace] = Counter()
    for client in _guards(evidence):
        host, port = roles.place_in(client.roles, evidence.service) or ("", 0)
        place = roles.StatedPlace(host or roles.checksum(host_of(client)), port)
        # The workers of one instance share its port. Without a port, each counts as an instance.
        places[place] = 1 if port else places[place] + 1
    left = [(roles.checksum(member.host), member) for member in evidence.instances]
    # An instance may be registered under another address than its process connects from.
    for needs_host, has_port in ((True, True), (False, True), (True, False), (False, False)):
        before, left = left, []
        candidates = [
            stated_place for stated_place in places if bool(stated_place.port) == has_port
        ]
        for host, instance in before:
            port = instance.port if has_port else 0
            fitting = [roles.StatedPlace(host, port)] if needs_host else candidates
            if found := next(
                (
                    stated_place
                    for stated_place in fitting
                    if stated_place.port == port and places[stated_place] > 0
                ),
                None,
            ):
                places[found] -= 1
                counted += [] if has_port else [instance]
            else:
                left.append((host, instance))
        if needs_host and not has_port:
            # Further workers on an instance's own machine do not stand for instances elsewhere.
            for host in {roles.checksum(member.host) for member in evidence.instances}:
                del places[roles.StatedPlace(host, 0)]
    return [member for _, member in left if member.available], counted


def _of_instances(alone: RuleDocument, evidence: ServiceEvidence) -> Iterator[ProcessStatus]:
    service, (left, counted) = evidence.service, _unguarded(evidence)
    starters = _starters_applying(alone.rules[0], evidence)
    left = of_starter.unguarded(left, starters, service)
    yield from (
        _of_follower(subscriber, alone, evidence) for subscriber in (*_guards(evidence), *starters)
    )
    applying = {starter.session_id for starter in starters}
    others = [
        follower
        for follower in evidence.followers
        if _is_poller(follower) and follower.session_id not in applying
    ]
    is_spring = any(_serves(subscriber, evidence) for subscriber in others)
    is_basic = any(
        _serves(subscriber, evidence) and not of_starter.is_full(subscriber)
        for subscriber in others
    )
    is_java = is_spring or of_sentinel.has_sentinel(service, evidence)
    is_hidden = any(
        subscribers is None
        for name, subscribers in evidence.readers.items()
        if name.startswith(service)
    )
    java = [
        member
        for member in left
        if is_java or _is_of_spring(member) or (is_hidden and member.lease_ms)
    ]
    for status in of_sentinel.of_instances(java, alone.rules[0], evidence):
        yield of_starter.advise_upgrade(status) if is_basic else status
    cause = "unstated" if _may_guard(evidence) else "unguarded-instance"
    judged = {member.id for member in java}
    for instance in (member for member in left if member.id not in judged):
        twins = [other.address for other in counted if other.host == instance.host][:NAMED_MAX]
        yield ProcessStatus(f"{service} at {' or '.join((instance.address, *twins))}", cause)


def _of_entrances(
    lane: LaneRule, alone: RuleDocument, evidence: ServiceEvidence
) -> Iterator[ProcessStatus]:
    """Judge the instances at which requests should enter a lane.

    Only a service that `at` names in full counts: a pattern also fits services that call nothing.
    """
    service = evidence.service
    entrances = [entrance for entrance in lane.enter if service in entrance.at]
    serving = [follower for follower in evidence.followers if _serves(follower, evidence)]
    if not entrances or any(map(_is_gateway, serving)):
        return
    yield from (_of_follower(subscriber, alone, evidence) for subscriber in serving)
    # A governed client draws the lane for each call, which suffices if no request is to be read.
    calls_as = roles.calling_as(service)
    if _may_guard(evidence):
        cause = "unstated"
    elif any(map(_reads_request, entrances)):
        cause = "unguarded-entrance"
    elif any(
        calls_as in subscriber.roles
        for subscriber in evidence.reports.get(alone.title, {}).values()
    ):
        return
    else:
        cause = "unknown-entrance"
    has_starter = any(map(_is_poller, serving))
    for instance in _unguarded(evidence)[0]:
        if _is_of_spring(instance) or not has_starter:
            yield ProcessStatus(f"{service} at {instance.address}", cause)


def _reads_request(entrance: LaneEntrance) -> bool:
    of_request = replace(entrance.match, caller=(), caller_labels=())
    return of_request != Match() or bool(entrance.sticky)


def _may_guard(evidence: ServiceEvidence) -> bool:
    """Whether an SDK that is too old to state its role may receive the service's requests."""
    callers = {subscriber.session_id for subscriber in evidence.subscribers}
    return any(
        _is_sdk(follower) and not follower.roles and follower.session_id not in callers
        for follower in evidence.followers
    )


def _is_of_spring(instance: Instance) -> bool:
    return instance.metadata.get("preserved.register.source") == "SPRING_CLOUD"


# --- the service's callers -----------------------------------------------------------------


def _governed_callers(evidence: ServiceEvidence) -> Iterator[Subscriber]:
    subscribed = {subscriber.session_id for subscriber in evidence.subscribers}
    for client in evidence.followers:
        # A guarded block follows the rules of a name without instances, and nothing else.
        has_block = _is_sdk(client) and not (evidence.instances or _serves(client, evidence))
        if client.session_id in subscribed or has_block:
            yield client


def _of_callers(
    alone: RuleDocument, evidence: ServiceEvidence, *, only_gateways: bool
) -> Iterator[ProcessStatus]:
    [rule] = alone.rules
    if not evidence.instances and alone.service == EVERY_SERVICE:
        return
    yield from _of_old_consumers(rule, evidence)
    for client in _governed_callers(evidence):
        if not _may_match(rule, client):
            continue
        if _is_poller(client):
            for status in _of_starter(client, alone, evidence, only_gateways=only_gateways):
                yield of_starter.of_clients(status, client, rule, evidence)
        elif only_gateways and not _is_gateway(client):
            continue
        elif roles.calling_as("") in client.roles and not _fits(rule, ""):
            yield ProcessStatus(name_of(client), "anonymous-caller")
        else:
            status = _of_follower(client, alone, evidence)
            cause = status.cause or (_unseen_lane(client) if _needs_lane(rule) else "")
            yield status._replace(cause=cause)
    yield from _of_dubbo_groups(rule, evidence)
    if evidence.instances:
        if not (rule.match.rpc and evidence.dubbo_groups and _is_for_dubbo(rule)):
            yield from _of_ungoverned_callers(rule, evidence, only_gateways=only_gateways)
    elif isinstance(rule, RouteRule | SwitchRule | CallRule) and (
        item := _replacing(rule, evidence)
    ):
        # Dubbo 2.7 registers only its interfaces, so its application has no instances.
        yield ProcessStatus("", "dubbo-replaced", item)


def _of_starter(
    client: Subscriber, alone: RuleDocument, evidence: ServiceEvidence, *, only_gateways: bool
) -> Iterator[ProcessStatus]:
    [rule] = alone.rules
    if not isinstance(rule, LimitRule | BreakerRule):
        if not of_starter.calls_only_by_dubbo(client, evidence):
            yield _of_follower(client, alone, evidence)
    elif not of_starter.is_full(client):
        for status in _of_java_caller(client, rule, evidence, only_gateways=only_gateways):
            yield of_starter.advise_upgrade(status)
    elif not only_gateways or SPRING_GATEWAY in client.features:
        yield _of_follower(client, alone, evidence)


def _needs_lane(rule: Rule) -> bool:
    """Whether a rule works only if the caller knows the lane of each call."""
    return isinstance(rule, LaneRule) or any(match.lane for match in matches_of(rule))


def _unseen_lane(client: Subscriber) -> str:
    """Return the cause if a caller's own code has to pass the lane on, which no node can see."""
    kinds = reports.enforcers_of(client.features)
    if GRPC in kinds:
        return "grpc-lane"
    return "proxy-lane" if ENVOY in kinds and not _is_gateway(client) else ""


def _is_for_dubbo(rule: Rule) -> bool:
    return not (isinstance(rule, LimitRule | BreakerRule) or dubbo.is_only_http(rule.match))


def _of_dubbo_groups(rule: Rule, evidence: ServiceEvidence) -> Iterator[ProcessStatus]:
    """Judge the consumers in Dubbo's own groups. The callers in the service's group use HTTP."""
    for instances, callers in evidence.dubbo_groups if _is_for_dubbo(rule) else ():
        there = replace(
            evidence,
            instances=instances,
            subscribers=callers.subscribers,
            ports=callers.unconfirmed_ports,
        )
        yield from _of_ungoverned_callers(rule, there, only_gateways=False)


def _of_old_consumers(rule: Rule, evidence: ServiceEvidence) -> Iterator[ProcessStatus]:
    is_condition = isinstance(rule, RouteRule | SwitchRule)
    for name, release in evidence.old_consumers.items():
        lacks_matchers = release.startswith(dubbo.WITHOUT_MATCHERS)
        if is_condition and evidence.has_split:
            yield ProcessStatus(name, "dubbo-split")
        elif lacks_matchers and is_condition and rule.match.headers:
            yield ProcessStatus(name, "dubbo-headers")
        elif lacks_matchers and isinstance(rule, LaneRule):
            yield ProcessStatus(name, "dubbo-lane")


def _of_ungoverned_callers(
    rule: Rule, evidence: ServiceEvidence, *, only_gateways: bool
) -> Iterator[ProcessStatus]:
    governed = {follower.session_id for follower in evidence.followers}
    reaches_dubbo = (
        evidence.is_dubbo
        and not isinstance(rule, LimitRule | BreakerRule)
        and all(other.id != rule.id for other, _ in dubbo.obstacles(evidence.rules))
    )
    guarded = of_starter.dubbo_consumers(_governed_callers(evidence))
    for client in evidence.subscribers:
        # Nodes, bridges and commands make no calls, and Spring subscribes to its own service.
        is_ours = client.client_name.startswith(("ss-govern ", "ss-govern/"))
        is_itself = bool(client.port) and client.service == evidence.service
        if client.session_id in governed or is_ours or is_itself or not _may_match(rule, client):
            continue
        if client.port and reaches_dubbo:
            yield _of_dubbo(name_of(client), client.port, rule, evidence, client.service)
        elif client.port and guarded[client.service] and isinstance(rule, LimitRule | BreakerRule):
            # This is the Dubbo client of a process whose starter has been judged.
            guarded[client.service] -= 1
        elif client.port and isinstance(rule, LimitRule | BreakerRule | SwitchRule):
            yield from _of_java_caller(client, rule, evidence, only_gateways=only_gateways)
        elif not only_gateways:
            yield ProcessStatus(name_of(client), "ungoverned-caller")
    for port in (
        ()
        if only_gateways
        else {*evidence.ports} - {subscriber.port for subscriber in evidence.subscribers}
    ):
        if reaches_dubbo and port in ("nacos", "zookeeper"):
            yield _of_dubbo("", port, rule, evidence)
        else:
            yield ProcessStatus("", "other-port", port)


def _of_dubbo(
    process: str, port: str, rule: Rule, evidence: ServiceEvidence, application: str = ""
) -> ProcessStatus:
    if withheld := evidence.withheld.get(rule.document):
        return withheld._replace(process=process)
    if replacing := _replacing(rule, evidence):
        return ProcessStatus(process, "dubbo-replaced", replacing)
    if unmapped := sorted(interfaces_in(rule).intersection(evidence.unmapped)):
        return ProcessStatus(process, "dubbo-unmapped", named(unmapped))
    if evidence.lacks_interfaces and not isinstance(rule, LaneRule):
        return ProcessStatus(process, "dubbo-no-interfaces", evidence.service)
    if gaps := [gap for gap in DUBBO.gaps_in(rule) if gap.name != "enter"]:
        cause = "unsupported" if _is_void(rule, gaps) else "partly-supported"
        return ProcessStatus(process, cause, ", ".join(map(str, gaps)))
    if isinstance(rule, LaneRule) and not any(
        subscriber.service == application and DUBBO_LANES in subscriber.features
        for subscriber in evidence.reports.get(rule.document, {}).values()
    ):
        return ProcessStatus(process, "dubbo-tag")
    # Consumers on the Nacos port do not register, so `old_consumers` cannot name the old ones.
    if port == "nacos" and isinstance(rule, RouteRule) and rule.split:
        return ProcessStatus(process, "dubbo-release", "3.3")
    if port == "nacos" and (isinstance(rule, LaneRule) or rule.match.headers):
        return ProcessStatus(process, "dubbo-release", "3.2")
    return ProcessStatus(process, "dubbo")


def _replacing(rule: Rule, evidence: ServiceEvidence) -> str:
    """Return the published items that keep a rule from Dubbo, for a message."""
    suffix = {LaneRule: dubbo.TAGS, CallRule: dubbo.OVERRIDES}.get(type(rule), dubbo.CONDITIONS)
    interfaces = interfaces_in(rule)
    return named(
        [
            name.subject + name.suffix
            for name in evidence.replaced
            if name.suffix == suffix and (not interfaces or name.interface in interfaces)
        ]
    )


def _of_java_caller(
    client: Subscriber, rule: Rule, evidence: ServiceEvidence, *, only_gateways: bool
) -> Iterator[ProcessStatus]:
    if only_gateways and not of_sentinel.is_gateway(client.service, evidence):
        return
    if client.port and client.service == client.client_name:
        yield ProcessStatus(name_of(client), "not-checked", "its application's name is unknown")
    else:
        yield of_sentinel.of_caller(name_of(client), client.service, rule, evidence)


def _may_match(rule: Rule, client: Subscriber) -> bool:
    """Whether a rule's `caller` may mean a client. It may if the client's name is unknown."""
    name = client.service
    if not rule.match.caller or _fits(rule, name):
        return True
    if roles.calling_as("") in client.roles:
        return _fits(rule, "")
    return not (roles.calling_as(name) in client.roles or name != client.client_name)


def _address_as_caller(rule: Rule) -> str:
    """Return an address that a rule compares with a caller's name; empty if there is none."""
    names = (pattern.removeprefix("!") for match in matches_of(rule) for pattern in match.caller)
    return next((name for name in names if parse_address(name)), "")


def _has_no_matching_caller(rule: Rule, evidence: ServiceEvidence) -> bool:
    """Whether a service applies a rule for certain callers, and none of them is known to call."""
    if not rule.match.caller or of_sentinel.has_sentinel(evidence.service, evidence):
        # Sentinel's origin is whatever the application's own code returns.
        return False
    callers = (
        subscriber for subscriber in evidence.subscribers if not _serves(subscriber, evidence)
    )
    return not any(_may_match(rule, caller) for caller in callers)


def _fits(rule: Rule, caller: str) -> bool:
    return not rule.match.caller or bool(compile_patterns(rule.match.caller)(caller or None))
