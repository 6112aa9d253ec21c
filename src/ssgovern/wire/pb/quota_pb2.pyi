from ssgovern.wire.pb import model_pb2 as _model_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class ShareReport(_message.Message):
    __slots__ = ("limit", "demand", "held", "leaves", "unused_us", "rejected_us", "asks", "votes")
    LIMIT_FIELD_NUMBER: _ClassVar[int]
    DEMAND_FIELD_NUMBER: _ClassVar[int]
    HELD_FIELD_NUMBER: _ClassVar[int]
    LEAVES_FIELD_NUMBER: _ClassVar[int]
    UNUSED_US_FIELD_NUMBER: _ClassVar[int]
    REJECTED_US_FIELD_NUMBER: _ClassVar[int]
    ASKS_FIELD_NUMBER: _ClassVar[int]
    VOTES_FIELD_NUMBER: _ClassVar[int]
    limit: bytes
    demand: int
    held: int
    leaves: bool
    unused_us: int
    rejected_us: int
    asks: bool
    votes: bool
    def __init__(self, limit: _Optional[bytes] = ..., demand: _Optional[int] = ..., held: _Optional[int] = ..., leaves: _Optional[bool] = ..., unused_us: _Optional[int] = ..., rejected_us: _Optional[int] = ..., asks: _Optional[bool] = ..., votes: _Optional[bool] = ...) -> None: ...

class SharesRequest(_message.Message):
    __slots__ = ("service", "reports")
    SERVICE_FIELD_NUMBER: _ClassVar[int]
    REPORTS_FIELD_NUMBER: _ClassVar[int]
    service: _model_pb2.ServiceKey
    reports: _containers.RepeatedCompositeFieldContainer[ShareReport]
    def __init__(self, service: _Optional[_Union[_model_pb2.ServiceKey, _Mapping]] = ..., reports: _Optional[_Iterable[_Union[ShareReport, _Mapping]]] = ...) -> None: ...

class ShareGrant(_message.Message):
    __slots__ = ("share", "due", "holders", "contended", "cold", "recovering", "extra_us", "asks", "unused")
    SHARE_FIELD_NUMBER: _ClassVar[int]
    DUE_FIELD_NUMBER: _ClassVar[int]
    HOLDERS_FIELD_NUMBER: _ClassVar[int]
    CONTENDED_FIELD_NUMBER: _ClassVar[int]
    COLD_FIELD_NUMBER: _ClassVar[int]
    RECOVERING_FIELD_NUMBER: _ClassVar[int]
    EXTRA_US_FIELD_NUMBER: _ClassVar[int]
    ASKS_FIELD_NUMBER: _ClassVar[int]
    UNUSED_FIELD_NUMBER: _ClassVar[int]
    share: int
    due: int
    holders: int
    contended: bool
    cold: bool
    recovering: bool
    extra_us: int
    asks: bool
    unused: int
    def __init__(self, share: _Optional[int] = ..., due: _Optional[int] = ..., holders: _Optional[int] = ..., contended: _Optional[bool] = ..., cold: _Optional[bool] = ..., recovering: _Optional[bool] = ..., extra_us: _Optional[int] = ..., asks: _Optional[bool] = ..., unused: _Optional[int] = ...) -> None: ...

class SharesResponse(_message.Message):
    __slots__ = ("grants",)
    GRANTS_FIELD_NUMBER: _ClassVar[int]
    grants: _containers.RepeatedCompositeFieldContainer[ShareGrant]
    def __init__(self, grants: _Optional[_Iterable[_Union[ShareGrant, _Mapping]]] = ...) -> None: ...

class TakeRequest(_message.Message):
    __slots__ = ("service", "counter", "calls_per_s", "burst", "wait_s", "used", "asked", "share", "cold_calls", "cold_s", "taken", "stand_in", "moved", "full", "ceiling", "silent_s", "rejected")
    SERVICE_FIELD_NUMBER: _ClassVar[int]
    COUNTER_FIELD_NUMBER: _ClassVar[int]
    CALLS_PER_S_FIELD_NUMBER: _ClassVar[int]
    BURST_FIELD_NUMBER: _ClassVar[int]
    WAIT_S_FIELD_NUMBER: _ClassVar[int]
    USED_FIELD_NUMBER: _ClassVar[int]
    ASKED_FIELD_NUMBER: _ClassVar[int]
    SHARE_FIELD_NUMBER: _ClassVar[int]
    COLD_CALLS_FIELD_NUMBER: _ClassVar[int]
    COLD_S_FIELD_NUMBER: _ClassVar[int]
    TAKEN_FIELD_NUMBER: _ClassVar[int]
    STAND_IN_FIELD_NUMBER: _ClassVar[int]
    MOVED_FIELD_NUMBER: _ClassVar[int]
    FULL_FIELD_NUMBER: _ClassVar[int]
    CEILING_FIELD_NUMBER: _ClassVar[int]
    SILENT_S_FIELD_NUMBER: _ClassVar[int]
    REJECTED_FIELD_NUMBER: _ClassVar[int]
    service: _model_pb2.ServiceKey
    counter: bytes
    calls_per_s: float
    burst: float
    wait_s: float
    used: float
    asked: float
    share: float
    cold_calls: float
    cold_s: float
    taken: int
    stand_in: bool
    moved: bool
    full: bool
    ceiling: int
    silent_s: float
    rejected: float
    def __init__(self, service: _Optional[_Union[_model_pb2.ServiceKey, _Mapping]] = ..., counter: _Optional[bytes] = ..., calls_per_s: _Optional[float] = ..., burst: _Optional[float] = ..., wait_s: _Optional[float] = ..., used: _Optional[float] = ..., asked: _Optional[float] = ..., share: _Optional[float] = ..., cold_calls: _Optional[float] = ..., cold_s: _Optional[float] = ..., taken: _Optional[int] = ..., stand_in: _Optional[bool] = ..., moved: _Optional[bool] = ..., full: _Optional[bool] = ..., ceiling: _Optional[int] = ..., silent_s: _Optional[float] = ..., rejected: _Optional[float] = ...) -> None: ...

class TakeResponse(_message.Message):
    __slots__ = ("admitted", "used", "asked", "overloaded", "declined", "rejected")
    ADMITTED_FIELD_NUMBER: _ClassVar[int]
    USED_FIELD_NUMBER: _ClassVar[int]
    ASKED_FIELD_NUMBER: _ClassVar[int]
    OVERLOADED_FIELD_NUMBER: _ClassVar[int]
    DECLINED_FIELD_NUMBER: _ClassVar[int]
    REJECTED_FIELD_NUMBER: _ClassVar[int]
    admitted: bool
    used: float
    asked: float
    overloaded: bool
    declined: bool
    rejected: float
    def __init__(self, admitted: _Optional[bool] = ..., used: _Optional[float] = ..., asked: _Optional[float] = ..., overloaded: _Optional[bool] = ..., declined: _Optional[bool] = ..., rejected: _Optional[float] = ...) -> None: ...
