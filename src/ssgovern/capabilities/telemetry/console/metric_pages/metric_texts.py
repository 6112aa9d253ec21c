"""The texts of the tab Metrics, as (English, Chinese)."""

from ssgovern.bilingual import Text

TEXTS = {
    "tab_metrics": Text("Metrics", "指标"),
    "telemetry_metrics": Text("Metrics", "指标"),
    "telemetry_metric_name": Text("Name of a metric", "指标名称"),
    "telemetry_no_metrics": Text("No metrics in this time", "这段时间内没有指标"),
    "telemetry_no_metrics_text": Text(
        "Send counters, gauges and histograms to a collector with OpenTelemetry or Micrometer.",
        "请通过 OpenTelemetry 或 Micrometer 把计数器、仪表和直方图发送到采集器。",
    ),
    "telemetry_no_such_metric": Text(
        "No metric has this in its name.", "没有名称包含此内容的指标。"
    ),
    "telemetry_metric_rate": Text("per minute", "每分钟"),
    "telemetry_metric_sum": Text("sum", "总和"),
    "telemetry_metric_mean": Text("mean", "平均值"),
    "telemetry_metric_p95": Text("p95", "p95"),
    "telemetry_metric_spread": Text("distribution", "分布"),
    "telemetry_metric_cut": Text("the {n} largest", "最大的 {n} 个"),
    "telemetry_metric_dropped": Text(
        "{what}: points were dropped ({n}), so its figures are too low. {why}",
        "{what}：有 {n} 个数据点被丢弃，因此数值偏低。{why}",
    ),
    "telemetry_what_metrics": Text("metrics", "指标"),
    "telemetry_why_metric-limit": Text(
        "The metric has too many series: remove attributes such as user ids",
        "该指标的序列过多：请去掉用户 ID 之类的属性",
    ),
    "telemetry_why_service-limit": Text(
        "The service has too many series: send fewer metrics or attributes",
        "该服务的序列过多：请减少指标或属性",
    ),
    "telemetry_why_collector-limit": Text(
        "The collector has too many series: raise telemetry.metrics_series",
        "采集器的序列过多：请调高 telemetry.metrics_series",
    ),
}
