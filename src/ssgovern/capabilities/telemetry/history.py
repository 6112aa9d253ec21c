"""The words for a collector whose disk holds less history than its settings promise. Pure."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from ssgovern.server.health.findings import Finding

_HOUR_MS = 3_600_000


def short_history(state: Mapping[str, Any], now_ms: int) -> Finding | None:
    """Return the advice on a `CollectorState`, which `doctor` and `telemetry status` both give."""
    if (fitting_hours := state.get("fitting_hours")) is None:
        return None
    fitting, promised = f"about {round(fitting_hours, 1):g} hours", state["records_hours"]
    kept = f"{fitting} of traces and logs, not {promised}"
    if state.get("is_thinning"):
        kept = f"all traces and logs for {fitting}, and failed and slow ones for {promised}"
    if cut_ms := state.get("cut_until_ms"):
        cut_hours = round(max(now_ms - cut_ms, 0) / _HOUR_MS, 1)
        kept += f". Failures fill its disk, so the largest services have only {cut_hours:g}"
    problem = f"at this load, the collector {state['id']} keeps {kept}"
    remedy = (
        "raise telemetry.disk_bytes, sample fewer traces, or keep them in VictoriaLogs with"
        " telemetry.victorialogs_url."
    )
    return Finding("collector-history", "advice", problem, remedy)


def history_ms(state: Mapping[str, Any], now_ms: int) -> tuple[int, int] | None:
    """Return how far back a collector has all records, and all failures; None if it has none."""
    if not (oldest_ms := state["oldest_record_ms"]):
        return None
    whole_ms, failures_ms = (state.get(name, 0) for name in ("thinned_until_ms", "cut_until_ms"))
    return max(now_ms - max(whole_ms, oldest_ms), 0), max(now_ms - max(failures_ms, oldest_ms), 0)
