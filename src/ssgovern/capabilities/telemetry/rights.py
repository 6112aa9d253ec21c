"""Further rights that come with the telemetry rights.

They allow reading the settings for reports, and evaluating alarms.
"""

from __future__ import annotations

from collections.abc import Iterator

from ssgovern.capabilities.telemetry.alarms import LEDGER, SILENCES, SWITCH_MARK
from ssgovern.model import ServiceKey
from ssgovern.sdk.telemetry import settings


def implied_rights(action: str, services: ServiceKey) -> Iterator[tuple[str, ServiceKey]]:
    """Yield the further rights that come with the right `action` on `services`.

    Apart from the rights to read report settings, these are the rights to evaluate alarms. A
    collector may read and write the alarm ledger, read the silences, and set switches. It may
    publish nothing else.
    """
    yield from settings.implied_rights(action, services)
    if action == "telemetry-collect" and services == ("*", "*", "*"):
        ledger, silences = (key._replace(service=f"{key.service}*") for key in (LEDGER, SILENCES))
        yield "config-read", ledger
        yield "config-read", silences
        yield "config-publish", ledger
        yield "config-publish", services._replace(service=f"@*{SWITCH_MARK}*")
