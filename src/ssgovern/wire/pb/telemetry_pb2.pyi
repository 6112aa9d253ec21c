from ssgovern.wire.pb import model_pb2 as _model_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class TelemetryReport(_message.Message):
    __slots__ = ("reporter", "sequence", "sent_ms", "namespace", "service", "instance", "version", "machine", "calls", "spans", "logs", "samples", "losses", "retried", "attempts", "ejected", "waiting", "rules", "marking")
    REPORTER_FIELD_NUMBER: _ClassVar[int]
    SEQUENCE_FIELD_NUMBER: _ClassVar[int]
    SENT_MS_FIELD_NUMBER: _ClassVar[int]
    NAMESPACE_FIELD_NUMBER: _ClassVar[int]
    SERVICE_FIELD_NUMBER: _ClassVar[int]
    INSTANCE_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    MACHINE_FIELD_NUMBER: _ClassVar[int]
    CALLS_FIELD_NUMBER: _ClassVar[int]
    SPANS_FIELD_NUMBER: _ClassVar[int]
    LOGS_FIELD_NUMBER: _ClassVar[int]
    SAMPLES_FIELD_NUMBER: _ClassVar[int]
    LOSSES_FIELD_NUMBER: _ClassVar[int]
    RETRIED_FIELD_NUMBER: _ClassVar[int]
    ATTEMPTS_FIELD_NUMBER: _ClassVar[int]
    EJECTED_FIELD_NUMBER: _ClassVar[int]
    WAITING_FIELD_NUMBER: _ClassVar[int]
    RULES_FIELD_NUMBER: _ClassVar[int]
    MARKING_FIELD_NUMBER: _ClassVar[int]
    reporter: bytes
    sequence: int
    sent_ms: int
    namespace: str
    service: str
    instance: str
    version: str
    machine: str
    calls: _containers.RepeatedCompositeFieldContainer[ReportedCalls]
    spans: _containers.RepeatedCompositeFieldContainer[ReportedSpan]
    logs: _containers.RepeatedCompositeFieldContainer[ReportedLog]
    samples: _containers.RepeatedCompositeFieldContainer[ReportedSample]
    losses: _containers.RepeatedCompositeFieldContainer[ReportedLoss]
    retried: _containers.RepeatedCompositeFieldContainer[ReportedCalls]
    attempts: _containers.RepeatedCompositeFieldContainer[ReportedCalls]
    ejected: _containers.RepeatedCompositeFieldContainer[ReportedCalls]
    waiting: _containers.RepeatedCompositeFieldContainer[ReportedCalls]
    rules: _containers.RepeatedCompositeFieldContainer[ReportedRule]
    marking: str
    def __init__(self, reporter: _Optional[bytes] = ..., sequence: _Optional[int] = ..., sent_ms: _Optional[int] = ..., namespace: _Optional[str] = ..., service: _Optional[str] = ..., instance: _Optional[str] = ..., version: _Optional[str] = ..., machine: _Optional[str] = ..., calls: _Optional[_Iterable[_Union[ReportedCalls, _Mapping]]] = ..., spans: _Optional[_Iterable[_Union[ReportedSpan, _Mapping]]] = ..., logs: _Optional[_Iterable[_Union[ReportedLog, _Mapping]]] = ..., samples: _Optional[_Iterable[_Union[ReportedSample, _Mapping]]] = ..., losses: _Optional[_Iterable[_Union[ReportedLoss, _Mapping]]] = ..., retried: _Optional[_Iterable[_Union[ReportedCalls, _Mapping]]] = ..., attempts: _Optional[_Iterable[_Union[ReportedCalls, _Mapping]]] = ..., ejected: _Optional[_Iterable[_Union[ReportedCalls, _Mapping]]] = ..., waiting: _Optional[_Iterable[_Union[ReportedCalls, _Mapping]]] = ..., rules: _Optional[_Iterable[_Union[ReportedRule, _Mapping]]] = ..., marking: _Optional[str] = ...) -> None: ...

