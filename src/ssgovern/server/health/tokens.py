"""The check of tokens that expire soon, or have ended while a program still uses them."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import replace

from ssgovern.server.health.findings import Finding, Level, found, span
from ssgovern.server.health.nodes import Facts
from ssgovern.wire.pb.access_pb2 import AccessToken

_WEEK_MS = 7 * 86_400_000
_REFUSED_LATELY_MS = 300_000
_PERSONS_TRIES_MAX = 10
"""A person tries an expired login, or tests a revocation, a few times. A program keeps trying."""


def check_tokens(tokens: Iterable[AccessToken], facts: Facts, now_ms: int) -> Iterator[Finding]:
    """Name the tokens within a week of their expiry, and those that nodes keep rejecting."""
    for token in tokens:
        if token.revoked and not token.owner and _refusals(token.id, facts) > _PERSONS_TRIES_MAX:
            finding = found("token-refused.revoked", "warning", detail=token.note, token=token.id)
            yield replace(finding, subject=token.id)
        if token.revoked or not token.expires_at_ms:
            continue
        left_ms = token.expires_at_ms - now_ms
        level: Level
        if _refusals(token.id, facts) > (_PERSONS_TRIES_MAX if token.owner else 0):
            wording, level = "token-refused", "warning"
        elif token.owner or abs(left_ms) >= _WEEK_MS:
            continue
        elif left_ms <= 0:
            wording, level = "token-expiry.over", "advice"
        else:
            is_due = left_ms < (token.expires_at_ms - token.created_at_ms) / 4
            wording, level = "token-expiry", "warning" if is_due else "advice"
        finding = found(wording, level, detail=token.note, token=token.id, time=span(left_ms))
        yield replace(finding, subject=token.id)


def _refusals(token_id: str, facts: Facts) -> int:
    return sum(
        refused.count
        for node in facts.values()
        if (refused := node.expired_tokens.get(token_id))
        and node.answered_ms - refused.last_ms < _REFUSED_LATELY_MS
    )
