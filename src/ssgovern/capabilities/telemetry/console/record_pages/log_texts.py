"""Texts of the page of logs. See `server.api.http.console.texts`."""

from __future__ import annotations

from ssgovern.bilingual import Text

_TEXTS = {
    "find": Text('Words, "a phrase", field=value', '关键词、"短语"、字段=值'),
    "searching": Text("Searching… {share} of the range", "正在搜索… 已完成 {share}"),
    "counting": Text("Counting… {share} of the range", "正在统计… 已完成 {share}"),
    "lines": Text("Log lines", "日志量"),
    "count": Text("Lines", "行数"),
    "no_summary": Text("The lines cannot be counted.", "无法统计日志。"),
    "exceptions": Text("Exceptions", "异常"),
    "first": Text("First seen", "首次出现"),
    "last": Text("Last seen", "最近出现"),
    "more_types": Text(
        "More types: {count}. Narrow the search.", "还有 {count} 种类型，请缩小搜索范围。"
    ),
    "around": Text("Show context", "查看上下文"),
    "around_title": Text("Lines of the same process, oldest first", "同一进程的日志，从早到晚"),
    "earlier": Text("Earlier lines", "更早的日志"),
    "later": Text("Later lines", "更晚的日志"),
    "back": Text("Back to the search", "返回搜索"),
    "only": Text("Only lines with this value", "只看此值的日志"),
    "none": Text("No log lines match", "没有匹配的日志"),
    "none_text": Text(
        'Try a longer range. All terms must match: word, "a phrase", field=value, !excluded. '
        "Logs come from ss-govern run, the SDK (warnings and errors) or OpenTelemetry.",
        '请尝试更长的时间范围。所有条件须同时满足：关键词、"短语"、字段=值、!排除的词。'
        "日志来自 ss-govern run、SDK（警告及以上）或 OpenTelemetry。",
    ),
}

TEXTS = {f"telemetry_log_{key}": texts for key, texts in _TEXTS.items()}
