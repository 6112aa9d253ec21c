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
from collections.abc import Awaitable, Callable, Collection, Iterable, Sequence
from functools import lru_cache
from itertools import accumulate, islice
from urllib.parse import unquote

from ssgovern import limits
from ssgovern.core.controller.access import Token
from ssgovern.errors import PermissionDeniedError, SsGovernError, UnauthenticatedError
from ssgovern.model.authors import person_of, token_id_of, with_note
from ssgovern.model.hosts import counted_as
from ssgovern.model.names import SYSTEM_NAMESPACE
from ssgovern.model.passwords import HIDDEN, is_credential, without_passwords
from ssgovern.server.service.access import ANYBODY, Principal
from ssgovern.server.service.refused_clients import RefusedClients
from ssgovern.wire.audit_meaning import meaning_of
from ssgovern.wire.pb import native_pb2

OK = "ok"
READ_SECRET = "config.read_secret"
_PART = re.compile(r"\*.+\*")
_SERVICE_ROLE = re.compile(r"\bservice\.([\w-]+)\.[\w-]+\.([\w-]+)")
"""The role that `access grant` makes, with its namespace and service."""
_REFUSED_AGAIN_MS = 600_000
_NODE = re.compile(r"node [0-9]+|a node")

Changed = tuple[str, str, str]
"""A field's name, old value and new value. An unknown or absent value is empty."""
FileSearch = Callable[[native_pb2.AuditRequest], Awaitable[native_pb2.AuditResponse]]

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


def _fits(wanted: str, name: str) -> bool:
    """Whether a name is the wanted one in any letter case. `*TEXT*` wants a part of a name."""
    wanted, name = wanted.lower(), name.lower()
    return wanted[1:-1] in name if _PART.fullmatch(wanted) else wanted == name


def _is_by(who: str, wanted: str, tokens: Collection[str]) -> bool:
    token_id = token_id_of(who).partition(" ")[0]
    return token_id in tokens or any(
        _fits(wanted, name) for name in (who, person_of(who), token_id)
    )


def matches(
    entry: native_pb2.AuditEntry, wanted: native_pb2.AuditRequest, tokens: Collection[str] = ()
) -> bool:
    """Whether a request selects an entry. `tokens` are the ids that its `who` names by a note."""
    if 0 < wanted.before <= entry.number or 0 < wanted.before_ms <= entry.time_ms:
        return False
    if wanted.who and not _is_by(entry.who, wanted.who, tokens):
        return False
    if wanted.outcome not in ("", entry.outcome, OK if entry.outcome == OK else "failed"):
        return False
    if not wanted.bookkeeping and _is_bookkeeping(entry):
        return False
    return not (wanted.namespace or wanted.item or wanted.service) or _is_about(entry, wanted)


def _is_about(entry: native_pb2.AuditEntry, wanted: native_pb2.AuditRequest) -> bool:
    subject, service = entry.subject or entry.target, wanted.service
    meaning = meaning_of(entry)
    if meaning.is_of_namespace and meaning.subject == wanted.namespace:
        return not (wanted.item or service)
    item = wanted.item.lower()
    if subject.startswith("/"):
        # A request that was rejected before its operation was known has only its path.
        parts = (path := unquote(subject)).split("/")
        has_service = not service or any(_fits(service, part) for part in parts)
        return item in path.lower() and wanted.namespace in ("", *parts) and has_service
    if entry.operation.startswith("access."):
        roles = " ".join(
            (subject, *(field.after for field in entry.changes if field.name == "roles"))
        )
        return not item and any(
            wanted.namespace in ("", namespace) and (not service or _fits(service, name))
            for namespace, name in _SERVICE_ROLE.findall(roles)
        )
    namespace, _, rest = subject.partition("/")
    name = rest.partition("/")[2] or rest
    is_item = entry.operation.startswith("config.") or entry.action.endswith("_config")
    members = [field.name for field in entry.changes] if entry.operation == "config.release" else []
    # A service's rules and its other own items begin with `@SERVICE/`.
    owned = name.removeprefix("@") if not is_item or name.startswith("@") else ""
    owners = accumulate(owned.split("/"), "{}/{}".format)
    return (
        bool(rest)
        and wanted.namespace in ("", namespace)
        and (not item or (is_item and any(item in member.lower() for member in (name, *members))))
        and (not service or any(_fits(service, owner) for owner in owners))
    )


def _without_password(change: Changed) -> Changed:
    name, *values = change
    if not name.startswith("metadata"):
        return change
    most = 2 * limits.AUDIT_TEXT_CHARS_MAX
    before, after = (
        HIDDEN if value and is_credential(name) else without_passwords(value[:most])
        for value in values
    )
    return name, before, after


