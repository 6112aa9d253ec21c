"""The transactions and row locks of one shard: the effect of each log entry.

Pure. Unfinished transactions are stored encoded, which keeps them small and lets a snapshot copy
references. Invariants (`validate`): `locks` lists exactly the rows of the stored branches, each
with one holder; an unfinished transaction is never dropped; an entry of version 0 has the effect
that it has on a node that knows no other.

Locks are stored under the resource as its client spells it. Entries before version 2 may have given
a row to one holder for each spelling, and each of these must release only its own lock.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from typing import NamedTuple

from ssgovern.capabilities.transactions import progress
from ssgovern.capabilities.transactions.jdbc_urls import JdbcDatabase, database_of
from ssgovern.capabilities.transactions.outcomes import KeptOutcome, KeptResults, Outcomes
from ssgovern.capabilities.transactions.reasons import TransactionReason
from ssgovern.core.registry.parts import EntryDescription, Part
from ssgovern.errors import (
    InvalidArgumentError,
    LimitExceededError,
    NotFoundError,
    RevisionConflictError,
    SsGovernError,
)
from ssgovern.limits import SNAPSHOT_CHUNK_BYTES
from ssgovern.model import DEFAULT_GROUP, DONE, LogPosition, Outcome, ServiceKey
from ssgovern.sdk.transactions import limits
from ssgovern.sdk.transactions.ids import NUMBER_STEP, checksum_of, is_xid, key_of
from ssgovern.wire.codec import encode
from ssgovern.wire.pb import transactions_pb2 as pb

_RESTORED = TransactionReason.RESTORED()
VERSION_WITH_RESULTS = 1
"""The first `Entry.version` that stores owners and the results of steps."""
VERSION_WITH_SHARED_LOCKS = 2
"""The first `Entry.version` in which the spellings of a JDBC URL share their row locks."""


class Transactions(Part):
    """One shard's transactions, by the keys that `ids.key_of` returns."""

    def __init__(self) -> None:
        super().__init__()
        self.unfinished: dict[str, bytes] = {}
        self.unfinished_bytes = 0
        self.stuck: dict[str, str] = {}
        """The initiator of each stuck transaction."""
        self.locks: dict[tuple[str, str], dict[str, str]] = {}
        """For each namespace and resource, the id of each locked row's holder."""
        self._spellings: dict[tuple[str, JdbcDatabase | str], set[str]] = {}
        """For each namespace and database, its resources in `locks`."""
        self.ended_xids, self.ended_ids = Outcomes(), Outcomes()
        self._reasons: dict[str, str] = {}
        self._results = KeptResults()
        self._last_number = 0
        self._version = 0
        """The version of the entry that is being applied."""
        self.on_change: Callable[[str, pb.Transaction], None] | None = None
        """Set on the primary. It is called during `apply`, so it must only take note."""

    # --- queries ---------------------------------------------------------------------------

    def find(self, key: str) -> pb.Transaction | None:
        """Return a copy of an unfinished transaction."""
        encoded = self.unfinished.get(key)
        return None if encoded is None else pb.Transaction.FromString(encoded)

    def status(self, namespace: str, transaction_id: str) -> pb.Status:
        """Return the status of any transaction; its state may be `UNKNOWN`."""
        known = self._known(key_of(namespace, transaction_id), transaction_id)
        return pb.Status(id=transaction_id) if known is None else known.status

    def _known(self, key: str, transaction_id: str) -> KeptOutcome | None:
        if (transaction := self.find(key)) is not None:
            return KeptOutcome(progress.status_of(transaction), transaction.checksum)
        kept = (self.ended_xids if is_xid(transaction_id) else self.ended_ids).find(key)
        if kept is not None:
            kept.status.id, kept.status.reason = transaction_id, self._reasons.get(key, "")
            kept.status.results.extend(self._results.find(key))
        return kept

    def conflict(
        self,
        namespace: str,
        transaction_id: str,
        resource: str,
        rows: Sequence[str],
        *,
        any_spelling: bool = True,
    ) -> pb.Lock | None:
        """Return one of some rows that another transaction has locked in a resource's database."""
        for spelling in sorted(self._spellings.get((namespace, database_of(resource)), ())):
            if spelling != resource and not any_spelling:
                continue
            holders = self.locks[namespace, spelling]
            for row in rows:
                if (holder := holders.get(row, transaction_id)) != transaction_id:
                    state = self.status(namespace, holder).state
                    return pb.Lock(resource=resource, row=row, holder=holder, holder_state=state)
        return None

    # --- entries ---------------------------------------------------------------------------

    def apply(self, at: LogPosition, time_ms: int, body: bytes) -> Outcome:
        entry = pb.Entry.FromString(body)
        self._version = entry.version
        try:
            match entry.WhichOneof("change"):
                case "begin":
                    return _with(self._begin(entry.begin, entry.number_min, time_ms))
                case "join":
                    return _with(self._join(entry.join, entry.number_min, time_ms))
                case "decide":
                    return _with(self._decide(entry.decide, time_ms))
                case "report":
                    return _with(self._report(entry.report, time_ms))
                case "intervene":
                    return _with(self._intervene(entry.intervene, time_ms))
                case "finish":
                    self._finish(entry.finish, time_ms)
                case "flag":
                    self._flag(entry.flag)
                case "forget":
                    self._forget(entry.forget)
                case _:
                    raise AssertionError(f"{at!r}: unknown kind of transaction entry")
        except SsGovernError as error:
            return Outcome(error=error.with_traceback(None))
        return DONE

    def _begin(self, begin: pb.BeginRequest, number_min: int, time_ms: int) -> pb.Status:
        is_joined = begin.pattern == pb.JOINED
        transaction_id = f"{begin.address}:{self._number(number_min)}" if is_joined else begin.id
        key = key_of(begin.namespace, transaction_id)
        checksum = 0 if is_joined else checksum_of(begin.check_resource, begin.steps)
        known = None if is_joined else self._known(key, transaction_id)
        if known is not None and not (self._version and _frees_its_id(known, begin, checksum)):
            if known.checksum != checksum:
                raise RevisionConflictError(
                    f"transaction {transaction_id!r} exists with other steps: repeat it with the"
                    " same steps and payloads, or choose another id",
                    id=transaction_id,
                )
            return known.status
        transaction = pb.Transaction(
            namespace=begin.namespace,
            id=transaction_id,
            name=begin.name,
            initiator=begin.initiator,
            pattern=begin.pattern,
            state=pb.OPEN,
            began_ms=time_ms,
            changed_ms=time_ms,
            deadline_ms=time_ms + begin.timeout_ms,
            check_resource=begin.check_resource,
            checksum=checksum,
            traceparent=begin.traceparent,
            domain=begin.domain,
        )
        if self._version:
            transaction.owner, transaction.scoped_keys = begin.owner, begin.knows_runs
            transaction.resent = known is not None and begin.pattern == pb.MESSAGE
        for number, step in enumerate(begin.steps, 1):
            transaction.branches.add(number=number, resource=step.resource, payload=step.payload)
        self._store(key, transaction)
        return progress.status_of(transaction)

    def _join(self, join: pb.JoinRequest, number_min: int, time_ms: int) -> pb.JoinResponse:
        namespace, transaction_id, branch = join.namespace, join.id, join.branch
        key, transaction = self._unfinished(namespace, transaction_id)
        if transaction.state != pb.OPEN:
            raise _too_late(transaction_id, transaction.state)
        _check_not_held(transaction)
        join_key = branch.join_key
        for joined in transaction.branches:
            if joined.join_key == join_key:
                return pb.JoinResponse(number=joined.number)
        is_shared = self._version >= VERSION_WITH_SHARED_LOCKS
        if lock := self.conflict(
            namespace, transaction_id, branch.resource, branch.rows, any_spelling=is_shared
        ):
            return pb.JoinResponse(conflict=lock)
        if len(transaction.branches) >= limits.BRANCHES_MAX:
            raise _too_large(transaction_id)
        self._check_growth(key, transaction_id, branch.ByteSize())
        branch.number = self._number(number_min)
        if self._version:
            branch.trying, branch.independent = join.will_report, branch.mode == pb.XA
        transaction.branches.append(branch)
        transaction.changed_ms = time_ms
        self._lock(namespace, transaction_id, branch)
        self._store(key, transaction)
        return pb.JoinResponse(number=branch.number)

    def _report(self, report: pb.ReportRequest, time_ms: int) -> pb.Status:
        key, transaction = self._unfinished(report.namespace, report.id)
        branch = _branch(transaction, report.number, report.resource)
        if branch.state == pb.BRANCH_PENDING:
            if report.HasField("payload"):
                self._check_growth(key, report.id, len(report.payload) - len(branch.payload))
                branch.payload = report.payload
            if report.skip:
                branch.state = pb.BRANCH_SKIPPED
            if self._version:
                progress.report(transaction, branch, report)
            self._advance(key, transaction, time_ms)
        return progress.status_of(transaction)

    def _decide(self, decide: pb.DecideRequest, time_ms: int) -> pb.Status:
        key = key_of(decide.namespace, decide.id)
        transaction = self.find(key)
        if transaction is None or transaction.state != pb.OPEN:
            return self.status(decide.namespace, decide.id)
        is_by_initiator = self._version and decide.cause == pb.INITIATOR
        if is_by_initiator and not progress.is_about(transaction, decide.began_ms):
            return progress.status_of(transaction)
        _check_not_held(transaction)
        if transaction.pattern == pb.SAGA and decide.commit:
            raise InvalidArgumentError("a saga commits when its last step has run", field="commit")
        if transaction.pattern == pb.MESSAGE and decide.cause == pb.DEADLINE:
            transaction.checking = True
        elif (
            is_by_initiator
            and decide.commit
            and (why := progress.why_it_cannot_commit(transaction))
        ):
            progress.decide(transaction, commit=False, cause=pb.WORKER, reason=why)
        else:
            progress.decide(
                transaction, commit=decide.commit, cause=decide.cause, reason=decide.reason
            )
            if decide.commit:
                self._unlock(transaction)
        self._advance(key, transaction, time_ms)
        return progress.status_of(transaction)

    def _finish(self, finish: pb.FinishRequest, time_ms: int) -> None:
        by_key: dict[str, dict[tuple[int, int, str], pb.Answer]] = {}
        for reply in finish.answers:
            answers = by_key.setdefault(key_of(reply.namespace, reply.id), {})
            answers.setdefault((reply.kind, reply.number, reply.resource), reply)
        for key, answers in by_key.items():
            if (transaction := self.find(key)) is None:
                continue
            has_changed = False
            # An answer to an order that is no longer due is a repeat, or came too late.
            for kind, branch in progress.due(transaction):
                answer = answers.get((kind, branch.number, branch.resource))
                if answer is None:
                    continue
                # A step's answer need not name the run, since a dropped message has had no step.
                has_run = self._version and (answer.began_ms or kind == pb.CHECK)
                if has_run and not progress.is_about(transaction, answer.began_ms):
                    continue
                progress.record(transaction, branch, answer, version=self._version)
                has_changed = True
            if has_changed:
                self._advance(key, transaction, time_ms)

    def _intervene(self, request: pb.InterveneRequest, time_ms: int) -> pb.Status:
        key, transaction = self._unfinished(request.namespace, request.id)
        has_choice = transaction.state == pb.OPEN or transaction.repeated
        if request.action == request.RETRY:
            if transaction.held and transaction.pattern == pb.SAGA:
                # Only a primary of an older release applies this deadline.
                timeout_ms = transaction.deadline_ms - transaction.began_ms
                transaction.deadline_ms = time_ms + min(timeout_ms, limits.TIMEOUT_MS_MAX)
            transaction.held = False
            for branch in transaction.branches:
                branch.failure = ""
        elif request.action == request.SETTLE:
            for branch in _to_settle(transaction, request.number, self._version):
                branch.state = pb.BRANCH_SETTLED
        elif transaction.state == pb.OPEN:
            reason = TransactionReason.ABORTED()
            progress.decide(transaction, commit=False, cause=pb.OPERATOR, reason=reason)
        elif transaction.state == pb.COMMITTING:
            raise _too_late(request.id, transaction.state)
        is_abort = self._version and request.action == request.ABORT
        if is_abort and has_choice and progress.may_have_committed(transaction):
            progress.overrule(transaction)
        self._advance(key, transaction, time_ms)
        return progress.status_of(transaction)

    def _flag(self, flag: pb.Flag) -> None:
        key = key_of(flag.namespace, flag.id)
        transaction = self.find(key)
        if transaction and not transaction.stuck and transaction.changed_ms == flag.changed_ms:
            transaction.stuck = flag.stuck
            self._store(key, transaction)

    def _forget(self, forget: pb.Forget) -> None:
        self.ended_xids.forget(forget.xids_before_ms)
        self.ended_ids.forget(forget.ids_before_ms, forget.ids_max if self._version else 0)
        self._results.forget(forget.ids_before_ms)
        self._reasons = {
            key: reason
            for key, reason in self._reasons.items()
            if self.ended_ids.find(key) or self.ended_xids.find(key)
        }
        if not self.unfinished:
            # A dict keeps its largest table until it is cleared.
            self.unfinished.clear()

    def _unfinished(self, namespace: str, transaction_id: str) -> tuple[str, pb.Transaction]:
        key = key_of(namespace, transaction_id)
        if (transaction := self.find(key)) is not None:
            return key, transaction
        if state := self.status(namespace, transaction_id).state:
            raise _too_late(transaction_id, state)
        raise unknown(namespace, transaction_id)

    def _check_growth(self, key: str, transaction_id: str, more_bytes: int) -> None:
        if len(self.unfinished[key]) + more_bytes > limits.TRANSACTION_BYTES_MAX:
            raise _too_large(transaction_id)

    def _number(self, number_min: int) -> int:
        self._last_number = max(self._last_number + NUMBER_STEP, number_min)
        return self._last_number

    def _advance(self, key: str, transaction: pb.Transaction, time_ms: int) -> None:
        progress.advance(transaction, time_ms)
        if transaction.state not in progress.ENDED:
            self._store(key, transaction)
            return
        self.unfinished_bytes -= len(self.unfinished.pop(key))
        self.stuck.pop(key, None)
        if transaction.pattern == pb.JOINED:
            if transaction.state == pb.UNDONE:
                self._unlock(transaction)
            self.ended_xids.add(key, transaction)
        else:
            self.ended_ids.add(key, transaction, 0 if self._version else limits.ENDED_IDS_MAX)
            self._results.drop(key)
            if results := progress.results_of(transaction):
                ended = pb.EndedResults(key=key, ended_ms=time_ms, results=results)
                self._results.add(key, ended.SerializeToString())
        self._reasons.pop(key, None)
        if transaction.reason:
            self._reasons[key] = transaction.reason
            if len(self._reasons) > limits.ENDED_REASONS_MAX:
                del self._reasons[next(iter(self._reasons))]
        if self.on_change is not None:
            self.on_change(key, transaction)

    def _store(self, key: str, transaction: pb.Transaction) -> None:
        encoded = transaction.SerializeToString()
        self.unfinished_bytes += len(encoded) - len(self.unfinished.get(key, b""))
        self.unfinished[key] = encoded
        if transaction.stuck:
            self.stuck[key] = transaction.initiator
        elif self.stuck:
            self.stuck.pop(key, None)
        if self.on_change is not None:
            self.on_change(key, transaction)

    def _lock(self, namespace: str, transaction_id: str, branch: pb.Branch) -> None:
        if rows := branch.rows:
            holders = self.locks.setdefault((namespace, branch.resource), {})
            holders.update(dict.fromkeys(rows, transaction_id))
            database = namespace, database_of(branch.resource)
            self._spellings.setdefault(database, set()).add(branch.resource)

    def _unlock(self, transaction: pb.Transaction) -> None:
        for branch in transaction.branches:
            if rows := branch.rows:
                place = transaction.namespace, branch.resource
                # Several branches of one transaction may have locked the same row.
                holders = self.locks.get(place, {})
                for row in rows:
                    holders.pop(row, None)
                if not holders and self.locks.pop(place, None) is not None:
                    database = transaction.namespace, database_of(branch.resource)
                    self._spellings[database].remove(branch.resource)
                    if not self._spellings[database]:
                        del self._spellings[database]
                branch.ClearField("rows")

    @staticmethod
    def describe(body: bytes) -> EntryDescription:
        return _describe(pb.Entry.FromString(body))

    # --- snapshots -------------------------------------------------------------------------

    def freeze(self) -> FrozenTransactions:
        return FrozenTransactions(
            self._last_number,
            tuple(self.unfinished.values()),
            tuple(self.ended_xids.packed()),
            tuple(self.ended_ids.packed()),
            tuple(self._reasons.items()),
            self._results.packed(),
        )

    def restore(self, piece: bytes) -> None:
        saved = pb.Piece.FromString(piece)
        self._last_number = max(self._last_number, saved.last_number)
        for encoded in saved.unfinished:
            transaction = pb.Transaction.FromString(encoded)
            namespace, transaction_id = transaction.namespace, transaction.id
            self._store(key_of(namespace, transaction_id), transaction)
            for branch in transaction.branches:
                self._lock(namespace, transaction_id, branch)
        self.ended_xids.restore(saved.ended_xids)
        self.ended_ids.restore(saved.ended_ids)
        self._reasons.update((reason.key, reason.text) for reason in saved.reasons)
        for encoded in saved.results:
            self._results.add(pb.EndedResults.FromString(encoded).key, encoded)

    def on_backup_restored(self) -> int:
        for key, encoded in list(self.unfinished.items()):
            transaction = pb.Transaction.FromString(encoded)
            transaction.held, transaction.restored, transaction.stuck = True, True, _RESTORED
            self._store(key, transaction)
        return len(self.unfinished)

    def validate(self, now: int) -> None:
        super().validate(now)
        assert self.unfinished_bytes == sum(map(len, self.unfinished.values()))
        locks: dict[tuple[str, str], dict[str, str]] = {}
        for key, encoded in self.unfinished.items():
            transaction = pb.Transaction.FromString(encoded)
            assert transaction.state not in progress.ENDED, key
            assert bool(transaction.stuck) == (key in self.stuck), key
            for branch in transaction.branches:
                for row in branch.rows:
                    holders = locks.setdefault((transaction.namespace, branch.resource), {})
                    assert holders.setdefault(row, transaction.id) == transaction.id, (
                        f"{row} has two holders"
                    )
        assert locks == self.locks
        spelled = {(key[0], name) for key, names in self._spellings.items() for name in names}
        assert spelled == locks.keys()
        assert all(self._spellings.values()), "an empty set of spellings was kept"
        assert self.stuck.keys() <= self.unfinished.keys()


