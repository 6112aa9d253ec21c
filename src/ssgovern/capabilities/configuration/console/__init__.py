"""The pages of the configuration in the console."""

from __future__ import annotations

from typing import TYPE_CHECKING

from ssgovern.capabilities.configuration.console import approval_texts
from ssgovern.capabilities.configuration.console.editor_texts import SCRIPT_TEXTS
from ssgovern.capabilities.configuration.console.texts import TEXTS
from ssgovern.capability import LazyModule
from ssgovern.sdk.configuration import limits
from ssgovern.server.api.http.console.extensions import ConsoleExtension, MenuEntry, ServiceTab

if TYPE_CHECKING:
    import ssgovern.capabilities.configuration.console.pages
    import ssgovern.capabilities.configuration.console.template_globals

    here = ssgovern.capabilities.configuration.console
else:
    here = LazyModule(__name__)

_ITEM = "/api/v1/namespaces/{namespace}/config/{group}/{service}"

CONSOLE = ConsoleExtension(
    "config",
    pages=lambda: here.pages.add,
    texts=TEXTS | SCRIPT_TEXTS | approval_texts.TEXTS,
    package=__name__,
    menu_group="applications",
    menu_entries=(
        MenuEntry("approvals", "/approvals", "/approvals/count", right="config-read"),
        MenuEntry("namespaces", "/namespaces"),
    ),
    menu_rights=(("config-read", "", ""),),
    template_globals=lambda: here.template_globals.template_globals,
    form_bytes_max=limits.HTTP_CONFIG_BODY_BYTES_MAX,
    audit_routes=(
        ("post", "/do/config/{namespace}/{group}/{service}/{action}", "config_{action}"),
        ("post", "/do/config/delete", "config_delete_ticked"),
        ("post", "/do/config/{action}", "config_{action}"),
        ("post", "/review/config/{namespace}/{group}/{service}", "config_review"),
        ("put", _ITEM, "config_publish"),
        ("post", f"{_ITEM}/restore", "config_restore"),
        ("post", f"{_ITEM}/purge", "config_purge"),
        ("post", f"{_ITEM}/secret", "config_read_secret"),
        ("post", "/do/config/{namespace}/{group}/{service}/reveal", "config_read_secret"),
        ("post", f"{_ITEM}/proposal", "config_decide"),
        ("delete", _ITEM, "config_delete"),
    ),
    service_tabs=(
        ServiceTab("config", lambda key: here.template_globals.items_url(key), 30, "config-read"),
    ),
)
