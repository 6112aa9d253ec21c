from ssgovern.wire.pb import model_pb2 as _model_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class Applied(_message.Message):
    __slots__ = ("services", "client_name", "roles")
    SERVICES_FIELD_NUMBER: _ClassVar[int]
    CLIENT_NAME_FIELD_NUMBER: _ClassVar[int]
    ROLES_FIELD_NUMBER: _ClassVar[int]
    services: _containers.RepeatedCompositeFieldContainer[AppliedService]
    client_name: str
    roles: str
    def __init__(self, services: _Optional[_Iterable[_Union[AppliedService, _Mapping]]] = ..., client_name: _Optional[str] = ..., roles: _Optional[str] = ...) -> None: ...

class AppliedService(_message.Message):
    __slots__ = ("service", "epoch", "revision", "age_ms", "version", "rejection", "rejected_revision", "warning")
    SERVICE_FIELD_NUMBER: _ClassVar[int]
    EPOCH_FIELD_NUMBER: _ClassVar[int]
    REVISION_FIELD_NUMBER: _ClassVar[int]
    AGE_MS_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    REJECTION_FIELD_NUMBER: _ClassVar[int]
    REJECTED_REVISION_FIELD_NUMBER: _ClassVar[int]
    WARNING_FIELD_NUMBER: _ClassVar[int]
    service: _model_pb2.ServiceKey
    epoch: int
    revision: int
    age_ms: int
    version: int
    rejection: str
    rejected_revision: int
    warning: str
    def __init__(self, service: _Optional[_Union[_model_pb2.ServiceKey, _Mapping]] = ..., epoch: _Optional[int] = ..., revision: _Optional[int] = ..., age_ms: _Optional[int] = ..., version: _Optional[int] = ..., rejection: _Optional[str] = ..., rejected_revision: _Optional[int] = ..., warning: _Optional[str] = ...) -> None: ...

class SubscribersRequest(_message.Message):
    __slots__ = ("service", "page_size", "after", "of_ports", "with_readers")
    SERVICE_FIELD_NUMBER: _ClassVar[int]
    PAGE_SIZE_FIELD_NUMBER: _ClassVar[int]
    AFTER_FIELD_NUMBER: _ClassVar[int]
    OF_PORTS_FIELD_NUMBER: _ClassVar[int]
    WITH_READERS_FIELD_NUMBER: _ClassVar[int]
    service: _model_pb2.ServiceKey
    page_size: int
    after: bytes
    of_ports: bool
    with_readers: bool
    def __init__(self, service: _Optional[_Union[_model_pb2.ServiceKey, _Mapping]] = ..., page_size: _Optional[int] = ..., after: _Optional[bytes] = ..., of_ports: _Optional[bool] = ..., with_readers: _Optional[bool] = ...) -> None: ...

class SubscribersResponse(_message.Message):
    __slots__ = ("epoch", "revision", "subscribers", "next_after", "unconfirmed_ports")
    EPOCH_FIELD_NUMBER: _ClassVar[int]
    REVISION_FIELD_NUMBER: _ClassVar[int]
    SUBSCRIBERS_FIELD_NUMBER: _ClassVar[int]
    NEXT_AFTER_FIELD_NUMBER: _ClassVar[int]
    UNCONFIRMED_PORTS_FIELD_NUMBER: _ClassVar[int]
    epoch: int
    revision: int
    subscribers: _containers.RepeatedCompositeFieldContainer[ServiceSubscriber]
    next_after: bytes
    unconfirmed_ports: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, epoch: _Optional[int] = ..., revision: _Optional[int] = ..., subscribers: _Optional[_Iterable[_Union[ServiceSubscriber, _Mapping]]] = ..., next_after: _Optional[bytes] = ..., unconfirmed_ports: _Optional[_Iterable[str]] = ...) -> None: ...

class ServiceSubscriber(_message.Message):
    __slots__ = ("session_id", "client_name", "address", "says", "epoch", "revision", "behind_ms", "disconnected", "version", "rejection", "features", "warning", "roles", "port", "stated_address", "instance_id")
    SESSION_ID_FIELD_NUMBER: _ClassVar[int]
    CLIENT_NAME_FIELD_NUMBER: _ClassVar[int]
    ADDRESS_FIELD_NUMBER: _ClassVar[int]
    SAYS_FIELD_NUMBER: _ClassVar[int]
    EPOCH_FIELD_NUMBER: _ClassVar[int]
    REVISION_FIELD_NUMBER: _ClassVar[int]
    BEHIND_MS_FIELD_NUMBER: _ClassVar[int]
    DISCONNECTED_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    REJECTION_FIELD_NUMBER: _ClassVar[int]
    FEATURES_FIELD_NUMBER: _ClassVar[int]
    WARNING_FIELD_NUMBER: _ClassVar[int]
    ROLES_FIELD_NUMBER: _ClassVar[int]
    PORT_FIELD_NUMBER: _ClassVar[int]
    STATED_ADDRESS_FIELD_NUMBER: _ClassVar[int]
    INSTANCE_ID_FIELD_NUMBER: _ClassVar[int]
    session_id: bytes
    client_name: str
    address: str
    says: bool
    epoch: int
    revision: int
    behind_ms: int
    disconnected: bool
    version: int
    rejection: str
    features: str
    warning: str
    roles: str
    port: str
    stated_address: str
    instance_id: str
    def __init__(self, session_id: _Optional[bytes] = ..., client_name: _Optional[str] = ..., address: _Optional[str] = ..., says: _Optional[bool] = ..., epoch: _Optional[int] = ..., revision: _Optional[int] = ..., behind_ms: _Optional[int] = ..., disconnected: _Optional[bool] = ..., version: _Optional[int] = ..., rejection: _Optional[str] = ..., features: _Optional[str] = ..., warning: _Optional[str] = ..., roles: _Optional[str] = ..., port: _Optional[str] = ..., stated_address: _Optional[str] = ..., instance_id: _Optional[str] = ...) -> None: ...

