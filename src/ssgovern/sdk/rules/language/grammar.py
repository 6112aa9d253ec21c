"""The declarations of the rules' fields: the name, parser, label and help of each.

Those of entries are in `entry_parsing.py`, and those of conditions in `alarm_conditions.py`.
"""

from __future__ import annotations

import json
import re
from dataclasses import replace
from datetime import UTC, date, datetime, time
from typing import Any

from ssgovern.bilingual import Text
from ssgovern.errors import SsGovernError
from ssgovern.input_problems import InputProblem
from ssgovern.model.hosts import network_in
from ssgovern.sdk.rules.language import alarm_conditions, entry_parsing, model
from ssgovern.sdk.rules.language.items import PART, check_service
from ssgovern.sdk.rules.language.matching import (
    RANGE,
    WILDCARD,
    is_template,
    spans_segments,
)
from ssgovern.sdk.rules.language.values import (
    Field,
    Fields,
    Read,
    Reader,
    RuleSyntaxError,
    by_name,
    choice,
    duration,
    expected,
    flag,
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

_DAY_S = 86_400
_TOKEN = r"[!#$%&'+.^_`|~0-9A-Za-z-]+"
_FRAMING = ("content-length", "transfer-encoding", "connection")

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
    if any(re.search(r".\[|--|&&|\|\||~~", character_set, re.DOTALL) for character_set in sets):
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
        raise RuleSyntaxError(InputProblem.RELATIVE_PATH(pattern))
    if body[:1] != "~" and "?" in body:
        raise RuleSyntaxError(f"{pattern!r}: a path has no query; match that with 'query'")
    if is_template(body):
        if any(len(WILDCARD.findall(part)) > 1 for part in body.split("/")):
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
        return str(network_in(text(value), strict=False))
    except ValueError:
        raise expected(InputProblem.A_NETWORK("10.0.0.0/8"), value) from None


def _key(value: object) -> str:
    source, colon, name = text(value).partition(":")
    source, name = source.strip().lower(), name.strip()
    return shaped(
        r"caller|ip|path|lane|(header|query|cookie):[A-Za-z0-9_.-]+",
        InputProblem.A_KEY(),
    )(f"{source}{colon}{name.lower() if source == 'header' else name}")


_key_name = shaped(model.KEY_NAME.pattern, "a name such as tenant, or an argument's position")


def _limit_key(value: object) -> str:
    source, _, name = text(value).partition(":")
    return f"key:{_key_name(name.strip())}" if source.strip().lower() == "key" else _key(value)


def _until(value: object) -> float:
    spelled = text(value)
    try:
        if len(spelled) <= len("2027-01-15"):
            return datetime.combine(date.fromisoformat(spelled), time(), UTC).timestamp() + _DAY_S
        moment = datetime.fromisoformat(spelled)
        return moment.replace(tzinfo=moment.tzinfo or UTC).timestamp()
    except ValueError, OverflowError:
        raise expected(InputProblem.A_DATE("2027-01-15", "2027-01-15T18:00+08:00"), value) from None


def service_name(value: object) -> str:
    """Read the name of a service, or `*`."""
    service = text(value)
    try:
        check_service(service)
    except SsGovernError as error:
        raise RuleSyntaxError(error.message) from None
    return service


_line = shaped(r"[^\x00-\x1f\x7f-\x9f]{1,200}", "one line of at most 200 characters")
part_name = shaped(PART, "up to 32 lower-case letters, digits and '-'")
_header_name = shaped(_TOKEN, "the name of a header", str.lower)
_method = shaped("[A-Z][A-Z-]*", InputProblem.A_METHOD(), str.upper)
_patterns = several(_pattern)
_labels = by_name(_line, _patterns)
_STATUS = "[1-5]([0-9]{2}|xx)"
_ERRORS = ("connect", "refused", "reset", "timeout")


def _match(value: object) -> model.Match:
    return model.Match(**read_fields(value, MATCH))


MATCH: Fields = {
    "caller": Field(
        "caller",
        _patterns,
        Text("Calling services", "调用方服务"),
        Text("Empty: all callers.", "留空表示全部调用方。"),
    ),
    "caller-labels": Field("caller_labels", _labels, Text("Labels of the caller", "调用方标签")),
    "method": Field(
        "method",
        several(shaped("!?[A-Z][A-Z-]*", InputProblem.A_METHOD(), str.upper)),
        Text("HTTP methods", "HTTP 方法"),
        Text("Empty: all methods.", "留空表示全部方法。"),
    ),
    "path": Field(
        "path",
        several(_path_pattern),
        Text("Paths", "路径"),
        Text(
            "As the service receives them, separated by commas. A final * matches all below.",
            "服务收到的路径，多个用逗号分隔。末尾的 * 匹配其下所有路径。",
        ),
    ),
    "rpc": Field(
        "rpc",
        several(_rpc_pattern),
        Text("RPC methods", "RPC 方法"),
        Text("For gRPC and Dubbo.", "用于 gRPC 和 Dubbo。"),
    ),
    "headers": Field(
        "headers",
        by_name(_header_name, _patterns),
        Text("Headers", "请求头"),
        Text(
            "Only requests with these headers, as name=value. Empty: all requests.",
            "仅限带这些请求头的请求，写成 名称=值。留空表示全部请求。",
        ),
    ),
    "query": Field("query", _labels, Text("Query parameters", "查询参数")),
    "cookies": Field("cookies", _labels, Text("Cookies", "Cookie")),
    "keys": Field(
        "keys", by_name(_key_name, _patterns), Text("Application's keys", "应用提供的键")
    ),
    "ip": Field("ip", several(_network), Text("Client addresses", "客户端地址")),
    "lane": Field("lane", _patterns, Text("Lanes", "泳道")),
    "any": Field("any", several(_match), Text("Alternatives", "任一条件")),
    "not": Field("not_", _match, Text("Exceptions", "排除条件")),
}


def _body(value: object) -> bytes:
    return (value if isinstance(value, str) else text(value)).encode(errors="replace")


def _json_body(value: object) -> bytes:
    return _body(json.dumps(value, ensure_ascii=False, separators=(",", ":"), sort_keys=True))


def _answer(default_status: int) -> Read[model.CannedAnswer]:
    fields: Fields = {
        "status": Field(
            "status",
            whole(200, 599),
            Text("Response status", "应答状态码"),
            Text("Default: 503.", "默认 503。"),
        ),
        "headers": Field("headers", by_name(_header_name, shaped("[ -~]*", "printable ASCII"))),
        "body": Field("body", _body),
        "json": Field(
            "json", _json_body, Text("Response body", "应答内容"), Text("As JSON.", "JSON 格式。")
        ),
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

    return Reader(read, fields)


def _at_most_one(given: dict[str, Any], *names: str) -> None:
    if len(both := [name for name in names if name in given]) > 1:
        raise RuleSyntaxError(InputProblem.EXCLUSIVE(a=both[0], b=both[1]))


# --- kinds ---------------------------------------------------------------------------------

COMMON: Fields = {
    "name": Field(
        "name",
        _line,
        Text("Name", "名称"),
        Text("Shown in lists, charts and messages.", "显示在列表、图表和通知中。"),
    ),
    "note": Field("note", text, Text("Note", "备注")),
    "on": Field("on", flag, Text("Enabled", "启用")),
    "until": Field(
        "until_s",
        _until,
        Text("Last day", "最后有效日"),
        Text("In UTC. Empty: no end.", "按 UTC 计。留空表示不限。"),
    ),
    "order": Field(
        "order",
        whole(-1_000_000, 1_000_000),
        Text("Order", "顺序"),
        Text("Rules with lower numbers are tried first.", "数字小的规则先匹配。"),
    ),
}
RULE: Fields = {**COMMON, "match": Field("match", Reader(_match, MATCH))}


def _route(**given: Any) -> model.RouteRule:
    _at_most_one(given, "to", "split")
    rule = model.RouteRule(**given)
    if rule.split and not any(portion.weight for portion in rule.split):
        raise RuleSyntaxError("all weights are 0", "split")
    if rule.fault is not None and not (rule.fault.delay_s or rule.fault.answer):
        raise RuleSyntaxError("a fault needs 'delay' or 'answer'", "fault")
    return rule


_PORTION: Fields = {"to": Field("to", _labels), "weight": Field("weight", whole(0, 10_000))}
_MIRROR: Fields = {
    "to": Field("to", _labels, Text("Instances that get copies", "镜像目标")),
    "share": Field("share", share, Text("Share of copied calls", "镜像比例")),
}
_FAULT: Fields = {
    "share": Field("share", share, Text("Share of calls with a fault", "故障注入比例")),
    "delay": Field("delay_s", pause, Text("Injected delay", "注入的延迟")),
    "answer": Field("answer", _answer(503), Text("Injected response", "注入的应答")),
}
_ROUTE: Fields = {
    **RULE,
    "to": Field("to", _labels, Text("Labels of the instances", "实例标签")),
    "split": Field(
        "split",
        several(record(model.SplitSide, _PORTION, "to", "weight")),
        Text("Split by weight", "按权重分流"),
    ),
    "sticky": Field(
        "sticky",
        _key,
        Text("Sticky key", "分流键"),
        Text(
            "Requests with the same value stay on one side. Empty: each call is drawn at random.",
            "值相同的请求固定在同一侧。留空则每次调用随机分配。",
        ),
    ),
    "otherwise": Field(
        "otherwise",
        choice("any", "fail"),
        Text("Action if the version has no instance", "该版本没有实例时的处理"),
    ),
    "mirror": Field("mirror", record(model.Mirroring, _MIRROR, "to")),
    "fault": Field("fault", record(model.InjectedFault, _FAULT)),
}


def _balance(**given: Any) -> model.BalancePolicy:
    policy = model.BalancePolicy(**given)
    if (policy.by == "hash") != bool(policy.key):
        raise RuleSyntaxError("'by: hash' and 'key' must be set together")
    return policy


_retry_cause = shaped(
    "|".join((*_ERRORS, "marked", _STATUS)),
    f"{', '.join(_ERRORS)}, marked or a status such as 503 or 5xx",
    str.lower,
)
_RETRY: Fields = {
    "on": Field(
        "on",
        several(_retry_cause),
        Text("Failures to retry", "重试条件"),
        Text(
            "Empty: connect, refused, reset, timeout, 502 and 503. Status 500 needs 5xx.",
            "留空表示 connect、refused、reset、timeout、502 和 503。要重试状态码 500，请加上 5xx。",
        ),
    ),
    "attempts": Field("attempts", whole(1, 10), Text("Attempts", "尝试次数")),
    "budget": Field(
        "budget",
        share,
        Text("Retry budget", "重试预算"),
        Text(
            "The largest share of calls that are retried. Default: 20%.",
            "最多重试多大比例的调用。默认 20%。",
        ),
    ),
    "methods": Field(
        "methods",
        several(_method),
        Text("Methods to retry", "可重试的方法"),
        Text(
            "Empty: GET, HEAD, OPTIONS, PUT and DELETE. List POST only if repeating it is safe.",
            "留空表示 GET、HEAD、OPTIONS、PUT 和 DELETE。只有重复执行无害时才加入 POST。",
        ),
    ),
    "backoff": Field(
        "backoff_s",
        pause,
        Text("Pause before a retry", "重试间隔"),
        Text("Default: 25ms.", "默认 25ms。"),
    ),
}
_BALANCE: Fields = {
    "by": Field(
        "by",
        choice("least-loaded", "weighted-random", "round-robin", "hash"),
        Text("Strategy", "策略"),
    ),
    "key": Field(
        "key",
        _key,
        Text("Hash key", "哈希键"),
        Text("Requests with the same value go to one instance.", "值相同的请求发往同一实例。"),
    ),
    "near": Field("near", choice("zone", "none"), Text("Preferred instances", "就近范围")),
    "spill-at": Field("spill_at", share, Text("Threshold for leaving the zone", "跨可用区阈值")),
    "warmup": Field(
        "warmup_s",
        pause,
        Text("Warm-up", "预热时间"),
        Text(
            "A new instance's share of the calls grows over this time, such as 30s.",
            "新实例的流量在这段时间内逐渐增加，例如 30s。",
        ),
    ),
}
_CONNECTIONS: Fields = {
    "max": Field("max", whole(1, 100_000), Text("Connections per instance", "每实例连接数")),
    "idle": Field("idle_s", pause, Text("Idle time of a connection", "连接空闲时长")),
}
_CALL: Fields = {
    **RULE,
    "timeout": Field(
        "timeout_s",
        duration,
        Text("Time-out", "超时时间"),
        Text(
            "For the whole call, including its retries. With a unit: 800ms, 1s, 2m.",
            "整个调用的时限，包含重试。须带单位：800ms、1s、2m。",
        ),
    ),
    "attempt-timeout": Field(
        "attempt_timeout_s",
        duration,
        Text("Time-out of each attempt", "单次尝试超时"),
        Text(
            "Without it, a slow attempt uses up the whole time-out and is not retried.",
            "不填时，一次慢的尝试会用完整个超时时间，不会被重试。",
        ),
    ),
    "retry": Field("retry", record(model.RetryPolicy, _RETRY)),
    "balance": Field("balance", record(_balance, _BALANCE)),
    "connections": Field("connections", record(model.ConnectionPolicy, _CONNECTIONS)),
}


def _limit(**given: Any) -> model.LimitRule:
    _at_most_one(given, "rate", "concurrency", "adaptive")
    rule = model.LimitRule(**given)
    if not (rule.rate or rule.adaptive) and rule.concurrency is None:
        raise RuleSyntaxError(InputProblem.NO_THRESHOLD())
    for name in ("burst", "shared"):
        if given.get(name) and rule.rate is None:
            raise RuleSyntaxError("only a limit with 'rate' can have it", name, is_name=True)
    if rule.adaptive is not None and rule.adaptive.least > rule.adaptive.most:
        raise RuleSyntaxError("'least' is above 'most'", "adaptive")
    return rule


_ADAPTIVE: Fields = {
    "median": Field("median_s", duration, Text("Target median latency", "目标延迟中位数")),
    "loop-lag": Field(
        "loop_lag_s", duration, Text("Longest lag of the event loop", "事件循环延迟上限")
    ),
    "least": Field("least", whole(1), Text("Lowest adaptive concurrency", "自适应并发下限")),
    "most": Field("most", whole(1), Text("Highest adaptive concurrency", "自适应并发上限")),
}
_LIMIT: Fields = {
    **RULE,
    "at": Field(
        "at",
        choice("callee", "caller", "gateway"),
        Text("Place of enforcement", "执行方"),
        Text(
            "The service itself needs the SDK's middleware or a proxy. Callers include gateways.",
            "由服务自身执行需要 SDK 中间件或代理。调用方包括网关。",
        ),
    ),
    "by": Field(
        "by",
        several(_limit_key),
        Text("User key", "用户标识"),
        Text(
            "For a limit per user, name what identifies a user, such as header:x-user."
            " Behind an API key, that is header:ssg-consumer, and key:tenant is a value that"
            " the application supplies. Empty: all requests count together.",
            "按用户限流时，填写区分用户的依据，例如 header:x-user；使用 API 密钥时为 "
            "header:ssg-consumer；key:tenant 表示应用提供的值。留空则所有请求合并计数。",
        ),
    ),
    "rate": Field(
        "rate",
        rate,
        Text("Rate", "QPS 阈值"),
        Text(
            "Requests in a period, such as 100/s or 5/min. Further requests get status 429.",
            "一段时间内的请求数，例如 100/s 或 5/min。超出的请求得到状态码 429。",
        ),
    ),
    "burst": Field(
        "burst",
        whole(1),
        Text("Burst", "突发量"),
        Text(
            "Requests that may arrive at once. Default: the number in the rate.",
            "允许同时到达的请求数。默认等于阈值中的数字。",
        ),
    ),
    "concurrency": Field(
        "concurrency",
        whole(0),
        Text("Concurrency", "并发数"),
        Text(
            "Requests in progress, instead of a rate. 0 rejects all.",
            "处理中的请求数，与 QPS 阈值二选一。0 表示全部拒绝。",
        ),
    ),
    "wait": Field(
        "wait_s",
        pause,
        Text("Queueing time", "排队时间"),
        Text(
            "How long a request may wait before it is rejected, such as 200ms.",
            "请求被拒绝前最多等待多久，例如 200ms。",
        ),
    ),
    "adaptive": Field("adaptive", record(model.AdaptivePolicy, _ADAPTIVE, "median")),
    "shared": Field(
        "shared",
        flag,
        Text("One count for all processes", "集群限流"),
        Text(
            "Otherwise, each process allows the whole rate.",
            "所有进程共享阈值。不勾选时，每个进程各自按此阈值放行。",
        ),
    ),
    "alone": Field(
        "alone",
        choice("last-share", "open", "closed"),
        Text("Shared limit without the nodes", "节点不可达时的集群限流"),
    ),
    "answer": Field("answer", _answer(429), Text("Response", "应答")),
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
    "status": Field(
        "status",
        several(_status, may_be_empty=True),
        Text("Statuses that fail", "算作失败的状态码"),
    ),
    "errors": Field(
        "errors",
        several(choice(*_ERRORS), may_be_empty=True),
        Text("Errors that fail", "算作失败的错误"),
    ),
    "slower-than": Field(
        "slower_than_s",
        duration,
        Text("Slow call threshold", "慢调用阈值（最大 RT）"),
        Text("Slower calls count as failed.", "更慢的调用算作失败。"),
    ),
    "marked": Field(
        "marked",
        flag,
        Text("Count marked failures", "计入被标记的失败"),
        Text(
            "Such as an exception that a handler has answered with status 200.",
            "例如被异常处理器以状态码 200 应答的异常。",
        ),
    ),
}
_OPEN_WHEN: Fields = {
    "ratio": Field(
        "ratio",
        share,
        Text("Share of failed calls", "异常比例"),
        Text("Default: 50%.", "默认 50%。"),
    ),
    "of-at-least": Field(
        "of_at_least",
        whole(1),
        Text("Minimum calls", "最少调用数"),
        Text(
            "With fewer calls in the window, nothing happens.", "窗口内的调用少于此数时不作判断。"
        ),
    ),
    "within": Field(
        "within_s",
        duration,
        Text("Window", "统计窗口"),
        Text("With a unit: 10s, 1m.", "须带单位：10s、1m。"),
    ),
    "in-a-row": Field(
        "in_a_row",
        whole(1),
        Text("Failures in a row", "连续失败次数"),
        Text(
            "Replaces the share of failed calls, unless you fill in both.",
            "填写后取代异常比例；两者都填则都生效。",
        ),
    ),
}
_PROBE: Fields = {
    "calls": Field("calls", whole(1, 1_000), Text("Trial calls", "试探调用数")),
    "http": Field(
        "http",
        shaped("/[!-~]*", "a path, such as /health"),
        Text("Path of the health probe", "探测路径"),
    ),
    "every": Field("every_s", duration, Text("Time between probes", "探测间隔")),
}
_INSTEAD: Fields = {
    "fallback": Field(
        "fallback",
        _line,
        Text("Fallback function", "降级函数"),
        Text(
            "The name under which the caller has registered it.", "调用方注册该函数时使用的名称。"
        ),
    ),
    "answer": Field("answer", _answer(503), Text("Response", "应答")),
}
_BREAKER: Fields = {
    **RULE,
    "level": Field(
        "level",
        choice("instance", "method", "service"),
        Text("Scope", "熔断粒度"),
        Text("What callers stop calling.", "调用方暂停调用的范围。"),
    ),
    "failure": Field("failure", record(model.FailureTest, _FAILURE)),
    "open-when": Field("open_when", record(_open_when, _OPEN_WHEN)),
    "open-for": Field(
        "open_for_s",
        duration,
        Text("Pause", "熔断时长"),
        Text(
            "After this time, callers try again. Default: 5s.",
            "经过这段时间后，调用方再次尝试。默认 5s。",
        ),
    ),
    "longest": Field(
        "longest_s",
        duration,
        Text("Longest pause", "最长熔断时长"),
        Text(
            "The pause doubles while calls keep failing. Default: 1m.",
            "持续失败时，熔断时长逐次加倍。默认 1m。",
        ),
    ),
    "probe": Field("probe", record(model.ProbePolicy, _PROBE)),
    "never-more-than": Field(
        "never_more_than", share, Text("Largest ejected share", "最大摘除比例")
    ),
    **_INSTEAD,
}

_AUTO: Fields = {
    "alarm": Field(
        "alarm",
        _line,
        Text("Alarm", "告警"),
        Text(
            "The switch turns on while the alarm of this name fires.",
            "此名称的告警触发期间，开关自动开启。",
        ),
    ),
    "off-after": Field("off_after_s", pause),
    "marked": Field("marked", flag, Text("Also for marked failures", "被标记的失败也可开启")),
}
_SWITCH: Fields = {
    **RULE,
    "auto": Field(
        "auto",
        record(model.AutoSwitch, _AUTO, "alarm"),
        Text("Alarm that turns it on", "触发开关的告警"),
    ),
    **_INSTEAD,
}

_ALARM_WHEN = record(alarm_conditions.condition, alarm_conditions.fields(_patterns), "metric")
_ALARM: Fields = {
    **COMMON,
    "when": Field("when", _ALARM_WHEN),
    "for": Field(
        "for_s",
        pause,
        Text("Duration", "持续时间"),
        Text(
            "How long the condition must hold, such as 20s. Default: 1m.",
            "条件须持续多久，例如 20s。默认 1m。",
        ),
    ),
    "clear-after": Field("clear_after_s", pause),
    "level": Field("level", choice("info", "warning", "critical"), Text("Level", "级别")),
    "tell": Field(
        "tell",
        several(_line, may_be_empty=True),
        Text("Receivers", "接收方"),
        Text(
            "Where messages go. Empty: only the console shows the alarm.",
            "通知发往何处。留空时，告警只显示在控制台中。",
        ),
    ),
    "remind": Field(
        "remind_s",
        alarm_conditions.reminder,
        Text("Reminder interval", "提醒间隔"),
        Text("Default: 1h. 0: never.", "默认 1h，0 表示不提醒。"),
    ),
    "hint": Field(
        "hint", text, Text("Advice", "处理建议"), Text("Included in the message.", "随通知发送。")
    ),
}

_ENTRANCE: Fields = {
    "at": Field(
        "at",
        _patterns,
        Text("Entrance services", "入口服务"),
        Text(
            "The services that put requests into the lane, or gateway.",
            "让请求进入泳道的服务，或 gateway。",
        ),
    ),
    "match": Field("match", Reader(_match, MATCH), Text("Requests that enter", "进入泳道的请求")),
    "share": Field(
        "share",
        share,
        Text("Share of those requests", "请求比例"),
        Text("Default: 100%.", "默认 100%。"),
    ),
    "sticky": Field(
        "sticky",
        _key,
        Text("Sticky key", "分流键"),
        Text(
            "Requests with the same value stay on one side. Empty: each call is drawn at random.",
            "值相同的请求固定在同一侧。留空则每次调用随机分配。",
        ),
    ),
}
_LANE: Fields = {
    "kind": Field("kind", text),
    **COMMON,
    "name": Field(
        "name",
        part_name,
        Text("Name", "名称"),
        Text(
            "Instances with the label lane=NAME belong to the lane.",
            "带标签 lane=名称 的实例属于此泳道。",
        ),
    ),
    "enter": Field(
        "enter", several(record(model.LaneEntrance, _ENTRANCE, "at"), may_be_empty=True)
    ),
    "members": Field(
        "members",
        _labels,
        Text("Labels of the members", "成员标签"),
        Text("As name=value, instead of the label lane.", "写成 名称=值，用来取代标签 lane。"),
    ),
    "otherwise": Field(
        "otherwise",
        choice("baseline", "fail"),
        Text("Action if a service has no members", "服务没有成员时的处理"),
    ),
}


def _one_lane(name: str, **given: Any) -> model.LaneRule:
    del given["kind"]
    given["members"] = given.get("members") or (("lane", (name,)),)
    return model.LaneRule(
        name=name, **given, document=model.document_title("", "lane", name), position=1
    )


RULES: dict[str, Read[model.Rule]] = {
    "lane": record(_one_lane, _LANE, "name"),
    "route": record(_route, _ROUTE),
    "call": record(model.CallRule, _CALL),
    "limit": record(_limit, _LIMIT),
    "breaker": record(_breaker, _BREAKER),
    "switch": record(model.SwitchRule, _SWITCH, "name"),
    "alarm": record(model.AlarmRule, _ALARM, "name", "when"),
    "entry": entry_parsing.entry_reader(RULE, _answer(200), service_name, _network),
    "consumer": entry_parsing.consumer_reader(COMMON),
}