class ReportedCalls(_message.Message):
    __slots__ = ("time_ms", "is_incoming", "peer", "route", "method", "status_class", "lane", "version", "cells", "counts", "instance", "is_marked")
    TIME_MS_FIELD_NUMBER: _ClassVar[int]
    IS_INCOMING_FIELD_NUMBER: _ClassVar[int]
    PEER_FIELD_NUMBER: _ClassVar[int]
    ROUTE_FIELD_NUMBER: _ClassVar[int]
    METHOD_FIELD_NUMBER: _ClassVar[int]
    STATUS_CLASS_FIELD_NUMBER: _ClassVar[int]
    LANE_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    CELLS_FIELD_NUMBER: _ClassVar[int]
    COUNTS_FIELD_NUMBER: _ClassVar[int]
    INSTANCE_FIELD_NUMBER: _ClassVar[int]
    IS_MARKED_FIELD_NUMBER: _ClassVar[int]
    time_ms: int
    is_incoming: bool
    peer: str
    route: str
    method: str
    status_class: int
    lane: str
    version: str
    cells: _containers.RepeatedScalarFieldContainer[int]
    counts: _containers.RepeatedScalarFieldContainer[int]
    instance: str
    is_marked: bool
    def __init__(self, time_ms: _Optional[int] = ..., is_incoming: _Optional[bool] = ..., peer: _Optional[str] = ..., route: _Optional[str] = ..., method: _Optional[str] = ..., status_class: _Optional[int] = ..., lane: _Optional[str] = ..., version: _Optional[str] = ..., cells: _Optional[_Iterable[int]] = ..., counts: _Optional[_Iterable[int]] = ..., instance: _Optional[str] = ..., is_marked: _Optional[bool] = ...) -> None: ...

class ReportedRule(_message.Message):
    __slots__ = ("time_ms", "callee", "source", "rule", "passed", "refused", "resource", "resource_type", "failed", "completed", "completed_ms")
    TIME_MS_FIELD_NUMBER: _ClassVar[int]
    CALLEE_FIELD_NUMBER: _ClassVar[int]
    SOURCE_FIELD_NUMBER: _ClassVar[int]
    RULE_FIELD_NUMBER: _ClassVar[int]
    PASSED_FIELD_NUMBER: _ClassVar[int]
    REFUSED_FIELD_NUMBER: _ClassVar[int]
    RESOURCE_FIELD_NUMBER: _ClassVar[int]
    RESOURCE_TYPE_FIELD_NUMBER: _ClassVar[int]
    FAILED_FIELD_NUMBER: _ClassVar[int]
    COMPLETED_FIELD_NUMBER: _ClassVar[int]
    COMPLETED_MS_FIELD_NUMBER: _ClassVar[int]
    time_ms: int
    callee: str
    source: str
    rule: str
    passed: int
    refused: int
    resource: str
    resource_type: str
    failed: int
    completed: int
    completed_ms: int
    def __init__(self, time_ms: _Optional[int] = ..., callee: _Optional[str] = ..., source: _Optional[str] = ..., rule: _Optional[str] = ..., passed: _Optional[int] = ..., refused: _Optional[int] = ..., resource: _Optional[str] = ..., resource_type: _Optional[str] = ..., failed: _Optional[int] = ..., completed: _Optional[int] = ..., completed_ms: _Optional[int] = ...) -> None: ...

class ReportedSpan(_message.Message):
    __slots__ = ("trace_id", "span_id", "parent_id", "name", "kind", "start_us", "duration_us", "failed", "peer", "route", "lane", "attributes")
    class AttributesEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: str
        def __init__(self, key: _Optional[str] = ..., value: _Optional[str] = ...) -> None: ...
    TRACE_ID_FIELD_NUMBER: _ClassVar[int]
    SPAN_ID_FIELD_NUMBER: _ClassVar[int]
    PARENT_ID_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    KIND_FIELD_NUMBER: _ClassVar[int]
    START_US_FIELD_NUMBER: _ClassVar[int]
    DURATION_US_FIELD_NUMBER: _ClassVar[int]
    FAILED_FIELD_NUMBER: _ClassVar[int]
    PEER_FIELD_NUMBER: _ClassVar[int]
    ROUTE_FIELD_NUMBER: _ClassVar[int]
    LANE_FIELD_NUMBER: _ClassVar[int]
    ATTRIBUTES_FIELD_NUMBER: _ClassVar[int]
    trace_id: bytes
    span_id: bytes
    parent_id: bytes
    name: str
    kind: int
    start_us: int
    duration_us: int
    failed: bool
    peer: str
    route: str
    lane: str
    attributes: _containers.ScalarMap[str, str]
    def __init__(self, trace_id: _Optional[bytes] = ..., span_id: _Optional[bytes] = ..., parent_id: _Optional[bytes] = ..., name: _Optional[str] = ..., kind: _Optional[int] = ..., start_us: _Optional[int] = ..., duration_us: _Optional[int] = ..., failed: _Optional[bool] = ..., peer: _Optional[str] = ..., route: _Optional[str] = ..., lane: _Optional[str] = ..., attributes: _Optional[_Mapping[str, str]] = ...) -> None: ...

