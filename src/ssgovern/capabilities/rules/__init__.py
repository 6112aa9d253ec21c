"""Traffic rules (lanes, routes, calls, limits, breakers, switches) and their enforcement."""

from __future__ import annotations

from ssgovern.capability import Capability

_HERE = "ssgovern.capabilities.rules"

CAPABILITY = Capability(
    "rules",
    service=f"{_HERE}.quota.service:QuotaService",
    operations=f"{_HERE}.quota.native:OPERATIONS",
    metrics=f"{_HERE}.quota.metrics:families",
    derived_items=f"{_HERE}.java.serving:JavaItems",
    console=f"{_HERE}.console:CONSOLE",
    http=f"{_HERE}.http.operations:OPERATIONS",
    commands={
        "rules": (f"{_HERE}.commands.rules:rules", "Check, publish and explain traffic rules."),
        "switch": (f"{_HERE}.commands.changing:switch", "Turn a service's switch on or off."),
    },
    item_mark="/ssg-rules.",
    item_format=f"{_HERE}.checking.documents:FORMAT",
    implied_rights=f"{_HERE}.language.items:implied_rights",
)
