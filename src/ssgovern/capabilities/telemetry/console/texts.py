"""Texts of the telemetry pages. See `server.api.http.console.texts`."""

from __future__ import annotations

from ssgovern.bilingual import Text

_TEXTS = {
    # --- all pages
    "topology": Text("Topology", "拓扑"),
    "traces": Text("Traces", "链路"),
    "logs": Text("Logs", "日志"),
    "machines": Text("Machines", "机器"),
    "collectors": Text("Collectors", "采集器"),
    "of_service": Text("Calls and latency", "调用与延迟"),
    "range_1m": Text("1 min", "1 分钟"),
    "range_15m": Text("15 min", "15 分钟"),
    "range_1h": Text("1 h", "1 小时"),
    "range_6h": Text("6 h", "6 小时"),
    "range_24h": Text("24 h", "24 小时"),
    "range_7d": Text("7 d", "7 天"),
    "range_30d": Text("30 d", "30 天"),
    "earlier": Text("Earlier", "更早"),
    "later": Text("Later", "更晚"),
    "now": Text("Now", "现在"),
    "past": Text("Past data", "历史数据"),
    "missing": Text("Incomplete: data of {id} is missing.", "数据不完整：缺少 {id} 的数据。"),
    "thinned_until": Text("Ordinary traces and log lines are gone until", "普通链路和日志已精简至"),
    "thinned": Text(
        "The disk is short, so only failed and slow traces, warnings, errors and a sample of the"
        " rest are kept for that time. The counts of calls are complete.",
        "磁盘空间不足，此前只保留失败和缓慢的链路、警告和错误日志，以及其余记录的抽样。调用计数是完整的。",
    ),
    "fault": Text("No data can be shown", "暂时无法显示数据"),
    "loading": Text("Loading…", "加载中……"),
    "fault_text": Text("This page keeps trying.", "本页会自动重试。"),
    "no_collector": Text("No collector is running", "没有运行中的采集器"),
    "no_collector_text": Text(
        "Install the extra and restart a single node, or run collectors beside a cluster:",
        "请安装扩展并重启单节点，或为集群单独运行采集器：",
    ),
    "send_python": Text("A Python service reports by itself:", "Python 服务会自动上报："),
    "send_otlp": Text(
        "Other services use OpenTelemetry. The collectors' page has the address:",
        "其他服务使用 OpenTelemetry，地址见“采集器”页：",
    ),
    "rate": Text("Rate", "QPS"),
    "lane": Text("Lane", "泳道"),
    "version": Text("Version", "版本"),
    "is_failing": Text("failing", "出错"),
    "is_slow": Text("slow", "缓慢"),
    "is_waiting": Text("waits for a slow callee", "受下游拖慢"),
    "is_ok": Text("healthy", "正常"),
    "is_idle": Text("no calls received", "未收到调用"),
    # --- topology
    "find_service": Text("Find a service", "查找服务"),
    "no_calls": Text(
        "No calls in the namespace {namespace} in this range",
        "这段时间内命名空间 {namespace} 中没有调用",
    ),
    "no_calls_text": Text(
        "Calls appear here about 20 seconds after they are made.",
        "调用发生约 20 秒后会显示在这里。",
    ),
    "widened": Text(
        "No calls in the last minute. These are older calls, from the last {range}.",
        "最近一分钟没有调用。以下是过去 {range}内较早的调用。",
    ),
    "slowest": Text("Slowest", "最慢"),
    "slowest_text": Text(
        "By p99, without services that only wait for a callee",
        "按 p99 排序，不含只是在等待下游的服务",
    ),
    "failing": Text("Most errors", "错误最多"),
    "no_errors": Text("No errors", "没有错误"),
    "no_match": Text("No service with calls matches.", "在有调用的服务中没有找到匹配项。"),
    "focus": Text("Focus", "聚焦"),
    "focus_on": Text("Focus on", "聚焦到"),
    "focus_text": Text("Show only its callers and callees", "只显示它的上游和下游"),
    "unfocus": Text("Show all services", "显示全部服务"),
    "around": Text("Around", "围绕"),
    "hops": Text("Hops", "跳数"),
    "edges": Text("Edges", "边数"),
    "zoom_in": Text("Zoom in", "放大"),
    "zoom_out": Text("Zoom out", "缩小"),
    "zoom_fit": Text("Fit", "适应窗口"),
    "outside": Text("unknown callers", "未知调用方"),
    "is_unmeasured": Text("no calls counted", "未统计到调用"),
    "legend_dotted": Text("subscribed, no calls counted", "已订阅，未统计到调用"),
    "by_callers": Text(
        "Callers measure the calls of an instance, with the network and any wait. The other"
        " figures come from the service itself, if it reports them.",
        "实例的调用由调用方测量，包含网络和等待时间。其他数字来自服务自身（如果它上报）。",
    ),
    "was_down": Text(
        "It was down for up to {seconds} s until {until}, so calls of that time may be missing.",
        "它在 {until} 之前中断了最多 {seconds} 秒，这段时间的调用可能缺失。",
    ),
    "unmeasured_edge": Text(
        "subscribed, not measured: the caller uses --xds, or reports no calls",
        "已订阅，未统计：调用方使用 --xds，或不上报调用",
    ),
    "unmeasured_callers": Text(
        "Calls from {names} are not measured: these callers use --xds, or report no calls.",
        "来自 {names} 的调用未被统计：这些调用方使用 --xds，或不上报调用。",
    ),
    "unmeasured_callees": Text(
        "Calls to {names} are not measured: this service uses --xds, or reports no calls.",
        "对 {names} 的调用未被统计：该服务使用 --xds，或不上报调用。",
    ),
    "dotted": Text("subscribed, not called", "已订阅，未调用"),
    "incomplete": Text("incomplete", "不完整"),
    "from_spans": Text(
        "Counted from spans: unsampled calls may be missing", "按 span 统计：可能不含未采样的调用"
    ),
    "waits_for": Text("waits for {service}", "等待 {service}"),
    "cut_edges": Text(
        "{shown} of {total} edges: the busiest, failing and slow ones.",
        "共 {total} 条边，显示最繁忙、出错和缓慢的 {shown} 条。",
    ),
    "figures": Text("Each service shows its rate, errors and p99", "图中数字：QPS、错误率、p99"),
    "legend_failing": Text("errors ≥ {share}", "错误率 ≥ {share}"),
    "legend_slow": Text("p99 ≥ {time}", "p99 ≥ {time}"),
    "silent": Text("seen by callers", "由调用方测得"),
    "silent_text": Text("This service reports nothing itself.", "该服务自身没有上报数据。"),
    "partly": Text("partly measured", "仅部分测得"),
    "partly_text": Text(
        "This service reports far fewer calls than its callers do, so calls from callers"
        " without telemetry may be missing. Check that all of its instances send telemetry.",
        "该服务上报的调用远少于其调用方上报的，因此没有遥测的调用方发来的调用可能未被计入。"
        "请检查它的所有实例是否都在发送遥测数据。",
    ),
    "refusing": Text("refuses calls", "拒绝调用"),
    # --- a service
    "slow_traces": Text("Slow traces", "慢链路"),
    "failed_traces": Text("Failed traces", "失败链路"),
    "rules": Text("Effect of rules", "规则效果"),
    "not_called": Text(
        "No calls to this service were counted in this range", "这段时间内没有统计到对该服务的调用"
    ),
    "not_called_text": Text(
        "Choose a longer range, or remove a filter.", "请选择更长的时间范围，或去掉筛选条件。"
    ),
    "quiet": Text("No calls since", "此后没有调用："),
    "quiet_sampled": Text("No sampled calls since", "此后没有被采样的调用："),
    "advice_waiting": Text("Most of its time goes to a callee.", "它的耗时主要花在下游服务上。"),
    "advice_look_at": Text("Look at {service}", "查看 {service}"),
    "advice_slow": Text(
        "This service itself is slow. A timeout stops its callers from waiting, and a limit"
        " helps if it is overloaded.",
        "它自身缓慢。超时可让调用方不再等待；若是过载，限流会有帮助。",
    ),
    "advice_failing": Text(
        "Calls to this service are failing. A breaker stops calls to it for a while, and a"
        " switch returns a fixed response instead.",
        "对该服务的调用正在出错。熔断可暂停对它的调用，开关可代替它返回固定响应。",
    ),
    "advice_version": Text(
        "Version {version} is in trouble, and another is not.",
        "版本 {version} 有问题，而另一个版本正常。",
    ),
    "advice_compare": Text("Compare the versions", "对比版本"),
    "rule_call": Text("Set a time-out", "设置超时"),
    "rule_limit": Text("Set a limit", "设置限流"),
    "rule_breaker": Text("Set a breaker", "设置熔断"),
    "rule_switch": Text("Set a switch", "设置开关"),
    "rule_route": Text("Route around it", "调整路由"),
    "n_calls": Text("{n} calls", "{n} 次调用"),
    "n_errors": Text("{n} errors", "{n} 次错误"),
    "mean": Text("mean {time}", "平均 {time}"),
    "longest": Text("longest about {time}", "最长约 {time}"),
    "latency": Text("Latency", "延迟"),
    "p99": Text("Latency, p99", "延迟（p99）"),
    "errors": Text("Errors", "错误率"),
    "refused": Text("Refused by rules", "被规则拒绝"),
    "split": Text("Split by", "分组方式"),
    "route": Text("Route", "接口"),
    "status": Text("Status", "状态码"),
    "routes": Text("Routes", "接口"),
    "routes_more": Text("Only the busiest routes are listed.", "只列出最繁忙的接口。"),
    "caller": Text("Caller", "调用方"),
    "callers": Text("Callers", "调用方"),
    "callees": Text("Callees", "下游"),
    "unfilter": Text("Remove this filter", "去掉此筛选"),
    "failed_inside": Text("a call failed in {service}", "{service} 中有调用失败"),
    "started": Text("started", "启动于"),
    "these_calls": Text("these calls", "这些调用"),
    "in_topology": Text("Show in the topology", "在拓扑中查看"),
    "peer": Text("Peer", "对端"),
    "marks_fault": Text("Changes may be missing: {why}", "可能缺少部分变更：{why}"),
    # --- traces and logs
    "trace": Text("Trace", "链路"),
    "trace_id": Text("Trace id", "链路 ID"),
    "open": Text("Open", "打开"),
    "search": Text("Search", "搜索"),
    "at_least": Text("Slower than, e.g. 250ms", "最短耗时，如 250ms"),
    "only_failed": Text("Only failed", "仅失败"),
    "newest_first": Text("Newest first", "最新优先"),
    "slowest_first": Text("Slowest first", "最慢优先"),
    "no_traces": Text("No traces match", "没有匹配的链路"),
    "no_traces_text": Text(
        "The SDK keeps a sample of traces, and failed and slow calls. Try a longer range.",
        "SDK 只保留抽样的链路，以及失败和缓慢的调用。请尝试更长的时间范围。",
    ),
    "level": Text("Lowest level", "最低级别"),
    "all_levels": Text("All levels", "全部级别"),
    "duration": Text("Duration", "耗时"),
    "failed": Text("failed", "失败"),
    "spans": Text("Spans", "Span"),
    "span": Text("Span", "Span"),
    "began": Text("Began", "开始时间"),
    "most_time": Text("Most time", "耗时最多"),
    "failed_at": Text("Failed at", "失败位置"),
    "own_time": Text("Own time", "自身耗时"),
    "orphan": Text("no parent", "缺少父级"),
    "orphan_text": Text(
        "Its parent was not sampled, has not arrived, or is not visible to you.",
        "它的父 span 未被采样、尚未到达，或你无权查看。",
    ),
    "moved": Text("moved", "已平移"),
    "moved_text": Text(
        "Drawn {time} away from its reported time, which does not fit the other spans.",
        "上报的时间与其他 span 不符，绘制时平移了 {time}。",
    ),
    "trace_cut": Text(
        "This trace is too large: some spans or lines are left out. Failed spans are kept first.",
        "链路过大：部分 span 或日志未显示。失败的 span 优先保留。",
    ),
    "no_spans": Text(
        "Only logs: the spans of this trace were not sampled.", "只有日志：该链路的 span 未被采样。"
    ),
    "trace_no_logs": Text("No log line has this trace's id.", "没有带此链路 ID 的日志。"),
    "all_logs": Text("All lines of this trace", "该链路的全部日志"),
    "process": Text("Process", "进程"),
    "machine": Text("Machine", "机器"),
    # --- machines and runtimes
    "runtimes": Text("Runtimes", "运行时"),
    "no_samples": Text("No samples in this range", "这段时间内没有采样"),
    "no_samples_text": Text(
        "The SDK samples its machine and process. With OpenTelemetry, turn on runtime metrics.",
        "SDK 会对所在机器和进程采样。使用 OpenTelemetry 时，请开启运行时指标。",
    ),
    "stale": Text("last seen", "最后上报"),
    "unsampled": Text(
        "no samples of the machine: use the SDK, the starter, or ss-govern run",
        "没有机器的采样：请使用 SDK、starter 或 ss-govern run",
    ),
    "senders_left_out": Text(
        "{machines} machines and {runtimes} processes with less load are not shown: enter a"
        " service to see its own.",
        "另有 {machines} 台机器和 {runtimes} 个进程负载较低，未显示：请输入服务名查看。",
    ),
    "senders_more": Text(
        "There are more: enter a service to see its own.", "还有更多：请输入服务名查看。"
    ),
    "lines_more": Text(
        "Not all lines are drawn: choose an instance below.", "未绘制全部曲线：请在下方选择实例。"
    ),
    "of_cores": Text("of {limit} cores", "上限 {limit} 核"),
    "of_bytes": Text("of {limit}", "上限 {limit}"),
    "processor": Text("Processor", "处理器"),
    "core": Text("Processor, of one core", "处理器（单核占比）"),
    "memory": Text("Memory", "内存"),
    "disk_space": Text("Disk space", "磁盘空间"),
    "disk": Text("Disk I/O", "磁盘读写"),
    "network": Text("Network", "网络"),
    "pressure": Text("Pressure", "资源压力"),
    "throttled": Text("Throttled periods", "被限速的周期"),
    "load_average": Text("Load average", "平均负载"),
    "gc": Text("Time in GC", "GC 时间占比"),
    "lag": Text("Event-loop lag", "事件循环延迟"),
    "threads": Text("Threads or goroutines", "线程或协程"),
    "heap": Text("Heap", "堆"),
    "live_heap": Text("Heap after collection", "GC 后的堆"),
    "heap_pools": Text("Heap by pool", "堆的各内存池"),
    "live_pools": Text("Heap by pool, after collection", "GC 后堆的各内存池"),
    "other_pools": Text("Pools outside the heap", "非堆内存池"),
    "collections": Text("Garbage collections", "GC 次数"),
    "longest_pause": Text("Longest GC pause", "最长 GC 停顿"),
    "files": Text("Open files", "打开的文件"),
    "in_flight": Text("Calls in flight", "进行中的调用"),
    "load": Text("Load, of the limit", "负载（占限额）"),
    "breakers": Text("Open breakers", "打开的熔断器"),
    "ejected": Text("Ejected instances", "被摘除的实例"),
    # --- collectors
    "collector": Text("Collector", "采集器"),
    "storing": Text("storing", "正常存储"),
    "stored": Text("Stored since its start", "启动以来已存储"),
    "on_disk": Text("On disk", "磁盘占用"),
    "queued": Text("Queued", "排队中"),
    "oldest": Text("Oldest record", "最早的记录"),
    "losses": Text("Dropped or altered", "丢弃或改动的数据"),
    "no_losses": Text("Nothing was dropped in this range", "这段时间内没有丢弃数据"),
    "count": Text("Count", "数量"),
    "why": Text("Why", "原因"),
    "what_calls": Text("calls", "调用"),
    "what_spans": Text("spans", "span"),
    "what_logs": Text("log lines", "日志"),
    "what_samples": Text("samples", "采样"),
    "what_requests": Text("requests", "请求"),
    "why_overload": Text(
        "Refused, because the queue was full: add a collector", "队列已满而被拒绝：请增加采集器"
    ),
    "why_counted-only": Text(
        "Counted, but not stored, because of lasting overload: add a collector",
        "持续过载，只计数而未存储：请增加采集器",
    ),
    "why_unstored": Text(
        "Refused, because nothing could be written: see the collector's log",
        "无法写入而被拒绝：请查看采集器日志",
    ),
    "why_storage": Text("Not stored: free disk space", "未能存储：请释放磁盘空间"),
    "why_sender": Text("Dropped by the sender", "被发送方丢弃"),
    "why_invalid": Text("Malformed", "格式错误"),
    "why_denied": Text("The sender's token lacks the right", "发送方的令牌没有权限"),
    "why_cardinality": Text(
        "Too many different names: use route templates", "不同的名称过多：请使用路由模板"
    ),
    "why_ignored": Text("A kind of metric that is not kept", "不予保留的指标类型"),
    "why_cut": Text("Kept, with long values cut", "已保留，过长的值被截断"),
    "why_clock": Text(
        "Kept at the time of arrival: check the sender's clock",
        "已按到达时间保留：请检查发送方的时钟",
    ),
}

TEXTS = {
    "telemetry_records": Text("Logs and traces", "日志与链路"),
    "keywords_telemetry": Text("telemetry topology metrics monitoring", "可观测 拓扑 指标 监控"),
    "telemetry": Text("Calls and load", "调用与负载"),
    "role_is_telemetry_reader": Text("reads services, traces and logs", "读取服务、链路和日志"),
    "role_is_telemetry_writer": Text("sends telemetry", "发送遥测数据"),
    "role_is_telemetry_collector": Text("runs a collector", "运行采集器"),
    **{f"telemetry_{key}": texts for key, texts in _TEXTS.items()},
}
