from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class EncodedSpansView(_message.Message):
    __slots__ = ("resources",)
    class Scope(_message.Message):
        __slots__ = ("spans",)
        SPANS_FIELD_NUMBER: _ClassVar[int]
        spans: _containers.RepeatedScalarFieldContainer[bytes]
        def __init__(self, spans: _Optional[_Iterable[bytes]] = ...) -> None: ...
    class Resource(_message.Message):
        __slots__ = ("scopes",)
        SCOPES_FIELD_NUMBER: _ClassVar[int]
        scopes: _containers.RepeatedCompositeFieldContainer[EncodedSpansView.Scope]
        def __init__(self, scopes: _Optional[_Iterable[_Union[EncodedSpansView.Scope, _Mapping]]] = ...) -> None: ...
    RESOURCES_FIELD_NUMBER: _ClassVar[int]
    resources: _containers.RepeatedCompositeFieldContainer[EncodedSpansView.Resource]
    def __init__(self, resources: _Optional[_Iterable[_Union[EncodedSpansView.Resource, _Mapping]]] = ...) -> None: ...

class SpanFieldsView(_message.Message):
    __slots__ = ("resources",)
    class Span(_message.Message):
        __slots__ = ("trace_id", "span_id", "parent_id", "name", "kind", "start_ns", "end_ns", "attributes", "status")
        TRACE_ID_FIELD_NUMBER: _ClassVar[int]
        SPAN_ID_FIELD_NUMBER: _ClassVar[int]
        PARENT_ID_FIELD_NUMBER: _ClassVar[int]
        NAME_FIELD_NUMBER: _ClassVar[int]
        KIND_FIELD_NUMBER: _ClassVar[int]
        START_NS_FIELD_NUMBER: _ClassVar[int]
        END_NS_FIELD_NUMBER: _ClassVar[int]
        ATTRIBUTES_FIELD_NUMBER: _ClassVar[int]
        STATUS_FIELD_NUMBER: _ClassVar[int]
        trace_id: bytes
        span_id: bytes
        parent_id: bytes
        name: str
        kind: int
        start_ns: int
        end_ns: int
        attributes: _containers.RepeatedScalarFieldContainer[bytes]
        status: bytes
        def __init__(self, trace_id: _Optional[bytes] = ..., span_id: _Optional[bytes] = ..., parent_id: _Optional[bytes] = ..., name: _Optional[str] = ..., kind: _Optional[int] = ..., start_ns: _Optional[int] = ..., end_ns: _Optional[int] = ..., attributes: _Optional[_Iterable[bytes]] = ..., status: _Optional[bytes] = ...) -> None: ...
    class Scope(_message.Message):
        __slots__ = ("spans",)
        SPANS_FIELD_NUMBER: _ClassVar[int]
        spans: _containers.RepeatedCompositeFieldContainer[SpanFieldsView.Span]
        def __init__(self, spans: _Optional[_Iterable[_Union[SpanFieldsView.Span, _Mapping]]] = ...) -> None: ...
    class Resource(_message.Message):
        __slots__ = ("scopes",)
        SCOPES_FIELD_NUMBER: _ClassVar[int]
        scopes: _containers.RepeatedCompositeFieldContainer[SpanFieldsView.Scope]
        def __init__(self, scopes: _Optional[_Iterable[_Union[SpanFieldsView.Scope, _Mapping]]] = ...) -> None: ...
    RESOURCES_FIELD_NUMBER: _ClassVar[int]
    resources: _containers.RepeatedCompositeFieldContainer[SpanFieldsView.Resource]
    def __init__(self, resources: _Optional[_Iterable[_Union[SpanFieldsView.Resource, _Mapping]]] = ...) -> None: ...

class RpcStatusView(_message.Message):
    __slots__ = ("code", "message")
    CODE_FIELD_NUMBER: _ClassVar[int]
    MESSAGE_FIELD_NUMBER: _ClassVar[int]
    code: int
    message: str
    def __init__(self, code: _Optional[int] = ..., message: _Optional[str] = ...) -> None: ...
