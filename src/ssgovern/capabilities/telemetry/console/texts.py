"""Texts of the telemetry pages. See `api.http.console.texts`."""

from __future__ import annotations

_TEXTS: dict[str, tuple[str, str]] = {
    # --- all pages
    "topology": ("Topology", "拓扑"),
    "traces": ("Traces", "链路"),
    "logs": ("Logs", "日志"),
    "machines": ("Machines", "机器"),
    "collectors": ("Collectors", "采集器"),
    "of_service": ("Calls and latency", "调用与延迟"),
    "range_1m": ("1 min", "1 分钟"),
    "range_15m": ("15 min", "15 分钟"),
    "range_1h": ("1 h", "1 小时"),
    "range_6h": ("6 h", "6 小时"),
    "range_24h": ("24 h", "24 小时"),
    "range_7d": ("7 d", "7 天"),
    "range_30d": ("30 d", "30 天"),
    "earlier": ("Earlier", "更早"),
    "later": ("Later", "更晚"),
    "now": ("Now", "现在"),
    "past": ("Not the present", "历史数据"),
    "missing": (
        "Incomplete: the collector {id} did not answer.",
        "数据不完整：采集器 {id} 未响应。",
    ),
    "fault": ("No data can be shown", "暂时无法显示数据"),
    "fault_text": ("This page keeps trying.", "本页会自动重试。"),
    "no_collector": ("No collector is running", "没有运行中的采集器"),
    "no_collector_text": (
        "Install the extra and restart a single node, or run collectors beside a cluster:",
        "请安装扩展并重启单节点，或为集群单独运行采集器：",
    ),
    "send_python": ("A Python service reports by itself:", "Python 服务会自动上报："),
    "send_otlp": (
        "Other services use OpenTelemetry. The collectors' page has the address:",
        "其他服务使用 OpenTelemetry，地址见“采集器”页：",
    ),
    "rate": ("Rate", "速率"),
    "success": ("Success", "成功率"),
    "lane": ("Lane", "泳道"),
    "version": ("Version", "版本"),
    "is_failing": ("failing", "出错"),
    "is_slow": ("slow", "缓慢"),
    "is_waiting": ("waits for a slow callee", "在等待缓慢的下游"),
    "is_ok": ("healthy", "正常"),
    "is_idle": ("no calls received", "未收到调用"),
    # --- topology
    "find_service": ("Find a service", "查找服务"),
    "no_calls": ("No calls in this range", "这段时间内没有调用"),
    "no_calls_text": (
        "Calls appear here about 20 seconds after they are made.",
        "调用发生约 20 秒后会显示在这里。",
    ),
    "widened": (
        "No calls in the last minute. These are older calls, from the last {range}.",
        "最近一分钟没有调用。以下是过去 {range}内较早的调用。",
    ),
    "slowest": ("Slowest", "最慢"),
    "slowest_text": (
        "By p99, without services that only wait for a callee",
        "按 p99 排序，不含只是在等待下游的服务",
    ),
    "failing": ("Most errors", "错误最多"),
    "no_errors": ("No errors", "没有错误"),
    "no_match": ("No service with calls has such a name.", "有调用的服务中没有这样的名称。"),
    "focus": ("Focus", "聚焦"),
    "focus_on": ("Focus on", "聚焦到"),
    "focus_text": ("Show only its callers and callees", "只显示它的上游和下游"),
    "unfocus": ("Show all services", "显示全部服务"),
    "around": ("Around", "围绕"),
    "hops": ("Hops", "跳数"),
    "edges": ("Edges", "边数"),
    "zoom_in": ("Zoom in", "放大"),
    "zoom_out": ("Zoom out", "缩小"),
    "zoom_fit": ("Fit", "适应"),
    "outside": ("unknown callers", "未知调用方"),
    "dotted": ("subscribed, not called", "已订阅，未调用"),
    "from_spans": (
        "Counted from spans: unsampled calls are missing",
        "按 span 统计：不含未采样的调用",
    ),
    "waits_for": ("waits for {service}", "等待 {service}"),
    "cut_edges": (
        "{shown} of {total} edges: the busiest, and those in trouble.",
        "共 {total} 条边，显示最繁忙和有问题的 {shown} 条。",
    ),
    "figures": ("Figures: rate, success, p99", "数字：速率、成功率、p99"),
    "legend_failing": ("errors ≥ {share}", "错误率 ≥ {share}"),
    "legend_slow": ("p99 ≥ {time}", "p99 ≥ {time}"),
    "silent": ("seen by callers", "由调用方测得"),
    "silent_text": ("This service reports nothing itself.", "该服务自身没有上报数据。"),
}

TEXTS = {
    "telemetry": ("Telemetry", "可观测"),
    **{f"telemetry_{key}": texts for key, texts in _TEXTS.items()},
}
