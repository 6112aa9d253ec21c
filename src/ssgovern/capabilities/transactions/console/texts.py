"""The console's texts about transactions, in English and Chinese."""

from __future__ import annotations

import re
from collections.abc import Callable

_OWN = {
    "text": (
        "Unfinished sagas, messages, and TCC, XA and AT transactions. Stuck ones come first.",
        "尚未结束的 Saga、消息以及 TCC、XA、AT 事务。卡住的排在最前。",
    ),
    "search": ("Id, name, resource, row or trace id", "ID、名称、资源、行或链路 ID"),
    "why_stuck_one": ("{n} transaction is stuck in {namespace}", "{namespace} 中有 {n} 个事务卡住"),
    "why_stuck": ("{n} transactions are stuck in {namespace}", "{namespace} 中有 {n} 个事务卡住"),
    "only_stuck": ("Only stuck", "只看卡住的"),
    "counts": ("{n} unfinished, {stuck} stuck", "{n} 个未结束，{stuck} 个卡住"),
    "some": (
        "The first {n} of {total}. Search to see others.",
        "共 {total} 个，仅列出前 {n} 个。请搜索其余的。",
    ),
    "none": ("No unfinished transactions", "没有未结束的事务"),
    "none_text": (
        "Most end within milliseconds. To see the outcome of one, search for its id.",
        "多数事务在几毫秒内结束。要查看某个事务的结果，请搜索它的 ID。",
    ),
    "look_up": ("Show the transaction {id}", "查看事务 {id}"),
    "one": ("Transaction", "事务"),
    "state": ("State", "状态"),
    "pattern": ("Pattern", "模式"),
    "name": ("Name", "名称"),
    "initiator": ("Initiator", "发起方"),
    "began": ("Began", "开始时间"),
    "deadline": ("Deadline", "截止时间"),
    "cause": ("Decided by", "决定方"),
    "reason": ("Reason", "原因"),
    "problem": ("Problem", "问题"),
    "branches": ("Branches", "分支"),
    "branch": ("Branch", "分支"),
    "no_branches": ("No branch has joined yet.", "还没有分支加入。"),
    "resource": ("Resource", "资源"),
    "resources": ("Resources", "资源"),
    "resources_text": (
        (
            "Two spellings of one database's URL are two resources, and their locks do not exclude "
            "each other."
        ),
        "同一个数据库 URL 的两种写法是两个资源，它们的锁互不排斥。",
    ),
    "workers": ("Workers", "执行方"),
    "locks": ("Locked rows", "被锁的行"),
    "row": ("Row", "行"),
    "holder": ("Holder", "持有者"),
    "payload": ("Payload", "载荷"),
    "trace": ("Trace", "链路"),
    "find_traces": ("Find its traces", "查找它的链路"),
    "ended_text": (
        "An ended transaction keeps only its outcome. Its history is in its traces.",
        "已结束的事务只保留结果，经过记录在链路中。",
    ),
    "unknown": ("This transaction is not known", "没有这个事务"),
    "unknown_text": (
        (
            "It never began in this namespace, or is forgotten: an xid 5 minutes after its end, "
            "a saga or message after an hour at most."
        ),
        "它从未在此命名空间开始，或者已结束并被遗忘：xid 保留 5 分钟，Saga 和消息最多保留一小时。",
    ),
    "stuck": ("stuck", "卡住"),
    "due": ("{order} is due", "等待{order}"),
    "failures": ("failures: {n}", "已失败 {n} 次"),
    "retry": ("Retry", "重试"),
    "abort": ("Abort", "中止"),
    "settle": ("Settle", "标记为已处理"),
    "ask_retry": ("Send the instructions of {id} again now?", "现在重新发送 {id} 的指令？"),
    "ask_abort": ("Undo {id}?", "回滚 {id}？"),
    "ask_drop": (
        "Drop the message {id}? Its sender may have committed, and its steps will never run.",
        "丢弃消息 {id}？发送方可能已经提交，而它的步骤将永远不会执行。",
    ),
    "ask_settle": (
        "Have you done this branch's work on {resource} by hand? It gets no more instructions.",
        "您是否已手动完成此分支在 {resource} 上的工作？它将不再收到指令。",
    ),
    "did": ("{id}: {state}", "{id}：{state}"),
    "state_open": ("open", "进行中"),
    "state_committing": ("committing", "提交中"),
    "state_committed": ("committed", "已提交"),
    "state_undoing": ("undoing", "回滚中"),
    "state_undone": ("undone", "已回滚"),
    "state_pending": ("pending", "待处理"),
    "state_done": ("done", "已执行"),
    "state_confirmed": ("confirmed", "已确认"),
    "state_skipped": ("skipped", "已跳过"),
    "state_settled": ("settled", "已人工处理"),
    "pattern_saga": ("saga", "Saga"),
    "pattern_message": ("message", "消息"),
    "pattern_joined": ("TCC, XA, AT", "TCC、XA、AT"),
    "cause_initiator": ("its initiator", "发起方"),
    "cause_deadline": ("its deadline", "超时"),
    "cause_worker": ("a worker's answer", "执行方的应答"),
    "cause_reused": (
        "a barrier that knows its id with other steps",
        "屏障发现该 ID 已用于其他步骤",
    ),
    "cause_operator": ("an operator", "运维人员"),
    "order_do": ("do", "执行"),
    "order_confirm": ("confirm", "确认"),
    "order_undo": ("undo", "回滚"),
    "no_worker": ("no worker serves {what}", "没有执行方处理 {what}"),
    "restored": (
        "restored from a backup, which lacks later decisions",
        "从备份恢复，备份之后的决定已丢失",
    ),
    "may_have_committed": (
        "This saga may have committed before. Aborting it takes that back.",
        "此 Saga 之前可能已经提交。中止它会撤销那次提交。",
    ),
    "aborted": ("aborted by an operator", "被运维人员中止"),
    "timed_out": ("timed out after {what}", "超时，时限 {what}"),
}
TEXTS = {
    "transactions": ("Transactions", "事务"),
    "role_is_transactions_client": (
        "begins transactions and serves their resources",
        "发起事务，并处理事务的资源",
    ),
    "role_is_transactions_operator": (
        "reads, retries, aborts and settles transactions",
        "查看事务及其载荷；重试、中止事务，或将其标记为已处理",
    ),
    "done_retry_transactions": ("Retry the transaction {name}", "重试事务 {name}"),
    "done_abort_transactions": ("Abort the transaction {name}", "中止事务 {name}"),
    "done_settle_transactions": ("Settle the transaction {name}", "将事务 {name} 标记为已处理"),
    **{f"transactions_{key}": text for key, text in _OWN.items()},
}


def problem_text(say: Callable[..., str], english: str) -> str:
    """Translate a sentence that a node wrote. A worker's words stay as they are."""
    for key in ("no_worker", "restored", "aborted", "timed_out"):
        if found := re.fullmatch(_OWN[key][0].replace("{what}", "(?P<what>.+)"), english):
            return say(f"transactions_{key}", **found.groupdict())
    return english
