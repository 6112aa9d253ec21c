"""Texts about the figures of rules and of Sentinel's resources.

See `server.api.http.console.texts`.
"""

from __future__ import annotations

from ssgovern.bilingual import Text

_TEXTS = {
    "decided": Text("Calls", "调用"),
    "decided_link": Text("Passed and refused calls", "通过与拒绝的调用"),
    "decided_text": Text(
        "Charts of each rule, and of each Sentinel resource.",
        "按时间查看每条规则和 Sentinel 的每个资源。",
    ),
    "count_passed": Text("Passed", "通过"),
    "count_refused": Text("Refused", "拒绝"),
    "count_failed": Text("Failed", "异常"),
    "count_mean": Text("Mean response time", "平均响应时间"),
    "n_passed": Text("{n} passed", "通过 {n}"),
    "n_refused": Text("{n} refused", "拒绝 {n}"),
    "count_range": Text("In the last 15 minutes", "最近 15 分钟"),
    "count_none": Text("no calls counted", "没有统计到调用"),
    "count_none_text": Text(
        "No process has reported a call for this rule in this range.",
        "这段时间内没有进程上报这条规则的调用。",
    ),
    "count_shared": Text("with all calls of the resource {name}", "含资源 {name} 的全部调用"),
    "count_shared_text": Text(
        "Sentinel does not say which rule refused a call, so these are the resource's figures.",
        "Sentinel 不说明是哪条规则拒绝了调用，因此显示的是整个资源的数据。",
    ),
    "counted_by": Text("Counted by", "统计方"),
    "source_sdk": Text("SDK", "SDK"),
    "source_proxy": Text("proxy", "代理"),
    "source_sentinel": Text("Sentinel", "Sentinel"),
    "rule_gone": Text("deleted or renamed", "已删除或改名"),
    "rule_edit": Text("Edit the rules", "编辑规则"),
    "no_counts": Text("No rule has counted a call in this range", "这段时间内没有规则统计到调用"),
    "no_counts_text": Text(
        "The SDK, the gateway and proxies count the calls of each limit, breaker and switch."
        " For Sentinel, start the nodes with --sentinel-port and set that port as the"
        " application's dashboard. The node's log says why a heartbeat is rejected.",
        "SDK、网关和代理会统计每条限流、熔断和开关规则的调用。对于 Sentinel，请用"
        " --sentinel-port 启动节点，并把该端口设为应用的控制台地址。"
        "心跳被拒绝的原因见节点日志。",
    ),
    "resources": Text("Resources in Sentinel", "Sentinel 资源"),
    "resource": Text("Resource", "资源"),
    "resource_find": Text("Find a resource", "查找资源"),
    "resource_inbound": Text("All incoming calls", "全部入站调用"),
    "resource_limit": Text("New limit", "新建限流"),
    "resource_breaker": Text("New breaker", "新建熔断"),
    "resource_unread": Text("no data source", "缺少数据源"),
    "resource_unread_text": Text(
        "No process reads these items from the Nacos port, so Sentinel would not receive a new"
        " rule. Add a data source for each in the group SENTINEL_GROUP, with a login if access"
        " control is on: {items}",
        "没有进程从 Nacos 端口读取下列配置项，因此 Sentinel 收不到新规则。请在分组"
        " SENTINEL_GROUP 中为每项添加数据源；如果开启了访问控制，还需配置登录信息：{items}",
    ),
    "counts_cut": Text(
        "Only the counts with the most refusals are shown.", "只显示拒绝次数最多的统计项。"
    ),
    "breakers_unseen": Text(
        "Only the Python SDK reports open breakers. This alarm does not see the breakers of"
        " Sentinel, or the instances that a gateway or a proxy has ejected. For Sentinel, use"
        " refused-ratio; for a gateway or a proxy, use error-ratio on instances.",
        "只有 Python SDK 会上报打开的熔断器。此告警看不到 Sentinel 的熔断器，也看不到网关或代理"
        "摘除的实例。Sentinel 请用 refused-ratio；网关或代理请用按实例的 error-ratio。",
    ),
}
TEXTS = {f"telemetry_{key}": texts for key, texts in _TEXTS.items()}
