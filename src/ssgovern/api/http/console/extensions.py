"""How a capability extends the console with its own texts, templates and pages.

This module must not import page modules: they import `texts`, which calls `extensions` at import
time.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import cache
from typing import NamedTuple

from ssgovern import limits
from ssgovern.capability import Capability, with_piece
from ssgovern.model import ServiceKey


class ConsoleExtension(NamedTuple):
    """The additions of one capability to the console.

    The names of its text keys, templates and macros should start with the capability's name.
    """

    menu: str
    """The key of the text for the capability's menu entry. It is also the first path segment of the
    capability's URLs.
    """
    pages: str
    """The `module:function` that adds the capability's pages and actions to a `site.Site`."""
    texts: Mapping[str, tuple[str, str]]
    """Texts by key, as (English, Chinese)."""
    package: str
    """The package that contains the capability's `templates` folder, and its `static` if any.

    Macros in the folder's `*_pieces.html` files can be rendered as page fragments.
    """
    template_globals: str = ""
    """The `module:function` that takes a `Renderer` and returns extra template globals."""
    form_bytes_max: int = limits.HTTP_BODY_BYTES_MAX
    """The size limit for forms that are submitted to the capability's pages."""
    service_link: Callable[[ServiceKey], str] | None = None
    """Returns the URL of the capability's page about a service.

    The link's label is the text with the key `<menu>_of_service`.
    """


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
