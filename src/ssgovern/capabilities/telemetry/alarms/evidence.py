"""Decides from the ledger whether an alarm that does not fire is known to be fine. Pure.

An alarm is also quiet while it is pending, has no reading, or is evaluated late. A rollout must not
take that for good news.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Literal

from ssgovern.capabilities.telemetry import limits
from ssgovern.capabilities.telemetry.alarms.ledger import EVERY, AlarmLedger

AlarmDoubt = Literal["pending", "unread"]


def doubt_about(
    ledger: AlarmLedger, namespace: str, meanings: Iterable[tuple[str, str, str]]
) -> AlarmDoubt | None:
    """Return why an alarm is not known to be fine, or None if it is.

    `meanings` lists the alarms that a user's name can stand for, as (service, name, version). If
    the version is given, a rule with `on: version` must have a reading of that version.
    """
    rules = {
        (watched_rule.service, watched_rule.name): watched_rule
        for watched_rule in ledger.rules
        if watched_rule.namespace == namespace
    }
    is_partial = ledger.is_late or namespace in ledger.unlisted
    for service, name, version in meanings:
        key = namespace, service, name
        phases = {
            alarm.subject: alarm.progress.phase for alarm in ledger.alarms if alarm.key[:3] == key
        }
        if "pending" in phases.values():
            return "pending"
        rule = rules.get((service, name)) or rules.get((EVERY, name))
        if rule is None:
            continue
        is_unread = (
            phases.get("") == "no-data" or bool(rule.problem and not rule.ok) or rule.has_gap
        )
        for versions in ledger.fine_versions if version else ():
            if versions.rule == (namespace, rule.service, name):
                is_unread |= (service, version) not in versions.versions
        return "unread" if is_unread or is_partial else None
    # A full list leaves out the rules that have no problem.
    is_full = len(ledger.rules) >= limits.ALARMS_RULES_LISTED_MAX
    return None if is_full and not is_partial else "unread"
