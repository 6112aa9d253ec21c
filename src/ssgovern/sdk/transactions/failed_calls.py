"""Judges the governed calls of a transaction's block, of whose failures the nodes know nothing.

A call that fails before its callee joins leaves a branch out. A call that fails afterwards, and is
repeated, adds its branch twice. So a later success never makes up for a failure.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from ssgovern.sdk.transactions.values import OnFailedCall, Refused

if TYPE_CHECKING:
    from ssgovern.sdk.transactions.context import CallOutcome

_READS = ("GET", "HEAD", "OPTIONS")
_SEND_AGAIN = (307, 308)
"""FastAPI and Flask answer so if a path lacks its final slash, and httpx does not follow."""


class FailedCalls:
    """The failed calls of one block. Any thread may report a call."""

    def __init__(self, choice: OnFailedCall | None) -> None:
        self._choice = choice
        self._failure = ""
        self._redirected: dict[tuple[str, str], str] = {}
        """By service and method, the writes that must be sent again and have not been."""

    def on_outcome(self, call: CallOutcome) -> None:
        """Record the result of a call. A client that follows a redirect makes another call."""
        request = f"{call.method} {call.route}".rstrip()
        name = f"the call {request} of {call.service}"
        self._redirected.pop((call.service, call.method), None)
        if cause := _cause_of_failure(call):
            self._failure = self._failure or f"{name} failed ({cause})"
        elif call.status in _SEND_AGAIN and call.method not in _READS:
            unfollowed = f"{name} got a redirect ({call.status}) that was not followed"
            self._redirected[call.service, call.method] = unfollowed

    def check(self, xid: str) -> None:
        """Raise Refused if the block, which has ended without an exception, must not commit."""
        failure = self._failure or next(iter(self._redirected.copy().values()), "")
        if failure and self._choice != "commit":
            refusal = Refused(f"transaction {xid} was undone: {failure}")
            refusal.add_note(
                'if the call is optional, put it in a nested `transaction(on_failed_call="commit")`'
            )
            raise refusal


def _cause_of_failure(call: CallOutcome) -> str:
    if call.error or not call.status:
        return call.error or "cancelled"
    if call.is_marked:
        return f"{call.status}, marked as failed"
    is_empty_read = call.status == 404 and call.method in _READS
    return str(call.status) if call.status >= 400 and not is_empty_read else ""
