from ssgovern.wire.pb import model_pb2 as _model_pb2
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class ElectionRequest(_message.Message):
    __slots__ = ("service", "step", "instance", "process", "lease_ms", "secret")
    class Step(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
        __slots__ = ()
        WAIT: _ClassVar[ElectionRequest.Step]
        ACQUIRE: _ClassVar[ElectionRequest.Step]
        RENEW: _ClassVar[ElectionRequest.Step]
        RESIGN: _ClassVar[ElectionRequest.Step]
    WAIT: ElectionRequest.Step
    ACQUIRE: ElectionRequest.Step
    RENEW: ElectionRequest.Step
    RESIGN: ElectionRequest.Step
    SERVICE_FIELD_NUMBER: _ClassVar[int]
    STEP_FIELD_NUMBER: _ClassVar[int]
    INSTANCE_FIELD_NUMBER: _ClassVar[int]
    PROCESS_FIELD_NUMBER: _ClassVar[int]
    LEASE_MS_FIELD_NUMBER: _ClassVar[int]
    SECRET_FIELD_NUMBER: _ClassVar[int]
    service: _model_pb2.ServiceKey
    step: ElectionRequest.Step
    instance: str
    process: str
    lease_ms: int
    secret: bytes
    def __init__(self, service: _Optional[_Union[_model_pb2.ServiceKey, _Mapping]] = ..., step: _Optional[_Union[ElectionRequest.Step, str]] = ..., instance: _Optional[str] = ..., process: _Optional[str] = ..., lease_ms: _Optional[int] = ..., secret: _Optional[bytes] = ...) -> None: ...

class ElectionResponse(_message.Message):
    __slots__ = ("is_vacant", "valid_ms", "token", "secret", "obstacle")
    IS_VACANT_FIELD_NUMBER: _ClassVar[int]
    VALID_MS_FIELD_NUMBER: _ClassVar[int]
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    SECRET_FIELD_NUMBER: _ClassVar[int]
    OBSTACLE_FIELD_NUMBER: _ClassVar[int]
    is_vacant: bool
    valid_ms: int
    token: int
    secret: bytes
    obstacle: str
    def __init__(self, is_vacant: _Optional[bool] = ..., valid_ms: _Optional[int] = ..., token: _Optional[int] = ..., secret: _Optional[bytes] = ..., obstacle: _Optional[str] = ...) -> None: ...
