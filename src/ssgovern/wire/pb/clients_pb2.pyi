from ssgovern.wire.pb import model_pb2 as _model_pb2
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

class UsesRequest(_message.Message):
    __slots__ = ("text", "addresses", "topics", "credential", "brief")
    TEXT_FIELD_NUMBER: _ClassVar[int]
    ADDRESSES_FIELD_NUMBER: _ClassVar[int]
    TOPICS_FIELD_NUMBER: _ClassVar[int]
    CREDENTIAL_FIELD_NUMBER: _ClassVar[int]
    BRIEF_FIELD_NUMBER: _ClassVar[int]
    text: str
    addresses: _containers.RepeatedScalarFieldContainer[str]
    topics: _containers.RepeatedCompositeFieldContainer[_model_pb2.ServiceKey]
    credential: str
    brief: bool
    def __init__(self, text: _Optional[str] = ..., addresses: _Optional[_Iterable[str]] = ..., topics: _Optional[_Iterable[_Union[_model_pb2.ServiceKey, _Mapping]]] = ..., credential: _Optional[str] = ..., brief: _Optional[bool] = ...) -> None: ...

class UsesResponse(_message.Message):
    __slots__ = ("clients", "instances", "more")
    CLIENTS_FIELD_NUMBER: _ClassVar[int]
    INSTANCES_FIELD_NUMBER: _ClassVar[int]
    MORE_FIELD_NUMBER: _ClassVar[int]
    clients: _containers.RepeatedCompositeFieldContainer[ClientUses]
    instances: _containers.RepeatedCompositeFieldContainer[RegisteredUse]
    more: bool
    def __init__(self, clients: _Optional[_Iterable[_Union[ClientUses, _Mapping]]] = ..., instances: _Optional[_Iterable[_Union[RegisteredUse, _Mapping]]] = ..., more: _Optional[bool] = ...) -> None: ...

class ClientUses(_message.Message):
    __slots__ = ("protocol", "application", "address", "topics")
    PROTOCOL_FIELD_NUMBER: _ClassVar[int]
    APPLICATION_FIELD_NUMBER: _ClassVar[int]
    ADDRESS_FIELD_NUMBER: _ClassVar[int]
    TOPICS_FIELD_NUMBER: _ClassVar[int]
    protocol: str
    application: str
    address: str
    topics: _containers.RepeatedCompositeFieldContainer[_model_pb2.ServiceKey]
    def __init__(self, protocol: _Optional[str] = ..., application: _Optional[str] = ..., address: _Optional[str] = ..., topics: _Optional[_Iterable[_Union[_model_pb2.ServiceKey, _Mapping]]] = ...) -> None: ...

class RegisteredUse(_message.Message):
    __slots__ = ("service", "application", "address")
    SERVICE_FIELD_NUMBER: _ClassVar[int]
    APPLICATION_FIELD_NUMBER: _ClassVar[int]
    ADDRESS_FIELD_NUMBER: _ClassVar[int]
    service: _model_pb2.ServiceKey
    application: str
    address: str
    def __init__(self, service: _Optional[_Union[_model_pb2.ServiceKey, _Mapping]] = ..., application: _Optional[str] = ..., address: _Optional[str] = ...) -> None: ...

class NamesRequest(_message.Message):
    __slots__ = ("addresses",)
    ADDRESSES_FIELD_NUMBER: _ClassVar[int]
    addresses: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, addresses: _Optional[_Iterable[str]] = ...) -> None: ...

class NamesResponse(_message.Message):
    __slots__ = ("names",)
    class NamesEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: str
        def __init__(self, key: _Optional[str] = ..., value: _Optional[str] = ...) -> None: ...
    NAMES_FIELD_NUMBER: _ClassVar[int]
    names: _containers.ScalarMap[str, str]
    def __init__(self, names: _Optional[_Mapping[str, str]] = ...) -> None: ...

class LostConnectionsRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class LostConnectionsResponse(_message.Message):
    __slots__ = ("ids",)
    IDS_FIELD_NUMBER: _ClassVar[int]
    ids: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, ids: _Optional[_Iterable[str]] = ...) -> None: ...

class ClientFaultsRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class ClientFaultsResponse(_message.Message):
    __slots__ = ("faults",)
    FAULTS_FIELD_NUMBER: _ClassVar[int]
    faults: _containers.RepeatedCompositeFieldContainer[ClientFault]
    def __init__(self, faults: _Optional[_Iterable[_Union[ClientFault, _Mapping]]] = ...) -> None: ...

class ClientFault(_message.Message):
    __slots__ = ("kind", "client")
    KIND_FIELD_NUMBER: _ClassVar[int]
    CLIENT_FIELD_NUMBER: _ClassVar[int]
    kind: str
    client: str
    def __init__(self, kind: _Optional[str] = ..., client: _Optional[str] = ...) -> None: ...
