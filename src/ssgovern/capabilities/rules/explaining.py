"""Puts the decision about one request into words, step by step. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import NamedTuple
from urllib.parse import parse_qsl

from ssgovern.capabilities.rules.checking.warnings import labels_text
from ssgovern.model.instance import Instance
from ssgovern.sdk.calls.outside import NO_RETRY, for_outside, has_own
from ssgovern.sdk.rules.language import model
from ssgovern.sdk.rules.language.fields import declared_fields, kind_of, used_fields
from ssgovern.sdk.rules.language.reference import RuleDecision, decide
from ssgovern.sdk.rules.language.request import PlainRequest
from ssgovern.sdk.rules.language.values import Field

_WORDED = """
    to split sticky otherwise mirror.to mirror.share fault.share fault.delay fault.answer timeout
    attempt-timeout retry.on retry.attempts retry.methods balance.by balance.key balance.near
    balance.warmup at by rate concurrency wait shared adaptive.median answer fallback level open-for
    open-when.ratio open-when.of-at-least open-when.within open-when.in-a-row members enter.at
    enter.match enter.share enter.sticky
"""


class ExplainedStep(NamedTuple):
    """One step of a call."""

    step: str
    """The kind of step: lane, switch, limit, breaker, members, route, balance, attempt
    or callee.
    """
    outcome: str
    rule: str = ""
    """The id of the rule that decided; empty if the default applies."""
    instances: tuple[str, ...] | None = None
    """The ids of the instances that are left, for the steps that choose among them."""


class Explanation(NamedTuple):
    """How a request is decided."""

    steps: tuple[ExplainedStep, ...]
    result: str


def request_from(
    *,
    caller: str = "",
    caller_labels: Mapping[str, str] | None = None,
    method: str = "GET",
    path: str = "/",
    rpc: str = "",
    headers: Mapping[str, str] | None = None,
    ip: str = "",
    lane: str = "",
) -> PlainRequest:
    """Build a request from a user's input.

    The query string is taken from `path`, and the cookies from the `Cookie` header.
    """
    lowered = {name.lower(): value for name, value in (headers or {}).items()}
    path, _, query = path.partition("?")
    rpc = rpc.removeprefix("/")

    def pairs(header: str, separator: str) -> dict[str, str]:
        parts = (part.partition("=") for part in reversed(lowered.get(header, "").split(separator)))
        return {name.strip(): value.strip() for name, equals, value in parts if equals}

    return PlainRequest(
        method="POST" if rpc else method.upper(),
        path=f"/{rpc or path.removeprefix('/')}",
        rpc=rpc,
        caller=caller,
        caller_labels=dict(caller_labels or {}),
        ip=ip,
        lane=lane or pairs("baggage", ",").get("ssg.lane", "").partition(";")[0],
        headers=lowered,
        parameters=dict(reversed(parse_qsl(query, keep_blank_values=True))),
        cookies={n: v.removeprefix('"').removesuffix('"') for n, v in pairs("cookie", ";").items()},
    )


def explain(
    rules: model.RuleSet, service: str, request: PlainRequest, instances: Sequence[Instance] | None
) -> Explanation:
    """Explain a call of `service`. If `instances` is None, the explanation omits them."""
    # Without a list of instances, only a route's labels show that a dotted name is a service.
    is_listed = (
        any(route.to or route.split for route in rules.routes)
        if instances is None
        else bool(instances)
    )
    if "." in service and has_own(rules) and not is_listed:
        return _explain_outside(for_outside(rules), service, request)
    return _explain(rules, service, request, instances)


def _explain_outside(rules: model.RuleSet, host: str, request: PlainRequest) -> Explanation:
    rules = replace(rules, calls=(*rules.calls, model.CallRule(retry=NO_RETRY)))
    steps, result = _explain(rules, host, request, None)
    kept = (
        step
        for step in steps
        if step.step in ("switch", "limit", "attempt") or (step.rule and step.step != "balance")
    )
    return Explanation(tuple(kept), f"{result} ({host} is an outside host)")


def _explain(
    rules: model.RuleSet, service: str, request: PlainRequest, instances: Sequence[Instance] | None
) -> Explanation:
    decision = decide(rules, service, request, instances or ())
    steps = list(_lane_steps(decision))
    if (switch := decision.switch) is not None:
        result = f"the caller gets {_instead(switch)}, and {service} is not called"
        return Explanation((*steps, ExplainedStep("switch", result, switch.id)), result)
    steps.append(ExplainedStep("switch", "none that is on matches"))
    steps += limit_steps("limit", "the caller", decision.caller_limits)
    steps += _breaker_steps(decision.breakers)
    if instances is not None:
        steps.append(_members_step(decision, rules))
    steps += _route_steps(decision, are_known=instances is not None)
    steps += _call_steps(decision.call)
    steps += limit_steps("callee", service, decision.callee_limits)
    steps += _further_steps(steps, rules)
    reached = _ids(instance for way in decision.ways for instance in way.instances)
    failing = sum(way.share for way in decision.ways if not way.instances)
    closed = [
        rule for rule in (*decision.caller_limits, *decision.callee_limits) if rule.concurrency == 0
    ]
    if closed:
        result = f"{closed[0].id} rejects the call with status {closed[0].answer.status}"
    elif instances is None:
        result = f"the call goes to {service}"
    elif reached:
        result = f"the call goes to {'one of ' * (len(reached) > 1)}{_some(reached)}"
        result += f"; {_percent(failing)} of such calls fail" if failing else ""
    else:
        result = f"the call fails: no instance of {service} may receive it"
        breakers = decision.breakers.values()
        if rescue := next(
            (breaker for breaker in breakers if breaker.fallback or breaker.answer), None
        ):
            result += f", and the caller gets {_instead(rescue)}"
    return Explanation(tuple(steps), result)


def _further_steps(steps: Sequence[ExplainedStep], rules: model.RuleSet) -> list[ExplainedStep]:
    """Name the fields of the deciding rules for which the steps have no words of their own."""
    declared, places = declared_fields(), {step.rule: step.step for step in steps}
    return [
        ExplainedStep(
            places[rule.id],
            f"{declared[path].label.en.lower()}: {_value(declared[path], value)}",
            rule.id,
        )
        for rule in (*rules.lanes, *rules.limits, *rules.breakers, *rules.routes, *rules.calls)
        for path, value in (used_fields(rule).items() if rule.id in places else ())
        if path.startswith(kind_of(rule)) and path.partition(".")[2] not in _WORDED.split()
    ]


def _value(field: Field, value: object) -> str:
    if isinstance(value, float):
        return _duration(value) if field.attribute.endswith("_s") else _percent(value)
    return " ".join(map(str, value)) or "none" if isinstance(value, tuple) else str(value)


def _lane_steps(decision: RuleDecision) -> Iterator[ExplainedStep]:
    for lane, share in decision.may_enter:
        outcome = f"{_percent(share)} of such requests enter {lane.name}; the others go on as below"
        yield ExplainedStep("lane", outcome, lane.id)
    if decision.entered is not None:
        yield ExplainedStep("lane", f"enters {decision.lane}", decision.entered.id)
    elif decision.lane or not decision.may_enter:
        yield ExplainedStep("lane", f"stays in {decision.lane}" if decision.lane else "none")


def limit_steps(step: str, place: str, rules: Sequence[model.LimitRule]) -> list[ExplainedStep]:
    """Explain the limits that apply at one place."""
    found = [ExplainedStep(step, f"{place} allows {_limit(rule)}", rule.id) for rule in rules]
    return found or [ExplainedStep(step, f"no limit at {place}")]


def _limit(rule: model.LimitRule) -> str:
    if rule.concurrency == 0:
        return f"no such call: each gets status {rule.answer.status}"
    if rule.rate is not None:
        amount = f"{rule.rate.calls} calls in {_duration(rule.rate.per_s)}"
    elif rule.adaptive is not None:
        amount = f"as many calls as keep a median of {_duration(rule.adaptive.median_s)}"
    else:
        amount = f"{rule.concurrency} calls at once"
    keys = f" for each {' and '.join(rule.by)}" if rule.by else ""
    where = "in all processes together" if rule.shared else "in each process"
    wait = f"waits up to {_duration(rule.wait_s)}, then " if rule.wait_s else ""
    return f"{amount}{keys} {where}; any more {wait}gets status {rule.answer.status}"


def _breaker_steps(breakers: Mapping[str, model.BreakerRule]) -> Iterator[ExplainedStep]:
    for level, rule in breakers.items():
        when, causes = rule.open_when, []
        if when.ratio is not None:
            within = f"{when.of_at_least} or more calls in {_duration(when.within_s)}"
            causes.append(f"{_percent(when.ratio)} of {within} fail")
        if when.in_a_row is not None:
            causes.append(f"{when.in_a_row} calls in a row fail")
        effect = "ejects an instance" if level == "instance" else f"opens for the {level}"
        outcome = f"{effect} for {_duration(rule.open_for_s)} when {' or '.join(causes)}"
        instead = "" if level == "instance" else f"; the caller then gets {_instead(rule)}"
        yield ExplainedStep("breaker", outcome + instead, rule.id)
    if "instance" not in breakers:
        yield ExplainedStep("breaker", "ejects failing instances by default")


def _members_step(decision: RuleDecision, rules: model.RuleSet) -> ExplainedStep:
    outcome = {
        "lane": f"the available instances of {decision.lane}",
        "baseline": "the available instances outside lanes",
        "all": "all available instances",
    }[decision.scope]
    if decision.lane and decision.scope != "lane":
        outcome += f", because {decision.lane} has none"
    if decision.in_scope and not decision.in_scope[0].available:
        outcome = "no instance is healthy, so the unhealthy ones are tried"
    rule = next((lane.id for lane in rules.lanes if lane.name == decision.lane), "")
    return ExplainedStep("members", outcome, rule, _ids(decision.in_scope))


def _route_steps(decision: RuleDecision, *, are_known: bool) -> Iterator[ExplainedStep]:
    route = decision.route or model.RouteRule()
    rule = "" if decision.route is None else route.id
    for way in decision.ways:
        outcome = f"to {labels_text(way.to)}"
        if len(decision.ways) > 1:
            outcome = f"{_percent(way.share)} of such calls {outcome}"
        elif route.split and route.sticky:
            outcome += f", chosen by {route.sticky}"
        if are_known and way.to and not way.instances:
            outcome += ": there is none, so the call fails"
        elif are_known and way.to and way.is_widened:
            outcome += ": there is none, so to any"
        yield ExplainedStep("route", outcome, rule, _ids(way.instances) if are_known else None)
    if (mirror := route.mirror) is not None:
        outcome = f"{_percent(mirror.share)} are copied to {labels_text(mirror.to)}"
        yield ExplainedStep("route", outcome, rule)
    if (fault := route.fault) is not None:
        effects = [f"are delayed by {_duration(fault.delay_s)}"] if fault.delay_s else []
        effects += [f"get status {fault.answer.status}"] if fault.answer else []
        yield ExplainedStep("route", f"{_percent(fault.share)} {' and '.join(effects)}", rule)


def _call_steps(call: model.CallRule | None) -> Iterator[ExplainedStep]:
    call = call or model.CallRule()
    rule = call.id if call.document else ""
    balance = call.balance or model.BalancePolicy()
    outcome = f"{balance.by}{balance.key and f' of {balance.key}'}"
    outcome += ", own zone first" if balance.near == "zone" else ""
    outcome += f", warm-up of {_duration(balance.warmup_s)}" if balance.warmup_s else ""
    yield ExplainedStep("balance", outcome, rule if call.balance else "")
    retry = call.retry or model.RetryPolicy()
    parts = [f"within {_duration(call.timeout_s)}"] if call.timeout_s else []
    if call.attempt_timeout_s:
        parts.append(f"each attempt within {_duration(call.attempt_timeout_s)}")
    # The timeout of the whole call leaves no time for a retry.
    causes = [
        condition for condition in retry.on if condition != "timeout" or call.attempt_timeout_s
    ]
    again = f"up to {retry.attempts} attempts on {' '.join(causes)} for {' '.join(retry.methods)}"
    parts.append(again if retry.attempts > 1 and causes else "no retry")
    yield ExplainedStep("attempt", ", ".join(parts), rule)


def _instead(rule: model.SwitchRule | model.BreakerRule) -> str:
    status = f"status {(rule.answer or model.CannedAnswer()).status}"
    return f"the result of its fallback {rule.fallback}" if rule.fallback else status


def _ids(instances: Iterable[Instance]) -> tuple[str, ...]:
    return tuple(sorted({instance.id for instance in instances}))


def _some(ids: Sequence[str], most: int = 5) -> str:
    return ", ".join(ids[:most]) + (f" and {len(ids) - most} more" if len(ids) > most else "")


def _percent(share: float) -> str:
    return f"{share * 100:.4g}%"


def _duration(seconds: float) -> str:
    return f"{seconds * 1000:g}ms" if seconds < 1 else f"{seconds:g}s"
