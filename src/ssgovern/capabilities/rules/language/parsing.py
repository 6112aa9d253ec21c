"""The grammar of rule documents: converts plain data into the values of `model.py`.

Nodes and commands call `parse_document`, which rejects a document with an unknown field or value.
Clients call `read_canonical`, which skips only the affected rules, because a newer node may have
accepted those rules as valid. Checks that compare several values are in `checking/`.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from datetime import UTC, date, datetime, time
from functools import lru_cache
from ipaddress import ip_network
from typing import Any, NamedTuple, cast

from ssgovern.capabilities.rules.language import alarm_conditions, entry_parsing, model
from ssgovern.capabilities.rules.language.items import PART, check_service
from ssgovern.capabilities.rules.language.matching import (
    RANGE,
    WILDCARD,
    is_template,
    spans_segments,
)
from ssgovern.capabilities.rules.language.model import EVERY_SERVICE, KINDS, Kind, RuleDocument
from ssgovern.capabilities.rules.language.values import (
    Fields,
    Read,
    RuleSyntaxError,
    by_name,
    choice,
    duration,
    expected,
    flag,
    inside,
    pause,
    rate,
    read_fields,
    record,
    several,
    shaped,
    share,
    text,
    whole,
)
from ssgovern.errors import SsGovernError

_DAY_S = 86_400
_TOKEN = r"[!#$%&'+.^_`|~0-9A-Za-z-]+"
_FRAMING = ("content-length", "transfer-encoding", "connection")
_MARKED_PATH = "path-template"
"""The name of the field `path` in the canonical form, if it holds a template."""


class ReadDocument(NamedTuple):
    """A document as a client has parsed it, without the rules that the client cannot read."""

    document: RuleDocument | None
    skipped: tuple[str, ...]
    """Why rules, or the whole document, were left out."""


def parse_document(data: object) -> RuleDocument:
    """Convert one document. Raises RuleSyntaxError for the first fault."""
    document, faults = _document(data)
    if faults:
        raise faults[0]
    return document


def canonical_form(data: object) -> bytes:
    """Encode a valid document as compact JSON, because clients cannot read YAML."""
    marked = _with_matches(data, _mark_templates)
    return json.dumps(marked, separators=(",", ":"), sort_keys=True).encode()


def as_written(encoded: bytes) -> Any:
    """Return the data from which `canonical_form` made `encoded`."""
    return _with_matches(json.loads(encoded), _remove_mark)


@lru_cache(maxsize=128)
def read_canonical(encoded: bytes) -> ReadDocument:
    """Decode a document that `canonical_form` has encoded. Never raises.

    A rule with an unknown field is skipped entirely: without the field, it could match more
    requests than its author meant, or behave differently. An entry is closed instead.
    """
    data = None
    try:
        data = json.loads(encoded)
        document, faults = _document(_with_matches(data, _unmark_templates))
    except (ValueError, RecursionError) as error:
        return ReadDocument(_closed_document(data, str(error)), (str(error),))
    return ReadDocument(document, tuple(map(str, faults)))


def _closed_document(data: Any, reason: str) -> RuleDocument | None:
    """If an unreadable document holds entries, return one that closes all of its hosts."""
    if not (isinstance(data, dict) and str(data.get("kind")).strip().lower() == "entry"):
        return None
    service, part = str(data.get("service")), str(data.get("part", ""))
    title = model.document_title(service, "entry", part)
    rule = model.EntryRule(fault=reason, order=entry_parsing.FIRST, document=title, position=1)
    with suppress(RuleSyntaxError):
        rule = replace(rule, hosts=entry_parsing.hosts(data.get("hosts")))
    return RuleDocument(kind="entry", service=service, part=part, rules=(rule,))


def _with_matches(data: Any, change: Callable[[dict[str, Any]], None], name: str = "") -> Any:
    """Return a copy of a document's data in which `change` has edited every match."""
    if isinstance(data, list):
        return [_with_matches(each, change, name) for each in data]
    if not isinstance(data, dict):
        return data
    is_match = name in ("match", "any", "not")
    inner = ("any", "not") if is_match else ("rules", "enter", "match")
    copy = {k: _with_matches(each, change, k) if k in inner else each for k, each in data.items()}
    if is_match:
        change(copy)
    return copy


