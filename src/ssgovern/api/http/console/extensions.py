"""How a capability extends the console with its own texts, templates and pages.

Imports no page module, because those need the texts at import time.
"""

from __future__ import annotations

from collections.abc import Mapping
from functools import cache
from typing import NamedTuple

from ssgovern import limits
from ssgovern.capability import Capability, with_piece


class ConsoleExtension(NamedTuple):
    """One capability's additions. Prefix text keys, templates and macros with its name."""

    menu: str
    """The text key of its menu entry, and the first segment of its URLs."""
    pages: str
    """`module:function`: adds its pages and actions to a `site.Site`."""
    texts: Mapping[str, tuple[str, str]]
    """Texts by key, as (English, Chinese)."""
    package: str
    """The package with its `templates` folder; macros in `*_pieces.html` are page fragments."""
    template_globals: str = ""
    """`module:function`: given a `Renderer`, returns extra template globals."""
    form_bytes_max: int = limits.HTTP_BODY_BYTES_MAX
    """Size limit for its form submissions."""


@cache
def extensions() -> tuple[tuple[Capability, ConsoleExtension], ...]:
    """Return the console extensions of all capabilities."""
    return tuple(with_piece("console"))


def form_bytes_max(raw_path: str) -> int:
    """Return the size limit for a form posted to this path."""
    for _, each in extensions():
        if raw_path.startswith((f"/review/{each.menu}/", f"/do/{each.menu}/")):
            return each.form_bytes_max
    return limits.HTTP_BODY_BYTES_MAX
