"""The pages of telemetry in the console."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING

from ssgovern.capabilities.telemetry.console import frame_texts, rule_texts
from ssgovern.capabilities.telemetry.console.addresses import (
    ALARM_COUNT,
    CHANGES,
    HOME,
    of_service,
    records_of,
)
from ssgovern.capabilities.telemetry.console.alarm_pages import alarm_texts
from ssgovern.capabilities.telemetry.console.metric_pages import metric_texts
from ssgovern.capabilities.telemetry.console.record_pages import log_texts, trace_texts
from ssgovern.capabilities.telemetry.console.texts import TEXTS
from ssgovern.capabilities.telemetry.peers import kind_of_peer
from ssgovern.capability import LazyModule
from ssgovern.model import ServiceKey
from ssgovern.server.api.http.console.extensions import ConsoleExtension, MenuEntry, ServiceTab

if TYPE_CHECKING:
    import ssgovern.capabilities.telemetry.console.formats
    import ssgovern.capabilities.telemetry.console.pages

    here = ssgovern.capabilities.telemetry.console
else:
    here = LazyModule(__name__)


def _only_tabs(key: ServiceKey) -> tuple[str, ...]:
    # A plain name such as `redis` may also be a registered service.
    is_address = "@" in key.service and kind_of_peer(key.service) != "service"
    return ("calls", "traces") if is_address else ()


CONSOLE = ConsoleExtension(
    "telemetry",
    pages=lambda: here.pages.add,
    texts=TEXTS
    | trace_texts.TEXTS
    | frame_texts.TEXTS
    | log_texts.TEXTS
    | metric_texts.TEXTS
    | alarm_texts.TEXTS
    | rule_texts.TEXTS,
    package=__name__,
    menu_group="monitoring",
    menu_rights=(("read", "", ""),),
    template_globals=lambda: here.formats.template_globals,
    service_tabs=(
        ServiceTab("calls", of_service, 10),
        ServiceTab("metrics", partial(records_of, "metrics"), 15),
        ServiceTab("logs", partial(records_of, "logs"), 40, "telemetry-read"),
        ServiceTab("traces", partial(records_of, "traces"), 50, "telemetry-read"),
        ServiceTab("changes", partial(records_of, "changes"), 60),
    ),
    only_tabs=_only_tabs,
    audit_routes=(
        ("post", f"/do{HOME}/silences/{{namespace}}", "alarms_silence"),
        ("post", "/api/v1/alarms/silences", "alarms_silence"),
        ("post", f"/do{HOME}/silence/{{name}}/end", "alarms_end_silence"),
        ("delete", "/api/v1/alarms/silences/{name}", "alarms_end_silence"),
        ("post", f"/do{HOME}/receivers", "alarms_add_receiver"),
        ("post", f"/do{HOME}/receivers/{{name}}/remove", "alarms_remove_receiver"),
        ("post", f"/do{HOME}/receivers/{{name}}/test", "alarms_test_receiver"),
        ("post", "/api/v1/alarms/receivers/{name}/test", "alarms_test_receiver"),
    ),
    menu_entries=(
        MenuEntry("telemetry_records", f"{HOME}/logs", right="telemetry-read"),
        MenuEntry("telemetry_alarms", f"{HOME}/alarms", ALARM_COUNT),
        MenuEntry("telemetry_changes", CHANGES),
    ),
)
