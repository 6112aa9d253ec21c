"""Texts of the rule pages. See `server.api.http.console.texts`."""

from __future__ import annotations

from ssgovern.bilingual import Text
from ssgovern.capabilities.rules.console import field_texts

TEXTS = {
    **field_texts.TEXTS,
    "rules": Text("Rules", "规则"),
    "rules_text": Text(
        "Rules decide where calls go and when they are rejected. Clients apply a change "
        "without a restart.",
        "规则决定调用发往何处、何时被拒绝。更改无需重启客户端即可生效。",
    ),
    "tab_rules": Text("Rules", "规则"),
    "rules_search": Text("Search by service or kind", "按服务或类型搜索"),
    "rules_open": Text("Open the service's rules", "查看该服务的规则"),
    "rules_none": Text("No rules", "没有规则"),
    "rules_none_text": Text(
        "Click New rule, or run ss-govern rules apply.",
        "点击“新建规则”，或运行 ss-govern rules apply。",
    ),
    "rules_every": Text("All services", "所有服务"),
    "rules_wide": Text("Lanes, and rules for all services", "泳道及适用于所有服务的规则"),
    "rules_wide_none": Text("This namespace has none.", "此命名空间中暂无此类规则。"),
    "rules_defaults": Text(
        "No rules: governed clients use their defaults.", "没有规则：受治理的客户端使用默认设置。"
    ),
    "rules_order": Text("Rules are checked from top to bottom.", "规则按从上到下的顺序检查。"),
    "rules_kind": Text("Kind", "类型"),
    "rules_rule": Text("Rule", "规则"),
    "rules_on": Text("on", "已开启"),
    "rules_off": Text("off", "已关闭"),
    "rules_ended": Text("ended", "已到期"),
    "rules_kind_lane": Text("Lane", "泳道"),
    "rules_kind_switch": Text("Switch", "开关"),
    "rules_kind_limit": Text("Limit", "限流"),
    "rules_kind_breaker": Text("Breaker", "熔断"),
    "rules_kind_route": Text("Traffic split", "分流"),
    "rules_kind_call": Text("Time-out and retries", "超时与重试"),
    "rules_kind_alarm": Text("Alarm", "告警"),
    "rules_kind_entry": Text("Gateway route", "网关路由"),
    "rules_kind_consumer": Text("Consumer", "消费者"),
    # --- switches and canaries
    "rules_turn_on": Text("Turn on", "开启"),
    "rules_turn_off": Text("Turn off", "关闭"),
    "rules_turn_on_ask": Text(
        "Turn on “{name}” ({service})? Matching calls are then answered without calling "
        "the service.",
        "开启“{name}”（{service}）？匹配的调用将直接得到应答，不再调用该服务。",
    ),
    "rules_turn_off_ask": Text(
        "Turn off “{name}” ({service})? Matching calls then reach the service again.",
        "关闭“{name}”（{service}）？匹配的调用将重新发往该服务。",
    ),
    "rules_did_on": Text("“{name}” is on", "“{name}”已开启"),
    "rules_did_off": Text("“{name}” is off", "“{name}”已关闭"),
    "rules_canary": Text("Canary", "金丝雀发布"),
    "rules_canary_new": Text(
        "Several versions are running, and no rule divides the calls among them. Move a "
        "slider to add one.",
        "有多个版本在运行，但没有规则在它们之间分配调用。拖动滑块即可添加。",
    ),
    "rules_n_instances": Text("available: {n}", "{n} 个可用实例"),
    "rules_no_instances": Text("no instance available", "没有可用实例"),
    "rules_reset": Text("Reset", "重置"),
    # --- documents
    "rules_document": Text("Document", "文档"),
    "rules_documents": Text("Documents", "文档"),
    "rules_documents_text": Text(
        "The rules as YAML. Open a document's history to compare versions or roll back.",
        "规则背后的 YAML。在其历史中可查看差异、回滚版本。",
    ),
    "rules_write": Text("Write YAML", "编写 YAML"),
    "rules_edit_yaml": Text("Edit YAML", "编辑 YAML"),
    "rules_delete_ask": Text(
        "Delete {name}? Clients drop its rules at once. Its history stays.",
        "删除 {name}？客户端会立即停用其中的规则，历史记录会保留。",
    ),
    "rules_unreadable": Text(
        "This node cannot read the document: edit its YAML", "本节点无法读取此文档：请编辑其 YAML"
    ),
    # --- forms
    "rules_new": Text("New rule", "新建规则"),
    "rules_service_help": Text(
        "The service that is being called. * stands for all services.",
        "被调用的服务。* 表示所有服务。",
    ),
    "rules_new_route": Text("New traffic split", "新建分流"),
    "rules_new_call": Text("New time-out and retries", "新建超时与重试"),
    "rules_new_limit": Text("New limit", "新建限流"),
    "rules_new_breaker": Text("New breaker", "新建熔断"),
    "rules_new_switch": Text("New switch", "新建开关"),
    "rules_new_lane": Text("New lane", "新建泳道"),
    "rules_new_alarm": Text("New alarm", "新建告警"),
    "rules_new_entry": Text("New gateway route", "新建网关路由"),
    "rules_form_route": Text(
        "Sends a share of the calls, or those with a header, to one version.",
        "把一定比例的调用，或带某个请求头的调用，发往某个版本。",
    ),
    "rules_form_call": Text(
        "Sets how long callers wait for this service, and how often they retry.",
        "设置调用方等待此服务多久、重试几次。",
    ),
    "rules_form_limit": Text(
        "Rejects requests above a rate, in total or for each user.",
        "拒绝超过阈值的请求，可合并计数，也可按用户计数。",
    ),
    "rules_form_breaker": Text(
        "Makes callers pause while too many of their calls fail.",
        "失败的调用过多时，让调用方暂停调用。",
    ),
    "rules_form_switch": Text(
        "Prepares a response that replaces the service in an emergency. A new switch is off.",
        "预先准备应答，紧急时代替该服务。新建的开关处于关闭状态。",
    ),
    "rules_form_alarm": Text(
        "Notifies people when errors, latency or another metric pass a threshold.",
        "错误率、延迟等指标越过阈值时发出通知。",
    ),
    "rules_form_entry": Text(
        "Exposes a service to outside clients, with or without an API key.",
        "把服务暴露给外部客户端，可要求 API 密钥。",
    ),
    "rules_form_lane": Text(
        "Keeps some requests on chosen instances along the whole chain of calls.",
        "让部分请求在整条调用链上都使用指定的实例。",
    ),
    "rules_field_fault": Text("{label}: {problem}", "{label}：{problem}"),
    "rules_needs_limit": Text(
        "enter a rate such as 100/s, or else a concurrency", "请填写 QPS 阈值（例如 100/s）或并发数"
    ),
    "rules_needs_alarm": Text("enter a threshold, such as 5%", "请填写阈值，例如 5%"),
    "rules_needs_entry": Text(
        "name the service to forward to, unless the route redirects or answers by itself",
        "请填写要转发到的服务（重定向或直接应答的路由除外）",
    ),
    "rules_locked": Text(
        "This field cannot hold the rule's value. To change it, edit the YAML.",
        "此输入框无法表示规则中的值。如需更改，请编辑 YAML。",
    ),
    "rules_hosts_shared": Text(
        "All routes of this document share their hosts. To change them, edit the YAML.",
        "此文档中的所有路由共用域名。如需更改，请编辑 YAML。",
    ),
    "rules_not_shown": Text(
        "The rule also has these fields, which stay as they are: {names}.",
        "此规则还有以下字段，它们将保持不变：{names}。",
    ),
    "rules_result": Text("Result", "效果"),
    "rules_review_text": Text(
        "The effect appears here as you type. Nothing changes before you publish.",
        "输入时，效果会显示在这里。发布之前不会有任何改变。",
    ),
    "rules_comment_help": Text("Optional. Kept in the history.", "可选，保存在历史记录中。"),
    "rules_warned": Text(
        "Nothing is published yet. Read the warnings above, and publish again if you agree.",
        "尚未发布。请阅读上方的警告，确认后再次发布。",
    ),
    "rules_show_yaml": Text("Change to {name} in YAML", "{name} 的 YAML 变更"),
    "rules_is_new": Text("{name} is a new document.", "{name} 是新文档。"),
    "rules_go_to": Text("Go to line {line}", "转到第 {line} 行"),
    "rules_exists": Text(
        "{name} exists already: edit it, or choose another name",
        "{name} 已存在：请编辑它，或换一个名称",
    ),
    "rules_rule_changed": Text(
        "Somebody has changed this rule meanwhile: reload the page to see how",
        "此规则期间已被他人更改：请重新加载页面查看",
    ),
    "rules_conflict": Text(
        "Somebody has changed {name} meanwhile, so nothing was published: try again",
        "{name} 期间已被他人更改，因此未发布：请重试",
    ),
    "rules_unchecked": Text("These rules may not be enforced:", "这些规则可能不会被执行："),
    "rules_unenforced": Text(
        "Some processes will not enforce these rules:", "有些进程不会执行这些规则："
    ),
    "rules_at_caller": Text(
        "To limit this service without changing it, set “Place of enforcement” to “its callers”.",
        "要在不改动该服务的情况下限流，请把“执行方”设为“调用方”。",
    ),
    # --- statuses
    "rules_status_enforced": Text("enforced", "已执行"),
    "rules_status_partly-enforced": Text("partly enforced", "部分执行"),
    "rules_status_not-enforced": Text("not enforced", "未执行"),
    "rules_status_overridden": Text("overridden", "已被覆盖"),
    "rules_status_unknown": Text("unknown", "未知"),
    "rules_enforced_by": Text("Enforced by {names}", "执行者：{names}"),
    # --- clients
    "rules_clients": Text("Clients", "客户端"),
    "rules_clients_text": Text(
        "The version of each document that each client has applied.",
        "各客户端已应用的每份文档的版本。",
    ),
    "rules_clients_none": Text(
        "No SDK, proxy or Spring starter follows this service.",
        "没有 SDK、代理或 Spring starter 订阅此服务。",
    ),
    "rules_ungoverned": Text("follows no rules", "未订阅规则"),
    "rules_unable": Text("cannot obey", "无法遵循"),
    "rules_unknown": Text("does not know {names}: upgrade it", "不支持 {names}：请升级"),
    "rules_behind": Text("behind", "落后"),
    # --- explaining a call
    "rules_try": Text("Try a call", "试算调用"),
    "rules_try_text": Text(
        "Shows what the rules would do with a request. Nothing is called.",
        "显示规则会如何处理一个请求，不会真正发起调用。",
    ),
    "rules_explain": Text("Explain", "解释"),
    "rules_try_caller": Text("Calling service", "调用方服务"),
    "rules_try_method": Text("Method", "方法"),
    "rules_try_path": Text("Path and query", "路径和查询参数"),
    "rules_try_headers": Text("Headers", "请求头"),
    "rules_try_lines": Text("One name=value on each line.", "每行一个 名称=值。"),
    "rules_try_more": Text("More", "更多"),
    "rules_try_lane": Text("Lane", "泳道"),
    "rules_try_rpc": Text("gRPC method", "gRPC 方法"),
    "rules_try_ip": Text("Caller's address", "调用方地址"),
    "rules_try_labels": Text("Caller's labels", "调用方标签"),
    "rules_step_lane": Text("Lane", "泳道"),
    "rules_step_switch": Text("Switch", "开关"),
    "rules_step_limit": Text("Limit", "限流"),
    "rules_step_breaker": Text("Breaker", "熔断"),
    "rules_step_members": Text("Members", "成员"),
    "rules_step_route": Text("Route", "路由"),
    "rules_step_balance": Text("Balance", "负载均衡"),
    "rules_step_attempt": Text("Attempt", "尝试"),
    "rules_step_callee": Text("Callee", "被调方"),
    # --- the audit log
    "done_rules_publish": Text("Publish rules of {service}", "发布 {service} 的规则"),
    "done_rules_switch": Text("Set a switch of {service}", "设置 {service} 的开关"),
}
