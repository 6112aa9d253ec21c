"""Decides which receivers get a notice, and keeps each notice from being sent twice. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from ssgovern.capabilities.telemetry import limits
from ssgovern.capabilities.telemetry.alarms.delivery.outbox import is_unsent
from ssgovern.capabilities.telemetry.alarms.delivery.receivers import AlarmReceiver
from ssgovern.capabilities.telemetry.alarms.findings.open_findings import KIND
from ssgovern.capabilities.telemetry.alarms.ledger import (
    EVERY,
    AlarmLedger,
    AlarmMessage,
    Notice,
    QueuedNotice,
)
from ssgovern.collector.alarms.alarm_states import AlarmRules

_BY_DEFAULT = ("rollouts",)


def wanted_kinds(receivers: Iterable[AlarmReceiver]) -> list[str]:
    """Return the kinds of notices that any of the receivers may get."""
    kinds = {
        k
        for receiver in receivers
        for k in (_BY_DEFAULT if receiver.notices is None else receiver.notices)
    }
    # The controller sends the cluster's findings itself.
    return sorted(kinds - {KIND})


def queue(
    ledger: AlarmLedger,
    notices: Iterable[Notice],
    receivers: Mapping[str, AlarmReceiver],
    rules: AlarmRules,
) -> bool:
    """Add the new notices to the ledger, oldest first. Return whether there was room for all."""
    known = {queued_notice.id for queued_notice in ledger.notices}
    for notice in sorted(notices, key=lambda candidate: candidate.time_ms):
        if notice.id in known or notice.time_ms <= ledger.forgotten_ms:
            continue
        known.add(notice.id)
        if not (names := _recipients(notice, receivers, rules)):
            continue
        if len(ledger.notices) >= limits.ALARMS_NOTICES_MAX:
            oldest = min(
                ledger.notices,
                key=lambda queued_notice: (is_unsent(queued_notice), queued_notice.time_ms),
            )
            if is_unsent(oldest):
                return False
            ledger.notices.remove(oldest)
            ledger.forgotten_ms = max(ledger.forgotten_ms, oldest.time_ms)
        messages = [AlarmMessage(receiver=name) for name in names]
        ledger.notices.append(QueuedNotice(**dict(notice), messages=messages))
    return True


def _recipients(
    notice: Notice, receivers: Mapping[str, AlarmReceiver], rules: AlarmRules
) -> list[str]:
    on_call = {
        name
        for (namespace, service, _), rule in rules.in_force(notice.time_ms)
        if namespace == notice.namespace and service in (EVERY, notice.service)
        for name in rule.tell
    }

    def gets(name: str, receiver: AlarmReceiver) -> bool:
        if receiver.namespaces and notice.namespace not in receiver.namespaces:
            return False
        if receiver.notices is None:
            return notice.kind in _BY_DEFAULT and name in on_call
        return notice.kind in receiver.notices

    return [name for name, receiver in receivers.items() if gets(name, receiver)]


def shorten(ledger: AlarmLedger) -> None:
    """Drop the texts that only messages need, once these are sent, to keep the ledger small."""
    for notice in ledger.notices:
        if not is_unsent(notice):
            notice.title, notice.lines, notice.path = ("", ""), [], ""
