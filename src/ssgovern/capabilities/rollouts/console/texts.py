"""The console's texts about rollouts, as (English, Chinese)."""

from __future__ import annotations

from ssgovern.bilingual import Text

TEXTS = {
    "rollouts": Text("Rollouts", "灰度发布"),
    "rollouts_text": Text(
        "Each service's newest rollout of the last seven days. Start one on a service's page.",
        "各服务最近七天内的最新一次灰度发布。请在服务页面中新建。",
    ),
    "rollouts_list_none": Text("No rollouts.", "没有灰度发布。"),
    "rollouts_waits": Text("rollout waits", "灰度发布等待处理"),
    "rollouts_to_approve": Text("Rollout of {service}", "{service} 的灰度发布"),
    "rollouts_why_waiting": Text(
        "The rollout of {service} is waiting for someone", "{service} 的灰度发布正在等待处理"
    ),
    "tab_rollouts": Text("Rollouts", "灰度发布"),
    "telemetry_change_rollout": Text("Rollout", "灰度发布"),
    "rollouts_version": Text("Version", "版本"),
    "rollouts_route": Text("Route", "路由"),
    "rollouts_traffic": Text("Traffic", "流量"),
    "rollouts_instances": Text("Instances", "实例"),
    "rollouts_calls": Text("Calls", "调用"),
    "rollouts_failed": Text("Failed", "失败"),
    "rollouts_slow": Text("Slow", "慢调用"),
    "rollouts_of_step": Text(
        "The present comparison, which starts again at 100% and after a withdrawal. A call is"
        " slow if it takes much longer than the old version's calls on all routes.",
        "当前的比较，到达 100% 或撤回流量后重新计数。慢调用指耗时远超旧版本全部路由的调用。",
    ),
    "rollouts_of_routes": Text(
        "Each route over all steps. After a withdrawal, only the new version's counts start again."
        " Here a call is slow if it takes much longer than the old version's calls on that route.",
        "各路由在所有步骤中的累计。撤回流量后，只有新版本重新计数。"
        "这里的慢调用指耗时远超旧版本同一路由的调用。",
    ),
    "rollouts_charts_text": Text(
        "The baseline is the same measurement before the rollout. The service measures these"
        " lines if it can, so they may lie below the table's times, which callers measure.",
        "基线是发布之前的同一测量值。这些曲线尽量取自服务自身，"
        "因此可能低于表格中由调用方测得的耗时。",
    ),
    "rollouts_approve": Text("Approve", "批准"),
    "rollouts_approve_ask": Text("Approve all steps of {title}?", "批准{title}的全部步骤？"),
    "rollouts_promote": Text("Promote", "推进"),
    "rollouts_promote_ask": Text(
        "Pass this step of {title}, whatever the counts say?",
        "不论调用统计如何，都通过{title}的这一步？",
    ),
    "rollouts_resume": Text("Resume", "继续"),
    "rollouts_resume_ask": Text("Let {title} go on?", "继续{title}？"),
    "rollouts_hold": Text("Hold", "暂停"),
    "rollouts_hold_ask": Text(
        "Keep {title} at this step? The judge can still roll it back.",
        "让{title}停在这一步？评判仍可能将其回滚。",
    ),
    "rollouts_abort": Text("Abort", "中止"),
    "rollouts_abort_ask": Text(
        "Abort {title}, and return all traffic to the old version?",
        "中止{title}，并把全部流量切回旧版本？",
    ),
    "rollouts_kept_out": Text("Kept out", "已拦下"),
    "rollouts_admit": Text("Let in", "放行"),
    "rollouts_admit_ask": Text(
        "Give {title} its full share of the calls, without a judge?",
        "不经评判，让 {title} 获得全部应得的调用？",
    ),
    "rollouts_history": Text("History", "历史"),
    "rollouts_none": Text("This service has had no rollout.", "该服务还没有灰度发布记录。"),
    "rollouts_new": Text("New rollout", "新建灰度发布"),
    "rollouts_new_text": Text(
        "Start it first, and then the new instances. It moves the traffic in steps, and takes "
        "it back if the new version is worse.",
        "先开始发布，再启动新实例。发布会逐步切换流量；若新版本更差，则自动回滚。",
    ),
    "rollouts_to": Text("New version", "新版本"),
    "rollouts_to_help": Text(
        "The version that the new instances register with, such as v2. They need not run yet.",
        "新实例注册时使用的版本，例如 v2。新实例此时可以尚未启动。",
    ),
    "rollouts_steps": Text("Steps", "步骤"),
    "rollouts_steps_help": Text(
        "Rising shares of the traffic; 100% follows. The word confirm waits for a person, and "
        "alone it makes a blue-green release.",
        "逐步增大的流量比例，最后自动到 100%。confirm 表示等待人工确认；只写 confirm 即蓝绿发布。",
    ),
    "rollouts_judging": Text("Judging", "评判"),
    "rollouts_step_s": Text("Shortest step", "每步最短时长"),
    "rollouts_step_s_help": Text(
        "With a unit, from 20s. Default: 2m.", "须带单位，至少 20s。默认 2m。"
    ),
    "rollouts_fail_on": Text("Alarms", "告警"),
    "rollouts_fail_on_help": Text(
        "If an alarm with one of these names fires, the rollout is rolled back.",
        "这些名称的告警触发时，发布会回滚。",
    ),
    "rollouts_ignore": Text("Expected changes", "预期内的变化"),
    "rollouts_ignore_help": Text(
        "Signals that this release changes on purpose, which then cause no rollback.",
        "本次发布有意改变的信号，它们不会导致回滚。",
    ),
    "rollouts_sticky": Text("Sticky key", "分流键"),
    "rollouts_sticky_help": Text(
        "Requests with the same value stay with one version.", "值相同的请求固定使用同一版本。"
    ),
    "rollouts_weights": Text("Instance weights", "实例权重"),
    "rollouts_weights_help": Text(
        "Also changes the weights in steps, for callers that obey no rules.",
        "同时逐步调整实例权重，适用于不遵循规则的调用方。",
    ),
    "rollouts_no_cookie": Text("No cookie for browsers", "不为浏览器设置 Cookie"),
    "rollouts_no_cookie_help": Text(
        "A page and its scripts may then come from different versions.",
        "这样页面和它的脚本可能来自不同的版本。",
    ),
    "rollouts_deployments": Text("Deployments", "部署"),
    "rollouts_why_worse": Text(
        "{service} has been worse since version {new} started",
        "{service} 在版本 {new} 启动后变差了",
    ),
    "rollouts_verdict": Text(
        "Verdict on the running version {new}", "运行中的版本 {new} 的评判结论"
    ),
    "rollouts_worse_callers": Text("Callers that got worse: {names}", "变差的调用方：{names}"),
    "rollouts_worker": Text("Worker", "后台任务服务"),
    "rollouts_worker_text": Text(
        "This service runs tasks from a queue, and does not register. Its tasks count as calls.",
        "该服务从队列领取任务，不注册实例。它的任务按调用统计。",
    ),
    "rollouts_no_verdict": Text(
        "A deployment of this service gets no verdict, because {why}. To change that, {remedy}",
        "无法评判该服务的部署，因为{why}。请{remedy}",
    ),
    "rollouts_no_collector": Text(
        "Deployments get no verdict, because no telemetry collector runs.",
        "没有遥测采集器在运行，因此无法评判部署。",
    ),
    "rollouts_of_config": Text("Configuration", "配置"),
    "rollouts_config": Text("Configuration item", "配置项"),
    "rollouts_config_help": Text(
        "Instead of a new version: an item that has a version on trial.",
        "与新版本二选一：一个有灰度版本的配置项。",
    ),
    "rollouts_start": Text("Start the rollout", "开始发布"),
    "done_rollouts_api": Text("Start or steer a rollout", "开始或操作灰度发布"),
    "done_rollouts_start": Text("Start a rollout of {service}", "开始 {service} 的灰度发布"),
    "done_rollouts_approve": Text("Approve the rollout of {service}", "批准 {service} 的灰度发布"),
    "done_rollouts_promote": Text("Promote the rollout of {service}", "推进 {service} 的灰度发布"),
    "done_rollouts_resume": Text("Resume the rollout of {service}", "继续 {service} 的灰度发布"),
    "done_rollouts_hold": Text("Put the rollout of {service} on hold", "暂停 {service} 的灰度发布"),
    "done_rollouts_abort": Text("Roll back the rollout of {service}", "回滚 {service} 的灰度发布"),
    "done_rollouts_admit": Text(
        "Admit a rolled-back version of {service}",
        "放行 {service} 已回滚的版本",
    ),
}
