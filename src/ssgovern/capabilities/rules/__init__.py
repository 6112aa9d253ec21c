"""Traffic rules: lanes, routes, calls, limits, breakers and switches, and the SDK's data plane."""

from __future__ import annotations

from ssgovern.capability import Capability

_HERE = "ssgovern.capabilities.rules"

CAPABILITY = Capability(
    "rules",
    service=f"{_HERE}.quota.service:QuotaService",
    operations=f"{_HERE}.quota.native:OPERATIONS",
    metrics=f"{_HERE}.quota.metrics:families",
    derived_items=f"{_HERE}.java.serving:JavaItems",
    item_mark="/ssg-rules.",
    item_format=f"{_HERE}.checking.documents:FORMAT",
    implied_rights=f"{_HERE}.language.items:implied_rights",
)
