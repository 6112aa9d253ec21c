from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class Pattern(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    JOINED: _ClassVar[Pattern]
    SAGA: _ClassVar[Pattern]
    MESSAGE: _ClassVar[Pattern]

class State(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    UNKNOWN: _ClassVar[State]
    OPEN: _ClassVar[State]
    COMMITTING: _ClassVar[State]
    COMMITTED: _ClassVar[State]
    UNDOING: _ClassVar[State]
    UNDONE: _ClassVar[State]

class Cause(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    UNDECIDED: _ClassVar[Cause]
    INITIATOR: _ClassVar[Cause]
    DEADLINE: _ClassVar[Cause]
    WORKER: _ClassVar[Cause]
    OPERATOR: _ClassVar[Cause]

class Mode(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    STEP: _ClassVar[Mode]
    TCC: _ClassVar[Mode]
    XA: _ClassVar[Mode]
    AT: _ClassVar[Mode]

class BranchState(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    BRANCH_PENDING: _ClassVar[BranchState]
    BRANCH_DONE: _ClassVar[BranchState]
    BRANCH_CONFIRMED: _ClassVar[BranchState]
    BRANCH_UNDONE: _ClassVar[BranchState]
    BRANCH_SKIPPED: _ClassVar[BranchState]
    BRANCH_SETTLED: _ClassVar[BranchState]

class OrderKind(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    DO: _ClassVar[OrderKind]
    CONFIRM: _ClassVar[OrderKind]
    UNDO: _ClassVar[OrderKind]
    CHECK: _ClassVar[OrderKind]

class Result(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    RETRY: _ClassVar[Result]
    OK: _ClassVar[Result]
    REFUSED: _ClassVar[Result]
    NEVER: _ClassVar[Result]
JOINED: Pattern
SAGA: Pattern
MESSAGE: Pattern
UNKNOWN: State
OPEN: State
COMMITTING: State
COMMITTED: State
UNDOING: State
UNDONE: State
UNDECIDED: Cause
INITIATOR: Cause
DEADLINE: Cause
WORKER: Cause
OPERATOR: Cause
STEP: Mode
TCC: Mode
XA: Mode
AT: Mode
BRANCH_PENDING: BranchState
BRANCH_DONE: BranchState
BRANCH_CONFIRMED: BranchState
BRANCH_UNDONE: BranchState
BRANCH_SKIPPED: BranchState
BRANCH_SETTLED: BranchState
DO: OrderKind
CONFIRM: OrderKind
UNDO: OrderKind
CHECK: OrderKind
RETRY: Result
OK: Result
REFUSED: Result
NEVER: Result

class Branch(_message.Message):
    __slots__ = ("number", "resource", "payload", "mode", "rows", "application", "process", "join_key", "state", "failure")
    NUMBER_FIELD_NUMBER: _ClassVar[int]
    RESOURCE_FIELD_NUMBER: _ClassVar[int]
    PAYLOAD_FIELD_NUMBER: _ClassVar[int]
    MODE_FIELD_NUMBER: _ClassVar[int]
    ROWS_FIELD_NUMBER: _ClassVar[int]
    APPLICATION_FIELD_NUMBER: _ClassVar[int]
    PROCESS_FIELD_NUMBER: _ClassVar[int]
    JOIN_KEY_FIELD_NUMBER: _ClassVar[int]
    STATE_FIELD_NUMBER: _ClassVar[int]
    FAILURE_FIELD_NUMBER: _ClassVar[int]
    number: int
    resource: str
    payload: bytes
    mode: Mode
    rows: _containers.RepeatedScalarFieldContainer[str]
    application: str
    process: str
    join_key: bytes
    state: BranchState
    failure: str
    def __init__(self, number: _Optional[int] = ..., resource: _Optional[str] = ..., payload: _Optional[bytes] = ..., mode: _Optional[_Union[Mode, str]] = ..., rows: _Optional[_Iterable[str]] = ..., application: _Optional[str] = ..., process: _Optional[str] = ..., join_key: _Optional[bytes] = ..., state: _Optional[_Union[BranchState, str]] = ..., failure: _Optional[str] = ...) -> None: ...

class Transaction(_message.Message):
    __slots__ = ("namespace", "id", "name", "initiator", "pattern", "state", "cause", "reason", "began_ms", "deadline_ms", "changed_ms", "branches", "stuck", "held", "check_resource", "checking", "refused_step", "checksum", "traceparent", "domain", "restored")
    NAMESPACE_FIELD_NUMBER: _ClassVar[int]
    ID_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    INITIATOR_FIELD_NUMBER: _ClassVar[int]
    PATTERN_FIELD_NUMBER: _ClassVar[int]
    STATE_FIELD_NUMBER: _ClassVar[int]
    CAUSE_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    BEGAN_MS_FIELD_NUMBER: _ClassVar[int]
    DEADLINE_MS_FIELD_NUMBER: _ClassVar[int]
    CHANGED_MS_FIELD_NUMBER: _ClassVar[int]
    BRANCHES_FIELD_NUMBER: _ClassVar[int]
    STUCK_FIELD_NUMBER: _ClassVar[int]
    HELD_FIELD_NUMBER: _ClassVar[int]
    CHECK_RESOURCE_FIELD_NUMBER: _ClassVar[int]
    CHECKING_FIELD_NUMBER: _ClassVar[int]
    REFUSED_STEP_FIELD_NUMBER: _ClassVar[int]
    CHECKSUM_FIELD_NUMBER: _ClassVar[int]
    TRACEPARENT_FIELD_NUMBER: _ClassVar[int]
    DOMAIN_FIELD_NUMBER: _ClassVar[int]
    RESTORED_FIELD_NUMBER: _ClassVar[int]
    namespace: str
    id: str
    name: str
    initiator: str
    pattern: Pattern
    state: State
    cause: Cause
    reason: str
    began_ms: int
    deadline_ms: int
    changed_ms: int
    branches: _containers.RepeatedCompositeFieldContainer[Branch]
    stuck: str
    held: bool
    check_resource: str
    checking: bool
    refused_step: int
    checksum: int
    traceparent: str
    domain: str
    restored: bool
    def __init__(self, namespace: _Optional[str] = ..., id: _Optional[str] = ..., name: _Optional[str] = ..., initiator: _Optional[str] = ..., pattern: _Optional[_Union[Pattern, str]] = ..., state: _Optional[_Union[State, str]] = ..., cause: _Optional[_Union[Cause, str]] = ..., reason: _Optional[str] = ..., began_ms: _Optional[int] = ..., deadline_ms: _Optional[int] = ..., changed_ms: _Optional[int] = ..., branches: _Optional[_Iterable[_Union[Branch, _Mapping]]] = ..., stuck: _Optional[str] = ..., held: _Optional[bool] = ..., check_resource: _Optional[str] = ..., checking: _Optional[bool] = ..., refused_step: _Optional[int] = ..., checksum: _Optional[int] = ..., traceparent: _Optional[str] = ..., domain: _Optional[str] = ..., restored: _Optional[bool] = ...) -> None: ...

class Status(_message.Message):
    __slots__ = ("id", "state", "cause", "reason", "refused_step", "stuck")
    ID_FIELD_NUMBER: _ClassVar[int]
    STATE_FIELD_NUMBER: _ClassVar[int]
    CAUSE_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    REFUSED_STEP_FIELD_NUMBER: _ClassVar[int]
    STUCK_FIELD_NUMBER: _ClassVar[int]
    id: str
    state: State
    cause: Cause
    reason: str
    refused_step: int
    stuck: bool
    def __init__(self, id: _Optional[str] = ..., state: _Optional[_Union[State, str]] = ..., cause: _Optional[_Union[Cause, str]] = ..., reason: _Optional[str] = ..., refused_step: _Optional[int] = ..., stuck: _Optional[bool] = ...) -> None: ...

class Step(_message.Message):
    __slots__ = ("resource", "payload")
    RESOURCE_FIELD_NUMBER: _ClassVar[int]
    PAYLOAD_FIELD_NUMBER: _ClassVar[int]
    resource: str
    payload: bytes
    def __init__(self, resource: _Optional[str] = ..., payload: _Optional[bytes] = ...) -> None: ...

class BeginRequest(_message.Message):
    __slots__ = ("namespace", "pattern", "id", "steps", "check_resource", "domain", "address", "name", "initiator", "timeout_ms", "traceparent", "wait_ms")
    NAMESPACE_FIELD_NUMBER: _ClassVar[int]
    PATTERN_FIELD_NUMBER: _ClassVar[int]
    ID_FIELD_NUMBER: _ClassVar[int]
    STEPS_FIELD_NUMBER: _ClassVar[int]
    CHECK_RESOURCE_FIELD_NUMBER: _ClassVar[int]
    DOMAIN_FIELD_NUMBER: _ClassVar[int]
    ADDRESS_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    INITIATOR_FIELD_NUMBER: _ClassVar[int]
    TIMEOUT_MS_FIELD_NUMBER: _ClassVar[int]
    TRACEPARENT_FIELD_NUMBER: _ClassVar[int]
    WAIT_MS_FIELD_NUMBER: _ClassVar[int]
    namespace: str
    pattern: Pattern
    id: str
    steps: _containers.RepeatedCompositeFieldContainer[Step]
    check_resource: str
    domain: str
    address: str
    name: str
    initiator: str
    timeout_ms: int
    traceparent: str
    wait_ms: int
    def __init__(self, namespace: _Optional[str] = ..., pattern: _Optional[_Union[Pattern, str]] = ..., id: _Optional[str] = ..., steps: _Optional[_Iterable[_Union[Step, _Mapping]]] = ..., check_resource: _Optional[str] = ..., domain: _Optional[str] = ..., address: _Optional[str] = ..., name: _Optional[str] = ..., initiator: _Optional[str] = ..., timeout_ms: _Optional[int] = ..., traceparent: _Optional[str] = ..., wait_ms: _Optional[int] = ...) -> None: ...

class JoinRequest(_message.Message):
    __slots__ = ("namespace", "id", "branch", "wait_ms")
    NAMESPACE_FIELD_NUMBER: _ClassVar[int]
    ID_FIELD_NUMBER: _ClassVar[int]
    BRANCH_FIELD_NUMBER: _ClassVar[int]
    WAIT_MS_FIELD_NUMBER: _ClassVar[int]
    namespace: str
    id: str
    branch: Branch
    wait_ms: int
    def __init__(self, namespace: _Optional[str] = ..., id: _Optional[str] = ..., branch: _Optional[_Union[Branch, _Mapping]] = ..., wait_ms: _Optional[int] = ...) -> None: ...

class Lock(_message.Message):
    __slots__ = ("resource", "row", "holder", "holder_state")
    RESOURCE_FIELD_NUMBER: _ClassVar[int]
    ROW_FIELD_NUMBER: _ClassVar[int]
    HOLDER_FIELD_NUMBER: _ClassVar[int]
    HOLDER_STATE_FIELD_NUMBER: _ClassVar[int]
    resource: str
    row: str
    holder: str
    holder_state: State
    def __init__(self, resource: _Optional[str] = ..., row: _Optional[str] = ..., holder: _Optional[str] = ..., holder_state: _Optional[_Union[State, str]] = ...) -> None: ...

class JoinResponse(_message.Message):
    __slots__ = ("number", "conflict")
    NUMBER_FIELD_NUMBER: _ClassVar[int]
    CONFLICT_FIELD_NUMBER: _ClassVar[int]
    number: int
    conflict: Lock
    def __init__(self, number: _Optional[int] = ..., conflict: _Optional[_Union[Lock, _Mapping]] = ...) -> None: ...

class CheckLocksRequest(_message.Message):
    __slots__ = ("namespace", "id", "domain", "resource", "rows")
    NAMESPACE_FIELD_NUMBER: _ClassVar[int]
    ID_FIELD_NUMBER: _ClassVar[int]
    DOMAIN_FIELD_NUMBER: _ClassVar[int]
    RESOURCE_FIELD_NUMBER: _ClassVar[int]
    ROWS_FIELD_NUMBER: _ClassVar[int]
    namespace: str
    id: str
    domain: str
    resource: str
    rows: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, namespace: _Optional[str] = ..., id: _Optional[str] = ..., domain: _Optional[str] = ..., resource: _Optional[str] = ..., rows: _Optional[_Iterable[str]] = ...) -> None: ...

class ReportRequest(_message.Message):
    __slots__ = ("namespace", "id", "number", "resource", "skip", "payload")
    NAMESPACE_FIELD_NUMBER: _ClassVar[int]
    ID_FIELD_NUMBER: _ClassVar[int]
    NUMBER_FIELD_NUMBER: _ClassVar[int]
    RESOURCE_FIELD_NUMBER: _ClassVar[int]
    SKIP_FIELD_NUMBER: _ClassVar[int]
    PAYLOAD_FIELD_NUMBER: _ClassVar[int]
    namespace: str
    id: str
    number: int
    resource: str
    skip: bool
    payload: bytes
    def __init__(self, namespace: _Optional[str] = ..., id: _Optional[str] = ..., number: _Optional[int] = ..., resource: _Optional[str] = ..., skip: _Optional[bool] = ..., payload: _Optional[bytes] = ...) -> None: ...

class DecideRequest(_message.Message):
    __slots__ = ("namespace", "id", "commit", "reason", "wait_ms", "cause")
    NAMESPACE_FIELD_NUMBER: _ClassVar[int]
    ID_FIELD_NUMBER: _ClassVar[int]
    COMMIT_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    WAIT_MS_FIELD_NUMBER: _ClassVar[int]
    CAUSE_FIELD_NUMBER: _ClassVar[int]
    namespace: str
    id: str
    commit: bool
    reason: str
    wait_ms: int
    cause: Cause
    def __init__(self, namespace: _Optional[str] = ..., id: _Optional[str] = ..., commit: _Optional[bool] = ..., reason: _Optional[str] = ..., wait_ms: _Optional[int] = ..., cause: _Optional[_Union[Cause, str]] = ...) -> None: ...

class StatusRequest(_message.Message):
    __slots__ = ("namespace", "id", "wait_ms", "resource")
    NAMESPACE_FIELD_NUMBER: _ClassVar[int]
    ID_FIELD_NUMBER: _ClassVar[int]
    WAIT_MS_FIELD_NUMBER: _ClassVar[int]
    RESOURCE_FIELD_NUMBER: _ClassVar[int]
    namespace: str
    id: str
    wait_ms: int
    resource: str
    def __init__(self, namespace: _Optional[str] = ..., id: _Optional[str] = ..., wait_ms: _Optional[int] = ..., resource: _Optional[str] = ...) -> None: ...

class Offer(_message.Message):
    __slots__ = ("namespace", "resource", "application", "process")
    NAMESPACE_FIELD_NUMBER: _ClassVar[int]
    RESOURCE_FIELD_NUMBER: _ClassVar[int]
    APPLICATION_FIELD_NUMBER: _ClassVar[int]
    PROCESS_FIELD_NUMBER: _ClassVar[int]
    namespace: str
    resource: str
    application: str
    process: str
    def __init__(self, namespace: _Optional[str] = ..., resource: _Optional[str] = ..., application: _Optional[str] = ..., process: _Optional[str] = ...) -> None: ...

class Offers(_message.Message):
    __slots__ = ("offers",)
    OFFERS_FIELD_NUMBER: _ClassVar[int]
    offers: _containers.RepeatedCompositeFieldContainer[Offer]
    def __init__(self, offers: _Optional[_Iterable[_Union[Offer, _Mapping]]] = ...) -> None: ...

class TakeRequest(_message.Message):
    __slots__ = ("worker", "offers", "room", "wait_ms")
    WORKER_FIELD_NUMBER: _ClassVar[int]
    OFFERS_FIELD_NUMBER: _ClassVar[int]
    ROOM_FIELD_NUMBER: _ClassVar[int]
    WAIT_MS_FIELD_NUMBER: _ClassVar[int]
    worker: int
    offers: bytes
    room: int
    wait_ms: int
    def __init__(self, worker: _Optional[int] = ..., offers: _Optional[bytes] = ..., room: _Optional[int] = ..., wait_ms: _Optional[int] = ...) -> None: ...

class Order(_message.Message):
    __slots__ = ("namespace", "id", "number", "kind", "resource", "payload", "mode", "application", "process", "began_ms", "deadline_ms", "traceparent", "name")
    NAMESPACE_FIELD_NUMBER: _ClassVar[int]
    ID_FIELD_NUMBER: _ClassVar[int]
    NUMBER_FIELD_NUMBER: _ClassVar[int]
    KIND_FIELD_NUMBER: _ClassVar[int]
    RESOURCE_FIELD_NUMBER: _ClassVar[int]
    PAYLOAD_FIELD_NUMBER: _ClassVar[int]
    MODE_FIELD_NUMBER: _ClassVar[int]
    APPLICATION_FIELD_NUMBER: _ClassVar[int]
    PROCESS_FIELD_NUMBER: _ClassVar[int]
    BEGAN_MS_FIELD_NUMBER: _ClassVar[int]
    DEADLINE_MS_FIELD_NUMBER: _ClassVar[int]
    TRACEPARENT_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    namespace: str
    id: str
    number: int
    kind: OrderKind
    resource: str
    payload: bytes
    mode: Mode
    application: str
    process: str
    began_ms: int
    deadline_ms: int
    traceparent: str
    name: str
    def __init__(self, namespace: _Optional[str] = ..., id: _Optional[str] = ..., number: _Optional[int] = ..., kind: _Optional[_Union[OrderKind, str]] = ..., resource: _Optional[str] = ..., payload: _Optional[bytes] = ..., mode: _Optional[_Union[Mode, str]] = ..., application: _Optional[str] = ..., process: _Optional[str] = ..., began_ms: _Optional[int] = ..., deadline_ms: _Optional[int] = ..., traceparent: _Optional[str] = ..., name: _Optional[str] = ...) -> None: ...

class TakeResponse(_message.Message):
    __slots__ = ("orders",)
    ORDERS_FIELD_NUMBER: _ClassVar[int]
    orders: _containers.RepeatedCompositeFieldContainer[Order]
    def __init__(self, orders: _Optional[_Iterable[_Union[Order, _Mapping]]] = ...) -> None: ...

class Answer(_message.Message):
    __slots__ = ("namespace", "id", "number", "kind", "resource", "result", "reason")
    NAMESPACE_FIELD_NUMBER: _ClassVar[int]
    ID_FIELD_NUMBER: _ClassVar[int]
    NUMBER_FIELD_NUMBER: _ClassVar[int]
    KIND_FIELD_NUMBER: _ClassVar[int]
    RESOURCE_FIELD_NUMBER: _ClassVar[int]
    RESULT_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    namespace: str
    id: str
    number: int
    kind: OrderKind
    resource: str
    result: Result
    reason: str
    def __init__(self, namespace: _Optional[str] = ..., id: _Optional[str] = ..., number: _Optional[int] = ..., kind: _Optional[_Union[OrderKind, str]] = ..., resource: _Optional[str] = ..., result: _Optional[_Union[Result, str]] = ..., reason: _Optional[str] = ...) -> None: ...

class FinishRequest(_message.Message):
    __slots__ = ("worker", "answers")
    WORKER_FIELD_NUMBER: _ClassVar[int]
    ANSWERS_FIELD_NUMBER: _ClassVar[int]
    worker: int
    answers: _containers.RepeatedCompositeFieldContainer[Answer]
    def __init__(self, worker: _Optional[int] = ..., answers: _Optional[_Iterable[_Union[Answer, _Mapping]]] = ...) -> None: ...

class FinishResponse(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class InterveneRequest(_message.Message):
    __slots__ = ("namespace", "id", "action", "number")
    class Action(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
        __slots__ = ()
        RETRY: _ClassVar[InterveneRequest.Action]
        ABORT: _ClassVar[InterveneRequest.Action]
        SETTLE: _ClassVar[InterveneRequest.Action]
    RETRY: InterveneRequest.Action
    ABORT: InterveneRequest.Action
    SETTLE: InterveneRequest.Action
    NAMESPACE_FIELD_NUMBER: _ClassVar[int]
    ID_FIELD_NUMBER: _ClassVar[int]
    ACTION_FIELD_NUMBER: _ClassVar[int]
    NUMBER_FIELD_NUMBER: _ClassVar[int]
    namespace: str
    id: str
    action: InterveneRequest.Action
    number: int
    def __init__(self, namespace: _Optional[str] = ..., id: _Optional[str] = ..., action: _Optional[_Union[InterveneRequest.Action, str]] = ..., number: _Optional[int] = ...) -> None: ...

class ListRequest(_message.Message):
    __slots__ = ("namespace", "shards", "text", "only_stuck", "limit")
    NAMESPACE_FIELD_NUMBER: _ClassVar[int]
    SHARDS_FIELD_NUMBER: _ClassVar[int]
    TEXT_FIELD_NUMBER: _ClassVar[int]
    ONLY_STUCK_FIELD_NUMBER: _ClassVar[int]
    LIMIT_FIELD_NUMBER: _ClassVar[int]
    namespace: str
    shards: bytes
    text: str
    only_stuck: bool
    limit: int
    def __init__(self, namespace: _Optional[str] = ..., shards: _Optional[bytes] = ..., text: _Optional[str] = ..., only_stuck: _Optional[bool] = ..., limit: _Optional[int] = ...) -> None: ...

class DueOrder(_message.Message):
    __slots__ = ("number", "kind", "failures", "last_error", "has_worker")
    NUMBER_FIELD_NUMBER: _ClassVar[int]
    KIND_FIELD_NUMBER: _ClassVar[int]
    FAILURES_FIELD_NUMBER: _ClassVar[int]
    LAST_ERROR_FIELD_NUMBER: _ClassVar[int]
    HAS_WORKER_FIELD_NUMBER: _ClassVar[int]
    number: int
    kind: OrderKind
    failures: int
    last_error: str
    has_worker: bool
    def __init__(self, number: _Optional[int] = ..., kind: _Optional[_Union[OrderKind, str]] = ..., failures: _Optional[int] = ..., last_error: _Optional[str] = ..., has_worker: _Optional[bool] = ...) -> None: ...

class Seen(_message.Message):
    __slots__ = ("status", "transaction", "branches", "obstacle", "due")
    STATUS_FIELD_NUMBER: _ClassVar[int]
    TRANSACTION_FIELD_NUMBER: _ClassVar[int]
    BRANCHES_FIELD_NUMBER: _ClassVar[int]
    OBSTACLE_FIELD_NUMBER: _ClassVar[int]
    DUE_FIELD_NUMBER: _ClassVar[int]
    status: Status
    transaction: Transaction
    branches: int
    obstacle: str
    due: _containers.RepeatedCompositeFieldContainer[DueOrder]
    def __init__(self, status: _Optional[_Union[Status, _Mapping]] = ..., transaction: _Optional[_Union[Transaction, _Mapping]] = ..., branches: _Optional[int] = ..., obstacle: _Optional[str] = ..., due: _Optional[_Iterable[_Union[DueOrder, _Mapping]]] = ...) -> None: ...

class ResourceUse(_message.Message):
    __slots__ = ("resource", "workers", "locks")
    RESOURCE_FIELD_NUMBER: _ClassVar[int]
    WORKERS_FIELD_NUMBER: _ClassVar[int]
    LOCKS_FIELD_NUMBER: _ClassVar[int]
    resource: str
    workers: int
    locks: int
    def __init__(self, resource: _Optional[str] = ..., workers: _Optional[int] = ..., locks: _Optional[int] = ...) -> None: ...

class Listing(_message.Message):
    __slots__ = ("transactions", "locks", "resources", "total", "stuck", "next_page_token")
    class StuckEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: int
        def __init__(self, key: _Optional[str] = ..., value: _Optional[int] = ...) -> None: ...
    TRANSACTIONS_FIELD_NUMBER: _ClassVar[int]
    LOCKS_FIELD_NUMBER: _ClassVar[int]
    RESOURCES_FIELD_NUMBER: _ClassVar[int]
    TOTAL_FIELD_NUMBER: _ClassVar[int]
    STUCK_FIELD_NUMBER: _ClassVar[int]
    NEXT_PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    transactions: _containers.RepeatedCompositeFieldContainer[Seen]
    locks: _containers.RepeatedCompositeFieldContainer[Lock]
    resources: _containers.RepeatedCompositeFieldContainer[ResourceUse]
    total: int
    stuck: _containers.ScalarMap[str, int]
    next_page_token: str
    def __init__(self, transactions: _Optional[_Iterable[_Union[Seen, _Mapping]]] = ..., locks: _Optional[_Iterable[_Union[Lock, _Mapping]]] = ..., resources: _Optional[_Iterable[_Union[ResourceUse, _Mapping]]] = ..., total: _Optional[int] = ..., stuck: _Optional[_Mapping[str, int]] = ..., next_page_token: _Optional[str] = ...) -> None: ...

class Flag(_message.Message):
    __slots__ = ("namespace", "id", "stuck", "changed_ms")
    NAMESPACE_FIELD_NUMBER: _ClassVar[int]
    ID_FIELD_NUMBER: _ClassVar[int]
    STUCK_FIELD_NUMBER: _ClassVar[int]
    CHANGED_MS_FIELD_NUMBER: _ClassVar[int]
    namespace: str
    id: str
    stuck: str
    changed_ms: int
    def __init__(self, namespace: _Optional[str] = ..., id: _Optional[str] = ..., stuck: _Optional[str] = ..., changed_ms: _Optional[int] = ...) -> None: ...

class Forget(_message.Message):
    __slots__ = ("xids_before_ms", "ids_before_ms")
    XIDS_BEFORE_MS_FIELD_NUMBER: _ClassVar[int]
    IDS_BEFORE_MS_FIELD_NUMBER: _ClassVar[int]
    xids_before_ms: int
    ids_before_ms: int
    def __init__(self, xids_before_ms: _Optional[int] = ..., ids_before_ms: _Optional[int] = ...) -> None: ...

class Entry(_message.Message):
    __slots__ = ("begin", "join", "report", "decide", "finish", "intervene", "flag", "forget", "number_min")
    BEGIN_FIELD_NUMBER: _ClassVar[int]
    JOIN_FIELD_NUMBER: _ClassVar[int]
    REPORT_FIELD_NUMBER: _ClassVar[int]
    DECIDE_FIELD_NUMBER: _ClassVar[int]
    FINISH_FIELD_NUMBER: _ClassVar[int]
    INTERVENE_FIELD_NUMBER: _ClassVar[int]
    FLAG_FIELD_NUMBER: _ClassVar[int]
    FORGET_FIELD_NUMBER: _ClassVar[int]
    NUMBER_MIN_FIELD_NUMBER: _ClassVar[int]
    begin: BeginRequest
    join: JoinRequest
    report: ReportRequest
    decide: DecideRequest
    finish: FinishRequest
    intervene: InterveneRequest
    flag: Flag
    forget: Forget
    number_min: int
    def __init__(self, begin: _Optional[_Union[BeginRequest, _Mapping]] = ..., join: _Optional[_Union[JoinRequest, _Mapping]] = ..., report: _Optional[_Union[ReportRequest, _Mapping]] = ..., decide: _Optional[_Union[DecideRequest, _Mapping]] = ..., finish: _Optional[_Union[FinishRequest, _Mapping]] = ..., intervene: _Optional[_Union[InterveneRequest, _Mapping]] = ..., flag: _Optional[_Union[Flag, _Mapping]] = ..., forget: _Optional[_Union[Forget, _Mapping]] = ..., number_min: _Optional[int] = ...) -> None: ...

class Piece(_message.Message):
    __slots__ = ("last_number", "unfinished", "ended_xids", "ended_ids", "reasons")
    LAST_NUMBER_FIELD_NUMBER: _ClassVar[int]
    UNFINISHED_FIELD_NUMBER: _ClassVar[int]
    ENDED_XIDS_FIELD_NUMBER: _ClassVar[int]
    ENDED_IDS_FIELD_NUMBER: _ClassVar[int]
    REASONS_FIELD_NUMBER: _ClassVar[int]
    last_number: int
    unfinished: _containers.RepeatedScalarFieldContainer[bytes]
    ended_xids: bytes
    ended_ids: bytes
    reasons: _containers.RepeatedCompositeFieldContainer[Reason]
    def __init__(self, last_number: _Optional[int] = ..., unfinished: _Optional[_Iterable[bytes]] = ..., ended_xids: _Optional[bytes] = ..., ended_ids: _Optional[bytes] = ..., reasons: _Optional[_Iterable[_Union[Reason, _Mapping]]] = ...) -> None: ...

class Reason(_message.Message):
    __slots__ = ("key", "text")
    KEY_FIELD_NUMBER: _ClassVar[int]
    TEXT_FIELD_NUMBER: _ClassVar[int]
    key: str
    text: str
    def __init__(self, key: _Optional[str] = ..., text: _Optional[str] = ...) -> None: ...