class FrozenTransactions(NamedTuple):
    """A shard's transactions at one revision."""

    last_number: int
    unfinished: tuple[bytes, ...]
    ended_xids: tuple[bytes, ...]
    ended_ids: tuple[bytes, ...]
    reasons: tuple[tuple[str, str], ...]
    results: tuple[bytes, ...]

    def pieces(self) -> Iterator[bytes]:
        """Yield the encoded snapshot; nothing if no entry has left a trace."""
        reasons = [pb.Reason(key=key, text=text) for key, text in self.reasons]
        piece, filled_bytes = pb.Piece(last_number=self.last_number, reasons=reasons), 0
        for encoded in self.unfinished:
            piece.unfinished.append(encoded)
            filled_bytes += len(encoded)
            if filled_bytes >= SNAPSHOT_CHUNK_BYTES:
                yield encode(piece)
                piece, filled_bytes = pb.Piece(), 0
        if last := encode(piece):
            yield last
        yield from (encode(pb.Piece(ended_xids=xid)) for xid in self.ended_xids)
        yield from (encode(pb.Piece(ended_ids=ended_id)) for ended_id in self.ended_ids)
        if self.results:
            yield encode(pb.Piece(results=self.results))

    def in_order(self) -> FrozenTransactions:
        """Return this view: everything in it has the order of the log."""
        return self


