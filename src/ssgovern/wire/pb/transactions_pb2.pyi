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
    REUSED: _ClassVar[Cause]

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

class Finding(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    NO_FINDING: _ClassVar[Finding]
    NOT_DONE: _ClassVar[Finding]
    EARLIER_RUN: _ClassVar[Finding]
    OTHER_STEPS: _ClassVar[Finding]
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
REUSED: Cause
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
NO_FINDING: Finding
NOT_DONE: Finding
EARLIER_RUN: Finding
OTHER_STEPS: Finding

class StepResult(_message.Message):
    __slots__ = ("resource", "occurrence", "value")
    RESOURCE_FIELD_NUMBER: _ClassVar[int]
    OCCURRENCE_FIELD_NUMBER: _ClassVar[int]
    VALUE_FIELD_NUMBER: _ClassVar[int]
    resource: str
    occurrence: int
    value: bytes
    def __init__(self, resource: _Optional[str] = ..., occurrence: _Optional[int] = ..., value: _Optional[bytes] = ...) -> None: ...

class Branch(_message.Message):
    __slots__ = ("number", "resource", "payload", "mode", "rows", "application", "process", "join_key", "state", "failure", "result", "trying", "independent")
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
    RESULT_FIELD_NUMBER: _ClassVar[int]
    TRYING_FIELD_NUMBER: _ClassVar[int]
    INDEPENDENT_FIELD_NUMBER: _ClassVar[int]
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
    result: bytes
    trying: bool
    independent: bool
    def __init__(self, number: _Optional[int] = ..., resource: _Optional[str] = ..., payload: _Optional[bytes] = ..., mode: _Optional[_Union[Mode, str]] = ..., rows: _Optional[_Iterable[str]] = ..., application: _Optional[str] = ..., process: _Optional[str] = ..., join_key: _Optional[bytes] = ..., state: _Optional[_Union[BranchState, str]] = ..., failure: _Optional[str] = ..., result: _Optional[bytes] = ..., trying: _Optional[bool] = ..., independent: _Optional[bool] = ...) -> None: ...

class Transaction(_message.Message):
    __slots__ = ("namespace", "id", "name", "initiator", "pattern", "state", "cause", "reason", "began_ms", "deadline_ms", "changed_ms", "branches", "stuck", "held", "check_resource", "checking", "refused_step", "checksum", "traceparent", "domain", "restored", "spoiled", "repeated", "overruled", "resent", "scoped_keys", "owner")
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
    SPOILED_FIELD_NUMBER: _ClassVar[int]
    REPEATED_FIELD_NUMBER: _ClassVar[int]
    OVERRULED_FIELD_NUMBER: _ClassVar[int]
    RESENT_FIELD_NUMBER: _ClassVar[int]
    SCOPED_KEYS_FIELD_NUMBER: _ClassVar[int]
    OWNER_FIELD_NUMBER: _ClassVar[int]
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
    spoiled: str
    repeated: bool
    overruled: bool
    resent: bool
    scoped_keys: bool
    owner: str
    def __init__(self, namespace: _Optional[str] = ..., id: _Optional[str] = ..., name: _Optional[str] = ..., initiator: _Optional[str] = ..., pattern: _Optional[_Union[Pattern, str]] = ..., state: _Optional[_Union[State, str]] = ..., cause: _Optional[_Union[Cause, str]] = ..., reason: _Optional[str] = ..., began_ms: _Optional[int] = ..., deadline_ms: _Optional[int] = ..., changed_ms: _Optional[int] = ..., branches: _Optional[_Iterable[_Union[Branch, _Mapping]]] = ..., stuck: _Optional[str] = ..., held: _Optional[bool] = ..., check_resource: _Optional[str] = ..., checking: _Optional[bool] = ..., refused_step: _Optional[int] = ..., checksum: _Optional[int] = ..., traceparent: _Optional[str] = ..., domain: _Optional[str] = ..., restored: _Optional[bool] = ..., spoiled: _Optional[str] = ..., repeated: _Optional[bool] = ..., overruled: _Optional[bool] = ..., resent: _Optional[bool] = ..., scoped_keys: _Optional[bool] = ..., owner: _Optional[str] = ...) -> None: ...

class Status(_message.Message):
    __slots__ = ("id", "state", "cause", "reason", "refused_step", "stuck", "began_ms", "resent", "results", "awaits_xa")
    ID_FIELD_NUMBER: _ClassVar[int]
    STATE_FIELD_NUMBER: _ClassVar[int]
    CAUSE_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    REFUSED_STEP_FIELD_NUMBER: _ClassVar[int]
    STUCK_FIELD_NUMBER: _ClassVar[int]
    BEGAN_MS_FIELD_NUMBER: _ClassVar[int]
    RESENT_FIELD_NUMBER: _ClassVar[int]
    RESULTS_FIELD_NUMBER: _ClassVar[int]
    AWAITS_XA_FIELD_NUMBER: _ClassVar[int]
    id: str
    state: State
    cause: Cause
    reason: str
    refused_step: int
    stuck: bool
    began_ms: int
    resent: bool
    results: _containers.RepeatedCompositeFieldContainer[StepResult]
    awaits_xa: bool
    def __init__(self, id: _Optional[str] = ..., state: _Optional[_Union[State, str]] = ..., cause: _Optional[_Union[Cause, str]] = ..., reason: _Optional[str] = ..., refused_step: _Optional[int] = ..., stuck: _Optional[bool] = ..., began_ms: _Optional[int] = ..., resent: _Optional[bool] = ..., results: _Optional[_Iterable[_Union[StepResult, _Mapping]]] = ..., awaits_xa: _Optional[bool] = ...) -> None: ...

class Step(_message.Message):
    __slots__ = ("resource", "payload")
    RESOURCE_FIELD_NUMBER: _ClassVar[int]
    PAYLOAD_FIELD_NUMBER: _ClassVar[int]
    resource: str
    payload: bytes
    def __init__(self, resource: _Optional[str] = ..., payload: _Optional[bytes] = ...) -> None: ...

class BeginRequest(_message.Message):
    __slots__ = ("namespace", "pattern", "id", "steps", "check_resource", "domain", "address", "name", "initiator", "timeout_ms", "traceparent", "wait_ms", "knows_runs", "owner")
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
    KNOWS_RUNS_FIELD_NUMBER: _ClassVar[int]
    OWNER_FIELD_NUMBER: _ClassVar[int]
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
    knows_runs: bool
    owner: str
    def __init__(self, namespace: _Optional[str] = ..., pattern: _Optional[_Union[Pattern, str]] = ..., id: _Optional[str] = ..., steps: _Optional[_Iterable[_Union[Step, _Mapping]]] = ..., check_resource: _Optional[str] = ..., domain: _Optional[str] = ..., address: _Optional[str] = ..., name: _Optional[str] = ..., initiator: _Optional[str] = ..., timeout_ms: _Optional[int] = ..., traceparent: _Optional[str] = ..., wait_ms: _Optional[int] = ..., knows_runs: _Optional[bool] = ..., owner: _Optional[str] = ...) -> None: ...

class JoinRequest(_message.Message):
    __slots__ = ("namespace", "id", "branch", "wait_ms", "will_report")
    NAMESPACE_FIELD_NUMBER: _ClassVar[int]
    ID_FIELD_NUMBER: _ClassVar[int]
    BRANCH_FIELD_NUMBER: _ClassVar[int]
    WAIT_MS_FIELD_NUMBER: _ClassVar[int]
    WILL_REPORT_FIELD_NUMBER: _ClassVar[int]
    namespace: str
    id: str
    branch: Branch
    wait_ms: int
    will_report: bool
    def __init__(self, namespace: _Optional[str] = ..., id: _Optional[str] = ..., branch: _Optional[_Union[Branch, _Mapping]] = ..., wait_ms: _Optional[int] = ..., will_report: _Optional[bool] = ...) -> None: ...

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
    __slots__ = ("namespace", "id", "number", "resource", "skip", "payload", "tried", "result", "failure")
    NAMESPACE_FIELD_NUMBER: _ClassVar[int]
    ID_FIELD_NUMBER: _ClassVar[int]
    NUMBER_FIELD_NUMBER: _ClassVar[int]
    RESOURCE_FIELD_NUMBER: _ClassVar[int]
    SKIP_FIELD_NUMBER: _ClassVar[int]
    PAYLOAD_FIELD_NUMBER: _ClassVar[int]
    TRIED_FIELD_NUMBER: _ClassVar[int]
    RESULT_FIELD_NUMBER: _ClassVar[int]
    FAILURE_FIELD_NUMBER: _ClassVar[int]
    namespace: str
    id: str
    number: int
    resource: str
    skip: bool
    payload: bytes
    tried: bool
    result: bytes
    failure: str
    def __init__(self, namespace: _Optional[str] = ..., id: _Optional[str] = ..., number: _Optional[int] = ..., resource: _Optional[str] = ..., skip: _Optional[bool] = ..., payload: _Optional[bytes] = ..., tried: _Optional[bool] = ..., result: _Optional[bytes] = ..., failure: _Optional[str] = ...) -> None: ...

class DecideRequest(_message.Message):
    __slots__ = ("namespace", "id", "commit", "reason", "wait_ms", "cause", "began_ms")
    NAMESPACE_FIELD_NUMBER: _ClassVar[int]
    ID_FIELD_NUMBER: _ClassVar[int]
    COMMIT_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    WAIT_MS_FIELD_NUMBER: _ClassVar[int]
    CAUSE_FIELD_NUMBER: _ClassVar[int]
    BEGAN_MS_FIELD_NUMBER: _ClassVar[int]
    namespace: str
    id: str
    commit: bool
    reason: str
    wait_ms: int
    cause: Cause
    began_ms: int
    def __init__(self, namespace: _Optional[str] = ..., id: _Optional[str] = ..., commit: _Optional[bool] = ..., reason: _Optional[str] = ..., wait_ms: _Optional[int] = ..., cause: _Optional[_Union[Cause, str]] = ..., began_ms: _Optional[int] = ...) -> None: ...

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
    __slots__ = ("namespace", "resource", "application", "process", "slots", "lease_ms", "lanes")
    NAMESPACE_FIELD_NUMBER: _ClassVar[int]
    RESOURCE_FIELD_NUMBER: _ClassVar[int]
    APPLICATION_FIELD_NUMBER: _ClassVar[int]
    PROCESS_FIELD_NUMBER: _ClassVar[int]
    SLOTS_FIELD_NUMBER: _ClassVar[int]
    LEASE_MS_FIELD_NUMBER: _ClassVar[int]
    LANES_FIELD_NUMBER: _ClassVar[int]
    namespace: str
    resource: str
    application: str
    process: str
    slots: int
    lease_ms: int
    lanes: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, namespace: _Optional[str] = ..., resource: _Optional[str] = ..., application: _Optional[str] = ..., process: _Optional[str] = ..., slots: _Optional[int] = ..., lease_ms: _Optional[int] = ..., lanes: _Optional[_Iterable[str]] = ...) -> None: ...

