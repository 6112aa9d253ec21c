"""Merges the audit logs of all nodes into pages, newest first.

Each node numbers its own entries. Invariants: every entry that existed when the first page was read
is returned exactly once, regardless of clock skew and concurrent writes; a node that does not
respond is reported, and its entries appear on a later page if it recovers.
"""

from __future__ import annotations

import heapq
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from ssgovern import limits
from ssgovern.errors import (
    DeadlineExceededError,
    InvalidArgumentError,
    Retry,
    UnsupportedTypeError,
)
from ssgovern.model import NodeId
from ssgovern.sdk.client.admin.all_nodes import (
    ask_each,
    ask_node,
    ask_nodes,
    live_nodes,
    split_errors,
)
from ssgovern.sdk.client.connections.session import ClientSession
from ssgovern.wire.frames import MessageType
from ssgovern.wire.pb import native_pb2

_PLACE = re.compile(r"([0-9]{1,10})\.([0-9]{1,19})")

Places = Mapping[int, int]
"""Where the next page begins in each node's audit log, by node id.

The page holds entries whose numbers are below this value. Pages run from the newest entry to the
oldest, so the value decreases from page to page.
"""


@dataclass(frozen=True, slots=True)
class AuditPage:
    """Entries, newest first. `next_after` is empty on the last page."""

    entries: tuple[native_pb2.AuditEntry, ...]
    next_after: str = ""
    failed: tuple[tuple[int, str], ...] = ()
    stopped_at_ms: int = 0
    """If a node ran out of time, entries from before this time may be missing."""


class AuditFilter(NamedTuple):
    """What the entries must be about; see `AuditRequest`. An empty field selects all."""

    namespace: str = ""
    item: str = ""
    service: str = ""
    outcome: str = ""


ANY_ENTRY = AuditFilter()


async def audit_page(
    session: ClientSession,
    *,
    who: str = "",
    after: str = "",
    before_ms: int = 0,
    bookkeeping: bool = False,
    about: AuditFilter = ANY_ENTRY,
    with_files: bool = True,
    limit: int,
    deadline: float,
) -> AuditPage:
    """Return a page of the audit entries of all nodes, optionally of one principal only.

    `after` is the previous page's `next_after`. Raises InvalidArgumentError if it is malformed, or
    the last node's error if all nodes fail.
    """
    if not 1 <= limit <= limits.AUDIT_PAGE_MAX:
        raise InvalidArgumentError(
            f"limit {limit}: allowed are 1 to {limits.AUDIT_PAGE_MAX}", field="limit"
        )
    places, stops = _places(after), [0]

    async def ask(node: NodeId) -> Sequence[native_pb2.AuditEntry]:
        request = native_pb2.AuditRequest(
            limit=limit,
            before=places.get(node, 0),
            who=who,
            before_ms=before_ms,
            bookkeeping=bookkeeping,
            with_files=with_files,
            **about._asdict(),
        )
        answer = await _ask(session, node, request, deadline)
        stops.append(answer.stopped_at_ms)
        return answer.entries

    by_node, failed = await ask_each(session, ask, deadline)
    entries, reached, is_more = merged(by_node, places, limit)
    return AuditPage(tuple(entries), _text(reached) if is_more else "", failed, max(stops))


async def _ask(
    session: ClientSession, node: NodeId, request: native_pb2.AuditRequest, deadline: float
) -> native_pb2.AuditResponse:
    answer = await ask_node(
        session, node, MessageType.AUDIT, request, native_pb2.AuditResponse, deadline
    )
    if not answer.is_filtered and any(getattr(request, field) for field in AuditFilter._fields):
        raise UnsupportedTypeError(f"node {node} cannot search its audit log: upgrade it")
    return answer


