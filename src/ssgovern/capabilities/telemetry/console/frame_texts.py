"""The texts of tabs, the time picker, changes and the first page, as (English, Chinese)."""

TEXTS = {
    "tab_calls": ("Calls", "调用"),
    "tab_logs": ("Logs", "日志"),
    "tab_traces": ("Traces", "链路"),
    "tab_changes": ("Changes", "变更"),
    "telemetry_changes": ("Changes", "变更"),
    "telemetry_change_deployment": ("Deployment", "部署"),
    "telemetry_change_configuration": ("Configuration", "配置"),
    "telemetry_change_rule": ("Rule", "规则"),
    "telemetry_change_switch": ("Switch", "开关"),
    "telemetry_change_operator": ("Operator", "运维操作"),
    "telemetry_with_callees": ("Also the services that it calls", "包括它调用的服务"),
    "telemetry_superseded": ("changed again since", "此后又有变更"),
    "telemetry_ways_back": ("All changes, and how to undo them", "全部变更及撤销方法"),
    "telemetry_undo": ("Undo", "撤销"),
    "telemetry_undo_ask": (
        "Undo “{change}”? This does the same as: {command}",
        "撤销“{change}”？效果等同于：{command}",
    ),
    "telemetry_no_changes": ("Nothing changed in this time.", "这段时间内没有变更。"),
    "telemetry_changes_more": (
        "There are more changes. Choose a service or a shorter time.",
        "还有更多变更。请选择一个服务或更短的时间范围。",
    ),
    "telemetry_changes_missing": ("The list may be incomplete.", "列表可能不完整。"),
    "telemetry_shared_items": ("Shared items that it reads", "它读取的公共配置项"),
    "telemetry_no_shared_items": (
        "None of its running instances follows a shared item.",
        "它正在运行的实例都没有订阅公共配置项。",
    ),
    "telemetry_chart_hint": (
        "Drag on a chart to zoom in. Click a spike to see its traces.",
        "在图上拖动可放大；点击尖峰可查看当时的链路。",
    ),
    "telemetry_figures_of": ("Calls in {time}: {n}", "{time} 内 {n} 次调用"),
    "telemetry_figures_fault": ("Figures of calls are missing: {why}", "缺少调用数据：{why}"),
    "telemetry_bounds": ("Set for a service", "按服务设置"),
    "telemetry_bounds_text": (
        "Write lines such as reports.slow = 30s or *.failing = 5%",
        "每行一项，例如 reports.slow = 30s 或 *.failing = 5%",
    ),
    "telemetry_bounds_fault": (
        "The item @ssg-all/ssg-health.properties is not fully used: {why}",
        "配置项 @ssg-all/ssg-health.properties 未完全生效：{why}",
    ),
    "telemetry_pick_time": ("Pick a time", "选择时间"),
    "telemetry_show_time": ("Show", "显示"),
    "telemetry_time_backwards": ("The end must be after the start.", "结束时间必须晚于开始时间。"),
}