class Taken(_message.Message):
    __slots__ = ("resource", "is_do", "count")
    RESOURCE_FIELD_NUMBER: _ClassVar[int]
    IS_DO_FIELD_NUMBER: _ClassVar[int]
    COUNT_FIELD_NUMBER: _ClassVar[int]
    resource: str
    is_do: bool
    count: int
    def __init__(self, resource: _Optional[str] = ..., is_do: _Optional[bool] = ..., count: _Optional[int] = ...) -> None: ...

class Offers(_message.Message):
    __slots__ = ("offers",)
    OFFERS_FIELD_NUMBER: _ClassVar[int]
    offers: _containers.RepeatedCompositeFieldContainer[Offer]
    def __init__(self, offers: _Optional[_Iterable[_Union[Offer, _Mapping]]] = ...) -> None: ...

class TakeRequest(_message.Message):
    __slots__ = ("worker", "offers", "room", "wait_ms", "taken")
    WORKER_FIELD_NUMBER: _ClassVar[int]
    OFFERS_FIELD_NUMBER: _ClassVar[int]
    ROOM_FIELD_NUMBER: _ClassVar[int]
    WAIT_MS_FIELD_NUMBER: _ClassVar[int]
    TAKEN_FIELD_NUMBER: _ClassVar[int]
    worker: int
    offers: bytes
    room: int
    wait_ms: int
    taken: _containers.RepeatedCompositeFieldContainer[Taken]
    def __init__(self, worker: _Optional[int] = ..., offers: _Optional[bytes] = ..., room: _Optional[int] = ..., wait_ms: _Optional[int] = ..., taken: _Optional[_Iterable[_Union[Taken, _Mapping]]] = ...) -> None: ...

