"""Transactions as the HTTP API, the commands and the console show them."""

from __future__ import annotations

from pydantic import Field

from ssgovern.server.api.http.bodies import Body


class TransactionStatus(Body):
    """The state of a transaction."""

    id: str
    state: str = Field(description="open, committing, committed, undoing or undone")
    cause: str = Field(
        description="what decided it: initiator, deadline, worker, operator, or reused (its id)"
    )
    reason: str = Field(description="why it is undone")
    stuck: bool


class UnfinishedTransaction(TransactionStatus):
    """A transaction that has not ended."""

    name: str
    initiator: str
    pattern: str = Field(description="saga, message, or joined (TCC, XA and AT)")
    began_ms: int
    deadline_ms: int
    branch_count: int
    held: bool = Field(description="whether it was restored from a backup, and awaits a retry")
    may_have_committed: bool = Field(
        description="whether it is a saga that may have committed before: after the backup from"
        " which it was restored, or in an earlier run of its id"
    )
    problem: str = Field(description="why it makes no progress, if that is known")
    trace_id: str


class TransactionBranch(Body):
    """A branch, or a step of a saga or message."""

    number: str = Field(description="an integer of up to 63 bits")
    resource: str
    mode: str = Field(description="step, TCC, XA or AT")
    state: str = Field(description="pending, done, confirmed, undone, skipped or settled")
    application: str
    process: str
    payload: str = Field(description="as text; bytes that are not UTF-8 appear as \\xNN")
    result: str = Field(description="what its `do` returned, as JSON; else empty")
    rows: list[str] = Field(description="the rows that it has locked")
    order: str = Field(description="the instruction that is due now: do, confirm or undo")
    failures: int = Field(description="failures of that instruction at the present primary")
    problem: str
    can_settle: bool


class TransactionDetail(Body):
    """A transaction. Once it has ended, only its status is left."""

    status: TransactionStatus
    unfinished: UnfinishedTransaction | None
    branches: list[TransactionBranch]


class TransactionResource(Body):
    """A resource that has workers or locks, or that a listed transaction waits for."""

    name: str
    workers: int
    locks: int


class TransactionList(Body):
    """Unfinished transactions: the stuck ones first, then the oldest."""

    transactions: list[UnfinishedTransaction]
    total: int = Field(description="how many match, listed or not")
    stuck: int = Field(description="how many are stuck in the namespace")
    resources: list[TransactionResource]


class RowLock(Body):
    """A locked row."""

    resource: str
    row: str = Field(description="TABLE:KEY")
    holder: str = Field(description="the id of the transaction")
    holder_state: str


class RowLockList(Body):
    """Row locks."""

    locks: list[RowLock]
    total: int = Field(description="how many match, listed or not")