def _mark_templates(match: dict[str, Any]) -> None:
    # An SDK without templates would read `{name:path}` as plain text. It skips an unknown field.
    if any(map(is_template, several(text)(match.get("path", "")))):
        match[_MARKED_PATH] = match.pop("path")


def _remove_mark(match: dict[str, Any]) -> None:
    if _MARKED_PATH in match:
        match["path"] = match.pop(_MARKED_PATH)


def _unmark_templates(match: dict[str, Any]) -> None:
    def as_plain_text(pattern: object) -> object:
        if not (isinstance(pattern, str) and is_template(pattern)):
            return pattern
        body = pattern.removeprefix("!")
        return f"{'!' * (body != pattern)}~{'.*'.join(map(re.escape, body.split('*')))}"

    if _MARKED_PATH in match:
        _remove_mark(match)
    elif paths := match.get("path"):
        # A node without templates compiled this match, so its braces are plain text.
        match["path"] = [*map(as_plain_text, paths if isinstance(paths, list) else [paths])]


# --- values --------------------------------------------------------------------------------


def _pattern(value: object) -> str:
    pattern = text(value)
    body = pattern.removeprefix("!")
    if body[:1] == "~":
        _check_compiles(body[1:])
    elif body[:1] == "!":
        raise RuleSyntaxError(f"{pattern!r}: one '!' is enough")
    elif body.count("*") > 1 or "*" in body[1:-1]:
        raise RuleSyntaxError(
            f"{pattern!r}: one '*' may stand at the start or at the end; for more, write a path "
            "such as /users/{id}/orders, or a regular expression such as ~a.*b"
        )
    elif (bounds := RANGE.fullmatch(body)) and int(bounds[1]) > int(bounds[2]):
        raise RuleSyntaxError(f"{pattern!r}: write the smaller number first")
    return pattern


def _check_compiles(expression: str) -> None:
    # Inside [...], Python warns about `[`, `--`, `&&`, `||` and `~~`: it reserves them for set
    # operations.
    sets = re.findall(r"\[\^?\]?[^\]]*", re.sub(r"(?s)\\.", "x", expression))
    if any(re.search(r".\[|--|&&|\|\||~~", each, re.DOTALL) for each in sets):
        raise RuleSyntaxError(
            f"~{expression}: inside [...], write '[' and doubled '-', '&', '|' or '~' with a "
            "backslash, and [a-z] for a class such as [:lower:]"
        )
    try:
        re.compile(expression, re.ASCII)
    except (re.error, ValueError, OverflowError, RecursionError) as error:
        raise RuleSyntaxError(
            f"~{expression:.80} is not a valid regular expression: {error}"
        ) from None


def _path_pattern(value: object) -> str:
    pattern = _pattern(value)
    body = pattern.removeprefix("!")
    if body[:1] not in ("/", "*", "~"):
        raise RuleSyntaxError(f"{pattern!r} can never match: a path starts with '/'")
    if body[:1] != "~" and "?" in body:
        raise RuleSyntaxError(f"{pattern!r}: a path has no query; match that with 'query'")
    if is_template(body):
        if any(len(WILDCARD.findall(each)) > 1 for each in body.split("/")):
            raise RuleSyntaxError(f"{pattern!r}: a segment may have only one {{name}} or '*'")
        if sum(map(spans_segments, WILDCARD.findall(body))) > 1:
            raise RuleSyntaxError(f"{pattern!r}: a path may have only one {{name:path}} or '*'")
        if re.search("[{}]", WILDCARD.sub("", body)):
            raise RuleSyntaxError(f"{pattern!r}: a template has only {{name}} and {{name:path}}")
    return pattern


