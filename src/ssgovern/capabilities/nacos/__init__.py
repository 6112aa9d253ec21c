"""Serves unmodified Nacos clients."""

from __future__ import annotations

from ssgovern.capability import Capability

_HERE = "ssgovern.capabilities.nacos"

CAPABILITY = Capability(
    "nacos", settings=f"{_HERE}.settings:NacosSettings", serve=f"{_HERE}.port:serve"
)