def unknown(namespace: str, transaction_id: str) -> NotFoundError:
    """Return the error for a transaction of which a shard knows nothing."""
    return NotFoundError(
        f"there is no transaction {transaction_id!r} in namespace {namespace!r}: it never began"
        " there, or ended so long ago that it is forgotten",
        id=transaction_id,
    )


def _with(response: pb.Status | pb.JoinResponse) -> Outcome:
    return Outcome(encoded=response.SerializeToString())


def _frees_its_id(known: KeptOutcome, begin: pb.BeginRequest, checksum: int) -> bool:
    """Whether an ended transaction has changed nothing that `begin` could repeat."""
    status = known.status
    if status.state != pb.UNDONE:
        return False
    if status.cause == pb.REUSED:
        # The id belongs to a forgotten run, whose steps only the barriers know.
        return known.checksum != checksum
    return begin.knows_runs and begin.pattern == pb.MESSAGE and known.is_dropped_message


def _branch(transaction: pb.Transaction, number: int, resource: str = "") -> pb.Branch:
    for branch in transaction.branches:
        if branch.number == number and resource in ("", branch.resource):
            return branch
    raise NotFoundError(f"transaction {transaction.id!r} has no branch {number}", branch=number)


def _to_settle(transaction: pb.Transaction, number: int, version: int) -> list[pb.Branch]:
    if transaction.state == pb.OPEN and not (version and progress.may_have_committed(transaction)):
        raise RevisionConflictError(
            f"transaction {transaction.id!r} is still open: abort it first, or wait for its"
            " decision",
            state="open",
        )
    if number:
        _branch(transaction, number)
    return [branch for branch in progress.remaining(transaction) if number in (0, branch.number)]


