from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class PortClientsRequest(_message.Message):
    __slots__ = ("after",)
    AFTER_FIELD_NUMBER: _ClassVar[int]
    after: bytes
    def __init__(self, after: _Optional[bytes] = ...) -> None: ...

class PortClientsResponse(_message.Message):
    __slots__ = ("clients", "next_after", "incomplete")
    CLIENTS_FIELD_NUMBER: _ClassVar[int]
    NEXT_AFTER_FIELD_NUMBER: _ClassVar[int]
    INCOMPLETE_FIELD_NUMBER: _ClassVar[int]
    clients: _containers.RepeatedCompositeFieldContainer[PortClient]
    next_after: bytes
    incomplete: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, clients: _Optional[_Iterable[_Union[PortClient, _Mapping]]] = ..., next_after: _Optional[bytes] = ..., incomplete: _Optional[_Iterable[str]] = ...) -> None: ...

class PortClient(_message.Message):
    __slots__ = ("protocol", "application", "version", "address", "stated_address", "user", "has_weak_password", "is_tls", "idle_ms")
    PROTOCOL_FIELD_NUMBER: _ClassVar[int]
    APPLICATION_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    ADDRESS_FIELD_NUMBER: _ClassVar[int]
    STATED_ADDRESS_FIELD_NUMBER: _ClassVar[int]
    USER_FIELD_NUMBER: _ClassVar[int]
    HAS_WEAK_PASSWORD_FIELD_NUMBER: _ClassVar[int]
    IS_TLS_FIELD_NUMBER: _ClassVar[int]
    IDLE_MS_FIELD_NUMBER: _ClassVar[int]
    protocol: str
    application: str
    version: str
    address: str
    stated_address: str
    user: str
    has_weak_password: bool
    is_tls: bool
    idle_ms: int
    def __init__(self, protocol: _Optional[str] = ..., application: _Optional[str] = ..., version: _Optional[str] = ..., address: _Optional[str] = ..., stated_address: _Optional[str] = ..., user: _Optional[str] = ..., has_weak_password: _Optional[bool] = ..., is_tls: _Optional[bool] = ..., idle_ms: _Optional[int] = ...) -> None: ...
