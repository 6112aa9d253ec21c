"""Texts of the rule pages. See `api.http.console.texts`."""

from __future__ import annotations

TEXTS: dict[str, tuple[str, str]] = {
    "rules": ("Rules", "规则"),
    "rules_text": (
        (
            "Rules decide where calls go and when they are rejected. Clients obey a change "
            "without a restart."
        ),
        "规则决定调用发往何处、何时被拒绝。客户端无需重启即可遵循更改。",
    ),
    "tab_rules": ("Rules", "规则"),
    "rules_search": ("Search by service or kind", "按服务或类型搜索"),
    "rules_open": ("Open its rules", "打开其规则"),
    "rules_none": ("No documents", "没有规则文档"),
    "rules_none_text": (
        "Open a service's rules below, or run ss-govern rules apply.",
        "请在下方打开某个服务的规则，或运行 ss-govern rules apply。",
    ),
    "rules_every": ("All services", "所有服务"),
    "rules_wide": ("Lanes, and rules for all services", "泳道及适用于所有服务的规则"),
    "rules_wide_none": ("This namespace has none.", "此命名空间中没有。"),
    "rules_defaults": (
        "No rules: governed clients use their defaults.",
        "没有规则：受治理的客户端使用默认设置。",
    ),
    "rules_order": ("In the order of evaluation.", "按求值顺序排列。"),
    "rules_kind": ("Kind", "类型"),
    "rules_requests": ("Requests", "请求"),
    "rules_all_requests": ("all", "全部"),
    "rules_effect": ("Effect", "作用"),
    "rules_on": ("on", "已开启"),
    "rules_off": ("off", "已关闭"),
    "rules_ended": ("ended", "已到期"),
    "rules_kind_lane": ("Lane", "泳道"),
    "rules_kind_switch": ("Switch", "开关"),
    "rules_kind_limit": ("Limit", "限流"),
    "rules_kind_breaker": ("Breaker", "熔断"),
    "rules_kind_route": ("Route", "路由"),
    "rules_kind_call": ("Call", "调用"),
    "rules_kind_alarm": ("Alarm", "告警"),
    # --- switches and canaries
    "rules_turn_on": ("Turn on", "开启"),
    "rules_turn_off": ("Turn off", "关闭"),
    "rules_turn_on_ask": (
        (
            "Turn on “{name}” ({service})? Matching calls are then answered without calling "
            "the service."
        ),
        "开启“{name}”（{service}）？匹配的调用将直接得到应答，不再调用该服务。",
    ),
    "rules_turn_off_ask": (
        "Turn off “{name}” ({service})? Matching calls then reach the service again.",
        "关闭“{name}”（{service}）？匹配的调用将重新发往该服务。",
    ),
    "rules_did_on": ("“{name}” is on", "“{name}”已开启"),
    "rules_did_off": ("“{name}” is off", "“{name}”已关闭"),
    "rules_canary": ("Canary", "金丝雀发布"),
    "rules_canary_new": (
        (
            "Several versions are running, and no rule divides the calls among them. Move a "
            "slider to add one."
        ),
        "有多个版本在运行，但没有规则在它们之间分配调用。拖动滑块即可添加。",
    ),
    "rules_n_instances": ("available: {n}", "{n} 个可用实例"),
    "rules_no_instances": ("no instance available", "没有可用实例"),
    "rules_reset": ("Reset", "重置"),
    # --- documents
    "rules_document": ("Document", "文档"),
    "rules_documents": ("Documents", "文档"),
    "rules_documents_text": (
        "The YAML behind the rules. Its history has the differences and restores a version.",
        "规则背后的 YAML。在其历史中可查看差异、恢复版本。",
    ),
    "rules_write": ("Write YAML", "编写 YAML"),
    "rules_edit_yaml": ("Edit YAML", "编辑 YAML"),
    "rules_delete_ask": (
        "Delete {name}? Clients drop its rules at once. Its history stays.",
        "删除 {name}？客户端会立即停用其中的规则，历史记录会保留。",
    ),
    "rules_unreadable": (
        "This node cannot read the document: edit its YAML",
        "本节点无法读取此文档：请编辑其 YAML",
    ),
    # --- forms
    "rules_new_limit": ("New limit", "新建限流"),
    "rules_new_switch": ("New switch", "新建开关"),
    "rules_new_lane": ("New lane", "新建泳道"),
    "rules_new_alarm": ("New alarm", "新建告警"),
    "rules_form_alarm": (
        "Give a name, a metric and a threshold. Without receivers, only the console shows it.",
        "请填写名称、指标和阈值。不填接收方时，告警只显示在控制台中。",
    ),
    "rules_form_limit": (
        "Give a rate or a number of calls at once. Without callers and paths, all requests count.",
        "请填写速率或并发数。不填调用方和路径时，所有请求都计入。",
    ),
    "rules_form_switch": (
        "While a switch is on, callers get this answer or their fallback. A new switch is off.",
        "开关开启期间，调用方得到此应答或其降级函数的结果。新建的开关处于关闭状态。",
    ),
    "rules_form_lane": (
        (
            "Requests that enter a lane stay in it along the whole chain. This form edits its"
            " first entrance."
        ),
        "进入泳道的请求在整条调用链上都留在其中。此表单编辑它的第一个入口。",
    ),
    "rules_field_name": ("Name", "名称"),
    "rules_field_on": ("The rule is on", "启用此规则"),
    "rules_field_caller": ("Only these callers", "仅限这些调用方"),
    "rules_field_path": ("Only these paths", "仅限这些路径"),
    "rules_field_at": ("Enforced by", "执行方"),
    "rules_field_rate": ("Rate", "速率"),
    "rules_field_burst": ("Burst", "突发量"),
    "rules_field_concurrency": ("Or calls at once", "或并发数"),
    "rules_field_by": ("Count separately by", "分别计数的依据"),
    "rules_field_shared": ("One rate for all processes", "所有进程共享速率"),
    "rules_field_fallback": ("Fallback", "降级函数"),
    "rules_field_status": ("Status of the answer", "应答的状态码"),
    "rules_field_json": ("JSON of the answer", "应答的 JSON"),
    "rules_field_enter": ("Entered at these services", "入口服务"),
    "rules_field_headers": ("Only with these headers", "仅限带这些请求头的请求"),
    "rules_field_share": ("Share of those requests", "这些请求中的比例"),
    "rules_field_sticky": ("Keep a user on one side by", "用户保持在同一侧的依据"),
    "rules_field_members": ("Members, if not by the label lane", "成员（默认按标签 lane）"),
    "rules_field_otherwise": ("If a service has no members", "服务没有成员时"),
    "rules_field_metric": ("Metric", "指标"),
    "rules_field_above": ("Fires above", "高于此值时触发"),
    "rules_field_below": ("Or fires below", "或低于此值时触发"),
    "rules_field_subject": ("One alarm for each", "分别告警的对象"),
    "rules_field_only": ("Only these routes, versions, …", "仅限这些路由、版本等"),
    "rules_field_least": ("Least number of calls", "最少调用数"),
    "rules_field_over": ("Measured over", "统计窗口"),
    "rules_field_for": ("Fires after", "持续多久后触发"),
    "rules_field_level": ("Level", "级别"),
    "rules_field_tell": ("Receivers", "接收方"),
    "rules_field_remind": ("Remind every (0: never)", "提醒间隔（0 表示不提醒）"),
    "rules_field_hint": ("Advice in the message", "通知中的处理建议"),
    "rules_choice_error-ratio": ("Share of failed calls", "错误率"),
    "rules_choice_refused-ratio": ("Share of refused calls", "拒绝率"),
    "rules_choice_p50": ("Median latency", "延迟中位数"),
    "rules_choice_p95": ("Latency, p95", "延迟 p95"),
    "rules_choice_p99": ("Latency, p99", "延迟 p99"),
    "rules_choice_rate": ("Calls per second", "每秒调用数"),
    "rules_choice_instances": ("Available instances", "可用实例数"),
    "rules_choice_open-breakers": ("Open breakers", "熔断数"),
    "rules_choice_cpu": ("Processor", "CPU 使用率"),
    "rules_choice_memory": ("Memory of a machine", "机器内存使用率"),
    "rules_choice_disk": ("Disk space", "磁盘使用率"),
    "rules_choice_load": ("Share of the concurrency limit", "并发负载"),
    "rules_choice_gc-time": ("Time in garbage collection", "GC 时间占比"),
    "rules_choice_gc-pause": ("Garbage collection pause", "GC 停顿"),
    "rules_choice_loop-lag": ("Event loop lag", "事件循环延迟"),
    "rules_choice_process-memory": ("Memory of a process", "进程内存"),
    "rules_choice_heap": ("Heap", "堆内存"),
    "rules_choice_network": ("Network traffic", "网络流量"),
    "rules_choice_disk-io": ("Disk traffic", "磁盘读写"),
    "rules_choice_service": ("service", "服务"),
    "rules_choice_route": ("route", "路由"),
    "rules_choice_version": ("version", "版本"),
    "rules_choice_instance": ("instance", "实例"),
    "rules_choice_machine": ("machine", "机器"),
    "rules_choice_info": ("info", "提示"),
    "rules_choice_warning": ("warning", "警告"),
    "rules_choice_critical": ("critical", "严重"),
    "rules_choice_callee": ("the service", "被调服务"),
    "rules_choice_caller": ("its callers", "调用方"),
    "rules_choice_baseline": ("use instances in no lane", "使用不在泳道中的实例"),
    "rules_choice_fail": ("fail the call", "调用失败"),
    "rules_review_text": (
        (
            "The change of the YAML appears here as you type. Nothing is published before you"
            " confirm."
        ),
        "输入时，YAML 的变化会显示在这里。确认之前不会发布。",
    ),
    "rules_is_new": ("{name} is a new document.", "{name} 是新文档。"),
    "rules_go_to": ("Go to line {line}", "转到第 {line} 行"),
    "rules_exists": (
        "{name} exists already: edit it, or choose another name",
        "{name} 已存在：请编辑它，或换一个名称",
    ),
    "rules_rule_changed": (
        "Somebody has changed this rule meanwhile: reload the page to see how",
        "此规则期间已被他人更改：请重新加载页面查看",
    ),
    "rules_conflict": (
        "Somebody has changed {name} meanwhile, so nothing was published: check again",
        "{name} 期间已被他人更改，因此未发布：请重新检查",
    ),
    "rules_unable_n": ("Clients that will ignore this: {n}", "将忽略此更改的客户端：{n} 个"),
    # --- clients
    "rules_clients": ("Clients", "客户端"),
    "rules_clients_text": (
        "The version of each document that each client has applied.",
        "各客户端已应用的每份文档的版本。",
    ),
    "rules_clients_none": (
        "No running client follows this service.",
        "没有运行中的客户端订阅此服务。",
    ),
    "rules_ungoverned": ("follows no rules", "未订阅规则"),
    "rules_unable": ("cannot obey", "无法遵循"),
    "rules_unknown": ("does not know {names}: upgrade it", "不支持 {names}：请升级"),
    "rules_behind": ("behind", "落后"),
    # --- explaining a call
    "rules_try": ("Try a call", "试算调用"),
    "rules_try_text": (
        "Shows what the rules would do with a request. Nothing is called.",
        "显示规则会如何处理一个请求，不会真正发起调用。",
    ),
    "rules_explain": ("Explain", "解释"),
    "rules_try_caller": ("Calling service", "调用方服务"),
    "rules_try_method": ("Method", "方法"),
    "rules_try_path": ("Path and query", "路径和查询参数"),
    "rules_try_headers": ("Headers, one per line", "请求头，每行一个"),
    "rules_try_more": ("More", "更多"),
    "rules_try_lane": ("Lane", "泳道"),
    "rules_try_rpc": ("gRPC method", "gRPC 方法"),
    "rules_try_ip": ("Caller's address", "调用方地址"),
    "rules_try_labels": ("Caller's labels", "调用方标签"),
    "rules_step_lane": ("Lane", "泳道"),
    "rules_step_switch": ("Switch", "开关"),
    "rules_step_limit": ("Limit", "限流"),
    "rules_step_breaker": ("Breaker", "熔断"),
    "rules_step_members": ("Members", "成员"),
    "rules_step_route": ("Route", "路由"),
    "rules_step_balance": ("Balance", "负载均衡"),
    "rules_step_attempt": ("Attempt", "尝试"),
    "rules_step_callee": ("Callee", "被调方"),
    # --- the audit log
    "done_rules_publish": ("Publish rules of {service}", "发布 {service} 的规则"),
    "done_rules_switch": ("Set a switch of {service}", "设置 {service} 的开关"),
}
