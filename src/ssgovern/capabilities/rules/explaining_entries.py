"""Puts the way of an outside request through a gateway into words. Pure."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import NamedTuple
from urllib.parse import parse_qsl, quote, unquote

from ssgovern.capabilities.rules.explaining import ExplainedStep, Explanation, explain, limit_steps
from ssgovern.model.instance import Instance
from ssgovern.sdk.rules.enforcers.reports import gaps_of
from ssgovern.sdk.rules.language import entries as meaning
from ssgovern.sdk.rules.language.matching import compile_match
from ssgovern.sdk.rules.language.model import EntryRule, Match, Redirection, RuleSet
from ssgovern.sdk.rules.language.request import PlainRequest

_UNRESERVED = re.compile(meaning.NEEDLESS_ESCAPE)
_AMBIGUOUS = "the gateway answers 400: a server may read this path as one that is guarded"


class Entrance(NamedTuple):
    """What a gateway does with a request before a service's rules apply."""

    explanation: Explanation
    service: str = ""
    """Empty if the gateway answers by itself."""
    request: PlainRequest | None = None
    """The request as that service's rules see it."""


def explain_entry(rules: RuleSet, gateway: str, host: str, request: PlainRequest) -> Entrance:
    """Explain a request under a gateway's own rules.

    Credentials are not checked: the header `ssg-consumer` stands for valid ones.
    """
    sent = {"host": host, "x-forwarded-host": host}
    host = re.sub(r"\.?(:[0-9]+)?$", "", host.lower())
    path, tried = _normal(request.path), meaning.entries_at(host, rules.entries)
    headers = {n: v for n, v in request.headers.items() if not re.fullmatch(meaning.FORGEABLE, n)}
    outside = replace(request, path=path, lane="", headers=headers | sent)
    if re.fullmatch(meaning.ambiguous_at(tried), path):
        tried = [
            entry
            for entry, rival in meaning.odd_path_entries(tried)
            if not rival and re.fullmatch(meaning.odd_paths_of(entry), path)
            if _fits(entry.match, outside)
        ]
        if not tried or re.fullmatch(meaning.MISLEADING, path):
            return _answered([], "entry", _AMBIGUOUS)
    at = next((n for n, rule in enumerate(tried) if _fits(rule.match, outside)), len(tried))
    guards = [(meaning.guard_of(rule), rule.answer) for rule in tried[: at + 1]]
    for number, earlier in enumerate(tried[:at]):
        is_passed = meaning.is_barrier(earlier) and len({*guards[number:]}) > 1
        if is_passed and _fits(meaning.lookalikes(meaning.encoded(earlier.match)), outside):
            return _answered([], "entry", _AMBIGUOUS, earlier.id)
    if at == len(tried):
        others = sorted({pattern for entry in rules.entries for pattern in entry.hosts} - {host})
        hint = f"; other entries are for {', '.join(others[:5])}" if others else ""
        return _answered([], "entry", f"the gateway answers 404: no entry matches{hint}")
    entry = tried[at]
    steps = [ExplainedStep("entry", f"matches {host}{path}", entry.id)]
    if entry.fault:
        return _answered(steps, "entry", f"the gateway answers 503: {entry.fault}", entry.id)
    if request.ip and not _is_allowed(entry, outside):
        return _answered(steps, "address", f"the gateway answers 403 to {request.ip}", entry.id)
    steps += (ExplainedStep(step, outcome, entry.id) for step, outcome in _demands(entry))
    if entry.answer:
        return _answered(steps, "answer", f"the gateway answers {entry.answer.status}", entry.id)
    if redirect := entry.redirect:
        to = _location(entry, redirect, host, path)
        return _answered(steps, "answer", f"the gateway redirects to {to}", entry.id)
    steps += (ExplainedStep(step, outcome, entry.id) for step, outcome in _forwarding(entry))
    if entry.sides:
        entry, _ = max(
            zip(entry.branches, entry.sides, strict=True), key=lambda pair: pair[1].weight
        )
    inner, query = (
        meaning.forwarded_path(entry, path),
        meaning.filled_query(entry.rewrite_query, entry, path),
    )
    shown = inner + f"?{query}" * bool(query)
    if entry.address:
        result = f"the gateway forwards to {entry.target}{shown}"
        return _answered(steps, "forward", result, entry.id)
    steps.append(ExplainedStep("forward", f"to {entry.forward} as {shown}", entry.id))
    parameters = {**request.parameters, **dict(reversed(parse_qsl(query, keep_blank_values=True)))}
    if entry.auth != meaning.OPEN[0] and (consumer := request.header("ssg-consumer")):
        headers["ssg-consumer"] = consumer
    headers["ssg-entry"] = meaning.header_value_of(entry.id)
    edits = entry.request_headers
    headers = {n: v for n, v in headers.items() if n not in edits.remove} | dict(edits.set)
    headers |= {n: f"{headers[n]},{v}" if n in headers else v for n, v in edits.add}
    seen = replace(outside, path=unquote(inner), caller="", headers=sent | headers)
    seen.parameters = parameters
    if own := [
        limit for limit in rules.limits if limit.at == "callee" and compile_match(limit.match)(seen)
    ]:
        steps += limit_steps("limit", gateway, own)
    return Entrance(Explanation(tuple(steps), ""), entry.forward, replace(seen, caller=gateway))


