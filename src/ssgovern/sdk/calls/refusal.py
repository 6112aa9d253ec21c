"""The reason for refusing a call, and the answer or error that its caller gets instead."""

from __future__ import annotations

from typing import Literal, NamedTuple

from ssgovern.errors import (
    BreakerOpenError,
    CallLimitedError,
    CallRefusedError,
    DeadlineExceededError,
    NoInstanceError,
    SsGovernError,
    SwitchedOffError,
)
from ssgovern.sdk.rules.language.model import CannedAnswer, Rule

RefusalKind = Literal["switch", "limit", "breaker", "fault", "lane", "route", "empty", "deadline"]

_ERRORS: dict[RefusalKind, tuple[type[SsGovernError], str]] = {
    "switch": (SwitchedOffError, "the switch {rule} is on"),
    "limit": (CallLimitedError, "the limit {rule} is reached; try again later"),
    "breaker": (BreakerOpenError, "the breaker {rule} is open after failures; try again later"),
    "fault": (CallRefusedError, "the route {rule} injects a fault"),
    "lane": (
        NoInstanceError,
        "{rule} has no healthy instance here, and has a paused one or says `otherwise: fail`",
    ),
    "route": (NoInstanceError, "{rule} leads to no healthy instance and says `otherwise: fail`"),
    "empty": (NoInstanceError, "no instance takes traffic; see `ss-govern get {service}`"),
    "deadline": (DeadlineExceededError, "no time is left for the call"),
}


class CallRefusal(NamedTuple):
    """The reason why a call was refused, and what to do instead.

    A hook tries `fallback` first, then `answer`. If neither applies, it raises `error()`.
    """

    kind: RefusalKind
    service: str
    rule: str = ""
    """The id of the rule, such as `orders.limit#per user`."""
    answer: CannedAnswer | None = None
    fallback: str = ""

    @property
    def status(self) -> int:
        """The HTTP status that stands for the refusal."""
        if self.answer is not None:
            return self.answer.status
        return 504 if self.kind == "deadline" else 503

    def error(self) -> SsGovernError:
        """Return the exception to raise."""
        kind, text = _ERRORS[self.kind]
        reason = text.format(rule=repr(self.rule), service=self.service)
        if self.fallback:
            reason += f" (no fallback {self.fallback!r} is registered in this process)"
        return kind(
            f"{self.service}: {reason}", service=self.service, kind=self.kind, rule=self.rule
        )


def refusal_by(
    kind: RefusalKind, service: str, rule: Rule, answer: CannedAnswer | None, fallback: str = ""
) -> CallRefusal:
    """Build the refusal of a rule."""
    return CallRefusal(kind, service, rule.id, answer, fallback)