class ReportedLog(_message.Message):
    __slots__ = ("time_us", "severity", "body", "trace_id", "span_id", "lane", "attributes")
    class AttributesEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: str
        def __init__(self, key: _Optional[str] = ..., value: _Optional[str] = ...) -> None: ...
    TIME_US_FIELD_NUMBER: _ClassVar[int]
    SEVERITY_FIELD_NUMBER: _ClassVar[int]
    BODY_FIELD_NUMBER: _ClassVar[int]
    TRACE_ID_FIELD_NUMBER: _ClassVar[int]
    SPAN_ID_FIELD_NUMBER: _ClassVar[int]
    LANE_FIELD_NUMBER: _ClassVar[int]
    ATTRIBUTES_FIELD_NUMBER: _ClassVar[int]
    time_us: int
    severity: int
    body: str
    trace_id: bytes
    span_id: bytes
    lane: str
    attributes: _containers.ScalarMap[str, str]
    def __init__(self, time_us: _Optional[int] = ..., severity: _Optional[int] = ..., body: _Optional[str] = ..., trace_id: _Optional[bytes] = ..., span_id: _Optional[bytes] = ..., lane: _Optional[str] = ..., attributes: _Optional[_Mapping[str, str]] = ...) -> None: ...

class ReportedSample(_message.Message):
    __slots__ = ("time_ms", "name", "labels", "value", "is_total")
    class LabelsEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: str
        def __init__(self, key: _Optional[str] = ..., value: _Optional[str] = ...) -> None: ...
    TIME_MS_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    LABELS_FIELD_NUMBER: _ClassVar[int]
    VALUE_FIELD_NUMBER: _ClassVar[int]
    IS_TOTAL_FIELD_NUMBER: _ClassVar[int]
    time_ms: int
    name: str
    labels: _containers.ScalarMap[str, str]
    value: float
    is_total: bool
    def __init__(self, time_ms: _Optional[int] = ..., name: _Optional[str] = ..., labels: _Optional[_Mapping[str, str]] = ..., value: _Optional[float] = ..., is_total: _Optional[bool] = ...) -> None: ...

class ReportedLoss(_message.Message):
    __slots__ = ("what", "count")
    WHAT_FIELD_NUMBER: _ClassVar[int]
    COUNT_FIELD_NUMBER: _ClassVar[int]
    what: str
    count: int
    def __init__(self, what: _Optional[str] = ..., count: _Optional[int] = ...) -> None: ...

class TelemetryReceipt(_message.Message):
    __slots__ = ("is_repeat", "dropped")
    IS_REPEAT_FIELD_NUMBER: _ClassVar[int]
    DROPPED_FIELD_NUMBER: _ClassVar[int]
    is_repeat: bool
    dropped: int
    def __init__(self, is_repeat: _Optional[bool] = ..., dropped: _Optional[int] = ...) -> None: ...

class CollectorsRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class CollectorsResponse(_message.Message):
    __slots__ = ("collectors",)
    COLLECTORS_FIELD_NUMBER: _ClassVar[int]
    collectors: _containers.RepeatedCompositeFieldContainer[CollectorAddress]
    def __init__(self, collectors: _Optional[_Iterable[_Union[CollectorAddress, _Mapping]]] = ...) -> None: ...

class CollectorAddress(_message.Message):
    __slots__ = ("id", "host", "port", "is_available", "is_at_node", "node_id", "store", "mapped_port")
    ID_FIELD_NUMBER: _ClassVar[int]
    HOST_FIELD_NUMBER: _ClassVar[int]
    PORT_FIELD_NUMBER: _ClassVar[int]
    IS_AVAILABLE_FIELD_NUMBER: _ClassVar[int]
    IS_AT_NODE_FIELD_NUMBER: _ClassVar[int]
    NODE_ID_FIELD_NUMBER: _ClassVar[int]
    STORE_FIELD_NUMBER: _ClassVar[int]
    MAPPED_PORT_FIELD_NUMBER: _ClassVar[int]
    id: str
    host: str
    port: int
    is_available: bool
    is_at_node: bool
    node_id: int
    store: str
    mapped_port: int
    def __init__(self, id: _Optional[str] = ..., host: _Optional[str] = ..., port: _Optional[int] = ..., is_available: _Optional[bool] = ..., is_at_node: _Optional[bool] = ..., node_id: _Optional[int] = ..., store: _Optional[str] = ..., mapped_port: _Optional[int] = ...) -> None: ...

class AdmitCollectorRequest(_message.Message):
    __slots__ = ("id", "host", "port")
    ID_FIELD_NUMBER: _ClassVar[int]
    HOST_FIELD_NUMBER: _ClassVar[int]
    PORT_FIELD_NUMBER: _ClassVar[int]
    id: str
    host: str
    port: int
    def __init__(self, id: _Optional[str] = ..., host: _Optional[str] = ..., port: _Optional[int] = ...) -> None: ...

