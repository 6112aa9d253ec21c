"""Describes a rule in one sentence, in English or Chinese. Pure.

A sentence has every condition of its rule, and every effect that decides where a request goes and
whether it passes. Fine tuning, such as a retry's back-off, is only in the YAML.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator

from ssgovern.bilingual import COMMA, SEMICOLON, Language, Text
from ssgovern.sdk.rules.language import alarm_conditions, model
from ssgovern.sdk.rules.language.values import pause, share

_BORDER = re.compile(r"(?<=[一-鿿])(?=[!-~])|(?<=[!-~])(?=[一-鿿])")
_UNITS = (
    (86_400, Text("d", "天")),
    (3_600, Text("h", "小时")),
    (60, Text("min", "分钟")),
    (1, Text("s", "秒")),
)
_PERIODS: dict[float, Text] = {
    1: Text("a second", "每秒"),
    60: Text("a minute", "每分钟"),
    3_600: Text("an hour", "每小时"),
}
_KEYS = {
    "caller": Text("calling service", "调用方服务"),
    "ip": Text("client address", "客户端地址"),
    "path": Text("path", "路径"),
    "lane": Text("lane", "泳道"),
    "header": Text("value of the header {}", "请求头 {} 的值"),
    "query": Text("value of the parameter {}", "查询参数 {} 的值"),
    "cookie": Text("value of the cookie {}", "Cookie {} 的值"),
    "key": Text("value of the application's key {}", "应用提供的键 {} 的值"),
}
_ENFORCERS = {
    "callee": Text("process", "进程"),
    "caller": Text("caller", "调用方进程"),
    "gateway": Text("gateway", "网关"),
}
_ALL_ENFORCERS = {
    "callee": Text("processes", "进程"),
    "caller": Text("callers", "调用方进程"),
    "gateway": Text("gateways", "网关"),
}
_SUBJECTS = {
    "route": Text("route", "接口"),
    "version": Text("version", "版本"),
    "instance": Text("instance", "实例"),
    "machine": Text("machine", "机器"),
}
_STRATEGIES = {
    "weighted-random": Text("choose instances at random, by weight", "按权重随机选择实例"),
    "round-robin": Text("choose instances in turn", "轮询选择实例"),
}
_BROKEN = {
    "instance": Text("an instance", "某个实例"),
    "method": Text("a route", "某个接口"),
    "service": Text("the service", "该服务"),
}
METRIC_WORDS = {
    "error-ratio": Text("the share of failed calls", "错误率"),
    "refused-ratio": Text("the share of refused calls", "拒绝率"),
    "p50": Text("the median latency", "延迟中位数"),
    "p95": Text("the p95 latency", "p95 延迟"),
    "p99": Text("the p99 latency", "p99 延迟"),
    "rate": Text("the number of calls a second", "每秒调用数"),
    "instances": Text("the number of available instances", "可用实例数"),
    "open-breakers": Text("the number of open breakers", "熔断数"),
    "stuck-transactions": Text("the number of stuck transactions", "卡住的事务数"),
    "error-logs": Text("the number of error lines a minute", "每分钟错误日志数"),
    "cpu": Text("the processor use", "CPU 使用率"),
    "memory": Text("the memory use of a machine", "机器内存使用率"),
    "disk": Text("the disk use", "磁盘使用率"),
    "load": Text("the use of the concurrency limit", "并发负载"),
    "gc-time": Text("the time in garbage collection", "GC 时间占比"),
    "gc-pause": Text("the garbage collection pause", "GC 停顿"),
    "loop-lag": Text("the event loop lag", "事件循环延迟"),
    "link-age": Text("the age of a site's copies", "距上次站点同步的时间"),
    "process-memory": Text("the memory of a process", "进程内存"),
    "heap": Text("the heap", "堆内存"),
    "network": Text("the network traffic", "网络流量"),
    "disk-io": Text("the disk traffic", "磁盘读写"),
    "counter": Text("a counter of the application", "应用的计数器"),
    "gauge": Text("a gauge of the application", "应用的仪表"),
    "histogram": Text("a histogram of the application", "应用的直方图"),
}


def sentence(rule: model.Rule, language: Language) -> str:
    """Say what a rule does, and to which requests."""
    return _Writer(language).sentence(rule)


class _Writer:
    """Writes the phrases of one language. A clause begins with a small letter."""

    def __init__(self, language: Language) -> None:
        self._language = language

    def say(self, text: Text, *values: object) -> str:
        words = text.of(self._language)
        return words.format(*values) if values else words

    def sentence(self, rule: model.Rule) -> str:
        say = self.say
        clauses = (
            say(clause) if isinstance(clause, Text) else clause for clause in self._clauses(rule)
        )
        text = say(SEMICOLON).join(clauses) or say(Text("use the defaults", "使用默认设置"))
        hosts = rule.hosts if isinstance(rule, model.EntryRule) else ()
        if rule.match != model.ALWAYS or hosts:
            which = self.requests(rule.match, hosts)
            text = say(Text(f"for {which}: {text}", f"对于{which}：{text}"))
        return say(Text(f"{text[0].upper()}{text[1:]}.", f"{_spaced(text)}。"))

    def _clauses(self, rule: model.Rule) -> Iterable[Text | str]:
        match rule:
            case model.RouteRule():
                return self._route(rule)
            case model.CallRule():
                return self._call(rule)
            case model.LimitRule():
                return self._limit(rule)
            case model.BreakerRule():
                return self._breaker(rule)
            case model.SwitchRule():
                return self._switch(rule)
            case model.AlarmRule():
                return self._alarm(rule)
            case model.LaneRule():
                return self._lane(rule)
            case model.EntryRule():
                return self._entry(rule)
            case _:
                assert isinstance(rule, model.ConsumerRule), "there is no other kind of rule"
                keys = _counted(len(rule.keys), "API key")
                return [Text(f"accept {keys}", f"接受 {len(rule.keys)} 个 API 密钥")]

    # --- values ----------------------------------------------------------------------------

    def _list(self, parts: Iterable[str]) -> str:
        return self.say(Text(", ", "、")).join(parts)

    def _percent(self, fraction: float) -> str:
        return f"{100 * fraction:.4g}" + self.say(Text(" %", "%"))

    def _time(self, seconds: float) -> str:
        for length, text in _UNITS:
            if seconds >= length and (length == 1 or not seconds % length):
                return f"{seconds / length:g} {self.say(text)}"
        return f"{1000 * seconds:g} {self.say(Text('ms', '毫秒'))}"

    def _patterns(self, patterns: model.Patterns) -> str:
        wanted = self.say(Text(" or ", " 或 ")).join(
            pattern for pattern in patterns if pattern[:1] != "!"
        )
        if not (but := self._list(pattern[1:] for pattern in patterns if pattern[:1] == "!")):
            return wanted
        wanted = wanted or self.say(Text("any", "任意值"))
        return self.say(Text("{} except {}", "{}（{} 除外）"), wanted, but)

    def _labels(self, labels: model.Labels) -> str:
        return self._list(f"{name}={self._patterns(patterns)}" for name, patterns in labels)

    def _instances(self, labels: model.Labels) -> str:
        match labels:
            case [("version", [version])] if version[:1] == "!":
                return self.say(Text("versions other than {}", "{} 以外的版本"), version[1:])
            case [("version", versions)]:
                return self._patterns(versions)
            case _:
                named = self._labels(labels)
                return self.say(Text(f"the instances with {named}", f"带 {named} 的实例"))

    def _key(self, key: model.Key) -> str:
        source, _, name = key.partition(":")
        return self.say(_KEYS[source], name)

    def _instead(self, fallback: str, answer: model.CannedAnswer | None) -> str:
        if fallback:
            return self.say(Text(f"use the fallback {fallback}", f"使用降级函数 {fallback}"))
        answer = answer or model.CannedAnswer()
        body = answer.body.decode(errors="replace")
        shown = f"{answer.status} {body[:60]}{'…' * (len(body) > 60)}".strip()
        return self.say(Text(f"answer {shown}", f"应答 {shown}"))

    def requests(self, match: model.Match, hosts: model.Patterns = ()) -> str:
        say, patterns = self.say, self._patterns
        parts = [
            say(text, value)
            for value, text in (
                (patterns(match.path), Text("to {}", "路径为 {}")),
                (patterns(hosts), Text("at {}", "主机名为 {}")),
                (patterns(match.rpc), Text("to the RPC method {}", "RPC 方法为 {}")),
                (patterns(match.caller), Text("from {}", "来自 {}")),
                (
                    self._labels(match.caller_labels),
                    Text("from callers with {}", "调用方带标签 {}"),
                ),
                (patterns(match.ip), Text("from the addresses {}", "来自地址 {}")),
                (patterns(match.lane), Text("in the lane {}", "在泳道 {} 中")),
                (self._labels(match.headers), Text("with the header {}", "带请求头 {}")),
                (self._labels(match.query), Text("with the parameter {}", "带查询参数 {}")),
                (self._labels(match.cookies), Text("with the cookie {}", "带 Cookie {}")),
                (self._labels(match.keys), Text("with the key {}", "带键 {}")),
                (
                    say(Text(" or ", "或")).join(map(self.requests, match.any)),
                    Text("that are ({})", "属于（{}）"),
                ),
                (match.not_ and self.requests(match.not_), Text("but not ({})", "不属于（{}）")),
            )
            if value
        ]
        noun = f"{patterns(match.method)} {say(Text('requests', '请求'))}".strip()
        if not parts:
            return noun if match.method else say(Text("all requests", "所有请求"))
        return say(Text(" ".join((noun, *parts)), f"{'、'.join(parts)}的{noun}"))

    # --- kinds -----------------------------------------------------------------------------

    def _route(self, rule: model.RouteRule) -> Iterator[Text | str]:
        say, total = self.say, sum(side.weight for side in rule.split)
        if rule.to:
            yield say(Text("send all calls to {}", "全部调用发往{}"), self._instances(rule.to))
        if sides := [
            (self._percent(side.weight / total), self._instances(side.to)) for side in rule.split
        ]:
            first, *others = (say(Text("{} to {}", "{} 发往{}"), *side) for side in sides)
            yield say(COMMA).join((say(Text(f"send {first}", first)), *others))
        if rule.sticky:
            key = self._key(rule.sticky)
            yield Text(f"keep each {key} on one side", f"{key}相同的请求固定在同一侧")
        if rule.otherwise == "fail":
            yield Text("fail if there is no such instance", "没有这样的实例时调用失败")
        if rule.mirror:
            part, to = self._percent(rule.mirror.share), self._instances(rule.mirror.to)
            yield Text(f"copy {part} to {to}", f"将 {part} 的调用复制到{to}")
        if fault := rule.fault:
            part, delay = self._percent(fault.share), self._time(fault.delay_s)
            if fault.delay_s:
                yield Text(f"delay {part} of the calls by {delay}", f"将 {part} 的调用延迟 {delay}")
            if fault.answer:
                answer = self._instead("", fault.answer)
                yield Text(f"{answer} to {part} of the calls", f"对 {part} 的调用直接{answer}")

    def _call(self, rule: model.CallRule) -> Iterator[Text | str]:
        say = self.say
        if rule.timeout_s:
            yield say(Text("time out after {}", "{}后超时"), self._time(rule.timeout_s))
        if rule.attempt_timeout_s:
            per_attempt = self._time(rule.attempt_timeout_s)
            yield Text(f"give each attempt {per_attempt}", f"每次尝试最多 {per_attempt}")
        if (retry := rule.retry) and retry.attempts > 1:
            on = [
                condition
                for condition in retry.on
                if condition != "timeout" or rule.attempt_timeout_s
            ]
            causes = self._list(on) or say(Text("nothing", "（无）"))
            n, methods = retry.attempts - 1, self._list(retry.methods)
            times = "once" if n == 1 else f"up to {n} times"
            yield Text(
                f"retry {times} on {causes} (methods {methods})",
                f"遇到 {causes} 时最多重试 {n} 次（方法 {methods}）",
            )
        elif retry:
            yield Text("never retry", "不重试")
        if (balance := rule.balance) and balance.key:
            key = self._key(balance.key)
            yield Text(f"keep each {key} at one instance", f"{key}相同的请求发往同一实例")
        elif balance and balance.by in _STRATEGIES:
            yield _STRATEGIES[balance.by]
        if balance and balance.warmup_s:
            yield say(
                Text("warm new instances up for {}", "新实例预热 {}"), self._time(balance.warmup_s)
            )
        if balance and balance.near == "none":
            yield Text("ignore zones", "不优先同可用区")
        if rule.connections:
            most = rule.connections.max
            yield Text(
                f"open at most {most} connections to an instance", f"每个实例最多 {most} 个连接"
            )

    def _limit(self, rule: model.LimitRule) -> Iterator[Text | str]:
        say, n = self.say, rule.concurrency
        if rule.rate:
            n, length = rule.rate.calls, self._time(rule.rate.per_s)
            per = say(_PERIODS.get(rule.rate.per_s, Text(f"in {length}", f"每 {length}")))
            text = say(Text(f"at most {_counted(n, 'request')} {per}", f"{per}最多 {n} 个请求"))
        elif rule.adaptive:
            median = self._time(rule.adaptive.median_s)
            text = say(
                Text(
                    f"as many requests at once as keep the median latency at {median}",
                    f"自动调整并发数，使延迟中位数保持在 {median}",
                )
            )
        elif n:
            text = say(
                Text(f"at most {_counted(n, 'request')} at once", f"最多同时处理 {n} 个请求")
            )
        else:
            yield Text("reject every request", "拒绝所有请求")
            return
        if keys := say(Text(" and ", "和")).join(map(self._key, rule.by)):
            text = say(Text(f"{text} for each {keys},", f"按{keys}分别计数，{text}"))
        who = say(_ENFORCERS[rule.at])
        if rule.shared:
            who = say(_ALL_ENFORCERS[rule.at])
            yield Text(f"{text} over all {who} together", f"{text}（所有{who}合计）")
        else:
            yield Text(f"{text} in each {who}", f"{text}（每个{who}单独计算）")
        if rule.burst:
            yield Text(f"allow bursts of {rule.burst}", f"允许突发 {rule.burst} 个")
        if rule.wait_s:
            yield say(
                Text("let others wait for {}", "其余请求最多排队 {}"), self._time(rule.wait_s)
            )

    def _breaker(self, rule: model.BreakerRule) -> Iterator[Text | str]:
        say, when, causes = self.say, rule.open_when, []
        if when.ratio:
            part, n, within = self._percent(when.ratio), when.of_at_least, self._time(when.within_s)
            causes.append(
                say(
                    Text(
                        f"{part} of at least {n} calls fail within {within}",
                        f"{within}内至少 {n} 次调用中有 {part} 失败",
                    )
                )
            )
        if when.in_a_row:
            causes.append(say(Text("{} calls in a row fail", "连续 {} 次调用失败"), when.in_a_row))
        cause, whom = say(Text(", or ", "或")).join(causes), say(_BROKEN[rule.level])
        length = self._time(rule.open_for_s)
        yield Text(
            f"stop calling {whom} for {length} when {cause}", f"{cause}时，熔断{whom} {length}"
        )
        if rule.failure.marked:
            yield Text("count marked failures", "计入被标记的失败")
        elif rule.failure.marked is False:
            yield Text("ignore marked failures", "忽略被标记的失败")
        if rule.failure.slower_than_s:
            slow = self._time(rule.failure.slower_than_s)
            yield Text(f"count calls slower than {slow} as failed", f"慢于 {slow}的调用算作失败")
        if rule.fallback or rule.answer:
            yield say(Text("meanwhile {}", "期间{}"), self._instead(rule.fallback, rule.answer))

    def _switch(self, rule: model.SwitchRule) -> Iterator[Text | str]:
        say, instead = self.say, self._instead(rule.fallback, rule.answer)
        yield Text(f"while on, {instead} instead of calling", f"开启期间不调用服务，直接{instead}")
        if rule.auto:
            yield say(
                Text("turn on while the alarm {} fires", "告警 {} 触发时开启"), rule.auto.alarm
            )

    def _alarm(self, rule: model.AlarmRule) -> Iterator[Text | str]:
        say, when = self.say, rule.when
        is_above = when.above is not None
        bound = self._threshold(when, when.above or when.below or 0.0)
        what = say(METRIC_WORDS[when.metric])
        if when.name:
            what = f"{when.name} ({self._list(filter(None, (when.stat, when.where)))})"
        side = say(Text("is above", "高于")) if is_above else say(Text("is below", "低于"))
        text = say(Text(f"{what} {side} {bound}", f"{what}{side} {bound}"))
        if when.metric == "error-ratio" and is_above:
            text = say(Text(f"more than {bound} of calls fail", text))
        if when.on != "service":
            on, only = say(_SUBJECTS[when.on]), self._patterns(when.only)
            which = Text("the {0} {1}", "{0} {1}") if only else Text("any {0}", "任一{0}")
            place = say(which, on, only)
            text = say(Text(f"{text} on {place}", f"{place}的{text}"))
        if when.lane == "*":
            text += say(Text(", lanes included,", "（包括泳道）"))
        elif when.lane:
            text += say(Text(" in the lane {}", "（泳道 {}）"), when.lane)
        if rule.for_s:
            text += say(Text(" for {}", "并持续 {}"), self._time(rule.for_s))
        if told := self._list(rule.tell):
            yield Text(f"alert {told} when {text}", f"{text}时，通知 {told}")
        else:
            yield Text(f"alert in the console only when {text}", f"{text}时，仅在控制台中告警")
        if (n := when.of_at_least) > 1:
            yield Text(f"ignore periods with fewer than {n} calls", f"调用少于 {n} 次时不判断")

    def _threshold(self, when: model.AlarmCondition, value: float) -> str:
        read = alarm_conditions.METRICS[when.metric]
        if read is share or when.metric == "cpu":
            return self._percent(value)
        if read is pause:
            return self._time(value)
        if when.metric not in ("process-memory", "heap", "network", "disk-io"):
            return f"{value:.10g}"
        power = min(4, max(0, int(value).bit_length() - 1) // 10)
        unit = ("B", "KiB", "MiB", "GiB", "TiB")[power]
        return f"{value / 1024**power:.4g} {unit}{'/s' * (when.metric in ('network', 'disk-io'))}"

    def _lane(self, rule: model.LaneRule) -> Iterator[Text | str]:
        say, members = self.say, self._instances(rule.members)
        for entrance in rule.enter:
            at, which = self._patterns(entrance.at), self.requests(entrance.match)
            if entrance.share < 1:
                which = say(Text("{} of {}", "{1}中的 {0}"), self._percent(entrance.share), which)
            yield Text(f"at {at}, let in {which}", f"在 {at}，让{which}进入泳道")
        yield Text(f"send the lane's calls to {members}", f"泳道内的调用发往{members}")
        if rule.otherwise == "fail":
            yield Text("fail if a service has none", "服务没有这样的实例时调用失败")

    def _entry(self, rule: model.EntryRule) -> Iterator[Text | str]:
        say, auth, total = self.say, rule.auth, sum(side.weight for side in rule.sides)
        targets = [
            entry.target + (entry.address.base if entry.address else "") for entry in rule.branches
        ]
        if rule.sides:
            shares = (self._percent(side.weight / total) for side in rule.sides)
            targets = [f"{to} ({part})" for to, part in zip(targets, shares, strict=True)]
        if any(targets):
            yield say(Text("forward to {}", "转发到 {}"), self._list(targets))
        elif to := rule.redirect:
            where = to.to or ":".join(str(part) for part in (to.scheme, to.port) if part)
            yield Text(f"redirect to {where}", f"重定向到 {where}")
        else:
            yield self._instead("", rule.answer)
        holders = self._list(auth.keys.consumers) if auth.keys else ""
        for value, text in (
            (rule.strip, Text("remove the prefix {}", "去掉前缀 {}")),
            (rule.rewrite, Text("change the path to {}", "路径改写为 {}")),
            (auth.keys and not holders, Text("require an API key", "需要 API 密钥")),
            (holders, Text("require the API key of {}", "需要 {} 的 API 密钥")),
            (auth.jwt, Text("require a token", "需要令牌")),
            (auth.ask and auth.ask.service, Text("let {} decide on access", "由 {} 鉴权")),
            (self._list(rule.allow), Text("allow only {}", "仅允许 {}")),
            (self._list(rule.deny), Text("deny {}", "拒绝 {}")),
            (rule.https_only, Text("require HTTPS", "仅限 HTTPS")),
        ):
            if value:
                yield say(text, value)
        if any(targets) and not (auth.keys or auth.jwt or auth.ask or rule.allow or rule.deny):
            yield Text("let everyone in", "任何人都可访问")


def _counted(n: int, noun: str) -> str:
    return f"{n:,} {noun}{'s' * (n != 1)}"


def _spaced(chinese: str) -> str:
    """Put a space between Chinese characters and the names and numbers beside them."""
    return _BORDER.sub(" ", chinese)