class Order(_message.Message):
    __slots__ = ("namespace", "id", "number", "kind", "resource", "payload", "mode", "application", "process", "began_ms", "deadline_ms", "traceparent", "name", "checksum", "overruled", "scoped_keys", "result", "results", "is_done", "lane")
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
    CHECKSUM_FIELD_NUMBER: _ClassVar[int]
    OVERRULED_FIELD_NUMBER: _ClassVar[int]
    SCOPED_KEYS_FIELD_NUMBER: _ClassVar[int]
    RESULT_FIELD_NUMBER: _ClassVar[int]
    RESULTS_FIELD_NUMBER: _ClassVar[int]
    IS_DONE_FIELD_NUMBER: _ClassVar[int]
    LANE_FIELD_NUMBER: _ClassVar[int]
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
    checksum: int
    overruled: bool
    scoped_keys: bool
    result: bytes
    results: _containers.RepeatedCompositeFieldContainer[StepResult]
    is_done: bool
    lane: str
    def __init__(self, namespace: _Optional[str] = ..., id: _Optional[str] = ..., number: _Optional[int] = ..., kind: _Optional[_Union[OrderKind, str]] = ..., resource: _Optional[str] = ..., payload: _Optional[bytes] = ..., mode: _Optional[_Union[Mode, str]] = ..., application: _Optional[str] = ..., process: _Optional[str] = ..., began_ms: _Optional[int] = ..., deadline_ms: _Optional[int] = ..., traceparent: _Optional[str] = ..., name: _Optional[str] = ..., checksum: _Optional[int] = ..., overruled: _Optional[bool] = ..., scoped_keys: _Optional[bool] = ..., result: _Optional[bytes] = ..., results: _Optional[_Iterable[_Union[StepResult, _Mapping]]] = ..., is_done: _Optional[bool] = ..., lane: _Optional[str] = ...) -> None: ...

