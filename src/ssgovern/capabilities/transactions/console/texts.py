"""The console's texts about transactions, in English and Chinese."""

from __future__ import annotations

from ssgovern.bilingual import Text

_OWN = {
    "text": Text(
        "Unfinished sagas, messages, and TCC, XA and AT transactions. Stuck ones come first.",
        "尚未结束的 Saga、消息以及 TCC、XA、AT 事务。卡住的排在最前。",
    ),
    "search": Text("Id, name, resource, row or trace id", "ID、名称、资源、行或链路 ID"),
    "why_stuck_one": Text(
        "{n} transaction is stuck in {namespace}", "{namespace} 中有 {n} 个事务卡住"
    ),
    "why_stuck": Text(
        "{n} transactions are stuck in {namespace}", "{namespace} 中有 {n} 个事务卡住"
    ),
    "only_stuck": Text("Only stuck", "只看卡住的"),
    "counts": Text("{n} unfinished, {stuck} stuck", "{n} 个未结束，{stuck} 个卡住"),
    "some": Text(
        "The first {n} of {total}. Search to see others.",
        "共 {total} 个，仅列出前 {n} 个。请搜索其余的。",
    ),
    "none": Text("No unfinished transactions", "没有未结束的事务"),
    "none_text": Text(
        "Most end within milliseconds. To see the outcome of one, search for its id.",
        "多数事务在几毫秒内结束。要查看某个事务的结果，请搜索它的 ID。",
    ),
    "look_up": Text("Show the transaction {id}", "查看事务 {id}"),
    "one": Text("Transaction", "事务"),
    "state": Text("State", "状态"),
    "pattern": Text("Pattern", "模式"),
    "name": Text("Name", "名称"),
    "initiator": Text("Initiator", "发起方"),
    "began": Text("Began", "开始时间"),
    "deadline": Text("Deadline", "截止时间"),
    "cause": Text("Decided by", "决定方"),
    "reason": Text("Reason", "原因"),
    "problem": Text("Problem", "问题"),
    "branches": Text("Branches", "分支"),
    "branch": Text("Branch", "分支"),
    "no_branches": Text("No branch has joined yet.", "还没有分支加入。"),
    "resource": Text("Resource", "资源"),
    "resources": Text("Resources", "资源"),
    "resources_text": Text(
        "Two spellings of one database's URL are two resources, and their locks do not exclude "
        "each other.",
        "同一个数据库 URL 的两种写法是两个资源，它们的锁互不排斥。",
    ),
    "workers": Text("Workers", "执行方"),
    "locks": Text("Locked rows", "被锁的行"),
    "row": Text("Row", "行"),
    "holder": Text("Holder", "持有者"),
    "payload": Text("Payload", "载荷"),
    "trace": Text("Trace", "链路"),
    "find_traces": Text("Find its traces", "查找它的链路"),
    "ended_text": Text(
        "An ended transaction keeps only its outcome. The audit log shows whether somebody"
        " settled a branch by hand. If its programs send traces, these show its steps.",
        "已结束的事务只保留结果。审计日志会显示是否有人手动处理过分支。如果程序上报链路，"
        "可在链路中查看各步骤。",
    ),
    "unknown_text": Text(
        "It never began in this namespace, or is forgotten: an xid 5 minutes after its end, a"
        " saga or message after transactions.ids_kept_days, which is 7 by default.",
        "它从未在此命名空间开始，或者已结束并被遗忘：xid 保留 5 分钟，"
        "Saga 和消息保留 transactions.ids_kept_days 天，"
        "默认 7 天。",
    ),
    "by_hand": Text("Actions by hand", "人工操作记录"),
    "matches": Text(
        "Matches: {n}. Stuck in the whole namespace: {stuck}",
        "匹配 {n} 个。整个命名空间中有 {stuck} 个卡住",
    ),
    "stuck_count": Text("{stuck} stuck", "{stuck} 个卡住"),
    "no_match": Text("No unfinished transaction matches", "没有匹配的未结束事务"),
    "none_stuck": Text("No transaction is stuck", "没有卡住的事务"),
    "not_undone": Text("its undo has not succeeded", "回滚尚未成功"),
    "ask_settle": Text(
        "Have you completed this branch's work on {resource} by hand? It gets no more"
        " instructions.",
        "你是否已手动完成此分支在 {resource} 上的工作？它将不再收到指令。",
    ),
    "ask_settle_undo": Text(
        "Have you undone this branch's work on {resource} by hand? It gets no more instructions.",
        "你是否已手动回滚此分支在 {resource} 上的工作？它将不再收到指令。",
    ),
    "unknown": Text("This transaction is not known", "没有这个事务"),
    "stuck": Text("stuck", "卡住"),
    "due": Text("{order} is due", "等待{order}"),
    "failures": Text("failures: {n}", "已失败 {n} 次"),
    "retry": Text("Retry", "重试"),
    "abort": Text("Abort", "中止"),
    "settle": Text("Settle", "标记为已处理"),
    "ask_retry": Text("Send the instructions of {id} again now?", "现在重新发送 {id} 的指令？"),
    "ask_abort": Text("Undo {id}?", "回滚 {id}？"),
    "ask_drop": Text(
        "Drop the message {id}? Its sender may have committed, and its steps will never run.",
        "丢弃消息 {id}？发送方可能已经提交，而它的步骤将永远不会执行。",
    ),
    "did": Text("{id}: {state}", "{id}：{state}"),
    "state_open": Text("open", "进行中"),
    "state_committing": Text("committing", "提交中"),
    "state_committed": Text("committed", "已提交"),
    "state_undoing": Text("undoing", "回滚中"),
    "state_undone": Text("undone", "已回滚"),
    "state_pending": Text("pending", "待处理"),
    "state_done": Text("done", "已执行"),
    "state_confirmed": Text("confirmed", "已确认"),
    "state_skipped": Text("skipped", "已跳过"),
    "state_settled": Text("settled", "已人工处理"),
    "pattern_saga": Text("saga", "Saga"),
    "pattern_message": Text("message", "消息"),
    "pattern_joined": Text("TCC, XA, AT", "TCC、XA、AT"),
    "cause_initiator": Text("its initiator", "发起方"),
    "cause_deadline": Text("its deadline", "超时"),
    "cause_worker": Text("a worker's answer", "执行方的应答"),
    "cause_reused": Text(
        "a barrier that knows its id with other steps", "屏障发现该 ID 已用于其他步骤"
    ),
    "cause_operator": Text("an operator", "运维人员"),
    "order_do": Text("do", "执行"),
    "order_confirm": Text("confirm", "确认"),
    "order_undo": Text("undo", "回滚"),
    "may_have_committed": Text(
        "This saga may have committed before. Aborting it takes that back.",
        "此 Saga 之前可能已经提交。中止它会撤销那次提交。",
    ),
}
TEXTS = {
    "transactions": Text("Transactions", "事务"),
    "role_is_transactions_client": Text(
        "begins transactions and serves their resources", "发起事务，并处理事务的资源"
    ),
    "role_is_transactions_operator": Text(
        "reads, retries, aborts and settles transactions",
        "查看事务及其载荷；重试、中止事务，或将其标记为已处理",
    ),
    "done_transactions_retry": Text("Retry the transaction {name}", "重试事务 {name}"),
    "done_transactions_abort": Text("Abort the transaction {name}", "中止事务 {name}"),
    "done_transactions_settle": Text("Settle the transaction {name}", "将事务 {name} 标记为已处理"),
    **{f"transactions_{key}": text for key, text in _OWN.items()},
}