def _rpc_pattern(value: object) -> str:
    return re.sub("^(!?)/", r"\1", _pattern(value))


def _network(value: object) -> str:
    try:
        return str(ip_network(text(value), strict=False))
    except ValueError:
        raise expected("an address or a network, such as 10.0.0.0/8", value) from None


def _key(value: object) -> str:
    source, colon, name = text(value).partition(":")
    source, name = source.strip().lower(), name.strip()
    return shaped(
        r"caller|ip|path|lane|(header|query|cookie):[A-Za-z0-9_.-]+",
        "caller, ip, path, lane, header:NAME, query:NAME or cookie:NAME",
    )(f"{source}{colon}{name.lower() if source == 'header' else name}")


def _until(value: object) -> float:
    spelled = text(value)
    try:
        if len(spelled) <= len("2027-01-15"):
            return datetime.combine(date.fromisoformat(spelled), time(), UTC).timestamp() + _DAY_S
        moment = datetime.fromisoformat(spelled)
        return moment.replace(tzinfo=moment.tzinfo or UTC).timestamp()
    except (ValueError, OverflowError):
        raise expected("a date such as 2027-01-15 or 2027-01-15T18:00+08:00", value) from None


def _service(value: object) -> str:
    service = text(value)
    try:
        check_service(service)
    except SsGovernError as error:
        raise RuleSyntaxError(error.message) from None
    return service


_line = shaped(r"[^\x00-\x1f\x7f-\x9f]{1,200}", "one line of at most 200 characters")
_part = shaped(PART, "up to 32 lower-case letters, digits and '-'")
_header_name = shaped(_TOKEN, "the name of a header", str.lower)
_method = shaped("[A-Z][A-Z-]*", "an HTTP method", str.upper)
_patterns = several(_pattern)
_labels = by_name(_line, _patterns)
_STATUS = "[1-5]([0-9]{2}|xx)"
_ERRORS = ("connect", "refused", "reset", "timeout")


def _match(value: object) -> model.Match:
    return model.Match(**read_fields(value, _MATCH))


_MATCH: Fields = {
    "caller": ("caller", _patterns),
    "caller-labels": ("caller_labels", _labels),
    "method": ("method", several(shaped("!?[A-Z][A-Z-]*", "an HTTP method", str.upper))),
    "path": ("path", several(_path_pattern)),
    "rpc": ("rpc", several(_rpc_pattern)),
    "headers": ("headers", by_name(_header_name, _patterns)),
    "query": ("query", _labels),
    "cookies": ("cookies", _labels),
    "ip": ("ip", several(_network)),
    "lane": ("lane", _patterns),
    "any": ("any", several(_match)),
    "not": ("not_", _match),
}


def _body(value: object) -> bytes:
    return (value if isinstance(value, str) else text(value)).encode(errors="replace")


def _json_body(value: object) -> bytes:
    return _body(json.dumps(value, ensure_ascii=False, separators=(",", ":"), sort_keys=True))


def _answer(default_status: int) -> Read[model.CannedAnswer]:
    fields: Fields = {
        "status": ("status", whole(200, 599)),
        "headers": ("headers", by_name(_header_name, shaped("[ -~]*", "printable ASCII"))),
        "body": ("body", _body),
        "json": ("json", _json_body),
    }

    def read(value: object) -> model.CannedAnswer:
        given = read_fields(value, fields)
        _at_most_one(given, "body", "json")
        headers = dict(given.get("headers", ()))
        if framing := [name for name in _FRAMING if name in headers]:
            raise RuleSyntaxError(f"{framing[0]} is set by the server: remove it", "headers")
        if body := given.get("json", given.get("body", b"")):
            media = "application/json" if "json" in given else "text/plain; charset=utf-8"
            headers.setdefault("content-type", media)
        status = given.get("status", default_status)
        if body and status in (204, 304):
            raise RuleSyntaxError(f"a response with status {status} has no body", "status")
        return model.CannedAnswer(status=status, headers=tuple(sorted(headers.items())), body=body)

    return read


