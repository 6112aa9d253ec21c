"""Alarms: one collector evaluates the rules of kind `alarm`, sends messages and throws switches.

`ledger.py` defines what is stored. `machine`, `watching`, `readings`, `outbox`, `holding` and
`messages` are pure. `evaluator.py` drives them in a collector; `serving.py` runs in nodes.
"""

from __future__ import annotations

from collections.abc import Iterator

from ssgovern.model import DEFAULT_GROUP, ServiceKey

LEDGER = ServiceKey("ssg-system", DEFAULT_GROUP, "ssg-alarms/ledger")
SILENCES = LEDGER._replace(service="ssg-alarms/silences")
ALARM_MARK, SWITCH_MARK = "/ssg-rules.alarm.", "/ssg-rules.switch."
"""Parts of the names of the items that the evaluator reads."""


def implied_rights(action: str, services: ServiceKey) -> Iterator[tuple[str, ServiceKey]]:
    """Let a collector keep the ledger and throw switches, but publish nothing else."""
    if action == "telemetry-collect" and services == ("*", "*", "*"):
        yield "config-read", LEDGER._replace(service="ssg-alarms/*")
        yield "config-publish", LEDGER._replace(service=f"{LEDGER.service}*")
        yield "config-publish", ServiceKey("*", "*", f"@*{SWITCH_MARK}*")
