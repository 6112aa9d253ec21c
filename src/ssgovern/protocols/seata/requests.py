"""Answers the requests of one Seata client from the coordinator.

Invariant: only a transaction that is decided to commit, and whose XA branches have all committed,
gets a response that its client takes for a successful commit. Clients ignore the result code of
that response, and before 1.7 its status too.
A response of another type makes every client repeat the commit, and finally throw.
"""

from __future__ import annotations

import logging
import re
from collections.abc import Callable
from dataclasses import dataclass, field

from ssgovern.errors import (
    InvalidArgumentError,
    NotFoundError,
    RevisionConflictError,
    SsGovernError,
    UnavailableError,
)
from ssgovern.protocols.seata import limits, wire
from ssgovern.protocols.seata.wire import BranchStatus, Code, Status, Type
from ssgovern.runtime.hourly_warnings import HourlyWarnings
from ssgovern.sdk.transactions.client import Coordinator
from ssgovern.sdk.transactions.ids import is_xid, shard_of_domain, shard_of_id
from ssgovern.sdk.transactions.limits import LOCK_WAIT_MS, TEXT_BYTES_MAX, TIMEOUT_MS_MAX
from ssgovern.wire.pb import transactions_pb2 as pb

_logger = logging.getLogger("ssgovern.node")

MODES: dict[int, pb.Mode] = {wire.AT: pb.AT, wire.TCC: pb.TCC, wire.XA: pb.XA}
HIDES_LOST_XA = (
    "a Seata client before 1.5 would report a lost XA branch as committed: upgrade the client of {}"
)
_READS_STATUS = (1, 7)
_DEFAULT_TIMEOUT_MS = 60_000
_HOLDS_ITS_ROWS = re.compile(rb'"autoCommit"\s*:\s*false')
_NO_SAGAS = "Seata's sagas are not supported: use AT, TCC or XA"
_FAILURES: dict[int, Code] = {
    Type.BEGIN: Code.BEGIN_FAILED,
    Type.JOIN: Code.JOIN_FAILED,
    Type.REPORT: Code.REPORT_FAILED,
    Type.CHECK_LOCKS: Code.CHECK_FAILED,
}
_FAILED = (BranchStatus.PHASE_ONE_FAILED, BranchStatus.PREPARE_FAILED)
_OTHER_TYPE: dict[int, Type] = {Type.COMMIT: Type.ROLLBACK, Type.ROLLBACK: Type.COMMIT}


@dataclass(slots=True)
class SeataClient:
    """What a connection has said of itself."""

    version: tuple[int, int]
    application: str
    domain: str
    process: str
    """The address and port from which it connects."""
    resources: dict[str, None] = field(default_factory=dict)

    @property
    def hides_lost_xa(self) -> bool:
        """Whether it confirms an XA branch that its database does not know."""
        # Java's client has had XA since 1.2. Go's current client calls itself 1.1.
        return (1, 2) <= self.version < (1, 5)