def _at_most_one(given: dict[str, Any], *names: str) -> None:
    if len(both := [name for name in names if name in given]) > 1:
        raise RuleSyntaxError(f"'{both[0]}' and '{both[1]}' exclude each other: remove one")


# --- kinds ---------------------------------------------------------------------------------

_COMMON: Fields = {
    "name": ("name", _line),
    "note": ("note", text),
    "on": ("on", flag),
    "until": ("until_s", _until),
    "order": ("order", whole(-1_000_000, 1_000_000)),
}
_RULE: Fields = {**_COMMON, "match": ("match", _match)}


def _route(**given: Any) -> model.RouteRule:
    _at_most_one(given, "to", "split")
    rule = model.RouteRule(**given)
    if rule.split and not any(portion.weight for portion in rule.split):
        raise RuleSyntaxError("all weights are 0", "split")
    if rule.fault is not None and not (rule.fault.delay_s or rule.fault.answer):
        raise RuleSyntaxError("a fault needs 'delay' or 'answer'", "fault")
    return rule


_PORTION: Fields = {"to": ("to", _labels), "weight": ("weight", whole(0, 10_000))}
_MIRROR: Fields = {"to": ("to", _labels), "share": ("share", share)}
_FAULT: Fields = {
    "share": ("share", share),
    "delay": ("delay_s", pause),
    "answer": ("answer", _answer(503)),
}
_ROUTE: Fields = {
    **_RULE,
    "to": ("to", _labels),
    "split": ("split", several(record(model.SplitSide, _PORTION, "to", "weight"))),
    "sticky": ("sticky", _key),
    "otherwise": ("otherwise", choice("any", "fail")),
    "mirror": ("mirror", record(model.Mirroring, _MIRROR, "to")),
    "fault": ("fault", record(model.InjectedFault, _FAULT)),
}


def _balance(**given: Any) -> model.BalancePolicy:
    policy = model.BalancePolicy(**given)
    if (policy.by == "hash") != bool(policy.key):
        raise RuleSyntaxError("'by: hash' and 'key' must be set together")
    return policy


_retry_cause = shaped(
    "|".join((*_ERRORS, _STATUS)), f"{', '.join(_ERRORS)} or a status such as 503 or 5xx", str.lower
)
_RETRY: Fields = {
    "on": ("on", several(_retry_cause)),
    "attempts": ("attempts", whole(1, 10)),
    "budget": ("budget", share),
    "methods": ("methods", several(_method)),
    "backoff": ("backoff_s", pause),
}
_BALANCE: Fields = {
    "by": ("by", choice("least-loaded", "weighted-random", "round-robin", "hash")),
    "key": ("key", _key),
    "near": ("near", choice("zone", "none")),
    "spill-at": ("spill_at", share),
    "warmup": ("warmup_s", pause),
}
_CONNECTIONS: Fields = {"max": ("max", whole(1, 100_000)), "idle": ("idle_s", pause)}
_CALL: Fields = {
    **_RULE,
    "timeout": ("timeout_s", duration),
    "attempt-timeout": ("attempt_timeout_s", duration),
    "retry": ("retry", record(model.RetryPolicy, _RETRY)),
    "balance": ("balance", record(_balance, _BALANCE)),
    "connections": ("connections", record(model.ConnectionPolicy, _CONNECTIONS)),
}


def _limit(**given: Any) -> model.LimitRule:
    _at_most_one(given, "rate", "concurrency", "adaptive")
    rule = model.LimitRule(**given)
    if not (rule.rate or rule.adaptive) and rule.concurrency is None:
        raise RuleSyntaxError("a limit needs 'rate', 'concurrency' or 'adaptive'")
    for name in ("burst", "shared"):
        if given.get(name) and rule.rate is None:
            raise RuleSyntaxError("only a limit with 'rate' can have it", name, is_name=True)
    if rule.adaptive is not None and rule.adaptive.least > rule.adaptive.most:
        raise RuleSyntaxError("'least' is above 'most'", "adaptive")
    return rule


