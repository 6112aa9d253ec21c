"""Rollouts in the console: their list, and a service's panel and history."""

from __future__ import annotations

from typing import TYPE_CHECKING

from ssgovern.capabilities.rollouts.console.texts import TEXTS
from ssgovern.capabilities.rollouts.wording import page_of
from ssgovern.capability import LazyModule
from ssgovern.server.api.http.console.extensions import ConsoleExtension, ServiceTab

if TYPE_CHECKING:
    import ssgovern.capabilities.rollouts.console.pages

    here = ssgovern.capabilities.rollouts.console
else:
    here = LazyModule(__name__)

_API = "/api/v1/namespaces/{namespace}/rollouts/{group}"

CONSOLE = ConsoleExtension(
    "rollouts",
    pages=lambda: here.pages.add,
    texts=TEXTS,
    package=__name__,
    menu_group="traffic",
    menu_rights=(("read", "", ""),),
    audit_routes=(
        ("post", "/do/rollouts/{namespace}/{group}/{service}/start", "rollouts_start"),
        ("post", "/do/rollouts/{namespace}/{group}/{service}/admit", "rollouts_admit"),
        ("post", "/do/rollouts/{namespace}/{group}/{service}/{n}/{step}/{do}", "rollouts_{do}"),
        *(
            ("post", f"{_API}{suffix}", "rollouts_api")
            for suffix in ("", "/commands", "/approvals")
        ),
    ),
    service_tabs=(ServiceTab("rollouts", page_of, 25),),
)
