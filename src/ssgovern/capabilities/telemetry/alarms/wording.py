"""Describes alarms in one line, for messages, the console and the command line. Pure."""

from __future__ import annotations

import re
from urllib.parse import urlencode

from ssgovern.bilingual import Catalog, Language, Text
from ssgovern.capabilities.telemetry.alarms.ledger import EVERY, AlarmEvent, AlarmFacts
from ssgovern.model import DEFAULT_NAMESPACE
from ssgovern.sdk.rules.language.items import gateway_of_records

ALARMS_PATH, ALARM_PATH = "/telemetry/alarms", "/telemetry/alarm"
_AFTER_MS = 15 * 60_000

_SHARES = ("error-ratio", "refused-ratio", "cpu", "memory", "disk", "load", "gc-time")
_DURATIONS = ("p50", "p95", "p99", "loop-lag", "gc-pause", "link-age")
_BYTES = {"process-memory": "", "heap": "", "network": "/s", "disk-io": "/s"}
_SIZES = ("B", "KiB", "MiB", "GiB", "TiB")

_WORDS = (
    Text("firing", "告警"),
    Text("resolved", "已恢复"),
    Text("no-data", "无数据"),
    Text("ended", "已结束"),
    Text("switch-on", "打开开关"),
    Text("switch-off", "释放开关"),
    Text("info", "提示"),
    Text("warning", "警告"),
    Text("critical", "严重"),
    Text("above", "高于"),
    Text("below", "低于"),
    Text("route", "路由"),
    Text("version", "版本"),
    Text("instance", "实例"),
    Text("machine", "机器"),
    Text("rate", "每秒调用数"),
    Text("error-ratio", "错误率"),
    Text("refused-ratio", "拒绝率"),
    Text("instances", "可用实例数"),
    Text("error-logs", "每分钟错误日志数"),
    Text("open-breakers", "熔断数"),
    Text("stuck-transactions", "卡住的事务数"),
    Text("link-age", "距上次站点同步"),
    Text("load", "并发负载"),
    Text("cpu", "CPU 使用率"),
    Text("memory", "内存使用率"),
    Text("disk", "磁盘使用率"),
    Text("network", "网络流量"),
    Text("disk-io", "磁盘读写"),
    Text("process-memory", "进程内存"),
    Text("heap", "堆内存"),
    Text("gc-time", "GC 时间占比"),
    Text("gc-pause", "GC 停顿"),
    Text("loop-lag", "事件循环延迟"),
)
TURNING_ON = Text("cannot turn the switch on: {}", "无法打开开关：{}")
TURNING_OFF = Text("cannot turn the switch off: {}", "无法关闭开关：{}")


