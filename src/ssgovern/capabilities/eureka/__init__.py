"""Serves unmodified Eureka clients."""

from __future__ import annotations

from ssgovern.capability import Capability

_HERE = "ssgovern.capabilities.eureka"

CAPABILITY = Capability(
    "eureka", settings=f"{_HERE}.settings:EurekaSettings", serve=f"{_HERE}.port:serve"
)
