"""What a form adds to a new rule: a name. Pure."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from ssgovern.sdk.rules.language.roles import checksum


def of_new_rule(kind: str, given: Mapping[str, Any]) -> dict[str, Any]:
    """Name a rule. Without a name, it would show the figures of its position's last rule."""
    return {"name": f"{kind}-{checksum(repr(given))[:5]}", **given}
