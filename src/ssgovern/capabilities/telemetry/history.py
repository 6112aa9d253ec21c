"""The advice for a collector whose disk holds less history than its settings promise. Pure."""

from __future__ import annotations

from ssgovern.server.health.findings import Finding


def short_history(collector: str, fitting_hours: float, records_hours: int) -> Finding:
    """Word the advice, which `doctor` and `telemetry status` both give."""
    problem = (
        f"at this load, the collector {collector} keeps about {round(fitting_hours, 1):g} hours of"
        f" traces and logs, not {records_hours}"
    )
    remedy = (
        "raise telemetry.disk_bytes, sample fewer traces, or keep them in VictoriaLogs with"
        " telemetry.victorialogs_url."
    )
    return Finding("collector-history", "advice", problem, remedy)
