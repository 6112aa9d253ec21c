"""Runs the health checks of instances. The registry stores the checks and their results."""

from __future__ import annotations

from ssgovern.capability import Capability

_HERE = "ssgovern.capabilities.checks"

CAPABILITY = Capability(
    "checks",
    settings=f"{_HERE}.settings:ChecksSettings",
    service=f"{_HERE}.service:CheckService",
    configure=f"{_HERE}.service:configure",
    duty=f"{_HERE}.service:run_checks",
    operations=f"{_HERE}.native:OPERATIONS",
    metrics=f"{_HERE}.metrics:families",
)
