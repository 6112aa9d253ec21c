"""Mistakes in a capability's descriptor that mypy must report.

`make lint` checks this file, and fails on an ignore comment that no error needs. It is never run.
"""

from __future__ import annotations

from ssgovern_notes import here, log, native, service

from ssgovern.capabilities.checks import metrics
from ssgovern.capability import Capability
from ssgovern.protocols.dns import port
from ssgovern.protocols.eureka.settings import EurekaSettings


def mistakes() -> list[Capability[service.NotesService, EurekaSettings]]:
    """Return descriptors with one mistake each."""
    return [
        Capability("misspelt-field", prat=lambda: log.Notes),  # type: ignore[call-arg]
        Capability("misspelt-module", part=lambda: here.lgo.Notes),  # type: ignore[attr-defined]
        Capability("misspelt-class", part=lambda: here.log.Nots),  # type: ignore[attr-defined]
        Capability("unchecked-text", part="ssgovern_notes.log:Notes"),  # type: ignore[arg-type]
        Capability("no-part", part=lambda: log.Note),  # type: ignore[arg-type, return-value]
        Capability("wrong-table", http=lambda: native.OPERATIONS),  # type: ignore[arg-type, return-value]
        Capability("other-service", metrics=lambda: metrics.families),  # type: ignore[arg-type, return-value]
        Capability("other-settings", run=lambda: port.run),  # type: ignore[arg-type, return-value]
        Capability("no-command", commands={"note": (lambda: log.Notes, "")}),  # type: ignore[dict-item, return-value]
    ]
