"""Telemetry: a collector process that stores calls, traces, logs and samples, and its queries.

The modules in this folder run in nodes and never import `collector`, `ingest` or `store`, which
need the extra `telemetry`.
"""

from __future__ import annotations

from ssgovern.capability import Capability

_HERE = "ssgovern.capabilities.telemetry"

CAPABILITY = Capability(
    "telemetry",
    actions=("telemetry-read", "telemetry-write", "telemetry-collect"),
    roles={
        "telemetry-reader": ("read", "telemetry-read"),
        "telemetry-writer": ("telemetry-write",),
        "telemetry-collector": ("read", "register", "telemetry-collect"),
    },
    implied_rights=f"{_HERE}.rights:implied_rights",
    settings=f"{_HERE}.settings:TelemetrySettings",
    service=f"{_HERE}.service:TelemetryService",
    configure=f"{_HERE}.service:configure",
    companion=f"{_HERE}.child:running",
    operations=f"{_HERE}.native:OPERATIONS",
    http=f"{_HERE}.http:OPERATIONS",
    console=f"{_HERE}.console:CONSOLE",
    commands={
        "telemetry": (
            f"{_HERE}.commands.telemetry:telemetry",
            "Run a collector of calls, traces and logs; query it.",
        ),
        "alarms": (f"{_HERE}.alarms.commands:alarms", "List and silence alarms; test a receiver."),
    },
)
