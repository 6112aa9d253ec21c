"""The pages of telemetry in the console."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING

from ssgovern.api.http.console.extensions import ConsoleExtension, MenuEntry, ServiceTab
from ssgovern.capabilities.telemetry.console import alarm_texts, frame_texts, log_texts, trace_texts
from ssgovern.capabilities.telemetry.console.addresses import (
    ALARM_COUNT,
    CHANGES,
    HOME,
    of_service,
    records_of,
)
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
    texts=TEXTS | trace_texts.TEXTS | frame_texts.TEXTS | log_texts.TEXTS | alarm_texts.TEXTS,
    package=__name__,
    template_globals=lambda: here.formats.template_globals,
    service_tabs=(
        ServiceTab("calls", of_service, 10),
        ServiceTab("logs", partial(records_of, "logs"), 40, "telemetry-read"),
        ServiceTab("traces", partial(records_of, "traces"), 50, "telemetry-read"),
        ServiceTab("changes", partial(records_of, "changes"), 60),
    ),
    menu_entries=(
        MenuEntry("telemetry_alarms", f"{HOME}/alarms", ALARM_COUNT),
        MenuEntry("telemetry_changes", CHANGES),
    ),
)
