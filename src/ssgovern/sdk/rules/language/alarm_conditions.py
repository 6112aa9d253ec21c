"""The grammar of an alarm's condition: its metrics, their units, and what each can be read on."""

from __future__ import annotations

import re
from typing import Any

from ssgovern.bilingual import Text
from ssgovern.input_problems import InputProblem
from ssgovern.sdk.rules.language.model import AlarmCondition, Patterns
from ssgovern.sdk.rules.language.values import (
    Field,
    Fields,
    Read,
    RuleSyntaxError,
    amount,
    choice,
    expected,
    flag,
    inside,
    pause,
    shaped,
    share,
    text,
    whole,
)

NO_BOUND = "a condition needs 'above' or 'below'"
_NUMBER = r"([0-9]{1,15}(?:\.[0-9]{1,9})?) ?"
_OVER_S_MIN, _OVER_S_MAX = 10, 1_800
_REMIND_S_MIN = 60
_NAME_CHARS_MAX = 256


def _cores(value: object) -> float:
    if found := re.fullmatch(f"{_NUMBER}%", text(value)):
        return float(found[1]) / 100
    raise expected("a share, such as 75%; 100% is one core", value)


def _bytes(per: str) -> Read[float]:
    def read(value: object) -> float:
        found = re.fullmatch(f"{_NUMBER}(?:([kmgt])(?:(i)b?|b)|b)(?:{per})?", text(value).lower())
        if found is None:
            raise expected(f"bytes with a unit, such as 500MiB{per} or 2GB{per}", value)
        power = " kmgt".index(found[2] or " ")
        return float(found[1]) * float((1024 if found[3] else 1000) ** power)

    return read


def _figure(value: object) -> float:
    if found := re.fullmatch(f"(-?){_NUMBER}(%?)", text(value)):
        return float(found[1] + found[2]) / (100 if found[3] else 1)
    raise expected("a number in the metric's own unit, such as 0.5 or 20%", value)


def _attribute(value: object) -> str:
    if not re.fullmatch("[^=]+=.*", text(value)) or len(text(value)) > _NAME_CHARS_MAX:
        raise expected("one attribute as KEY=VALUE, such as payment=card", value)
    return text(value)


def _metric_name(value: object) -> str:
    if not 0 < len(name := text(value).strip()) <= _NAME_CHARS_MAX:
        raise expected("the name of a metric, such as orders.placed", value)
    return name


STATS = {
    "counter": ("per-minute", "per-second", "per-call"),
    "gauge": ("sum", "mean", "min", "max"),
    "histogram": ("mean", "p50", "p95", "p99"),
}
"""The kinds of an application's own metrics, and their figures. The first is the default."""
_ALL_STATS = tuple(dict.fromkeys(statistic for some in STATS.values() for statistic in some))

METRICS: dict[str, Read[float]] = {
    **dict.fromkeys(("error-ratio", "refused-ratio"), share),
    **dict.fromkeys(("p50", "p95", "p99"), pause),
    **dict.fromkeys(("rate", "instances", "open-breakers", "stuck-transactions"), amount),
    "error-logs": amount,
    "cpu": _cores,
    **dict.fromkeys(("memory", "disk", "load", "gc-time"), share),
    **dict.fromkeys(("gc-pause", "loop-lag", "link-age"), pause),
    **dict.fromkeys(("process-memory", "heap"), _bytes("")),
    **dict.fromkeys(("network", "disk-io"), _bytes("/s")),
    **dict.fromkeys(STATS, _figure),
}
"""Each metric, and the reader of its threshold."""

_OF_CALLS = ("rate", "error-ratio", "p50", "p95", "p99")
_OF_PROCESSES = ("cpu", "load", "loop-lag", "gc-pause", "gc-time", "process-memory", "heap")
METRICS_ON = {
    "service": tuple(METRICS),
    "route": _OF_CALLS,
    "version": (*_OF_CALLS, "error-logs", *STATS),
    "instance": (*_OF_CALLS, "error-logs", *_OF_PROCESSES, *STATS),
    "machine": ("cpu", "memory", "disk", "network", "disk-io"),
}


_WITHOUT_LANES = ("instances", "stuck-transactions", "link-age")


