"""The gateway's page in the console: entries with their figures, and consumers."""

from __future__ import annotations

from typing import TYPE_CHECKING

from ssgovern.capability import LazyModule
from ssgovern.gateway.console.texts import TEXTS
from ssgovern.server.api.http.console.extensions import ConsoleExtension

if TYPE_CHECKING:
    import ssgovern.gateway.console.routes

    here = ssgovern.gateway.console
else:
    here = LazyModule(__name__)

CONSOLE = ConsoleExtension(
    "gateway",
    pages=lambda: here.routes.add,
    texts=TEXTS,
    package=__name__,
    menu_group="traffic",
    menu_rights=(
        ("read", "default", "gateway"),
        ("config-read", "default", "@gateway/ssg-rules.entry.yaml"),
    ),
    audit_routes=(("post", "/do/gateway/{namespace}/{group}/{service}/{action}", "gateway_key"),),
)
