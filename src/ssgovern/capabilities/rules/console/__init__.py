"""The pages of traffic rules in the console."""

from __future__ import annotations

from typing import TYPE_CHECKING

from ssgovern.capabilities.rules.console.texts import TEXTS
from ssgovern.capability import LazyModule
from ssgovern.sdk.configuration import limits as config_limits
from ssgovern.server.api.http.console.extensions import ConsoleExtension, ServiceTab

if TYPE_CHECKING:
    import ssgovern.capabilities.rules.console.routes

    here = ssgovern.capabilities.rules.console
else:
    here = LazyModule(__name__)

CONSOLE = ConsoleExtension(
    "rules",
    pages=lambda: here.routes.add,
    texts=TEXTS,
    package=__name__,
    menu_group="traffic",
    menu_rights=(("read", "", ""), ("config-read", "", "")),
    template_globals=lambda: here.routes.template_globals,
    form_bytes_max=config_limits.HTTP_CONFIG_BODY_BYTES_MAX,
    audit_routes=(("post", "/do/rules/{namespace}/{group}/{service}/{action}", "rules_{action}"),),
    service_tabs=(ServiceTab("rules", lambda key: here.routes.rules_url(key), 20),),
)