def fields(patterns: Read[Patterns]) -> Fields:
    """Return the fields of `when`."""
    return {
        "metric": Field("metric", choice(*METRICS), Text("Metric", "指标")),
        "above": Field(
            "above",
            text,
            Text("Threshold", "阈值"),
            Text(
                "The alarm fires above it. In the metric's unit: 5%, 800ms, 2GiB.",
                "高于此值时触发。使用指标的单位：5%、800ms、2GiB。",
            ),
        ),
        "below": Field(
            "below",
            text,
            Text("Lower threshold", "下限阈值"),
            Text(
                "Instead of the threshold: the alarm fires below it.",
                "与阈值二选一：低于此值时触发。",
            ),
        ),
        "of-at-least": Field(
            "of_at_least",
            whole(0),
            Text("Minimum calls", "最少调用数"),
            Text(
                "With fewer calls in the window, nothing happens.",
                "窗口内的调用少于此数时不作判断。",
            ),
        ),
        "over": Field(
            "over_s",
            pause,
            Text("Window", "统计窗口"),
            Text("With a unit: 10s, 1m.", "须带单位：10s、1m。"),
        ),
        "on": Field(
            "on",
            choice(*METRICS_ON),
            Text("Subject", "告警对象"),
            Text("Each has an alarm of its own.", "每个对象分别告警。"),
        ),
        "only": Field(
            "only",
            patterns,
            Text("Names of the subjects", "对象名称"),
            Text(
                "The routes, versions, instances or machines to watch. Empty: all.",
                "要监视的接口、版本、实例或机器。留空表示全部。",
            ),
        ),
        "lane": Field(
            "lane",
            shaped(r"\*|[A-Za-z0-9._-]{1,64}", "a lane's name, or * for everything"),
            Text("Lane", "泳道"),
            Text(
                "A lane's name, or * for everything. Empty: only what is in no lane.",
                "泳道的名称，或用 * 表示全部。留空表示只看不在泳道中的部分。",
            ),
        ),
        "marked": Field("marked", flag, Text("Count marked failures", "计入被标记的失败")),
        "name": Field("name", _metric_name, Text("Metric name", "指标名称")),
        "stat": Field("stat", choice(*_ALL_STATS), Text("Statistic", "统计值")),
        "where": Field(
            "where",
            _attribute,
            Text("Attribute", "属性"),
            Text("Only series with it.", "仅限带此属性的序列。"),
        ),
    }


def condition(**given: Any) -> AlarmCondition:
    """Check the fields of `when` against each other."""
    if "above" in given and "below" in given:
        raise RuleSyntaxError(InputProblem.EXCLUSIVE(a="above", b="below"))
    bound = "above" if "above" in given else "below"
    if bound not in given:
        raise RuleSyntaxError(NO_BOUND)
    metric, on = given["metric"], given.get("on", "service")
    if metric not in METRICS_ON[on]:
        raise RuleSyntaxError(f"on: {on} has only the metrics {', '.join(METRICS_ON[on])}", "on")
    if "only" in given and on == "service":
        raise RuleSyntaxError("'only' needs 'on': route, version, instance or machine", "only")
    if "marked" in given and metric != "error-ratio":
        raise RuleSyntaxError("'marked' applies only to error-ratio", "marked")
    if "lane" in given and metric in _WITHOUT_LANES:
        raise RuleSyntaxError(f"{metric} is not measured by lane", "lane")
    _check_own_metric(given)
    known = (*_OF_CALLS, "refused-ratio", "error-logs", "counter", "histogram")
    if "over_s" in given and metric not in known:
        raise RuleSyntaxError(f"'over' applies only to {', '.join(known)}: use 'for'", "over")
    if not _OVER_S_MIN <= given.get("over_s", _OVER_S_MIN) <= _OVER_S_MAX:
        raise RuleSyntaxError("a window is from 10s to 30m long", "over")
    with inside(bound):
        read = share if (metric, on) == ("cpu", "machine") else METRICS[metric]
        given[bound] = read(given[bound])
    return AlarmCondition(**given)


def _check_own_metric(given: dict[str, Any]) -> None:
    """Check the fields that select an application's own metric, and fill in the default `stat`."""
    metric = given["metric"]
    if metric not in STATS:
        for field in (key for key in ("name", "stat", "where") if key in given):
            raise RuleSyntaxError(f"{field!r} applies only to {', '.join(STATS)}", field)
    elif "name" not in given:
        raise RuleSyntaxError(f"a {metric} needs 'name': see `ss-govern telemetry metrics SERVICE`")
    elif given.setdefault("stat", STATS[metric][0]) not in STATS[metric]:
        raise RuleSyntaxError(f"a {metric} has only {', '.join(STATS[metric])}", "stat")


def reminder(value: object) -> float:
    """Read the time between reminders; 0 means none."""
    if 0 < (seconds := pause(value)) < _REMIND_S_MIN:
        raise expected("at least 1m, or 0 for no reminders", value)
    return seconds