def _check_not_held(transaction: pb.Transaction) -> None:
    if transaction.held:
        raise RevisionConflictError(
            f"transaction {transaction.id!r} was {_RESTORED}: an operator must retry or abort it",
            state="held",
        )


def _too_late(transaction_id: str, state: pb.State) -> RevisionConflictError:
    word = pb.State.Name(state).lower()
    return RevisionConflictError(f"transaction {transaction_id!r} is already {word}", state=word)


def _too_large(transaction_id: str) -> LimitExceededError:
    return LimitExceededError(
        f"transaction {transaction_id!r} would exceed {limits.BRANCHES_MAX} branches or"
        f" {limits.TRANSACTION_BYTES_MAX} bytes of payloads and locks: split it",
        limit=limits.TRANSACTION_BYTES_MAX,
    )


def _describe(entry: pb.Entry) -> EntryDescription:
    kind = entry.WhichOneof("change")
    change = getattr(entry, kind)
    match kind:
        case "forget":
            return EntryDescription(ServiceKey("*", DEFAULT_GROUP, "*"), "old outcomes forgotten")
        case "finish":
            change, more = change.answers[0], len(change.answers) - 1
            order, result = pb.OrderKind.Name(change.kind), pb.Result.Name(change.result)
            story = f"{order} of branch {change.number}: {result}".lower()
            story += f", and {more} more answers" if more else ""
        case "begin":
            story = f"begun by {change.initiator or 'somebody'}"
            story += f" with {len(change.steps)} steps" if change.steps else f" as {change.name!r}"
        case "join":
            story = f"joined by {change.branch.resource}, with {len(change.branch.rows)} locks"
        case "report":
            story = f"branch {change.number} reported"
            story += " as failed" if change.failure else " as needing no instruction" * change.skip
        case "decide":
            cause = pb.Cause.Name(change.cause).lower()
            story = f"{'commit' if change.commit else 'undo'} asked for by the {cause}"
        case "intervene":
            story = f"{change.Action.Name(change.action).lower()} by an operator"
        case _:
            story = "flagged as stuck"
    return EntryDescription(
        ServiceKey(change.namespace, DEFAULT_GROUP, change.id or "(new xid)"), story
    )