_ADAPTIVE: Fields = {
    "median": ("median_s", duration),
    "loop-lag": ("loop_lag_s", duration),
    "least": ("least", whole(1)),
    "most": ("most", whole(1)),
}
_LIMIT: Fields = {
    **_RULE,
    "at": ("at", choice("callee", "caller", "gateway")),
    "by": ("by", several(_key)),
    "rate": ("rate", rate),
    "burst": ("burst", whole(1)),
    "concurrency": ("concurrency", whole(0)),
    "wait": ("wait_s", pause),
    "adaptive": ("adaptive", record(model.AdaptivePolicy, _ADAPTIVE, "median")),
    "shared": ("shared", flag),
    "alone": ("alone", choice("last-share", "open", "closed")),
    "answer": ("answer", _answer(429)),
}


def _open_when(**given: Any) -> model.OpenWhen:
    if given.get("ratio") == 0:
        raise RuleSyntaxError("at 0% the breaker would open without any failure", "ratio")
    return model.OpenWhen(**given if "in_a_row" in given else {"ratio": 0.5, **given})


def _breaker(**given: Any) -> model.BreakerRule:
    rule = model.BreakerRule(**given)
    if "longest_s" in given and rule.longest_s < rule.open_for_s:
        raise RuleSyntaxError("it is shorter than 'open-for'", "longest")
    return replace(rule, longest_s=max(rule.longest_s, rule.open_for_s))


_status = shaped(_STATUS, "a status such as 503 or 5xx", str.lower)
_FAILURE: Fields = {
    "status": ("status", several(_status, may_be_empty=True)),
    "errors": ("errors", several(choice(*_ERRORS), may_be_empty=True)),
    "slower-than": ("slower_than_s", duration),
}
_OPEN_WHEN: Fields = {
    "ratio": ("ratio", share),
    "of-at-least": ("of_at_least", whole(1)),
    "within": ("within_s", duration),
    "in-a-row": ("in_a_row", whole(1)),
}
_PROBE: Fields = {
    "calls": ("calls", whole(1, 1_000)),
    "http": ("http", shaped("/[!-~]*", "a path, such as /health")),
    "every": ("every_s", duration),
}
_INSTEAD: Fields = {"fallback": ("fallback", _line), "answer": ("answer", _answer(503))}
_BREAKER: Fields = {
    **_RULE,
    "level": ("level", choice("instance", "method", "service")),
    "failure": ("failure", record(model.FailureTest, _FAILURE)),
    "open-when": ("open_when", record(_open_when, _OPEN_WHEN)),
    "open-for": ("open_for_s", duration),
    "longest": ("longest_s", duration),
    "probe": ("probe", record(model.ProbePolicy, _PROBE)),
    "never-more-than": ("never_more_than", share),
    **_INSTEAD,
}

_AUTO: Fields = {"alarm": ("alarm", _line), "off-after": ("off_after_s", pause)}
_SWITCH: Fields = {**_RULE, "auto": ("auto", record(model.AutoSwitch, _AUTO, "alarm")), **_INSTEAD}

_ALARM_WHEN = record(alarm_conditions.condition, alarm_conditions.fields(_patterns), "metric")
_ALARM: Fields = {
    **_COMMON,
    "when": ("when", _ALARM_WHEN),
    "for": ("for_s", pause),
    "clear-after": ("clear_after_s", pause),
    "level": ("level", choice("info", "warning", "critical")),
    "tell": ("tell", several(_line, may_be_empty=True)),
    "remind": ("remind_s", alarm_conditions.reminder),
    "hint": ("hint", text),
}

