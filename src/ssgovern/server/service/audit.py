"""Records recent changes and rejected requests, with the person or token behind each.

Does no I/O. Invariants: entries hold no secrets, because only named fields are recorded; memory is
bounded; entries for failed or anonymous requests are rate-limited by address and in total, and the
dropped ones are counted. Anonymous failures have their own limit and buffer, so they cannot evict
entries of authenticated callers. The nodes' bookkeeping and the reads of secrets have their own
buffers for the same reason.
"""

from __future__ import annotations

import heapq
import re
from collections import Counter, deque
from collections.abc import Callable, Iterable, Sequence
from functools import lru_cache

from ssgovern import limits
from ssgovern.errors import PermissionDeniedError, SsGovernError, UnauthenticatedError
from ssgovern.model.hosts import counted_as
from ssgovern.model.names import SYSTEM_NAMESPACE
from ssgovern.server.service.access import ANYBODY, Principal
from ssgovern.server.service.refused_clients import RefusedClients
from ssgovern.wire.pb import native_pb2

OK = "ok"
READ_SECRET = "config.read_secret"
_NODE = re.compile(r"node [0-9]+|a node")

Changed = tuple[str, str, str]
"""A field's name, old value and new value. An unknown or absent value is empty."""

# Cached because it runs for every anonymous change, and parsing an IPv6 address is slow.
_counted_as = lru_cache(maxsize=1_024)(counted_as)


class OperationDeniedError(PermissionDeniedError):
    """A guard's refusal. The audit entry names its operation."""

    def __init__(self, cause: PermissionDeniedError, operation: str, subject: str) -> None:
        super().__init__(cause.message, **cause.fields)
        self.operation, self.subject = operation, subject


def is_anonymous_failure(entry: native_pb2.AuditEntry) -> bool:
    """Whether an entry is a failed unauthenticated request, which anybody can cause."""
    return entry.who == ANYBODY and entry.outcome != OK


def _is_bookkeeping(entry: native_pb2.AuditEntry) -> bool:
    """Whether a node has written ss-govern's own state, such as the ledger of alarms."""
    is_own = entry.target.startswith(f"{SYSTEM_NAMESPACE}/")
    return is_own and entry.outcome == OK and _NODE.fullmatch(entry.who) is not None


def _is_refusal(way: str, error: SsGovernError | None) -> bool:
    """A person sees the console's refusals, and our own commands try what they may be denied."""
    if isinstance(error, PermissionDeniedError):
        return way not in ("console", "native")
    return isinstance(error, UnauthenticatedError) and way != "console"


def _is_by(entry: native_pb2.AuditEntry, who: str) -> bool:
    """Whether the caller has this name, or is "token ID of" that user."""
    return who in (entry.who, entry.who.partition(" of ")[2])


class _RateLimit:
    """Limits the audit entries per minute, for each client address and in total."""

    def __init__(self) -> None:
        self._minute = 0
        self._written: Counter[str] = Counter()
        """The number of entries recorded in the current minute, by client address.

        The limit on entries per minute also bounds the size of this counter.
        """
        self._total = 0
        self.dropped = 0
        """The number of entries dropped since the last one that was recorded."""

    def allows(self, origin: str, now_ms: int) -> bool:
        minute = now_ms // 60_000
        if minute != self._minute:
            self._minute, self._total = minute, 0
            self._written.clear()
        address = _counted_as(origin)
        if (
            self._total >= limits.AUDIT_LIMITED_PER_MINUTE
            or self._written[address] >= limits.AUDIT_LIMITED_PER_ADDRESS_PER_MINUTE
        ):
            self.dropped += 1
            return False
        self._total += 1
        self._written[address] += 1
        return True


