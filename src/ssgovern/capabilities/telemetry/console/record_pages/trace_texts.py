"""The texts of a trace, a call tree, databases and queues, as (English, Chinese)."""

from ssgovern.bilingual import Text

_TEXTS = {
    "find_span": Text("Find in this trace", "在此链路中查找"),
    "found_spans": Text("Matching spans: {n}", "匹配的 span：{n}"),
    "levels": Text("Levels", "层级"),
    "fold": Text("Fold", "折叠"),
    "unfold": Text("Unfold", "展开"),
    "unsampled": Text("not sampled", "未采样"),
    "unsampled_text": Text(
        "Only failed and slow calls of this trace were kept. Raise trace_share for more traces.",
        "此链路只保留了失败和缓慢的调用。提高 trace_share 可得到更多完整链路。",
    ),
    "links": Text("Linked to", "关联"),
    "call_tree": Text("Call tree", "调用树"),
    "all_routes": Text("All routes", "全部路由"),
    "tree_text": Text(
        "Sampled requests: {n}. The dark part of a bar is the hop's own time.",
        "采样的请求：{n}。条形的深色部分是该环节自身的耗时。",
    ),
    "tree_cut": Text(
        "The tree is too large: some hops are left out.", "调用树过大：部分环节未显示。"
    ),
    "no_tree": Text("No sampled requests", "没有采样的请求"),
    "no_tree_text": Text(
        "Choose another route or a longer range, or raise the share of sampled traces.",
        "请换一个路由或更长的时间范围，或提高链路的采样比例。",
    ),
    "hop": Text("Hop", "环节"),
    "per_request": Text("Per request", "每请求次数"),
    "failed_calls": Text("Failed", "失败"),
    "mean_time": Text("Mean", "平均"),
    "time_share": Text("Share of the time", "耗时占比"),
    "queued": Text("queued", "异步"),
    "kind_database": Text("database", "数据库"),
    "kind_queue": Text("queue", "消息队列"),
    "statements": Text("Slow statements", "慢语句"),
    "frequent_statements": Text("Frequent statements", "高频语句"),
    "database": Text("Database", "数据库"),
    "statements_text": Text(
        "Rows with ≥ cover only the slowest or latest sampled calls.",
        "带 ≥ 的行只统计采样到的最慢或最近的调用。",
    ),
    "slowest_call": Text("Slowest", "最慢"),
    "statement_calls": Text("Calls", "次数"),
    "advice_database_failing": Text(
        "Statements fail. Their traces show the error.",
        "语句执行失败。链路中有具体的错误。",
    ),
    "advice_database_slow": Text(
        "Statements are slow. Check their plans, indexes and locks.",
        "语句缓慢。请检查执行计划、索引和锁。",
    ),
    "advice_queue_failing": Text(
        "Messages cannot be sent. Check the broker, and the producers' traces.",
        "消息发送失败。请检查消息代理和生产者的链路。",
    ),
    "advice_queue_slow": Text(
        "Sending is slow. Check the broker's load, and whether it throttles producers.",
        "发送缓慢。请检查消息代理的负载，以及它是否在限制生产者。",
    ),
    "advice_open": Text(
        "Calls fail, and its callers' breaker is already open.", "调用出错，调用方的熔断已经打开。"
    ),
    "see_rules": Text("See the rules", "查看规则"),
}
TEXTS = {f"telemetry_{name}": texts for name, texts in _TEXTS.items()}