def merged(
    by_node: Mapping[NodeId, Sequence[native_pb2.AuditEntry]], places: Places, limit: int
) -> tuple[list[native_pb2.AuditEntry], dict[int, int], bool]:
    """Merge the nodes' entries into one page of the newest entries.

    Return the page, the new cursor of each node, and whether more entries may follow.

    `by_node` holds at most `limit` entries from each node, the most recently written first. The
    entries of one node keep that order in the page, even if the node's clock was set back.
    """
    in_time = heapq.merge(
        *([(entry.time_ms, node, entry) for entry in entries] for node, entries in by_node.items()),
        key=lambda entry: entry[:2],
        reverse=True,
    )
    page = [(node, entry) for _, node, entry in in_time][:limit]
    # Give a cursor also to a node that has no entry on this page. Without one, later pages would
    # include the entries that this node writes in the meantime.
    places = {
        **{node: entries[0].number + 1 if entries else 1 for node, entries in by_node.items()},
        **places,
        **{node: entry.number for node, entry in page},
    }
    total = sum(len(entries) for entries in by_node.values())
    is_full = any(len(entries) == limit for entries in by_node.values())
    return [entry for _, entry in page], places, total > limit or is_full


class AuditTail:
    """Tails the audit logs of all nodes, returning each new entry once.

    If a node does not respond, a later call fetches the entries that were missed.
    """

    def __init__(
        self,
        session: ClientSession,
        who: str = "",
        *,
        bookkeeping: bool = False,
        about: AuditFilter = ANY_ENTRY,
    ) -> None:
        self._about = about
        self._session = session
        self._who = who
        self._bookkeeping = bookkeeping
        self._last_numbers: dict[NodeId, int] = {}
        self._began_ms = 0

    async def read(self, deadline: float, newest: int = 0) -> list[native_pb2.AuditEntry]:
        """Return new entries, oldest first. The first call returns the last `newest` entries.

        Raises only errors that a retry cannot fix.
        """
        # Until some node has responded, treat every call as the first call.
        is_first = not self._last_numbers
        if not self._began_ms:
            self._began_ms = self._session.runtime.wall_ms()

        async def ask(node: NodeId) -> list[native_pb2.AuditEntry]:
            # If this node responds for the first time, skip the entries that it wrote before the
            # first call of `read`.
            since_ms = 0 if is_first or node in self._last_numbers else self._began_ms
            return [
                entry for entry in await self._read_new(node, deadline) if entry.time_ms >= since_ms
            ]

        nodes = await live_nodes(self._session, deadline)
        answers, errors = split_errors(await ask_nodes(nodes, ask))
        for error in errors.values():
            if error.retry is Retry.NEVER and not isinstance(error, DeadlineExceededError):
                raise error
        found = [entry for entries in answers.values() for entry in entries]
        found.sort(key=lambda entry: (entry.time_ms, entry.node_id, entry.number))
        return found[max(0, len(found) - newest) :] if is_first else found

    async def _read_new(self, node: NodeId, deadline: float) -> list[native_pb2.AuditEntry]:
        last_number = self._last_numbers.get(node)
        request = native_pb2.AuditRequest(
            limit=limits.AUDIT_PAGE_MAX,
            who=self._who,
            bookkeeping=self._bookkeeping,
            **self._about._asdict(),
        )
        found: list[native_pb2.AuditEntry] = []
        while True:
            answer = await _ask(self._session, node, request, deadline)
            fresh = [entry for entry in answer.entries if entry.number > (last_number or 0)]
            found += fresh
            if last_number is None or len(fresh) < limits.AUDIT_PAGE_MAX:
                break
            request.before = fresh[-1].number
        self._last_numbers[node] = found[0].number if found else last_number or 0
        return found


def _text(places: Places) -> str:
    return "-".join(f"{node}.{number}" for node, number in sorted(places.items()))


def _places(text: str) -> dict[int, int]:
    if not text:
        return {}
    found = [_PLACE.fullmatch(part) for part in text.split("-")]
    places = {int(match[1]): int(match[2]) for match in found if match is not None}
    if len(places) != len(found) or 0 in places.values():
        raise InvalidArgumentError(f"{text[:100]!r} is not a valid page token", field="after")
    return places