class ClientRequests:
    """The requests of one connection."""

    def __init__(
        self,
        coordinator: Coordinator,
        client: SeataClient,
        xid_address: str,
        check_initiator: Callable[[], None],
    ) -> None:
        self._coordinator = coordinator
        self._client = client
        self._xid_address = xid_address
        self._check_initiator = check_initiator
        self._shard = shard_of_domain(coordinator.namespace, client.domain)
        self._warnings = HourlyWarnings(_logger)

    async def answer(self, request: wire.Request, *, may_wait: bool) -> bytes:
        """Return the response. Raises `SsGovernError`s, for `refusal`."""
        fields = request.fields
        match request.type:
            case Type.JOIN:
                xid, mode, resource, locks, payload = fields
                return await self._join(xid, mode, resource, locks, payload, may_wait=may_wait)
            case Type.CHECK_LOCKS:
                return await self._check_locks(fields[0], fields[2], fields[3])
            case Type.REPORT:
                return await self._report(fields[0], fields[1], fields[2], fields[4])
            case _:
                self._check_initiator()
                return await self._answer_initiator(request)

    async def _answer_initiator(self, request: wire.Request) -> bytes:
        fields = request.fields
        match request.type:
            case Type.BEGIN:
                return await self._begin(*fields)
            case Type.COMMIT:
                return await self._commit(fields[0])
            case Type.ROLLBACK:
                status = await self._coordinator.decide(
                    _xid(fields[0]), commit=False, wait_s=limits.EFFECT_S
                )
            case Type.STATUS:
                status = await self._coordinator.status(_xid(fields[0]))
            case _:
                raise InvalidArgumentError(_NO_SAGAS)
        return wire.success(request.type, _status_of(status))

    async def _begin(self, timeout_ms: int, name: str) -> bytes:
        timeout_ms = min(timeout_ms, TIMEOUT_MS_MAX) if timeout_ms > 0 else _DEFAULT_TIMEOUT_MS
        xid = await self._coordinator.begin(
            # The default name is the method's signature, which can be long.
            fitted(name),
            timeout_ms / 1000,
            initiator=self._client.application,
            domain=self._client.domain,
            address=self._xid_address,
        )
        return wire.success(Type.BEGIN, xid, "")

    async def _commit(self, xid: str) -> bytes:
        status = await self._coordinator.decide(_xid(xid), commit=True, wait_s=limits.EFFECT_S)
        if status.awaits_xa:
            # Clients report no successful prepare, and their report of a failure may be lost.
            problem = f"an XA branch of {xid} has not confirmed its commit, and may have failed"
            _logger.warning("%s: see `ss-govern transactions show %s`", problem, xid)
            raise UnavailableError(problem)
        if status.state in (pb.COMMITTING, pb.COMMITTED):
            return wire.success(Type.COMMIT, Status.COMMITTED)
        if status.cause == pb.WORKER:
            # The response has no room for a reason.
            application = self._client.application
            _logger.warning("%s could not commit %s: %s", application, xid, status.reason)
        if self._client.version < _READS_STATUS:
            return wire.success(Type.ROLLBACK, _status_of(status))
        # Clients throw only for these statuses, so every undone transaction has "timed out".
        lost = {pb.UNDOING: Status.TIMED_OUT_UNDOING, pb.UNDONE: Status.TIMED_OUT_UNDONE}
        return wire.success(Type.COMMIT, lost.get(status.state, Status.FORGOTTEN))

    async def _join(
        self, xid: str, mode: int, resource: str, locks: bytes, payload: bytes, *, may_wait: bool
    ) -> bytes:
        client = self._client
        if mode not in MODES:
            raise InvalidArgumentError(_NO_SAGAS)
        self._check_announced(resource)
        if mode == wire.XA and client.hides_lost_xa:
            problem = HIDES_LOST_XA.format(client.application)
            self._warnings.warn("rejected an XA branch, because %s", problem)
            raise InvalidArgumentError(problem)
        if mode == wire.AT and not self._is_in_domain(_xid(xid)):
            raise InvalidArgumentError(
                f"transaction {xid} did not begin in domain {client.domain!r}, which has the locks"
                f" of {client.application}: give all services of a transaction the same"
                " coordinator, and the same domain in seata.domains"
            )
        try:
            joined = await self._coordinator.join(
                xid,
                resource,
                MODES[mode],
                payload=payload,
                rows=wire.rows_of(locks) if mode == wire.AT else (),
                application=client.application,
                process=client.process,
                wait_s=LOCK_WAIT_MS / 1000 * may_wait,
            )
        except NotFoundError as error:
            return wire.failure(Type.JOIN, Code.NO_TRANSACTION, error.message)
        except RevisionConflictError as error:
            return wire.failure(Type.JOIN, Code.NOT_OPEN, error.message)
        if joined.number:
            return wire.success(Type.JOIN, joined.number)
        lock, code = joined.conflict, Code.LOCK_CONFLICT
        # The holder's undo needs the database's row lock, which this client keeps while it retries.
        is_in_the_way = lock.holder_state == pb.UNDOING and _HOLDS_ITS_ROWS.search(payload)
        if is_in_the_way and client.version >= (1, 5):
            code = Code.STOP_WAITING if client.version >= (2, 0) else Code.STOP_WAITING_BEFORE_2
        return wire.failure(Type.JOIN, code, f"transaction {lock.holder} has locked {lock.row}")

    async def _check_locks(self, xid: str, resource: str, locks: bytes) -> bytes:
        self._check_announced(resource)
        lock = await self._coordinator.check_locks(
            resource,
            wire.rows_of(locks),
            xid=xid if self._is_in_domain(xid) else "",
            domain=self._client.domain,
        )
        return wire.success(Type.CHECK_LOCKS, lock is None)

    async def _report(self, xid: str, number: int, status: int, payload: bytes) -> bytes:
        skip = status in (*_FAILED, BranchStatus.READ_ONLY)
        if skip or payload:
            # Clients leave the report's resource empty.
            seen = await self._coordinator.show(_xid(xid))
            branch = next(
                (
                    candidate
                    for candidate in seen.transaction.branches
                    if candidate.number == number
                ),
                None,
            )
            if branch is None:
                raise NotFoundError(f"transaction {xid} has ended, or has no branch {number}")
            self._check_announced(branch.resource)
            # From 2.4 on, XA prepares when its connection closes, and Spring swallows that error.
            # The caller of a failed AT branch sees the error, and may have tried again.
            is_lost = status in _FAILED and branch.mode == pb.XA
            failure = f"the XA branch of {branch.application} failed or could not prepare"
            await self._coordinator.report(
                xid,
                number,
                branch.resource,
                skip=skip,
                payload=payload or None,
                failure=failure if is_lost else "",
            )
        return wire.success(Type.REPORT)

    def _is_in_domain(self, xid: str) -> bool:
        return shard_of_id(self._coordinator.namespace, xid) == self._shard

    def _check_announced(self, resource: str) -> None:
        if resource not in self._client.resources:
            hint = "; a resource must not contain a comma" * ("," in resource)
            raise InvalidArgumentError(f"this connection has not announced the resource{hint}")