class TakeResponse(_message.Message):
    __slots__ = ("orders",)
    ORDERS_FIELD_NUMBER: _ClassVar[int]
    orders: _containers.RepeatedCompositeFieldContainer[Order]
    def __init__(self, orders: _Optional[_Iterable[_Union[Order, _Mapping]]] = ...) -> None: ...

class Answer(_message.Message):
    __slots__ = ("namespace", "id", "number", "kind", "resource", "result", "reason", "began_ms", "value", "finding", "is_busy")
    NAMESPACE_FIELD_NUMBER: _ClassVar[int]
    ID_FIELD_NUMBER: _ClassVar[int]
    NUMBER_FIELD_NUMBER: _ClassVar[int]
    KIND_FIELD_NUMBER: _ClassVar[int]
    RESOURCE_FIELD_NUMBER: _ClassVar[int]
    RESULT_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    BEGAN_MS_FIELD_NUMBER: _ClassVar[int]
    VALUE_FIELD_NUMBER: _ClassVar[int]
    FINDING_FIELD_NUMBER: _ClassVar[int]
    IS_BUSY_FIELD_NUMBER: _ClassVar[int]
    namespace: str
    id: str
    number: int
    kind: OrderKind
    resource: str
    result: Result
    reason: str
    began_ms: int
    value: bytes
    finding: Finding
    is_busy: bool
    def __init__(self, namespace: _Optional[str] = ..., id: _Optional[str] = ..., number: _Optional[int] = ..., kind: _Optional[_Union[OrderKind, str]] = ..., resource: _Optional[str] = ..., result: _Optional[_Union[Result, str]] = ..., reason: _Optional[str] = ..., began_ms: _Optional[int] = ..., value: _Optional[bytes] = ..., finding: _Optional[_Union[Finding, str]] = ..., is_busy: _Optional[bool] = ...) -> None: ...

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
    __slots__ = ("number", "kind", "failures", "last_error", "has_worker", "has_lane_worker")
    NUMBER_FIELD_NUMBER: _ClassVar[int]
    KIND_FIELD_NUMBER: _ClassVar[int]
    FAILURES_FIELD_NUMBER: _ClassVar[int]
    LAST_ERROR_FIELD_NUMBER: _ClassVar[int]
    HAS_WORKER_FIELD_NUMBER: _ClassVar[int]
    HAS_LANE_WORKER_FIELD_NUMBER: _ClassVar[int]
    number: int
    kind: OrderKind
    failures: int
    last_error: str
    has_worker: bool
    has_lane_worker: bool
    def __init__(self, number: _Optional[int] = ..., kind: _Optional[_Union[OrderKind, str]] = ..., failures: _Optional[int] = ..., last_error: _Optional[str] = ..., has_worker: _Optional[bool] = ..., has_lane_worker: _Optional[bool] = ...) -> None: ...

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
    __slots__ = ("transactions", "locks", "resources", "total", "stuck", "next_page_token", "ids_used")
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
    IDS_USED_FIELD_NUMBER: _ClassVar[int]
    transactions: _containers.RepeatedCompositeFieldContainer[Seen]
    locks: _containers.RepeatedCompositeFieldContainer[Lock]
    resources: _containers.RepeatedCompositeFieldContainer[ResourceUse]
    total: int
    stuck: _containers.ScalarMap[str, int]
    next_page_token: str
    ids_used: float
    def __init__(self, transactions: _Optional[_Iterable[_Union[Seen, _Mapping]]] = ..., locks: _Optional[_Iterable[_Union[Lock, _Mapping]]] = ..., resources: _Optional[_Iterable[_Union[ResourceUse, _Mapping]]] = ..., total: _Optional[int] = ..., stuck: _Optional[_Mapping[str, int]] = ..., next_page_token: _Optional[str] = ..., ids_used: _Optional[float] = ...) -> None: ...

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
    __slots__ = ("xids_before_ms", "ids_before_ms", "ids_max")
    XIDS_BEFORE_MS_FIELD_NUMBER: _ClassVar[int]
    IDS_BEFORE_MS_FIELD_NUMBER: _ClassVar[int]
    IDS_MAX_FIELD_NUMBER: _ClassVar[int]
    xids_before_ms: int
    ids_before_ms: int
    ids_max: int
    def __init__(self, xids_before_ms: _Optional[int] = ..., ids_before_ms: _Optional[int] = ..., ids_max: _Optional[int] = ...) -> None: ...

