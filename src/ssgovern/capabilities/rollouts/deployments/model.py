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
    "no-change": Text("the registry saw no change of version", "注册中心没有看到版本变化"),
}


class Deployment(Record):
    """The start of a version."""

    version: str
    started_ms: int
    old_versions: list[str] = Field(default=[])
    old_instances: int = 1
    verdict: str = JUDGING
    detail: tuple[str, str] = ("", "")
    """The reason or the figures, in English and Chinese."""

    def sentence(self, language: Language = "en") -> str:
        """Word the verdict."""
        parts = _VERDICTS[self.verdict].of(language), Text(*self.detail).of(language)
        return COLON.of(language).join(filter(None, parts))


class Deployments(Record):
    """The last deployments of one service, oldest first."""

    key: ServiceKey
    deployments: list[Deployment]
