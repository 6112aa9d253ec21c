from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class Status(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    STATUS_UP: _ClassVar[Status]
    STATUS_STARTING: _ClassVar[Status]
    STATUS_STOPPING: _ClassVar[Status]
    STATUS_DOWN: _ClassVar[Status]

class CheckKind(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    CHECK_KIND_TTL: _ClassVar[CheckKind]
    CHECK_KIND_HTTP: _ClassVar[CheckKind]
    CHECK_KIND_TCP: _ClassVar[CheckKind]
    CHECK_KIND_GRPC: _ClassVar[CheckKind]

class CheckState(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    CHECK_STATE_CRITICAL: _ClassVar[CheckState]
    CHECK_STATE_WARNING: _ClassVar[CheckState]
    CHECK_STATE_PASSING: _ClassVar[CheckState]
STATUS_UP: Status
STATUS_STARTING: Status
STATUS_STOPPING: Status
STATUS_DOWN: Status
CHECK_KIND_TTL: CheckKind
CHECK_KIND_HTTP: CheckKind
CHECK_KIND_TCP: CheckKind
CHECK_KIND_GRPC: CheckKind
CHECK_STATE_CRITICAL: CheckState
CHECK_STATE_WARNING: CheckState
CHECK_STATE_PASSING: CheckState

class ServiceKey(_message.Message):
    __slots__ = ("namespace", "group", "service")
    NAMESPACE_FIELD_NUMBER: _ClassVar[int]
    GROUP_FIELD_NUMBER: _ClassVar[int]
    SERVICE_FIELD_NUMBER: _ClassVar[int]
    namespace: str
    group: str
    service: str
    def __init__(self, namespace: _Optional[str] = ..., group: _Optional[str] = ..., service: _Optional[str] = ...) -> None: ...

class Instance(_message.Message):
    __slots__ = ("id", "host", "port", "weight", "status", "zone", "version", "metadata", "persistent", "unhealthy", "out_of_service", "revision", "registered_at_ms", "lease_ms", "own", "unhealthy_since_ms", "foreign", "remove_after_ms", "checks", "failing")
    class MetadataEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: str
        def __init__(self, key: _Optional[str] = ..., value: _Optional[str] = ...) -> None: ...
    ID_FIELD_NUMBER: _ClassVar[int]
    HOST_FIELD_NUMBER: _ClassVar[int]
    PORT_FIELD_NUMBER: _ClassVar[int]
    WEIGHT_FIELD_NUMBER: _ClassVar[int]
    STATUS_FIELD_NUMBER: _ClassVar[int]
    ZONE_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    METADATA_FIELD_NUMBER: _ClassVar[int]
    PERSISTENT_FIELD_NUMBER: _ClassVar[int]
    UNHEALTHY_FIELD_NUMBER: _ClassVar[int]
    OUT_OF_SERVICE_FIELD_NUMBER: _ClassVar[int]
    REVISION_FIELD_NUMBER: _ClassVar[int]
    REGISTERED_AT_MS_FIELD_NUMBER: _ClassVar[int]
    LEASE_MS_FIELD_NUMBER: _ClassVar[int]
    OWN_FIELD_NUMBER: _ClassVar[int]
    UNHEALTHY_SINCE_MS_FIELD_NUMBER: _ClassVar[int]
    FOREIGN_FIELD_NUMBER: _ClassVar[int]
    REMOVE_AFTER_MS_FIELD_NUMBER: _ClassVar[int]
    CHECKS_FIELD_NUMBER: _ClassVar[int]
    FAILING_FIELD_NUMBER: _ClassVar[int]
    id: str
    host: str
    port: int
    weight: float
    status: Status
    zone: str
    version: str
    metadata: _containers.ScalarMap[str, str]
    persistent: bool
    unhealthy: bool
    out_of_service: bool
    revision: int
    registered_at_ms: int
    lease_ms: int
    own: Own
    unhealthy_since_ms: int
    foreign: Foreign
    remove_after_ms: int
    checks: _containers.RepeatedCompositeFieldContainer[Check]
    failing: bool
    def __init__(self, id: _Optional[str] = ..., host: _Optional[str] = ..., port: _Optional[int] = ..., weight: _Optional[float] = ..., status: _Optional[_Union[Status, str]] = ..., zone: _Optional[str] = ..., version: _Optional[str] = ..., metadata: _Optional[_Mapping[str, str]] = ..., persistent: _Optional[bool] = ..., unhealthy: _Optional[bool] = ..., out_of_service: _Optional[bool] = ..., revision: _Optional[int] = ..., registered_at_ms: _Optional[int] = ..., lease_ms: _Optional[int] = ..., own: _Optional[_Union[Own, _Mapping]] = ..., unhealthy_since_ms: _Optional[int] = ..., foreign: _Optional[_Union[Foreign, _Mapping]] = ..., remove_after_ms: _Optional[int] = ..., checks: _Optional[_Iterable[_Union[Check, _Mapping]]] = ..., failing: _Optional[bool] = ...) -> None: ...

class Foreign(_message.Message):
    __slots__ = ("protocol", "document")
    PROTOCOL_FIELD_NUMBER: _ClassVar[int]
    DOCUMENT_FIELD_NUMBER: _ClassVar[int]
    protocol: str
    document: bytes
    def __init__(self, protocol: _Optional[str] = ..., document: _Optional[bytes] = ...) -> None: ...

class Check(_message.Message):
    __slots__ = ("id", "kind", "target", "interval_ms", "timeout_ms", "method", "headers", "body", "tls", "tls_skip_verify", "failures_before_critical", "passes_before_passing", "state", "output", "origin", "revision", "follow_redirects")
    class HeadersEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: str
        def __init__(self, key: _Optional[str] = ..., value: _Optional[str] = ...) -> None: ...
    ID_FIELD_NUMBER: _ClassVar[int]
    KIND_FIELD_NUMBER: _ClassVar[int]
    TARGET_FIELD_NUMBER: _ClassVar[int]
    INTERVAL_MS_FIELD_NUMBER: _ClassVar[int]
    TIMEOUT_MS_FIELD_NUMBER: _ClassVar[int]
    METHOD_FIELD_NUMBER: _ClassVar[int]
    HEADERS_FIELD_NUMBER: _ClassVar[int]
    BODY_FIELD_NUMBER: _ClassVar[int]
    TLS_FIELD_NUMBER: _ClassVar[int]
    TLS_SKIP_VERIFY_FIELD_NUMBER: _ClassVar[int]
    FAILURES_BEFORE_CRITICAL_FIELD_NUMBER: _ClassVar[int]
    PASSES_BEFORE_PASSING_FIELD_NUMBER: _ClassVar[int]
    STATE_FIELD_NUMBER: _ClassVar[int]
    OUTPUT_FIELD_NUMBER: _ClassVar[int]
    ORIGIN_FIELD_NUMBER: _ClassVar[int]
    REVISION_FIELD_NUMBER: _ClassVar[int]
    FOLLOW_REDIRECTS_FIELD_NUMBER: _ClassVar[int]
    id: str
    kind: CheckKind
    target: str
    interval_ms: int
    timeout_ms: int
    method: str
    headers: _containers.ScalarMap[str, str]
    body: str
    tls: bool
    tls_skip_verify: bool
    failures_before_critical: int
    passes_before_passing: int
    state: CheckState
    output: str
    origin: str
    revision: int
    follow_redirects: bool
    def __init__(self, id: _Optional[str] = ..., kind: _Optional[_Union[CheckKind, str]] = ..., target: _Optional[str] = ..., interval_ms: _Optional[int] = ..., timeout_ms: _Optional[int] = ..., method: _Optional[str] = ..., headers: _Optional[_Mapping[str, str]] = ..., body: _Optional[str] = ..., tls: _Optional[bool] = ..., tls_skip_verify: _Optional[bool] = ..., failures_before_critical: _Optional[int] = ..., passes_before_passing: _Optional[int] = ..., state: _Optional[_Union[CheckState, str]] = ..., output: _Optional[str] = ..., origin: _Optional[str] = ..., revision: _Optional[int] = ..., follow_redirects: _Optional[bool] = ...) -> None: ...

class Own(_message.Message):
    __slots__ = ("weight", "metadata")
    WEIGHT_FIELD_NUMBER: _ClassVar[int]
    METADATA_FIELD_NUMBER: _ClassVar[int]
    weight: float
    metadata: OwnMetadata
    def __init__(self, weight: _Optional[float] = ..., metadata: _Optional[_Union[OwnMetadata, _Mapping]] = ...) -> None: ...

class OwnMetadata(_message.Message):
    __slots__ = ("pairs",)
    class PairsEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: str
        def __init__(self, key: _Optional[str] = ..., value: _Optional[str] = ...) -> None: ...
    PAIRS_FIELD_NUMBER: _ClassVar[int]
    pairs: _containers.ScalarMap[str, str]
    def __init__(self, pairs: _Optional[_Mapping[str, str]] = ...) -> None: ...

class Document(_message.Message):
    __slots__ = ("id", "body")
    ID_FIELD_NUMBER: _ClassVar[int]
    BODY_FIELD_NUMBER: _ClassVar[int]
    id: str
    body: bytes
    def __init__(self, id: _Optional[str] = ..., body: _Optional[bytes] = ...) -> None: ...
