"""The reasons that a node gives for a transaction's state, and that the console translates."""

from __future__ import annotations

from ssgovern.bilingual import Catalog, Text


class TransactionReason(Catalog):
    """A sentence that a node writes. A worker's own words are not translated."""

    NO_WORKER = Text("no worker serves {}", "没有执行方处理 {}")
    RESTORED = Text(
        "restored from a backup, which lacks later decisions", "从备份恢复，备份之后的决定已丢失"
    )
    ABORTED = Text("aborted by an operator", "被运维人员中止")
    TIMED_OUT = Text("timed out after {}", "超时，时限 {}")
