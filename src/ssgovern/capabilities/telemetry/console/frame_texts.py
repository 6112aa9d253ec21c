"""The texts of tabs, the time picker, changes and the first page, as (English, Chinese)."""

from ssgovern.bilingual import Text

TEXTS = {
    "tab_calls": Text("Calls", "调用"),
    "tab_logs": Text("Logs", "日志"),
    "tab_traces": Text("Traces", "链路"),
    "tab_changes": Text("Changes", "变更"),
    "telemetry_changes": Text("Changes", "变更"),
    "telemetry_change_deployment": Text("Deployment", "部署"),
    "telemetry_change_configuration": Text("Configuration", "配置"),
    "telemetry_change_rule": Text("Rule", "规则"),
    "telemetry_change_switch": Text("Switch", "开关"),
    "telemetry_change_operator": Text("Operator", "运维操作"),
    "telemetry_change_stop": Text("Stop", "停止"),
    "telemetry_change_crash": Text("Crash", "失联"),
    "telemetry_change_return": Text("Return", "恢复"),
    "telemetry_with_callees": Text("Also the services that it calls", "包括它调用的服务"),
    "telemetry_superseded": Text("changed again later", "此后又有变更"),
    "telemetry_marks": Text("Changes marked on the charts ({n})", "图中标出的变更（{n}）"),
    "telemetry_ways_back": Text("All changes, and how to undo them", "全部变更及撤销方法"),
    "telemetry_to_undo": Text("To undo:", "撤销方法："),
    "telemetry_undo": Text("Undo", "撤销"),
    "telemetry_undo_ask": Text(
        "Undo “{change}”? This does the same as: {command}", "撤销“{change}”？效果等同于：{command}"
    ),
    "telemetry_no_changes": Text("Nothing changed in this time range.", "这段时间内没有变更。"),
    "telemetry_changes_more": Text(
        "There are more changes. Choose a service or a shorter time.",
        "还有更多变更。请选择一个服务或更短的时间范围。",
    ),
    "telemetry_changes_missing": Text("The list may be incomplete.", "列表可能不完整。"),
    "telemetry_shared_items": Text("Shared items that it reads", "它读取的公共配置项"),
    "telemetry_no_shared_items": Text(
        "None of its running instances follows a shared item.",
        "它正在运行的实例都没有订阅公共配置项。",
    ),
    "telemetry_chart_hint": Text(
        "Drag on a chart to zoom in. Click a spike to see its traces.",
        "在图上拖动可放大；点击尖峰可查看当时的链路。",
    ),
    "telemetry_figures_of": Text("Calls in {time}: {n}", "{time} 内 {n} 次调用"),
    "telemetry_figures_fault": Text("Call statistics are missing: {why}", "缺少调用数据：{why}"),
    "telemetry_bounds": Text("Change the thresholds", "修改阈值"),
    "telemetry_bounds_text": Text(
        "Write lines such as reports.slow = 30s or *.failing = 5%",
        "每行一项，例如 reports.slow = 30s 或 *.failing = 5%",
    ),
    "telemetry_bounds_fault": Text(
        "The item @ssg-all/ssg-health.properties is not fully used: {why}",
        "配置项 @ssg-all/ssg-health.properties 未完全生效：{why}",
    ),
    "telemetry_firing": Text("Firing alarms", "正在触发的告警"),
    "telemetry_none_firing": Text("No alarm is firing.", "没有正在触发的告警。"),
    "telemetry_troubles": Text("Failing and slow services", "出错或响应慢的服务"),
    "telemetry_all_calls": Text("Calls to all services", "全部服务的调用"),
    "telemetry_lately": Text("{figure} in the last minute", "最近一分钟 {figure}"),
    "telemetry_no_recent_calls": Text("None in the last 15 minutes.", "最近 15 分钟内没有调用。"),
    "telemetry_no_troubles": Text("None in the last minute.", "最近一分钟内未发现。"),
    "telemetry_recent_changes": Text("Recent changes", "最近变更"),
    "telemetry_no_recent_changes": Text("None in the last 6 hours.", "最近 6 小时内没有变更。"),
    "telemetry_namespaces_left_out": Text(
        "Calls and changes in these namespaces are not checked here: {names}",
        "此处未检查以下命名空间的调用和变更：{names}",
    ),
    "telemetry_why_firing": Text("Firing: {names}", "告警触发：{names}"),
    "telemetry_why_clearing": Text("Clearing: {names}", "告警恢复中：{names}"),
    "telemetry_why_failing": Text("Failing: {names}", "出错：{names}"),
    "telemetry_why_slow": Text("Slow: {names}", "缓慢：{names}"),
    "telemetry_why_refusing": Text(
        "Rules refuse many calls to: {names}", "规则拒绝了大量调用：{names}"
    ),
    "telemetry_why_unknown_alarms": Text(
        "Alarms could not be read: {names}", "无法读取告警：{names}"
    ),
    "telemetry_why_unchecked": Text("Namespaces not checked: {names}", "未检查的命名空间：{names}"),
    "telemetry_why_losing": Text(
        "Collectors are dropping or refusing data: {names}", "采集器正在丢弃或拒收数据：{names}"
    ),
    "telemetry_why_partial_alarms": Text(
        "Some alarms are late, not evaluated or not listed", "部分告警有延迟、未求值或未列出"
    ),
    "telemetry_why_unknown_calls": Text(
        "Calls could not be read: {names}", "无法读取调用数据：{names}"
    ),
    "telemetry_n_calls_one": Text("{n} call", "{n} 次调用"),
    "telemetry_n_errors_one": Text("{n} error", "{n} 次错误"),
    "telemetry_pick_time": Text("Pick a time", "选择时间"),
    "telemetry_show_time": Text("Show", "显示"),
    "telemetry_time_backwards": Text(
        "The end must be after the start.", "结束时间必须晚于开始时间。"
    ),
}
