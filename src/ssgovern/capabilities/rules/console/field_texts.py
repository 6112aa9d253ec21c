"""The labels and help texts of the rules' forms. See `server.api.http.console.texts`."""

from __future__ import annotations

from collections.abc import Iterator

from ssgovern.bilingual import Text
from ssgovern.capabilities.rules.console.fields import FORMS
from ssgovern.sdk.rules.language.fields import field_at

_FIELDS = {
    # The inputs that differ from a declared field, as NAME or KIND_NAME: their label and help.
    "entry_path": (
        Text("Paths", "路径"),
        Text(
            "As clients request them. /orders/* matches everything below /orders/. Empty: all"
            " paths.",
            "客户端请求的路径。/orders/* 匹配 /orders/ 下的所有路径。留空表示全部路径。",
        ),
    ),
    "alarm_above": (
        Text("Upper threshold", "上限阈值"),
        Text(
            "The alarm fires above it. In the metric's unit: 5%, 800ms, 2GiB.",
            "高于此值时触发。使用指标的单位：5%、800ms、2GiB。",
        ),
    ),
    "route_headers": (
        Text("Headers", "请求头"),
        Text(
            "Only requests with these headers, as name=value. Other requests still reach every "
            "version, until you add a second split for them.",
            "仅限带这些请求头的请求，写成 名称=值。在为其他请求另建一条分流规则之前，"
            "它们仍会到达所有版本。",
        ),
    ),
    "version": (
        Text("Version", "目标版本"),
        Text("The version to send calls to.", "调用要发往的版本。"),
    ),
    "percent": (
        Text("Share of the calls", "流量比例"),
        Text("In percent, such as 10. Empty: all calls.", "百分比，例如 10。留空表示全部调用。"),
    ),
    "rest": (
        Text("Version for the remaining calls", "其余流量的版本"),
        Text("Empty: the other running versions.", "留空表示其他运行中的版本。"),
    ),
    "retries": (
        Text("Retries", "重试次数"),
        Text(
            "After the first attempt, from 0 to 9. Empty: one.",
            "不含首次尝试，0 到 9。留空表示 1 次。",
        ),
    ),
    "hosts": (
        Text("Hosts", "域名"),
        Text("Without a port. Empty: every host.", "不含端口。留空表示全部域名。"),
    ),
}
_GROUPS = {
    "requests": Text("Requests", "请求范围"),
    "more": Text("Further fields", "其他字段"),
    "about": Text("Details", "其他信息"),
    "routing": Text("Routing", "路由选项"),
    "retrying": Text("Retrying", "重试选项"),
    "balancing": Text("Load balancing", "负载均衡"),
    "bursts": Text("Bursts and concurrency", "突发与并发"),
    "failures": Text("Failures", "失败判定"),
    "instead": Text("Fallback", "降级"),
    "automatic": Text("Fallback and automation", "降级与自动开启"),
    "members": Text("Members", "成员"),
    "condition": Text("Condition", "触发条件"),
    "messages": Text("Messages", "通知"),
    "access": Text("Access", "访问控制"),
    "forwarding": Text("Forwarding", "转发"),
}
_CHOICES = {
    "any": Text("use any instance", "使用任意实例"),
    "fail": Text("fail the call", "调用失败"),
    "baseline": Text("use instances in no lane", "使用不在泳道中的实例"),
    "least-loaded": Text("least loaded", "最小负载"),
    "weighted-random": Text("random, by weight", "加权随机"),
    "round-robin": Text("round robin", "轮询"),
    "hash": Text("hash", "哈希"),
    "callee": Text("the service", "被调服务"),
    "caller": Text("its callers", "调用方"),
    "gateway": Text("gateways", "网关"),
    "service": Text("service", "服务"),
    "method": Text("route", "接口"),
    "route": Text("route", "接口"),
    "version": Text("version", "版本"),
    "instance": Text("instance", "实例"),
    "machine": Text("machine", "机器"),
    "info": Text("info", "提示"),
    "warning": Text("warning", "警告"),
    "critical": Text("critical", "严重"),
}


def _texts_of(kind: str) -> Iterator[tuple[str, Text]]:
    for field in FORMS[kind]:
        texts = _FIELDS.get(f"{kind}_{field.name}") or _FIELDS.get(field.name)
        label, help_ = texts or field_at(kind, field.path)[2:]
        for what, text in (("field", label), ("help", help_)):
            if text.en:
                yield f"rules_{what}_{kind}_{field.name}", text


TEXTS = {
    **{key: texts for kind in FORMS for key, texts in _texts_of(kind)},
    **{f"rules_group_{name}": text for name, text in _GROUPS.items()},
    **{f"rules_choice_{name}": text for name, text in _CHOICES.items()},
}
