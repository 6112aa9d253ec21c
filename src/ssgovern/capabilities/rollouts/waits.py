"""Each thing that a rollout can wait for, with its stored form and its sentence. Pure."""

from __future__ import annotations

from enum import Enum, unique
from typing import Literal, NamedTuple, get_args

from ssgovern.bilingual import Text

WaitCategory = Literal[
    "", "approval", "instances", "callers", "cohort", "counts", "calls", "doubt", "time", "winner"
]
"""Older nodes and commands cannot read any other, so a new kind of wait joins one of these.

A long wait counts as a stall, unless its category is `approval`, `instances` or `time`.
"""
_CATEGORIES: dict[str, WaitCategory] = {
    category.upper() or "NONE": category for category in get_args(WaitCategory)
}
_CATEGORIES["ROUTE_DOUBT"] = "doubt"
"""By the name of a kind. All other kinds are in `calls`."""


@unique
class WaitKind(Enum):
    """A member's name is stored. In its sentence, `{detail}` is the subject."""

    NONE = Text("", "")
    APPROVAL = Text("a second person has to approve the rollout", "需要另一人批准")
    INSTANCES = Text(
        "waiting for instances of {new}: {running} of {wanted} are healthy",
        "等待 {new} 的实例：需要 {wanted} 个，{running} 个健康",
    )
    CALLERS = Text(
        "waiting for callers to acknowledge the change{named}", "等待调用方确认变更{named}"
    )
    COHORT = Text(
        "no program on {detail} has loaded {new} yet: its SDK may be too old",
        "{detail} 上没有程序采用 {new}：其 SDK 可能过旧",
    )
    COUNTS = Text(
        "the step cannot pass while call counts are unavailable: {detail}",
        "读不到调用统计，这一步无法通过：{detail}",
    )
    CALLS = Text(
        "waiting for calls to both versions: {new} has had {calls} of the {enough} that it"
        " needs, and {old} has had {old_calls}",
        "等待两个版本的调用：{new} 需要 {enough} 次，已有 {calls} 次；{old} 已有 {old_calls} 次",
    )
    DOUBT = Text(
        "the comparison of {new} with {old} is not conclusive, so the step waits for more calls",
        "{new} 与 {old} 的比较尚无定论，这一步会等到有更多调用再判定",
    )
    TIME = Text(
        "waiting {grace} s (--grace) for callers that may still use {loser}",
        "等待 {grace} 秒（--grace），因为可能还有调用方在使用 {loser}",
    )
    WINNER = Text(
        "{winner} has no healthy instance, so {loser} gets all calls and must keep running. "
        "Start an instance of {winner}, or run `ss-govern rollout promote` to stop waiting",
        "{winner} 没有健康实例，全部调用都到了 {loser}，因此不能停止它。"
        "请启动 {winner} 的实例，或执行 `ss-govern rollout promote` 不再等待",
    )
    ROUTE_DOUBT = Text(
        "the comparison on the route {detail} is not conclusive, so the step waits for more calls",
        "路由 {detail} 上的比较尚无定论，这一步会等待该路由的更多调用",
    )
    CRITICAL = Text(
        "a critical alarm began during the rollout: {detail}. The rollout stays at this step until "
        "the alarm ends. To continue now, run `ss-govern rollout promote`",
        "发布期间出现了严重告警：{detail}。告警结束之前，发布会停在这一步。"
        "要立即继续，请执行 `ss-govern rollout promote`",
    )
    GAPS = Text(
        "a collector refused requests or was missing, so that time does not count towards the "
        "step. See `ss-govern telemetry status`",
        "有采集器拒绝过请求或曾经缺席，那段时间不计入这一步。请查看 `ss-govern telemetry status`",
    )
    WARMING = Text(
        "{new} is slow, but may be warming up, so the step waits to see whether it gets faster",
        "{new} 较慢，但可能正在预热，这一步会继续观察它是否变快",
    )
    CALLER_COUNTS = Text("waiting for the call counts of the callers", "正在等待调用方的调用统计")
    CALLER_DOUBT = Text(
        "the step waits for more calls, to rule out that {new} harms a caller",
        "这一步在等待更多调用，以排除 {new} 影响调用方的可能",
    )
    CALLER_RECOVERY = Text(
        "waiting up to 5 minutes to see whether the caller recovers without {new}. To continue "
        "without judging that caller, run `ss-govern rollout promote`",
        "正在观察撤回 {new} 后调用方是否恢复，最多 5 分钟。"
        "要不再评判该调用方并继续，请执行 `ss-govern rollout promote`",
    )
    CALLER_AGAIN = Text(
        "callers have got worse in several tries of {new}, so it is not tried again. "
        "Run `ss-govern rollout abort`, or accept this with `ss-govern rollout promote`",
        "{new} 的多次尝试都伴随调用方变差，因此不再重试。"
        "请执行 `ss-govern rollout abort`，或用 `ss-govern rollout promote` 接受这一状况",
    )
    UNFOLLOWED = Text(
        "no program follows the item, so {new} is not being tried. Programs that read it only "
        "at start need a restart. To continue, run `ss-govern rollout promote`",
        "没有程序监听该配置项，因此 {new} 没有得到试用。只在启动时读取它的程序需要重启。"
        "要继续，请执行 `ss-govern rollout promote`",
    )
    READERS = Text(
        "waiting for more calls to the other services that read the item",
        "正在等待读取该配置项的其他服务的更多调用",
    )
    BOTH = Text(
        "the step waits for more calls, to rule out that {new} harms the whole service",
        "这一步在等待更多调用，以排除 {new} 影响整个服务的可能",
    )
    RECOVERY = Text(
        "waiting to see whether the service recovers without {new}",
        "正在观察撤回 {new} 后服务是否恢复",
    )
    UNRECOVERED = Text(
        "the service has not recovered without {new}. This is an outage, or {new} has done "
        "lasting damage. The rollout continues after a recovery. To continue now, with the "
        "present state as the baseline, run `ss-govern rollout promote`",
        "撤回 {new} 后服务仍未恢复。这可能是一次故障，也可能是 {new} 造成了持续的损害。"
        "服务恢复后发布会继续。要以当前状态为基线立即继续，请执行 `ss-govern rollout promote`",
    )
    HARMED_AGAIN = Text(
        "the whole service has got worse in three tries of {new}, so it is not tried again. "
        "Run `ss-govern rollout abort`, or accept this with `ss-govern rollout promote`",
        "{new} 的三次尝试都伴随整个服务变差，因此不再重试。"
        "请执行 `ss-govern rollout abort`，或用 `ss-govern rollout promote` 接受这一状况",
    )
    EJECTED = Text(
        "callers have ejected {old}, so the step waits until both versions can be compared again",
        "调用方摘除了 {old}，这一步会等到两个版本能够再次比较",
    )
    IDLE = Text(
        "{new} finishes no jobs, while {old} does. Its instances may hang, or the queue may "
        "give them none. If they hang, run `ss-govern rollout abort` and stop them. "
        "To continue without a comparison, run `ss-govern rollout promote`",
        "{old} 仍在完成任务，{new} 却没有。它的实例可能已经卡住，也可能是队列没有分给它们任务。"
        "如果已经卡住，请执行 `ss-govern rollout abort` 并停止它们。"
        "要不经评判继续，请执行 `ss-govern rollout promote`",
    )
    NOTHING = Text(
        "there is nothing to judge {new} by: no calls, no consumer spans and hardly any log "
        "lines with its version have arrived. Send spans with OpenTelemetry, or start it with "
        "`ss-govern run --version`, which sends its output as logs. "
        "To continue without a comparison, run `ss-govern rollout promote`",
        "没有可以评判 {new} 的依据：没有收到调用和消费者 span，也几乎没有带该版本的日志。"
        "请用 OpenTelemetry 发送 span，或用 `ss-govern run --version` 启动它以上报其输出。"
        "要不经评判继续，请执行 `ss-govern rollout promote`",
    )
    PROVIDERS = Text(
        "the step waits until the versions of these Dubbo ports are known: {detail}",
        "这一步会等到能够确定这些 Dubbo 端口的版本：{detail}",
    )
    ALARM_PENDING = Text(
        "the alarm {detail} is pending, so the step waits until it fires or is ok",
        "告警 {detail} 的条件已满足，这一步会等到它触发或恢复正常",
    )
    ALARM_UNREAD = Text(
        "the step waits for a current reading of the alarm {detail}: see `ss-govern alarms list`",
        "这一步在等待告警 {detail} 的最新读数：请查看 `ss-govern alarms list`",
    )

    def __init__(self, english: str, chinese: str) -> None:
        self.text, self.category = Text(english, chinese), _CATEGORIES.get(self.name, "calls")
        is_plain = self.name in (self.category.upper(), "NONE", "ROUTE_DOUBT")
        self.code = "" if is_plain else self.name.lower().replace("_", "-")


URGENT = WaitKind.CRITICAL, WaitKind.UNRECOVERED, WaitKind.HARMED_AGAIN, WaitKind.CALLER_AGAIN
"""These count as a stall at once."""


class Wait(NamedTuple):
    """What a rollout waits for."""

    kind: WaitKind
    subject: str = ""
    """Such as the callers that lag, the route in doubt, or the alarm."""

    @property
    def detail(self) -> str:
        """The stored text that tells the kinds of one category apart."""
        return " ".join(filter(None, (self.kind.code, self.subject)))

    @staticmethod
    def parse(category: WaitCategory, detail: str) -> Wait:
        """Read the stored form. A newer node's kind becomes the plain one of its category."""
        code, _, subject = detail.partition(" ")
        for kind in WaitKind:
            if code and (kind.category, kind.code) == (category, code):
                return Wait(kind, subject)
        is_route = category == "doubt" and detail
        return Wait(WaitKind["ROUTE_DOUBT" if is_route else category.upper() or "NONE"], detail)


NO_WAIT = Wait(WaitKind.NONE)