_ENTRANCE: Fields = {
    "at": ("at", _patterns),
    "match": ("match", _match),
    "share": ("share", share),
    "sticky": ("sticky", _key),
}
_LANE: Fields = {
    "kind": ("kind", text),
    **_COMMON,
    "name": ("name", _part),
    "enter": ("enter", several(record(model.LaneEntrance, _ENTRANCE, "at"), may_be_empty=True)),
    "members": ("members", _labels),
    "otherwise": ("otherwise", choice("baseline", "fail")),
}

_RULES: dict[str, Read[model.Rule]] = {
    "route": record(_route, _ROUTE),
    "call": record(model.CallRule, _CALL),
    "limit": record(_limit, _LIMIT),
    "breaker": record(_breaker, _BREAKER),
    "switch": record(model.SwitchRule, _SWITCH, "name"),
    "alarm": record(model.AlarmRule, _ALARM, "name", "when"),
    "entry": entry_parsing.entry_reader(_RULE, _answer(200), _service, _network),
    "consumer": entry_parsing.consumer_reader(_COMMON),
}


# --- documents -----------------------------------------------------------------------------


def _list(value: object) -> list[object]:
    if value is not None and not isinstance(value, list):
        raise expected("a list of rules, each starting with '- '", value)
    return value or []


_DOCUMENT: Fields = {
    "kind": ("kind", choice(*KINDS)),
    "service": ("service", _service),
    "part": ("part", _part),
    "rules": ("rules", _list),
    "hosts": ("hosts", entry_parsing.hosts),
}


def _document(data: object) -> tuple[RuleDocument, list[RuleSyntaxError]]:
    """Parse a document, leaving out its invalid rules; also return the errors of those rules.

    Raises RuleSyntaxError for a fault outside the list of rules.
    """
    if isinstance(data, dict) and str(data.get("kind")).strip().lower() == "lane":
        return _lane(data), []
    if isinstance(data, dict) and "kind" in data:
        # Check `kind` first. If the kind is unknown, its fields are unknown too, and an error about
        # them would mislead.
        read_fields({"kind": data["kind"]}, _DOCUMENT)
    given = read_fields(data, _DOCUMENT, ("kind", "service", "rules"))
    empty = RuleDocument(
        kind=cast("Kind", given["kind"]), service=given["service"], part=given.get("part", "")
    )
    if "hosts" in given and empty.kind != "entry":
        raise RuleSyntaxError("only a document of kind entry has hosts", "hosts", is_name=True)
    if empty.kind in model.GATEWAY_KINDS and empty.service == EVERY_SERVICE:
        raise RuleSyntaxError("write the gateway's name, by default gateway", "service")
    hosts = {"hosts": tuple(sorted({*given["hosts"]}))} if "hosts" in given else {}
    rules: dict[str, model.Rule] = {}
    faults: list[RuleSyntaxError] = []
    for index, each in enumerate(given["rules"]):
        place: dict[str, Any] = {"document": empty.title, "position": index + 1, **hosts}
        try:
            with inside("rules", index):
                rule = replace(_RULES[empty.kind](each), **place)
                if rules.setdefault(rule.id, rule) is not rule:
                    raise RuleSyntaxError(f"there is another rule {rule.id}: rename one", "name")
        except RuleSyntaxError as fault:
            faults.append(fault)
            if empty.kind == "entry":
                closed = entry_parsing.closed_entry(each, str(fault), _RULE)
                rules[f"closed {index}"] = replace(closed, **place)
    return replace(empty, rules=tuple(rules.values())), faults


def _lane(data: object) -> RuleDocument:
    given = read_fields(data, _LANE, ("name",))
    del given["kind"]
    name = given["name"]
    given["members"] = given.get("members") or (("lane", (name,)),)
    rule = model.LaneRule(**given, document=model.document_title("", "lane", name), position=1)
    return RuleDocument(kind="lane", service=EVERY_SERVICE, part=name, rules=(rule,))
