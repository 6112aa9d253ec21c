"""The reasons that a node gives for a transaction's state, and that the console translates."""

from __future__ import annotations

from ssgovern.bilingual import Catalog, Text
from ssgovern.wire.pb import transactions_pb2 as pb


class TransactionReason(Catalog):
    """A sentence that a node writes. A worker's own words are not translated."""

    NO_WORKER = Text("no worker serves {}", "没有执行方处理 {}")
    ONLY_OTHER_LANES = Text(
        "only workers in other lanes serve {}: start a worker without a lane, or name the resource"
        " in transactions.any_lane",
        "只有其他泳道中的执行方处理 {}：请启动不在泳道中的执行方，或把该资源列入"
        " transactions.any_lane",
    )
    RESTORED = Text(
        "restored from a backup, which lacks later decisions", "从备份恢复，备份之后的决定已丢失"
    )
    ABORTED = Text("aborted by an operator", "被运维人员中止")
    TIMED_OUT = Text("timed out after {}", "超时，时限 {}")


def why_no_worker(resource: str, order: pb.DueOrder) -> str:
    """Say why no worker may get an order."""
    if order.has_lane_worker:
        return TransactionReason.ONLY_OTHER_LANES(resource)
    return TransactionReason.NO_WORKER(resource)