def explain_forwarding(
    entrance: Entrance, rules: RuleSet, instances: Sequence[Instance] | None
) -> Explanation:
    """Continue an explanation under the rules of the entry's service."""
    assert entrance.request is not None, "the entry forwards the request"
    kinds = ("switches", "limits", "breakers", "routes", "calls")
    # The callee applies its own limits, so the gateway's gaps do not concern them.
    own = (r for k in kinds for r in getattr(rules, k) if getattr(r, "at", "") != "callee")
    gaps = {rule.id: list(gaps_of(rule, "gateway")) for rule in own}
    skipped = {name for name, found in gaps.items() if any(gap.skips_rule for gap in found)}
    kept = {k: tuple(r for r in getattr(rules, k) if r.id not in skipped) for k in kinds}
    kept["limits"] = tuple(
        replace(r, at="caller") if r.at == "gateway" else r for r in kept["limits"]
    )
    obeyed = replace(rules, **kept)  # type: ignore[arg-type]
    steps, result = explain(obeyed, entrance.service, entrance.request, instances)
    named = skipped | {step.rule for step in steps}
    notes = [
        ExplainedStep("gateway", f"cannot obey {gap}", name)
        for name, found in gaps.items()
        for gap in (found if name in named else ())
    ]
    return Explanation((*entrance.explanation.steps, *steps, *notes), result)


def _forwarding(entry: EntryRule) -> Iterator[tuple[str, str]]:
    if entry.body_bytes_max:
        yield "body", f"at most {entry.body_bytes_max:,} bytes; a larger one gets 413"
    if total := sum(side.weight for side in entry.sides):
        pairs = zip(entry.sides, entry.branches, strict=True)
        shares = ", ".join(
            f"{100 * side.weight / total:.4g}% to {rule.target}" for side, rule in pairs
        )
        yield "weights", f"{shares}; the next steps follow the largest share"
    if entry.sticky:
        yield "sticky", "a cookie keeps the client at the instance that answered first"
    for branch in entry.branches:
        if places := meaning.withheld_credentials(branch):
            yield "withheld", f"{branch.target} does not receive {', '.join(places)}"
    if entry.timeout_s:
        yield "timeout", f"a URL has {entry.timeout_s:g}s to answer; then the client gets 504"


def _location(entry: EntryRule, redirect: Redirection, host: str, path: str) -> str:
    """Return where a redirect leads, without the request's own query."""
    to = meaning.filled(redirect.to, meaning.captures_of(entry), path) or path
    if redirect.scheme or redirect.port:
        port = f":{redirect.port}" * bool(redirect.port)
        to = f"{redirect.scheme}{':' * bool(redirect.scheme)}//{host}{port}{to}"
    parts = {"?": meaning.filled_query(redirect.query, entry, path), "#": redirect.fragment}
    return to + "".join(mark + part for mark, part in parts.items() if part)


def _normal(path: str) -> str:
    """Return a path as Envoy normalises it."""
    path = _UNRESERVED.sub(lambda match: unquote(match[0]), quote(path, "/%;:@!$&'()*+,=\\[]"))
    kept: list[str] = []
    path = re.sub(r"(/\.\.?);[^/]*", r"\1", path.replace("\\", "/"))
    *segments, last = path.split("/")[1:]
    for segment in (*segments, last, *[""] * (last in (".", ".."))):
        kept = kept[:-1] if segment == ".." else kept if segment == "." else [*kept, segment]
    return re.sub("//+", "/", "/" + "/".join(kept))


def _fits(match: Match, request: PlainRequest) -> bool:
    return compile_match(meaning.in_any_spelling(match))(request)


def _is_allowed(entry: EntryRule, request: PlainRequest) -> bool:
    return _fits(Match(ip=entry.allow, not_=Match(ip=entry.deny) if entry.deny else None), request)


def _answered(steps: list[ExplainedStep], step: str, result: str, rule: str = "") -> Entrance:
    return Entrance(Explanation((*steps, ExplainedStep(step, result, rule)), result))


def _demands(entry: EntryRule) -> Iterator[tuple[str, str]]:
    auth = entry.auth
    if entry.https_only:
        yield "tls", "plain HTTP is redirected to HTTPS"
    if entry.allow:
        yield "address", f"only from {', '.join(entry.allow)}; others get 403"
    if entry.deny:
        yield "address", f"not from {', '.join(entry.deny)}, which get 403"
    if keys := auth.keys:
        whose = " or ".join(keys.consumers) or "a consumer"
        yield "auth", f"needs the key of {whose} in {' or '.join(keys.places)}; others get 401"
    if jwt := auth.jwt:
        whose = f" of {jwt.issuer}" if jwt.issuer else ""
        yield "auth", f"needs a token{whose} in {' or '.join(jwt.places)}; others get 401"
    if ask := auth.ask:
        yield "auth", f"needs a status 2xx from {ask.service}{ask.path}"
    if auth == meaning.OPEN[0]:
        yield "auth", "none"