class AlarmSentence(Catalog):
    """The sentences that the ledger stores, in English, as the HTTP API shows them."""

    TEST = Text("this is a test message; nothing is wrong", "这是一条测试消息，一切正常")
    RULE_GONE = Text("its rule was removed, changed or turned off", "其规则已被删除、修改或关闭")
    NO_REPORTS = Text("nothing was reported for an hour", "已有一小时没有上报")
    PROPOSED_ON = Text(
        "once proposal {} is approved, the switch {!r} is on", "变更申请 {} 获批后，开关 {} 将打开"
    )
    PROPOSED_OFF = Text(
        "once proposal {} is approved, the switch {!r} is off", "变更申请 {} 获批后，开关 {} 将关闭"
    )
    SWITCH_ON = Text("the switch {!r} is on", "开关 {} 已打开")
    SWITCH_OFF = Text("the switch {!r} is off", "开关 {} 已关闭")
    STAYS_ON = Text(
        "the switch {!r} stays on, because it was turned on by hand",
        "开关 {} 是手动打开的，保持打开",
    )
    CANNOT_TURN_ON = Text("{}: " + TURNING_ON.en, "{}：" + TURNING_ON.zh)
    CANNOT_TURN_OFF = Text("{}: " + TURNING_OFF.en, "{}：" + TURNING_OFF.zh)
    NO_ALARM = Text("no rule defines the alarm of this switch: {}", "没有规则定义此开关的告警：{}")
    UNKNOWN_RECEIVERS = Text("no such receiver: {}", "没有此接收方：{}")
    NO_RECEIVER = Text("no such receiver", "没有此接收方")
    FEW_CALLS = Text(
        "nothing to measure: fewer than {} calls in {}", "没有可测量的数据：调用少于 {} 次（{} 内）"
    )
    NO_CALLS = Text("nothing to measure: no calls in {}", "没有可测量的数据：{} 内没有调用")
    NO_REPORTER = Text(
        "nothing to measure: nobody reports {}", "没有可测量的数据：没有进程或机器上报 {}"
    )
    NO_FIGURE = Text("nothing to measure: no figure for {}", "没有可测量的数据：{} 没有数值")
    DROPPED = Text(
        "{} of {} is not evaluated: points were dropped", "未对 {}（{}）求值：有数据点被丢弃"
    )
    WRONG_KIND = Text(
        "{} of {} is a {}: correct the rule's metric", "{}（{}）的类型是 {}：请修改规则的 metric"
    )
    JUST_STARTED = Text(
        "a collector has just started, so metrics are not evaluated yet",
        "有采集器刚刚启动，暂不对应用指标求值",
    )
    NO_EVALUATOR = Text(
        "no collector evaluates the alarms now, so they may be out of date: start a collector",
        "目前没有采集器对告警求值，状态可能已过时：请启动一个采集器",
    )
    MISSING_DATA = Text("the data of collector {} is missing", "缺少采集器 {} 的数据")
    QUERY_FAILED = Text("a query failed: {}", "查询失败：{}")
    NO_CHANGES = Text("cannot list the changes: {}", "无法列出变更：{}")
    CANNOT_REPEAT = Text(
        "cannot repeat the open alarms to {!r}: {}", "无法向 {} 重发未恢复的告警：{}"
    )
    CANNOT_READ = Text("cannot read {}: {}", "无法读取 {}：{}")
    CANNOT_CONNECT = Text("cannot connect: {}", "无法连接：{}")
    NO_ANSWER = Text("no answer: {}", "没有应答：{}")
    STATUS = Text("status {}", "状态码 {}")
    OF_RECEIVER = Text("receiver {!r}: {}", "接收方 {}：{}")
    MANY_ALARMS = Text(
        "only {} alarms are evaluated: narrow the rules for `*`",
        "只对 {} 个告警求值：请缩小 `*` 规则的范围",
    )
    MANY_SUBJECTS = Text(
        "too many {} to evaluate each by itself: {}", "对象（{}）过多，无法逐个求值：{}"
    )
    UNLISTED = Text(
        "{} less urgent alarms are evaluated and sent, but not listed",
        "另有 {} 个较不紧急的告警照常求值和发送，但未列出",
    )
    BEYOND_BUCKETS = Text(
        "the {} of {} lies beyond its last bucket, so it may be higher than it reads: add larger"
        " buckets",
        "{}（{}）超出了最后一个桶，实际值可能更高：请添加更大的桶",
    )
    MANY_RULES = Text(
        "only {} rules are listed; all are evaluated", "只列出 {} 条规则，但全部都会求值"
    )
    MANY_HOLDS = Text(
        "alarms hold {} switches: further ones are not thrown", "告警已占用 {} 个开关：不再打开更多"
    )


def word_text(english: str, language: Language) -> str:
    """Translate the name of a metric, a level, a change or a kind of subject."""
    return next((text.of(language) for text in _WORDS if text.en == english), english)


def own_metric_text(name: str, stat: str) -> str:
    """Return what an alarm on an application's own metric has as its `metric`."""
    return f"{name} ({stat})"


def own_metric_in(metric: str) -> str:
    """Return the name of the application's own metric that an alarm reads; empty if none."""
    return metric.rpartition(" (")[0]