class Entry(_message.Message):
    __slots__ = ("begin", "join", "report", "decide", "finish", "intervene", "flag", "forget", "number_min", "version")
    BEGIN_FIELD_NUMBER: _ClassVar[int]
    JOIN_FIELD_NUMBER: _ClassVar[int]
    REPORT_FIELD_NUMBER: _ClassVar[int]
    DECIDE_FIELD_NUMBER: _ClassVar[int]
    FINISH_FIELD_NUMBER: _ClassVar[int]
    INTERVENE_FIELD_NUMBER: _ClassVar[int]
    FLAG_FIELD_NUMBER: _ClassVar[int]
    FORGET_FIELD_NUMBER: _ClassVar[int]
    NUMBER_MIN_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    begin: BeginRequest
    join: JoinRequest
    report: ReportRequest
    decide: DecideRequest
    finish: FinishRequest
    intervene: InterveneRequest
    flag: Flag
    forget: Forget
    number_min: int
    version: int
    def __init__(self, begin: _Optional[_Union[BeginRequest, _Mapping]] = ..., join: _Optional[_Union[JoinRequest, _Mapping]] = ..., report: _Optional[_Union[ReportRequest, _Mapping]] = ..., decide: _Optional[_Union[DecideRequest, _Mapping]] = ..., finish: _Optional[_Union[FinishRequest, _Mapping]] = ..., intervene: _Optional[_Union[InterveneRequest, _Mapping]] = ..., flag: _Optional[_Union[Flag, _Mapping]] = ..., forget: _Optional[_Union[Forget, _Mapping]] = ..., number_min: _Optional[int] = ..., version: _Optional[int] = ...) -> None: ...

class Piece(_message.Message):
    __slots__ = ("last_number", "unfinished", "ended_xids", "ended_ids", "reasons", "results")
    LAST_NUMBER_FIELD_NUMBER: _ClassVar[int]
    UNFINISHED_FIELD_NUMBER: _ClassVar[int]
    ENDED_XIDS_FIELD_NUMBER: _ClassVar[int]
    ENDED_IDS_FIELD_NUMBER: _ClassVar[int]
    REASONS_FIELD_NUMBER: _ClassVar[int]
    RESULTS_FIELD_NUMBER: _ClassVar[int]
    last_number: int
    unfinished: _containers.RepeatedScalarFieldContainer[bytes]
    ended_xids: bytes
    ended_ids: bytes
    reasons: _containers.RepeatedCompositeFieldContainer[Reason]
    results: _containers.RepeatedScalarFieldContainer[bytes]
    def __init__(self, last_number: _Optional[int] = ..., unfinished: _Optional[_Iterable[bytes]] = ..., ended_xids: _Optional[bytes] = ..., ended_ids: _Optional[bytes] = ..., reasons: _Optional[_Iterable[_Union[Reason, _Mapping]]] = ..., results: _Optional[_Iterable[bytes]] = ...) -> None: ...

class EndedResults(_message.Message):
    __slots__ = ("key", "ended_ms", "results")
    KEY_FIELD_NUMBER: _ClassVar[int]
    ENDED_MS_FIELD_NUMBER: _ClassVar[int]
    RESULTS_FIELD_NUMBER: _ClassVar[int]
    key: str
    ended_ms: int
    results: _containers.RepeatedCompositeFieldContainer[StepResult]
    def __init__(self, key: _Optional[str] = ..., ended_ms: _Optional[int] = ..., results: _Optional[_Iterable[_Union[StepResult, _Mapping]]] = ...) -> None: ...

class Reason(_message.Message):
    __slots__ = ("key", "text")
    KEY_FIELD_NUMBER: _ClassVar[int]
    TEXT_FIELD_NUMBER: _ClassVar[int]
    key: str
    text: str
    def __init__(self, key: _Optional[str] = ..., text: _Optional[str] = ...) -> None: ...
