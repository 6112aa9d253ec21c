"""The pages about clients in the console."""

from __future__ import annotations

from typing import TYPE_CHECKING

from ssgovern.capabilities.clients.console.texts import TEXTS
from ssgovern.capability import LazyModule
from ssgovern.server.api.http.console.extensions import ConsoleExtension, MenuEntry

if TYPE_CHECKING:
    import ssgovern.capabilities.clients.console.routes

    here = ssgovern.capabilities.clients.console
else:
    here = LazyModule(__name__)

CONSOLE = ConsoleExtension(
    "clients",
    pages=lambda: here.routes.add,
    texts=TEXTS,
    package=__name__,
    menu_entries=(MenuEntry("uses", "/uses"),),
    menu_rights=(("admin", "", ""),),
)
