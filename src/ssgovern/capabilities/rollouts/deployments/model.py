"""A deployment and its verdict, as they are stored and worded. Pure."""

from __future__ import annotations

from pydantic import Field

from ssgovern.bilingual import COLON, Language, Text
from ssgovern.capabilities.rollouts.judging.tally import Record
from ssgovern.model import ServiceKey

JUDGING, NO_WORSE, WORSE, NOT_JUDGED = "judging", "no-worse", "worse", "not-judged"
BY_ROLLOUT = "rollout"
_VERDICTS = {
    JUDGING: Text("being judged", "评判中"),
    NO_WORSE: Text("no worse", "没有变差"),
    WORSE: Text("worse", "变差了"),
    NOT_JUDGED: Text("not judged", "未经评判"),
    BY_ROLLOUT: Text("its rollout judges it", "由其灰度发布评判"),
}
REASONS = {
    "no-baseline": Text("the service had hardly any calls before", "该服务此前几乎没有调用"),
    "few-calls": Text("too few calls came for a decision", "调用太少，不足以判定"),
    "no-counts": Text("call counts were unavailable", "读不到调用统计"),
    "gaps": Text("a collector refused requests or was missing", "有采集器拒绝过请求或曾经缺席"),
    "no-change": Text("no earlier version was seen to compare it with", "没有可供对比的更早版本"),
}
CALLER_WORSE = Text("a caller got worse at the same time", "有调用方同时变差了")
NO_VERSION = (
    Text("calls are counted without a version", "调用统计中没有版本"),
    Text(
        "pass `version` to `govern`, register the metadata `version`, or set OpenTelemetry's "
        "`service.version`.",
        "给 `govern` 传入 `version`、注册元数据 `version`，"
        "或设置 OpenTelemetry 的 `service.version`。",
    ),
)
"""A reason why a service's next deployment would get no verdict, and its remedy."""
NO_CALLS = (
    Text("no calls were counted in the last hour", "最近一小时没有统计到调用"),
    Text(
        "let the SDK, the gateway or OpenTelemetry count the calls.",
        "让 SDK、网关或 OpenTelemetry 统计调用。",
    ),
)


class Deployment(Record):
    """The start of a version."""

    version: str
    started_ms: int
    old_versions: list[str] = Field(default=[])
    old_instances: int = 1
    is_reported: bool = False
    """Whether only telemetry knows the version."""
    callers: list[str] = Field(default=[])
    """The direct callers that got worse at the same time."""
    verdict: str = JUDGING
    detail: tuple[str, str] = ("", "")
    """The reason or the figures, in English and Chinese."""
    may_change: bool = False
    """Whether the verdict can still change to "worse"."""

    @property
    def is_open(self) -> bool:
        """Whether it needs a driver."""
        return self.verdict == JUDGING or self.may_change

    def sentence(self, language: Language = "en") -> str:
        """Word the verdict."""
        verdict = _VERDICTS[self.verdict].of(language)
        if self.callers:
            link = Text(", and ", "，且") if self.verdict == WORSE else Text(", but ", "，但")
            verdict += link.of(language) + CALLER_WORSE.of(language)
        parts = verdict, Text(*self.detail).of(language)
        return COLON.of(language).join(filter(None, parts))


class Deployments(Record):
    """The last deployments of one service, oldest first."""

    key: ServiceKey
    deployments: list[Deployment]
