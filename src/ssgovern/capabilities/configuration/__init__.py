"""The configuration centre: versioned items that programs subscribe to."""

from __future__ import annotations

from ssgovern.capability import Capability

_HERE = "ssgovern.capabilities.configuration"

CAPABILITY = Capability(
    "config",
    actions=("config-read", "config-read-secret", "config-publish", "config-approve"),
    reads="config-read",
    roles={
        "config-reader": ("config-read",),
        "config-publisher": ("config-read", "config-publish"),
    },
    settings=f"{_HERE}.settings:ConfigurationSettings",
    part=f"{_HERE}.log:Items",
    metrics=f"{_HERE}.metrics:families",
    console=f"{_HERE}.console:CONSOLE",
    simulated=f"{_HERE}.simulated:JUDGED",
    service=f"{_HERE}.service:ConfigService",
    configure=f"{_HERE}.service:configure",
    duty=f"{_HERE}.releasing.settling:settle_releases",
    operations=f"{_HERE}.native:OPERATIONS",
    http=f"{_HERE}.http.operations:OPERATIONS",
    commands={
        "config": (
            f"{_HERE}.commands.config:config",
            "Publish, read and follow configuration.",
        ),
    },
)