def amount_text(metric: str, value: float) -> str:
    """Format a value of a metric in the unit that rules use."""
    if own_metric_in(metric):
        return f"{value:.0f}" if abs(value) >= 1000 else f"{value:.4g}"
    if metric in _SHARES:
        return f"{round(value * 100, 2):g}%"
    if metric in _DURATIONS:
        return f"{round(value, 2):g}s" if value >= 1 else f"{value * 1000:.4g}ms"
    if metric in _BYTES:
        power = min(max(int(value).bit_length() - 1, 0) // 10, 4)
        return f"{value / 1024**power:.4g}{_SIZES[power]}{_BYTES[metric]}"
    return f"{round(value, 2):g}{'/s' if metric == 'rate' else ''}"


def threshold_in(condition: str) -> float | None:
    """Return the amount in a stored condition, in milliseconds if it is a duration."""
    factors = {"%": 0.01, "s": 1000} | {unit: 1024**power for power, unit in enumerate(_SIZES)}
    parts = re.fullmatch(r"\w+ (-?[\d.]+(?:e[-+]\d+)?)([^/]*)(/s)?", condition)
    return float(parts[1]) * factors.get(parts[2], 1) if parts else None


def span_text(span_ms: float, language: Language = "en") -> str:
    """Format a length of time in its largest unit."""
    seconds = max(span_ms / 1000, 0)
    for unit_s, unit in (
        (86_400, Text("d", "天")),
        (3_600, Text("h", "小时")),
        (60, Text("min", "分钟")),
    ):
        if seconds >= unit_s:
            return f"{round(seconds / unit_s, 1):g} {unit.of(language)}"
    return f"{seconds:.0f} {Text('s', '秒').of(language)}"


def alarm_path(alarm: AlarmFacts, at_ms: int = 0) -> str:
    """Return the address of an alarm's page, for the present or for the hour around a time."""
    namespace = "" if alarm.namespace == DEFAULT_NAMESPACE else alarm.namespace
    given = {"ns": namespace, "service": alarm.service, "name": alarm.name}
    given |= {"subject": alarm.subject, "until": str(at_ms + _AFTER_MS) if at_ms else ""}
    return f"{ALARM_PATH}?{urlencode({key: value for key, value in given.items() if value})}"


def service_text(service: str, language: Language = "en") -> str:
    """Return a service's name, or the name of the gateway whose records the service holds."""
    gateway = gateway_of_records(service)
    return Text(f"{gateway} (a gateway)", f"{gateway}（网关）").of(language) if gateway else service


def place_text(alarm: AlarmFacts, language: Language = "en") -> str:
    """Return the service that an alarm is about, followed by its subject, if any."""
    english = alarm.on if alarm.on in ("route", "version") else "on"
    joint = Text(english, word_text(alarm.on or "instance", "zh")).of(language)
    service = service_text(alarm.service, language)
    names = (name for name in (service, alarm.subject) if name not in ("", EVERY))
    return f" {joint} ".join(names)


def reading_text(alarm: AlarmFacts, language: Language = "en") -> str:
    """Describe the latest reading and the threshold."""
    if not alarm.metric:
        return ""
    value = "" if alarm.value is None else amount_text(alarm.metric, alarm.value)
    metric, (side, _, bound) = word_text(alarm.metric, language), alarm.condition.partition(" ")
    value = value or Text("unknown", "未知").of(language)
    when = Text(alarm.condition, f"{word_text(side, 'zh')} {bound}").of(language)
    if alarm.metric == "instances":
        metric = Text("the number of available instances", "可用实例数").of(language)
    text = Text(f"{metric} is {value} (fires {when})", f"{metric} {value}（{when} 时触发）")
    more = Text("; scale out by {}", "；需扩容 {} 个实例").of(language).format(alarm.scale_out)
    return text.of(language) + (more if alarm.scale_out else "")


def title_text(event: AlarmEvent, language: Language = "en") -> str:
    """Return an event's title: the change, such as FIRING, and the alarm's name and service."""
    if event.is_test:
        return Text("TEST", "测试").of(language)
    change = word_text(event.change, language).upper()
    if event.is_reminder:
        span = span_text(event.time_ms - event.fired_ms, language)
        change = Text(f"STILL FIRING after {span},", f"告警已持续 {span}").of(language)
    level = f" {word_text(event.level, language)}" if event.change == "firing" else ""
    return f"{change}{level}: {event.name}, {event.namespace}/{place_text(event, language)}"


def summary_text(event: AlarmEvent, language: Language = "en") -> str:
    """Return an event's summary: its `detail` or else the latest reading.

    If the alarm is firing, the hint from its rule is appended.
    """
    said = AlarmSentence.translate(event.detail, language) or reading_text(event, language)
    hint = event.hint if event.change == "firing" else ""
    return Text(". ", "。").of(language).join(filter(None, (said, hint)))
