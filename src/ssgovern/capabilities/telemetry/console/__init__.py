"""The pages of telemetry in the console."""

from __future__ import annotations

from typing import TYPE_CHECKING

from ssgovern.api.http.console.extensions import ConsoleExtension
from ssgovern.capabilities.telemetry.console import alarm_texts
from ssgovern.capabilities.telemetry.console.addresses import of_service
from ssgovern.capabilities.telemetry.console.texts import TEXTS
from ssgovern.capability import LazyModule

if TYPE_CHECKING:
    import ssgovern.capabilities.telemetry.console.formats
    import ssgovern.capabilities.telemetry.console.pages

    here = ssgovern.capabilities.telemetry.console
else:
    here = LazyModule(__name__)

CONSOLE = ConsoleExtension(
    "telemetry",
    pages=lambda: here.pages.add,
    texts=TEXTS | alarm_texts.TEXTS,
    package=__name__,
    template_globals=lambda: here.formats.template_globals,
    service_link=of_service,
)
