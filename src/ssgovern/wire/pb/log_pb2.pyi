from ssgovern.wire.pb import model_pb2 as _model_pb2
from ssgovern.wire.pb import native_pb2 as _native_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class SessionEnd(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    SESSION_END_EXPIRED: _ClassVar[SessionEnd]
    SESSION_END_GOODBYE: _ClassVar[SessionEnd]
SESSION_END_EXPIRED: SessionEnd
SESSION_END_GOODBYE: SessionEnd

class Record(_message.Message):
    __slots__ = ("time_ms", "registered", "deregistered", "updated", "session_ended", "epoch_started", "capability", "check_changed", "apply_version")
    TIME_MS_FIELD_NUMBER: _ClassVar[int]
    REGISTERED_FIELD_NUMBER: _ClassVar[int]
    DEREGISTERED_FIELD_NUMBER: _ClassVar[int]
    UPDATED_FIELD_NUMBER: _ClassVar[int]
    SESSION_ENDED_FIELD_NUMBER: _ClassVar[int]
    EPOCH_STARTED_FIELD_NUMBER: _ClassVar[int]
    CAPABILITY_FIELD_NUMBER: _ClassVar[int]
    CHECK_CHANGED_FIELD_NUMBER: _ClassVar[int]
    APPLY_VERSION_FIELD_NUMBER: _ClassVar[int]
    time_ms: int
    registered: InstanceRegistered
    deregistered: InstanceDeregistered
    updated: InstanceUpdated
    session_ended: SessionEnded
    epoch_started: EpochStarted
    capability: CapabilityEntry
    check_changed: CheckChanged
    apply_version: int
    def __init__(self, time_ms: _Optional[int] = ..., registered: _Optional[_Union[InstanceRegistered, _Mapping]] = ..., deregistered: _Optional[_Union[InstanceDeregistered, _Mapping]] = ..., updated: _Optional[_Union[InstanceUpdated, _Mapping]] = ..., session_ended: _Optional[_Union[SessionEnded, _Mapping]] = ..., epoch_started: _Optional[_Union[EpochStarted, _Mapping]] = ..., capability: _Optional[_Union[CapabilityEntry, _Mapping]] = ..., check_changed: _Optional[_Union[CheckChanged, _Mapping]] = ..., apply_version: _Optional[int] = ...) -> None: ...

class InstanceRegistered(_message.Message):
    __slots__ = ("service", "instance", "session_id", "condition")
    SERVICE_FIELD_NUMBER: _ClassVar[int]
    INSTANCE_FIELD_NUMBER: _ClassVar[int]
    SESSION_ID_FIELD_NUMBER: _ClassVar[int]
    CONDITION_FIELD_NUMBER: _ClassVar[int]
    service: _model_pb2.ServiceKey
    instance: _model_pb2.Instance
    session_id: bytes
    condition: _native_pb2.Condition
    def __init__(self, service: _Optional[_Union[_model_pb2.ServiceKey, _Mapping]] = ..., instance: _Optional[_Union[_model_pb2.Instance, _Mapping]] = ..., session_id: _Optional[bytes] = ..., condition: _Optional[_Union[_native_pb2.Condition, _Mapping]] = ...) -> None: ...

class InstanceDeregistered(_message.Message):
    __slots__ = ("service", "instance_id", "session_id", "any_owner", "if_revision", "author", "is_lost")
    SERVICE_FIELD_NUMBER: _ClassVar[int]
    INSTANCE_ID_FIELD_NUMBER: _ClassVar[int]
    SESSION_ID_FIELD_NUMBER: _ClassVar[int]
    ANY_OWNER_FIELD_NUMBER: _ClassVar[int]
    IF_REVISION_FIELD_NUMBER: _ClassVar[int]
    AUTHOR_FIELD_NUMBER: _ClassVar[int]
    IS_LOST_FIELD_NUMBER: _ClassVar[int]
    service: _model_pb2.ServiceKey
    instance_id: str
    session_id: bytes
    any_owner: bool
    if_revision: int
    author: str
    is_lost: bool
    def __init__(self, service: _Optional[_Union[_model_pb2.ServiceKey, _Mapping]] = ..., instance_id: _Optional[str] = ..., session_id: _Optional[bytes] = ..., any_owner: _Optional[bool] = ..., if_revision: _Optional[int] = ..., author: _Optional[str] = ..., is_lost: _Optional[bool] = ...) -> None: ...

class InstanceUpdated(_message.Message):
    __slots__ = ("service", "instance_id", "session_id", "any_owner", "if_revision", "change", "author")
    SERVICE_FIELD_NUMBER: _ClassVar[int]
    INSTANCE_ID_FIELD_NUMBER: _ClassVar[int]
    SESSION_ID_FIELD_NUMBER: _ClassVar[int]
    ANY_OWNER_FIELD_NUMBER: _ClassVar[int]
    IF_REVISION_FIELD_NUMBER: _ClassVar[int]
    CHANGE_FIELD_NUMBER: _ClassVar[int]
    AUTHOR_FIELD_NUMBER: _ClassVar[int]
    service: _model_pb2.ServiceKey
    instance_id: str
    session_id: bytes
    any_owner: bool
    if_revision: int
    change: _native_pb2.InstanceChange
    author: str
    def __init__(self, service: _Optional[_Union[_model_pb2.ServiceKey, _Mapping]] = ..., instance_id: _Optional[str] = ..., session_id: _Optional[bytes] = ..., any_owner: _Optional[bool] = ..., if_revision: _Optional[int] = ..., change: _Optional[_Union[_native_pb2.InstanceChange, _Mapping]] = ..., author: _Optional[str] = ...) -> None: ...

class CheckChanged(_message.Message):
    __slots__ = ("service", "instance_id", "check_id", "check_revision", "state", "output")
    SERVICE_FIELD_NUMBER: _ClassVar[int]
    INSTANCE_ID_FIELD_NUMBER: _ClassVar[int]
    CHECK_ID_FIELD_NUMBER: _ClassVar[int]
    CHECK_REVISION_FIELD_NUMBER: _ClassVar[int]
    STATE_FIELD_NUMBER: _ClassVar[int]
    OUTPUT_FIELD_NUMBER: _ClassVar[int]
    service: _model_pb2.ServiceKey
    instance_id: str
    check_id: str
    check_revision: int
    state: _model_pb2.CheckState
    output: str
    def __init__(self, service: _Optional[_Union[_model_pb2.ServiceKey, _Mapping]] = ..., instance_id: _Optional[str] = ..., check_id: _Optional[str] = ..., check_revision: _Optional[int] = ..., state: _Optional[_Union[_model_pb2.CheckState, str]] = ..., output: _Optional[str] = ...) -> None: ...

class SessionEnded(_message.Message):
    __slots__ = ("session_id", "reason")
    SESSION_ID_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    session_id: bytes
    reason: SessionEnd
    def __init__(self, session_id: _Optional[bytes] = ..., reason: _Optional[_Union[SessionEnd, str]] = ...) -> None: ...

class EpochStarted(_message.Message):
    __slots__ = ("node_id",)
    NODE_ID_FIELD_NUMBER: _ClassVar[int]
    node_id: int
    def __init__(self, node_id: _Optional[int] = ...) -> None: ...

class CapabilityEntry(_message.Message):
    __slots__ = ("name", "body")
    NAME_FIELD_NUMBER: _ClassVar[int]
    BODY_FIELD_NUMBER: _ClassVar[int]
    name: str
    body: bytes
    def __init__(self, name: _Optional[str] = ..., body: _Optional[bytes] = ...) -> None: ...

class SnapshotChunk(_message.Message):
    __slots__ = ("epoch_starts", "services", "parts")
    EPOCH_STARTS_FIELD_NUMBER: _ClassVar[int]
    SERVICES_FIELD_NUMBER: _ClassVar[int]
    PARTS_FIELD_NUMBER: _ClassVar[int]
    epoch_starts: _containers.RepeatedCompositeFieldContainer[EpochStart]
    services: _containers.RepeatedCompositeFieldContainer[SnapshotService]
    parts: _containers.RepeatedCompositeFieldContainer[SnapshotPart]
    def __init__(self, epoch_starts: _Optional[_Iterable[_Union[EpochStart, _Mapping]]] = ..., services: _Optional[_Iterable[_Union[SnapshotService, _Mapping]]] = ..., parts: _Optional[_Iterable[_Union[SnapshotPart, _Mapping]]] = ...) -> None: ...

class SnapshotPart(_message.Message):
    __slots__ = ("name", "body")
    NAME_FIELD_NUMBER: _ClassVar[int]
    BODY_FIELD_NUMBER: _ClassVar[int]
    name: str
    body: bytes
    def __init__(self, name: _Optional[str] = ..., body: _Optional[bytes] = ...) -> None: ...

class EpochStart(_message.Message):
    __slots__ = ("epoch", "revision")
    EPOCH_FIELD_NUMBER: _ClassVar[int]
    REVISION_FIELD_NUMBER: _ClassVar[int]
    epoch: int
    revision: int
    def __init__(self, epoch: _Optional[int] = ..., revision: _Optional[int] = ...) -> None: ...

class SnapshotService(_message.Message):
    __slots__ = ("service", "revision", "instances", "out_of_service", "decisions")
    SERVICE_FIELD_NUMBER: _ClassVar[int]
    REVISION_FIELD_NUMBER: _ClassVar[int]
    INSTANCES_FIELD_NUMBER: _ClassVar[int]
    OUT_OF_SERVICE_FIELD_NUMBER: _ClassVar[int]
    DECISIONS_FIELD_NUMBER: _ClassVar[int]
    service: _model_pb2.ServiceKey
    revision: int
    instances: _containers.RepeatedCompositeFieldContainer[SnapshotInstance]
    out_of_service: _containers.RepeatedScalarFieldContainer[str]
    decisions: _containers.RepeatedCompositeFieldContainer[Decision]
    def __init__(self, service: _Optional[_Union[_model_pb2.ServiceKey, _Mapping]] = ..., revision: _Optional[int] = ..., instances: _Optional[_Iterable[_Union[SnapshotInstance, _Mapping]]] = ..., out_of_service: _Optional[_Iterable[str]] = ..., decisions: _Optional[_Iterable[_Union[Decision, _Mapping]]] = ...) -> None: ...

class Decision(_message.Message):
    __slots__ = ("instance_id", "out_of_service", "weight", "metadata_set", "metadata_removed", "left_ms", "unmarked", "marks_kept_ms", "only_for")
    class MetadataSetEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: str
        def __init__(self, key: _Optional[str] = ..., value: _Optional[str] = ...) -> None: ...
    INSTANCE_ID_FIELD_NUMBER: _ClassVar[int]
    OUT_OF_SERVICE_FIELD_NUMBER: _ClassVar[int]
    WEIGHT_FIELD_NUMBER: _ClassVar[int]
    METADATA_SET_FIELD_NUMBER: _ClassVar[int]
    METADATA_REMOVED_FIELD_NUMBER: _ClassVar[int]
    LEFT_MS_FIELD_NUMBER: _ClassVar[int]
    UNMARKED_FIELD_NUMBER: _ClassVar[int]
    MARKS_KEPT_MS_FIELD_NUMBER: _ClassVar[int]
    ONLY_FOR_FIELD_NUMBER: _ClassVar[int]
    instance_id: str
    out_of_service: bool
    weight: float
    metadata_set: _containers.ScalarMap[str, str]
    metadata_removed: _containers.RepeatedScalarFieldContainer[str]
    left_ms: int
    unmarked: Decision
    marks_kept_ms: int
    only_for: _containers.RepeatedScalarFieldContainer[bytes]
    def __init__(self, instance_id: _Optional[str] = ..., out_of_service: _Optional[bool] = ..., weight: _Optional[float] = ..., metadata_set: _Optional[_Mapping[str, str]] = ..., metadata_removed: _Optional[_Iterable[str]] = ..., left_ms: _Optional[int] = ..., unmarked: _Optional[_Union[Decision, _Mapping]] = ..., marks_kept_ms: _Optional[int] = ..., only_for: _Optional[_Iterable[bytes]] = ...) -> None: ...

class SnapshotInstance(_message.Message):
    __slots__ = ("id", "session_id", "persistent", "instance", "older", "newer", "definitions")
    ID_FIELD_NUMBER: _ClassVar[int]
    SESSION_ID_FIELD_NUMBER: _ClassVar[int]
    PERSISTENT_FIELD_NUMBER: _ClassVar[int]
    INSTANCE_FIELD_NUMBER: _ClassVar[int]
    OLDER_FIELD_NUMBER: _ClassVar[int]
    NEWER_FIELD_NUMBER: _ClassVar[int]
    DEFINITIONS_FIELD_NUMBER: _ClassVar[int]
    id: str
    session_id: bytes
    persistent: bool
    instance: bytes
    older: _containers.RepeatedCompositeFieldContainer[SnapshotOwner]
    newer: _containers.RepeatedCompositeFieldContainer[SnapshotOwner]
    definitions: bytes
    def __init__(self, id: _Optional[str] = ..., session_id: _Optional[bytes] = ..., persistent: _Optional[bool] = ..., instance: _Optional[bytes] = ..., older: _Optional[_Iterable[_Union[SnapshotOwner, _Mapping]]] = ..., newer: _Optional[_Iterable[_Union[SnapshotOwner, _Mapping]]] = ..., definitions: _Optional[bytes] = ...) -> None: ...

class SnapshotOwner(_message.Message):
    __slots__ = ("session_id", "persistent", "instance", "definitions")
    SESSION_ID_FIELD_NUMBER: _ClassVar[int]
    PERSISTENT_FIELD_NUMBER: _ClassVar[int]
    INSTANCE_FIELD_NUMBER: _ClassVar[int]
    DEFINITIONS_FIELD_NUMBER: _ClassVar[int]
    session_id: bytes
    persistent: bool
    instance: bytes
    definitions: bytes
    def __init__(self, session_id: _Optional[bytes] = ..., persistent: _Optional[bool] = ..., instance: _Optional[bytes] = ..., definitions: _Optional[bytes] = ...) -> None: ...
