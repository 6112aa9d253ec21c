"""The pages of transactions in the console."""

from __future__ import annotations

from typing import TYPE_CHECKING

from ssgovern.capabilities.transactions.console.texts import TEXTS
from ssgovern.capability import LazyModule
from ssgovern.server.api.http.console.extensions import ConsoleExtension

if TYPE_CHECKING:
    import ssgovern.capabilities.transactions.console.pages

    here = ssgovern.capabilities.transactions.console
else:
    here = LazyModule(__name__)

_API = "/api/v1/namespaces/{namespace}/transactions"

CONSOLE = ConsoleExtension(
    "transactions",
    pages=lambda: here.pages.add,
    texts=TEXTS,
    package=__name__,
    menu_group="applications",
    menu_rights=(("transactions-read", "default", "*"),),
    template_globals=lambda: here.pages.template_globals,
    audit_routes=(
        ("post", "/do/transactions/{namespace}/{name}/{action}", "transactions_{action}"),
        ("post", f"{_API}/{{name}}/{{action}}", "transactions_{action}"),
    ),
)