def refusal(request: wire.Request, error: SsGovernError) -> bytes:
    """Return the response to a request that failed, or whose outcome is unknown."""
    type_ = _OTHER_TYPE.get(request.type, request.type)
    return wire.failure(type_, _FAILURES.get(type_, Code.UNKNOWN), error.message)


def fitted(name: str) -> str:
    """Return as much of a name as the coordinator stores."""
    short = name.encode()[:TEXT_BYTES_MAX].decode(errors="ignore")
    return short if short.isprintable() else "".join(filter(str.isprintable, short))


def _xid(text: str) -> str:
    """Reject the ids of sagas and messages, which these clients must not decide."""
    if not is_xid(text):
        raise InvalidArgumentError("that is not an xid, HOST:PORT:NUMBER")
    return text


def _status_of(status: pb.Status) -> Status:
    has_timed_out = status.cause == pb.DEADLINE
    match status.state:
        case pb.OPEN:
            return Status.OPEN
        case pb.COMMITTING if status.awaits_xa:
            return Status.COMMITTING
        case pb.COMMITTING | pb.COMMITTED:
            return Status.COMMITTED
        case pb.UNDOING if status.stuck:
            return Status.TIMED_OUT_UNDO_STUCK if has_timed_out else Status.UNDO_STUCK
        case pb.UNDOING:
            return Status.TIMED_OUT_UNDOING if has_timed_out else Status.UNDOING
        case pb.UNDONE:
            return Status.TIMED_OUT_UNDONE if has_timed_out else Status.UNDONE
        case _:
            return Status.FORGOTTEN
