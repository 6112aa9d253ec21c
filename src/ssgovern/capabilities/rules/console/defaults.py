"""What a form adds to a new rule: a name, and the safe choices. Pure."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from ssgovern.sdk.rules.language.roles import checksum

FIRST_TEXTS = {"breaker": {"marked": "true"}}
"""The texts of a new rule's form that differ from the defaults of the language."""


def of_new_rule(kind: str, given: Mapping[str, Any]) -> dict[str, Any]:
    """Name a rule. Without a name, it would show the figures of its position's last rule."""
    return {"name": f"{kind}-{checksum(repr(given))[:5]}", **given}
