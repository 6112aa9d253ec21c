from ssgovern.wire.pb import model_pb2 as _model_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class ShareReport(_message.Message):
    __slots__ = ("limit", "demand", "held", "leaves")
    LIMIT_FIELD_NUMBER: _ClassVar[int]
    DEMAND_FIELD_NUMBER: _ClassVar[int]
    HELD_FIELD_NUMBER: _ClassVar[int]
    LEAVES_FIELD_NUMBER: _ClassVar[int]
    limit: bytes
    demand: int
    held: int
    leaves: bool
    def __init__(self, limit: _Optional[bytes] = ..., demand: _Optional[int] = ..., held: _Optional[int] = ..., leaves: _Optional[bool] = ...) -> None: ...

class SharesRequest(_message.Message):
    __slots__ = ("service", "reports", "holder")
    SERVICE_FIELD_NUMBER: _ClassVar[int]
    REPORTS_FIELD_NUMBER: _ClassVar[int]
    HOLDER_FIELD_NUMBER: _ClassVar[int]
    service: _model_pb2.ServiceKey
    reports: _containers.RepeatedCompositeFieldContainer[ShareReport]
    holder: bytes
    def __init__(self, service: _Optional[_Union[_model_pb2.ServiceKey, _Mapping]] = ..., reports: _Optional[_Iterable[_Union[ShareReport, _Mapping]]] = ..., holder: _Optional[bytes] = ...) -> None: ...

class ShareGrant(_message.Message):
    __slots__ = ("share", "due", "holders", "contended", "cold", "recovering")
    SHARE_FIELD_NUMBER: _ClassVar[int]
    DUE_FIELD_NUMBER: _ClassVar[int]
    HOLDERS_FIELD_NUMBER: _ClassVar[int]
    CONTENDED_FIELD_NUMBER: _ClassVar[int]
    COLD_FIELD_NUMBER: _ClassVar[int]
    RECOVERING_FIELD_NUMBER: _ClassVar[int]
    share: int
    due: int
    holders: int
    contended: bool
    cold: bool
    recovering: bool
    def __init__(self, share: _Optional[int] = ..., due: _Optional[int] = ..., holders: _Optional[int] = ..., contended: _Optional[bool] = ..., cold: _Optional[bool] = ..., recovering: _Optional[bool] = ...) -> None: ...

class SharesResponse(_message.Message):
    __slots__ = ("grants", "is_by_holder")
    GRANTS_FIELD_NUMBER: _ClassVar[int]
    IS_BY_HOLDER_FIELD_NUMBER: _ClassVar[int]
    grants: _containers.RepeatedCompositeFieldContainer[ShareGrant]
    is_by_holder: bool
    def __init__(self, grants: _Optional[_Iterable[_Union[ShareGrant, _Mapping]]] = ..., is_by_holder: _Optional[bool] = ...) -> None: ...

class TakeRequest(_message.Message):
    __slots__ = ("service", "counter", "calls_per_s", "burst", "wait_s", "used", "asked", "share", "taken")
    SERVICE_FIELD_NUMBER: _ClassVar[int]
    COUNTER_FIELD_NUMBER: _ClassVar[int]
    CALLS_PER_S_FIELD_NUMBER: _ClassVar[int]
    BURST_FIELD_NUMBER: _ClassVar[int]
    WAIT_S_FIELD_NUMBER: _ClassVar[int]
    USED_FIELD_NUMBER: _ClassVar[int]
    ASKED_FIELD_NUMBER: _ClassVar[int]
    SHARE_FIELD_NUMBER: _ClassVar[int]
    TAKEN_FIELD_NUMBER: _ClassVar[int]
    service: _model_pb2.ServiceKey
    counter: bytes
    calls_per_s: float
    burst: float
    wait_s: float
    used: float
    asked: float
    share: float
    taken: int
    def __init__(self, service: _Optional[_Union[_model_pb2.ServiceKey, _Mapping]] = ..., counter: _Optional[bytes] = ..., calls_per_s: _Optional[float] = ..., burst: _Optional[float] = ..., wait_s: _Optional[float] = ..., used: _Optional[float] = ..., asked: _Optional[float] = ..., share: _Optional[float] = ..., taken: _Optional[int] = ...) -> None: ...

class TakeResponse(_message.Message):
    __slots__ = ("admitted", "used", "asked")
    ADMITTED_FIELD_NUMBER: _ClassVar[int]
    USED_FIELD_NUMBER: _ClassVar[int]
    ASKED_FIELD_NUMBER: _ClassVar[int]
    admitted: bool
    used: float
    asked: float
    def __init__(self, admitted: _Optional[bool] = ..., used: _Optional[float] = ..., asked: _Optional[float] = ...) -> None: ...
