"""Texts of the page of alarms. See `api.http.console.texts`."""

from __future__ import annotations

_TEXTS: dict[str, tuple[str, str]] = {
    "name": ("Alarm", "告警"),
    "where": ("Where", "对象"),
    "reading": ("Reading", "读数"),
    "since": ("Since", "开始时间"),
    "time": ("Time", "时间"),
    "until": ("Until", "截止时间"),
    "comment": ("Reason", "原因"),
    "messages": ("Messages", "通知"),
    "history": ("History", "历史"),
    "rules": ("Rules", "规则"),
    "receivers": ("Receivers", "接收方"),
    "silences": ("Silences", "静默期"),
    "silence": ("Silence", "静默"),
    "silence_hour": ("Silence for 1 h", "静默 1 小时"),
    "silence_ask": (
        "Send no messages about {name} for an hour?",
        "一小时内不再发送 {name} 的通知？",
    ),
    "end": ("End", "结束"),
    "end_ask": (
        "End this silence? Alarms that still fire are then announced.",
        "结束此静默期？仍在触发的告警随后会发出通知。",
    ),
    "test": ("Test", "测试"),
    "test_ask": ("Send a test message to {name}?", "向 {name} 发送一条测试消息？"),
    "did_silence": ("The silence has begun.", "静默期已开始。"),
    "did_end": ("The silence has ended.", "静默期已结束。"),
    "any_service": ("Service (empty: all)", "服务（留空表示全部）"),
    "any_name": ("Alarm (empty: all)", "告警（留空表示全部）"),
    "for": ("Duration", "时长"),
    "above": ("fires above {bound}", "高于 {bound} 时触发"),
    "below": ("fires below {bound}", "低于 {bound} 时触发"),
    "scale_out": ("Scale out by {n}", "需扩容 {n} 个实例"),
    "was_firing": ("was firing", "此前已触发"),
    "more": ("{n} more are not shown.", "另有 {n} 条未显示。"),
    "fine": ("{n} ok", "{n} 个正常"),
    "calm": ("No alarm is firing", "没有正在触发的告警"),
    "no_rules": ("No alarm rule is evaluated here", "此命名空间没有正在求值的告警规则"),
    "no_rules_text": (
        "Begin with New alarm. A running collector evaluates a rule within 10 s.",
        "请从“新建告警”开始。运行中的采集器会在 10 秒内对规则求值。",
    ),
    "no_events": ("No alarm has fired yet.", "尚无告警触发。"),
    "add_receiver": ("Add a receiver", "添加接收方"),
    "add_receiver_text": (
        (
            "Receivers hold secrets and make a collector call an address, so an operator writes"
            " them into a file and names it at start-up. Later edits apply within seconds."
        ),
        (
            "接收方含有密钥，并会让采集器访问某个地址，因此由运维人员写入文件并在启动时指定。"
            "之后的修改数秒内生效。"
        ),
    ),
    "for_service": ("Service (*: all)", "服务（* 表示全部）"),
    "changes": ("Changes to this service and those it calls", "此服务及其下游的变更"),
    "no_changes": (
        "None in this time or in the hour before it.",
        "此时间段及其之前一小时内没有变更。",
    ),
    "all_changes": ("All changes", "全部变更"),
    "edit": ("Edit the rule", "编辑规则"),
    "machine_charts": ("Charts of the machine", "机器图表"),
    "is_calm": ("Not firing", "未触发"),
    "is_gone": ("No such rule now", "规则已不存在"),
    "is_reminder": ("Still firing", "仍在触发"),
    "evaluator": ("Evaluated by the collector {id}.", "由采集器 {id} 求值。"),
    "is_firing": ("Firing", "触发中"),
    "is_clearing": ("Clearing", "恢复中"),
    "is_pending": ("Pending", "待触发"),
    "is_no_data": ("No data", "无数据"),
    "is_resolved": ("Resolved", "已恢复"),
    "is_ended": ("Ended", "已结束"),
    "is_switch_on": ("Switch on", "打开开关"),
    "is_switch_off": ("Switch released", "释放开关"),
    "is_waiting": ("waiting", "等待发送"),
    "is_sending": ("sending", "发送中"),
    "is_sent": ("sent", "已发送"),
    "is_silenced": ("silenced", "已静默"),
    "is_failed": ("failed", "发送失败"),
    "is_unknown": ("may not have arrived", "可能未送达"),
    "level_info": ("info", "提示"),
    "level_warning": ("warning", "警告"),
    "level_critical": ("critical", "严重"),
}

TEXTS = {
    "telemetry_alarms": ("Alarms", "告警"),
    "done_alarms_silence": ("Silence alarms", "静默告警"),
    "done_alarms_unsilence": ("End the silence {name}", "结束静默 {name}"),
    "done_alarms_test": ("Test the receiver {name}", "测试接收方 {name}"),
    **{f"telemetry_alarm_{key}": texts for key, texts in _TEXTS.items()},
}
