"""The texts of a service's tabs, the time picker and the first page, as (English, Chinese)."""

TEXTS = {
    "tab_calls": ("Calls", "调用"),
    "tab_logs": ("Logs", "日志"),
    "tab_traces": ("Traces", "链路"),
    "telemetry_pick_time": ("Pick a time", "选择时间"),
    "telemetry_show_time": ("Show", "显示"),
    "telemetry_time_backwards": ("The end must be after the start.", "结束时间必须晚于开始时间。"),
}
