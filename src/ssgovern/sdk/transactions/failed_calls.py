"""Judges the governed calls of a transaction's block, of whose failures the nodes know nothing.

A call that fails before its callee joins leaves a branch out. A call that fails afterwards, and is
repeated, adds its branch twice.
"""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING

from ssgovern.sdk.transactions.values import OnFailedCall, Refused

if TYPE_CHECKING:
    from ssgovern.sdk.transactions.context import CallOutcome

_logger = logging.getLogger("ssgovern.transactions")
_READS = ("GET", "HEAD", "OPTIONS")
_NEVER_ARRIVED = ("unsent", "connect", "refused")


class FailedCalls:
    """The failed calls of one block. Any thread may report a call."""

    def __init__(self, choice: OnFailedCall | None) -> None:
        self._choice = choice
        self._failure = self._repeated = ""
        self._in_doubt: dict[tuple[str, str, str], CallOutcome] = {}
        """The failed writes whose callee may have joined."""

    def on_outcome(self, call: CallOutcome) -> None:
        """Record the result of a call."""
        key, is_write = (call.service, call.method, call.path), call.method not in _READS
        name = f"{call.method} {call.route} of {call.service}"
        has_arrived = call.error not in _NEVER_ARRIVED
        first = self._in_doubt.get(key, call)
        # Concurrent calls are no repeats, and neither is a stream's second report.
        if has_arrived and call.started_s > first.started_s and call.started_s >= first.ended_s:
            self._repeated = name
        is_broken = bool(call.error) or not 0 < call.status < 500
        if is_broken or (call.status >= 400 and (is_write or call.status != 404)):
            cause = call.error or call.status or "cancelled"
            self._failure = self._failure or f"the call {name} failed ({cause})"
        if is_broken and is_write and has_arrived:
            self._in_doubt.setdefault(key, call)

    def check(self, xid: str) -> None:
        """Raise Refused if the block, which has ended without an exception, must not commit."""
        if not self._failure or self._choice == "commit":
            return
        if self._choice == "undo":
            raise Refused(f"transaction {xid} was undone: {self._failure}")
        if self._repeated:
            raise Refused(
                f"transaction {xid} was undone: the call {self._repeated} was repeated after a"
                " failure, and may have joined twice. Repeat the whole block instead, or pass"
                ' on_failed_call="commit" if that call never joins'
            )
        _logger.warning(
            'transaction %s goes on to commit although %s: pass on_failed_call="undo" to'
            ' `transaction`, or "commit" if the call is optional',
            xid,
            self._failure,
        )
