"""The pages of telemetry in the console."""

from __future__ import annotations

from ssgovern.api.http.console.extensions import ConsoleExtension
from ssgovern.capabilities.telemetry.console import alarm_texts
from ssgovern.capabilities.telemetry.console.addresses import of_service
from ssgovern.capabilities.telemetry.console.texts import TEXTS

CONSOLE = ConsoleExtension(
    "telemetry",
    pages=f"{__name__}.pages:add",
    texts=TEXTS | alarm_texts.TEXTS,
    package=__name__,
    template_globals=f"{__name__}.formats:template_globals",
    service_link=of_service,
)