class AdmitCollectorResponse(_message.Message):
    __slots__ = ("is_access_controlled", "proof", "query_keys")
    IS_ACCESS_CONTROLLED_FIELD_NUMBER: _ClassVar[int]
    PROOF_FIELD_NUMBER: _ClassVar[int]
    QUERY_KEYS_FIELD_NUMBER: _ClassVar[int]
    is_access_controlled: bool
    proof: str
    query_keys: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, is_access_controlled: _Optional[bool] = ..., proof: _Optional[str] = ..., query_keys: _Optional[_Iterable[str]] = ...) -> None: ...

class SenderRightsRequest(_message.Message):
    __slots__ = ("token",)
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    token: str
    def __init__(self, token: _Optional[str] = ...) -> None: ...

class SenderRightsResponse(_message.Message):
    __slots__ = ("refusal", "services")
    REFUSAL_FIELD_NUMBER: _ClassVar[int]
    SERVICES_FIELD_NUMBER: _ClassVar[int]
    refusal: str
    services: _containers.RepeatedCompositeFieldContainer[_model_pb2.ServiceKey]
    def __init__(self, refusal: _Optional[str] = ..., services: _Optional[_Iterable[_Union[_model_pb2.ServiceKey, _Mapping]]] = ...) -> None: ...

class ServiceClientsRequest(_message.Message):
    __slots__ = ("namespace",)
    NAMESPACE_FIELD_NUMBER: _ClassVar[int]
    namespace: str
    def __init__(self, namespace: _Optional[str] = ...) -> None: ...

class ServiceClientsResponse(_message.Message):
    __slots__ = ("clients",)
    CLIENTS_FIELD_NUMBER: _ClassVar[int]
    clients: _containers.RepeatedCompositeFieldContainer[ServiceClient]
    def __init__(self, clients: _Optional[_Iterable[_Union[ServiceClient, _Mapping]]] = ...) -> None: ...

class ServiceClient(_message.Message):
    __slots__ = ("session_id", "client_name", "follows", "registers", "is_xds")
    SESSION_ID_FIELD_NUMBER: _ClassVar[int]
    CLIENT_NAME_FIELD_NUMBER: _ClassVar[int]
    FOLLOWS_FIELD_NUMBER: _ClassVar[int]
    REGISTERS_FIELD_NUMBER: _ClassVar[int]
    IS_XDS_FIELD_NUMBER: _ClassVar[int]
    session_id: bytes
    client_name: str
    follows: _containers.RepeatedScalarFieldContainer[str]
    registers: _containers.RepeatedScalarFieldContainer[str]
    is_xds: bool
    def __init__(self, session_id: _Optional[bytes] = ..., client_name: _Optional[str] = ..., follows: _Optional[_Iterable[str]] = ..., registers: _Optional[_Iterable[str]] = ..., is_xds: _Optional[bool] = ...) -> None: ...

class TelemetryQueryRequest(_message.Message):
    __slots__ = ("kind", "query_json")
    KIND_FIELD_NUMBER: _ClassVar[int]
    QUERY_JSON_FIELD_NUMBER: _ClassVar[int]
    kind: str
    query_json: bytes
    def __init__(self, kind: _Optional[str] = ..., query_json: _Optional[bytes] = ...) -> None: ...

class TelemetryQueryResponse(_message.Message):
    __slots__ = ("answer_json",)
    ANSWER_JSON_FIELD_NUMBER: _ClassVar[int]
    answer_json: bytes
    def __init__(self, answer_json: _Optional[bytes] = ...) -> None: ...

class AlarmDocumentsRequest(_message.Message):
    __slots__ = ("page_token", "shards")
    PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    SHARDS_FIELD_NUMBER: _ClassVar[int]
    page_token: str
    shards: bytes
    def __init__(self, page_token: _Optional[str] = ..., shards: _Optional[bytes] = ...) -> None: ...

class AlarmDocumentsResponse(_message.Message):
    __slots__ = ("documents", "next_page_token")
    DOCUMENTS_FIELD_NUMBER: _ClassVar[int]
    NEXT_PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    documents: _containers.RepeatedCompositeFieldContainer[AlarmDocument]
    next_page_token: str
    def __init__(self, documents: _Optional[_Iterable[_Union[AlarmDocument, _Mapping]]] = ..., next_page_token: _Optional[str] = ...) -> None: ...

class AlarmDocument(_message.Message):
    __slots__ = ("item", "revision")
    ITEM_FIELD_NUMBER: _ClassVar[int]
    REVISION_FIELD_NUMBER: _ClassVar[int]
    item: _model_pb2.ServiceKey
    revision: int
    def __init__(self, item: _Optional[_Union[_model_pb2.ServiceKey, _Mapping]] = ..., revision: _Optional[int] = ...) -> None: ...

class AlarmsRequest(_message.Message):
    __slots__ = ("request_json", "name")
    REQUEST_JSON_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    request_json: bytes
    name: str
    def __init__(self, request_json: _Optional[bytes] = ..., name: _Optional[str] = ...) -> None: ...