class AwaitAppliedRequest(_message.Message):
    __slots__ = ("service", "epoch", "revision", "timeout_ms", "nodes", "sought", "found")
    SERVICE_FIELD_NUMBER: _ClassVar[int]
    EPOCH_FIELD_NUMBER: _ClassVar[int]
    REVISION_FIELD_NUMBER: _ClassVar[int]
    TIMEOUT_MS_FIELD_NUMBER: _ClassVar[int]
    NODES_FIELD_NUMBER: _ClassVar[int]
    SOUGHT_FIELD_NUMBER: _ClassVar[int]
    FOUND_FIELD_NUMBER: _ClassVar[int]
    service: _model_pb2.ServiceKey
    epoch: int
    revision: int
    timeout_ms: int
    nodes: _containers.RepeatedScalarFieldContainer[int]
    sought: _containers.RepeatedScalarFieldContainer[int]
    found: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, service: _Optional[_Union[_model_pb2.ServiceKey, _Mapping]] = ..., epoch: _Optional[int] = ..., revision: _Optional[int] = ..., timeout_ms: _Optional[int] = ..., nodes: _Optional[_Iterable[int]] = ..., sought: _Optional[_Iterable[int]] = ..., found: _Optional[_Iterable[int]] = ...) -> None: ...

class AwaitAppliedResponse(_message.Message):
    __slots__ = ("applied", "lacking", "lacking_total", "silent", "silent_total", "subscribers_total", "node_lacks", "rejected", "rejected_total", "unconfirmed_ports", "nodes", "doubts", "absent", "found")
    class NodesEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: int
        value: AwaitAppliedResponse
        def __init__(self, key: _Optional[int] = ..., value: _Optional[_Union[AwaitAppliedResponse, _Mapping]] = ...) -> None: ...
    APPLIED_FIELD_NUMBER: _ClassVar[int]
    LACKING_FIELD_NUMBER: _ClassVar[int]
    LACKING_TOTAL_FIELD_NUMBER: _ClassVar[int]
    SILENT_FIELD_NUMBER: _ClassVar[int]
    SILENT_TOTAL_FIELD_NUMBER: _ClassVar[int]
    SUBSCRIBERS_TOTAL_FIELD_NUMBER: _ClassVar[int]
    NODE_LACKS_FIELD_NUMBER: _ClassVar[int]
    REJECTED_FIELD_NUMBER: _ClassVar[int]
    REJECTED_TOTAL_FIELD_NUMBER: _ClassVar[int]
    UNCONFIRMED_PORTS_FIELD_NUMBER: _ClassVar[int]
    NODES_FIELD_NUMBER: _ClassVar[int]
    DOUBTS_FIELD_NUMBER: _ClassVar[int]
    ABSENT_FIELD_NUMBER: _ClassVar[int]
    FOUND_FIELD_NUMBER: _ClassVar[int]
    applied: bool
    lacking: _containers.RepeatedCompositeFieldContainer[ServiceSubscriber]
    lacking_total: int
    silent: _containers.RepeatedCompositeFieldContainer[ServiceSubscriber]
    silent_total: int
    subscribers_total: int
    node_lacks: bool
    rejected: _containers.RepeatedCompositeFieldContainer[ServiceSubscriber]
    rejected_total: int
    unconfirmed_ports: _containers.RepeatedScalarFieldContainer[str]
    nodes: _containers.MessageMap[int, AwaitAppliedResponse]
    doubts: _containers.RepeatedScalarFieldContainer[str]
    absent: _containers.RepeatedScalarFieldContainer[int]
    found: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, applied: _Optional[bool] = ..., lacking: _Optional[_Iterable[_Union[ServiceSubscriber, _Mapping]]] = ..., lacking_total: _Optional[int] = ..., silent: _Optional[_Iterable[_Union[ServiceSubscriber, _Mapping]]] = ..., silent_total: _Optional[int] = ..., subscribers_total: _Optional[int] = ..., node_lacks: _Optional[bool] = ..., rejected: _Optional[_Iterable[_Union[ServiceSubscriber, _Mapping]]] = ..., rejected_total: _Optional[int] = ..., unconfirmed_ports: _Optional[_Iterable[str]] = ..., nodes: _Optional[_Mapping[int, AwaitAppliedResponse]] = ..., doubts: _Optional[_Iterable[str]] = ..., absent: _Optional[_Iterable[int]] = ..., found: _Optional[_Iterable[int]] = ...) -> None: ...