class Audit:
    """Keeps one node's recent audit entries, and calls `on_entry` with each new one."""

    def __init__(self, wall_ms: Callable[[], int]) -> None:
        self._wall_ms = wall_ms
        self._entries, self._anonymous_failures, self._bookkeeping, self._secret_reads = (
            deque[native_pb2.AuditEntry](maxlen=limits.AUDIT_ENTRIES_KEPT) for _ in range(4)
        )
        self._number = 0
        self._rate_known = _RateLimit()
        self._rate_unknown = _RateLimit()
        self.node_id = 0
        self.refused = RefusedClients(wall_ms)
        self.lost = 0
        """The number of entries that could not be written to disk."""
        self.on_entry: Callable[[native_pb2.AuditEntry], None] = _ignore

    def restore(self, entries: Iterable[native_pb2.AuditEntry]) -> None:
        """Add the entries of earlier runs, oldest first."""
        for entry in entries:
            self._keep(entry)
            self._number = max(self._number, entry.number)

    def note(
        self,
        principal: Principal | None,
        origin: str,
        way: str,
        action: str,
        target: str = "",
        *,
        error: SsGovernError | None = None,
        detail: str = "",
        changes: Sequence[Changed] | Callable[[], Sequence[Changed]] = (),
        operation: str = "",
        subject: str = "",
    ) -> None:
        """Record a request and its outcome.

        `changes` may be a function, which is not called if the rate limit drops the entry.
        """
        if _is_refusal(way, error):
            self.refused.note(
                way, _counted_as(origin), str(error), "" if principal is None else principal.name
            )
        now_ms = self._wall_ms()
        if principal is None or error is not None:
            rate = self._rate_unknown if principal is None else self._rate_known
            if not rate.allows(origin, now_ms):
                return
            if rate.dropped:
                detail = f"and {rate.dropped} more before it, not written; {detail}".rstrip("; ")
                rate.dropped = 0
        if isinstance(error, OperationDeniedError):
            operation, subject = error.operation, error.subject
        self._number += 1
        changed = changes() if callable(changes) else changes
        limit = limits.AUDIT_TEXT_CHARS_MAX
        entry = native_pb2.AuditEntry(
            number=self._number,
            time_ms=now_ms,
            who=ANYBODY if principal is None else principal.name[:limit],
            origin=origin[:limit],
            way=way,
            action=action[:limit],
            target=target[:limit],
            outcome=OK if error is None else error.code.name.lower(),
            detail=(detail if error is None else f"{detail} {error.message}".strip())[:limit],
            changes=[
                native_pb2.AuditField(name=name[:limit], before=before[:limit], after=after[:limit])
                for name, before, after in changed[: limits.AUDIT_FIELDS_MAX]
            ],
            node_id=self.node_id,
            operation=operation,
            subject=subject[:limit],
        )
        self._keep(entry)
        self.on_entry(entry)

    def _keep(self, entry: native_pb2.AuditEntry) -> None:
        if is_anonymous_failure(entry):
            self._anonymous_failures.append(entry)
        elif _is_bookkeeping(entry):
            self._bookkeeping.append(entry)
        elif entry.operation == READ_SECRET:
            self._secret_reads.append(entry)
        else:
            self._entries.append(entry)

    def page(self, request: native_pb2.AuditRequest) -> native_pb2.AuditResponse:
        """Return entries, the newest first."""
        limit = min(request.limit or limits.AUDIT_PAGE_MAX, limits.AUDIT_PAGE_MAX)
        found = native_pb2.AuditResponse(node_id=self.node_id)
        newest_first = heapq.merge(
            reversed(self._entries),
            reversed(self._secret_reads),
            reversed(self._anonymous_failures),
            reversed(self._bookkeeping if request.bookkeeping else ()),
            key=lambda entry: entry.number,
            reverse=True,
        )
        for entry in newest_first:
            if len(found.entries) == limit:
                break
            if request.before and entry.number >= request.before:
                continue
            if request.before_ms and entry.time_ms >= request.before_ms:
                continue
            if request.who and not _is_by(entry, request.who):
                continue
            found.entries.append(entry)
        return found


def _ignore(_entry: native_pb2.AuditEntry) -> None:
    """Do nothing. This is the default `on_entry`, used when the audit is not written to a file."""