class _RateLimit:
    """Limits the audit entries per minute, for each client address and in total."""

    def __init__(self) -> None:
        self._minute = 0
        self._written: Counter[str] = Counter()
        """The number of entries recorded in the current minute, by client address.

        The limit on entries per minute also bounds the size of this counter.
        """
        self._total = self._period = 0
        self._refusals: set[tuple[str, str]] = set()
        """The refused connections that were recorded in this period, by address and reason."""
        self.dropped = 0
        """The number of entries dropped since the last one that was recorded."""

    def allows(self, origin: str, now_ms: int, refusal: str = "") -> bool:
        """Count an entry. `refusal` is why a connection was refused, which a program repeats."""
        if now_ms // _REFUSED_AGAIN_MS != self._period:
            self._period = now_ms // _REFUSED_AGAIN_MS
            self._refusals.clear()
        minute = now_ms // 60_000
        if minute != self._minute:
            self._minute, self._total = minute, 0
            self._written.clear()
        address = _counted_as(origin)
        if (
            (address, refusal) in self._refusals
            or self._total >= limits.AUDIT_LIMITED_PER_MINUTE
            or self._written[address] >= limits.AUDIT_LIMITED_PER_ADDRESS_PER_MINUTE
        ):
            self.dropped += 1
            return False
        self._total += 1
        self._written[address] += 1
        if refusal:
            self._refusals.add((address, refusal))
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
        self.search_files: FileSearch | None = None
        self.tokens: Callable[[], Iterable[Token]] = tuple
        """Returns the stored tokens, which pages show by their notes."""
        self.forgotten = self._forgotten_bookkeeping = 0
        """The highest number of an entry that may be only in the files."""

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
            is_retried = action == "hello" and isinstance(error, UnauthenticatedError)
            if not rate.allows(origin, now_ms, str(error) if is_retried else ""):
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
                for name, before, after in map(
                    _without_password, changed[: limits.AUDIT_FIELDS_MAX]
                )
            ],
            node_id=self.node_id,
            operation=operation,
            subject=subject[:limit],
        )
        self._keep(entry)
        self.on_entry(entry)

    def _keep(self, entry: native_pb2.AuditEntry) -> None:
        if is_anonymous_failure(entry):
            kept = self._anonymous_failures
        elif _is_bookkeeping(entry):
            kept = self._bookkeeping
        else:
            kept = self._secret_reads if entry.operation == READ_SECRET else self._entries
        if len(kept) == kept.maxlen and kept is self._bookkeeping:
            self._forgotten_bookkeeping = kept[0].number
        elif len(kept) == kept.maxlen:
            self.forgotten = max(self.forgotten, kept[0].number)
        kept.append(entry)

    def tokens_named(self, who: str) -> set[str]:
        """Return the ids of the tokens whose note is `who`, alone or as pages show it."""
        return {
            token.id
            for token in (self.tokens() if who else ())
            if any(
                _fits(who, name)
                for name in (token.note, with_note(f"token {token.id}", token.note))
            )
        }

    def page(self, request: native_pb2.AuditRequest) -> native_pb2.AuditResponse:
        """Return entries from memory, the newest first."""
        newest_first = heapq.merge(
            reversed(self._entries),
            reversed(self._secret_reads),
            reversed(self._anonymous_failures),
            reversed(self._bookkeeping if request.bookkeeping else ()),
            key=lambda entry: entry.number,
            reverse=True,
        )
        tokens = self.tokens_named(request.who)
        found = islice(
            (entry for entry in newest_first if matches(entry, request, tokens)),
            _page_size(request),
        )
        return native_pb2.AuditResponse(node_id=self.node_id, entries=found, is_filtered=True)

    async def search(self, request: native_pb2.AuditRequest) -> native_pb2.AuditResponse:
        """Like `page`, but go on in the files if the request asks for that."""
        page, size = self.page(request), _page_size(request)
        forgotten = max(self.forgotten, self._forgotten_bookkeeping if request.bookkeeping else 0)
        recent = [entry for entry in page.entries if entry.number > forgotten]
        if len(recent) == size or not (forgotten and request.with_files and self.search_files):
            return page
        rest = native_pb2.AuditRequest()
        rest.CopyFrom(request)
        rest.before = min(request.before or forgotten + 1, forgotten + 1)
        rest.limit = size - len(recent)
        older = await self.search_files(rest)
        return native_pb2.AuditResponse(
            node_id=self.node_id,
            entries=[*recent, *older.entries],
            is_filtered=True,
            stopped_at_ms=older.stopped_at_ms,
        )


def _page_size(request: native_pb2.AuditRequest) -> int:
    """Return the most entries that a response may have."""
    return min(request.limit or limits.AUDIT_PAGE_MAX, limits.AUDIT_PAGE_MAX)


def _ignore(_entry: native_pb2.AuditEntry) -> None:
    """Do nothing. This is the default `on_entry`, used when the audit is not written to a file."""
