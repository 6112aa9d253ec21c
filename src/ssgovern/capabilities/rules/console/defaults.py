"""What a form adds to a new rule: a name, and the safe choices. Pure."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from ssgovern.capabilities.rules.checking import hazards
from ssgovern.sdk.rules.language.grammar import RULES
from ssgovern.sdk.rules.language.roles import checksum
from ssgovern.sdk.rules.language.values import RuleSyntaxError

FIRST_TEXTS = {"breaker": {"marked": "true"}}
"""The texts of a new rule's form that differ from the defaults of the language."""


def of_new_rule(kind: str, given: Mapping[str, Any]) -> dict[str, Any]:
    """Complete a rule. Without a name, it would show the figures of its position's last rule."""
    rule = {"name": f"{kind}-{checksum(repr(given))[:5]}", **given}
    try:
        codes = {each.code for each in hazards.unintended(hazards.of_rule(RULES[kind](rule)))}
    except RuleSyntaxError:
        return rule  # The check of the whole document reports this, beside its field.
    return hazards.without_cookies(rule) if hazards.COOKIES_LEAVE in codes else rule
