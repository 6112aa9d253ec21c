"""Telemetry in nodes and commands: the queries about calls, traces, logs and samples.

The process that stores them is in `collector/`. Nodes never import it, because it needs the extra
`telemetry`.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from ssgovern.capability import Capability, LazyModule

if TYPE_CHECKING:
    import ssgovern.capabilities.telemetry.alarms.commands
    import ssgovern.capabilities.telemetry.alarms.review
    import ssgovern.capabilities.telemetry.changes.commands
    import ssgovern.capabilities.telemetry.child
    import ssgovern.capabilities.telemetry.commands.queries
    import ssgovern.capabilities.telemetry.commands.telemetry
    import ssgovern.capabilities.telemetry.console
    import ssgovern.capabilities.telemetry.doctor
    import ssgovern.capabilities.telemetry.http
    import ssgovern.capabilities.telemetry.native
    import ssgovern.capabilities.telemetry.rights
    import ssgovern.capabilities.telemetry.service
    import ssgovern.capabilities.telemetry.settings

    here = ssgovern.capabilities.telemetry
else:
    here = LazyModule(__name__)


def _describe() -> Capability[here.service.TelemetryService, here.settings.TelemetrySettings]:
    return Capability(
        "telemetry",
        actions=("telemetry-read", "telemetry-write", "telemetry-collect"),
        roles={
            "telemetry-reader": ("read", "telemetry-read"),
            "telemetry-writer": ("telemetry-write",),
            "telemetry-collector": ("read", "register", "telemetry-collect"),
        },
        item_review=lambda: here.alarms.review.review,
        implied_rights=lambda: here.rights.implied_rights,
        settings=lambda: here.settings.TelemetrySettings,
        service=lambda: here.service.TelemetryService,
        run=lambda: here.child.run,
        operations=lambda: here.native.OPERATIONS,
        http=lambda: here.http.OPERATIONS,
        console=lambda: here.console.CONSOLE,
        facts=lambda: here.service.TelemetryService.add_facts,
        doctor=lambda: here.doctor.check,
        commands={
            "telemetry": (
                lambda: here.commands.telemetry.telemetry,
                "Run a collector of calls, traces and logs; query it.",
            ),
            "logs": (lambda: here.commands.queries.logs, "Search or follow the services' logs."),
            "alarms": (
                lambda: here.alarms.commands.alarms,
                "List and silence alarms; test a receiver.",
            ),
            "changes": (
                lambda: here.changes.commands.changes,
                "List what has changed, and how to undo it.",
            ),
        },
    )


CAPABILITY = _describe()
