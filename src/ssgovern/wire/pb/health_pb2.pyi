from ssgovern.wire.pb import native_pb2 as _native_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class HealthDepth(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    HEALTH_VERDICT: _ClassVar[HealthDepth]
    HEALTH_DOCTOR: _ClassVar[HealthDepth]
    HEALTH_BUNDLE: _ClassVar[HealthDepth]
HEALTH_VERDICT: HealthDepth
HEALTH_DOCTOR: HealthDepth
HEALTH_BUNDLE: HealthDepth

class HealthRequest(_message.Message):
    __slots__ = ("depth",)
    DEPTH_FIELD_NUMBER: _ClassVar[int]
    depth: HealthDepth
    def __init__(self, depth: _Optional[_Union[HealthDepth, str]] = ...) -> None: ...

class HealthResponse(_message.Message):
    __slots__ = ("findings", "versions", "reports")
    class VersionsEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: int
        value: str
        def __init__(self, key: _Optional[int] = ..., value: _Optional[str] = ...) -> None: ...
    FINDINGS_FIELD_NUMBER: _ClassVar[int]
    VERSIONS_FIELD_NUMBER: _ClassVar[int]
    REPORTS_FIELD_NUMBER: _ClassVar[int]
    findings: _containers.RepeatedCompositeFieldContainer[HealthFinding]
    versions: _containers.ScalarMap[int, str]
    reports: _containers.RepeatedCompositeFieldContainer[NodeReport]
    def __init__(self, findings: _Optional[_Iterable[_Union[HealthFinding, _Mapping]]] = ..., versions: _Optional[_Mapping[int, str]] = ..., reports: _Optional[_Iterable[_Union[NodeReport, _Mapping]]] = ...) -> None: ...

class HealthFinding(_message.Message):
    __slots__ = ("check", "level", "problem", "remedy", "detail", "nodes", "cause")
    CHECK_FIELD_NUMBER: _ClassVar[int]
    LEVEL_FIELD_NUMBER: _ClassVar[int]
    PROBLEM_FIELD_NUMBER: _ClassVar[int]
    REMEDY_FIELD_NUMBER: _ClassVar[int]
    DETAIL_FIELD_NUMBER: _ClassVar[int]
    NODES_FIELD_NUMBER: _ClassVar[int]
    CAUSE_FIELD_NUMBER: _ClassVar[int]
    check: str
    level: str
    problem: str
    remedy: str
    detail: str
    nodes: _containers.RepeatedScalarFieldContainer[int]
    cause: str
    def __init__(self, check: _Optional[str] = ..., level: _Optional[str] = ..., problem: _Optional[str] = ..., remedy: _Optional[str] = ..., detail: _Optional[str] = ..., nodes: _Optional[_Iterable[int]] = ..., cause: _Optional[str] = ...) -> None: ...

class NodeReport(_message.Message):
    __slots__ = ("node_id", "facts", "error", "ahead_ms_min", "ahead_ms_max")
    NODE_ID_FIELD_NUMBER: _ClassVar[int]
    FACTS_FIELD_NUMBER: _ClassVar[int]
    ERROR_FIELD_NUMBER: _ClassVar[int]
    AHEAD_MS_MIN_FIELD_NUMBER: _ClassVar[int]
    AHEAD_MS_MAX_FIELD_NUMBER: _ClassVar[int]
    node_id: int
    facts: NodeFacts
    error: str
    ahead_ms_min: int
    ahead_ms_max: int
    def __init__(self, node_id: _Optional[int] = ..., facts: _Optional[_Union[NodeFacts, _Mapping]] = ..., error: _Optional[str] = ..., ahead_ms_min: _Optional[int] = ..., ahead_ms_max: _Optional[int] = ...) -> None: ...

class NodeFacts(_message.Message):
    __slots__ = ("status", "received_ms", "answered_ms", "settings", "secrets", "keys", "certificates", "rejected_files", "links", "disk_free_bytes", "disk_fault", "descriptors_max", "descriptors_open", "slow", "machine", "metrics", "warnings", "backup", "expired_tokens", "notices", "overloads", "refused_clients", "polling", "protection")
    class SettingsEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: str
        def __init__(self, key: _Optional[str] = ..., value: _Optional[str] = ...) -> None: ...
    class RejectedFilesEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: str
        def __init__(self, key: _Optional[str] = ..., value: _Optional[str] = ...) -> None: ...
    class ExpiredTokensEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: TokenRefusals
        def __init__(self, key: _Optional[str] = ..., value: _Optional[_Union[TokenRefusals, _Mapping]] = ...) -> None: ...
    STATUS_FIELD_NUMBER: _ClassVar[int]
    RECEIVED_MS_FIELD_NUMBER: _ClassVar[int]
    ANSWERED_MS_FIELD_NUMBER: _ClassVar[int]
    SETTINGS_FIELD_NUMBER: _ClassVar[int]
    SECRETS_FIELD_NUMBER: _ClassVar[int]
    KEYS_FIELD_NUMBER: _ClassVar[int]
    CERTIFICATES_FIELD_NUMBER: _ClassVar[int]
    REJECTED_FILES_FIELD_NUMBER: _ClassVar[int]
    LINKS_FIELD_NUMBER: _ClassVar[int]
    DISK_FREE_BYTES_FIELD_NUMBER: _ClassVar[int]
    DISK_FAULT_FIELD_NUMBER: _ClassVar[int]
    DESCRIPTORS_MAX_FIELD_NUMBER: _ClassVar[int]
    DESCRIPTORS_OPEN_FIELD_NUMBER: _ClassVar[int]
    SLOW_FIELD_NUMBER: _ClassVar[int]
    MACHINE_FIELD_NUMBER: _ClassVar[int]
    METRICS_FIELD_NUMBER: _ClassVar[int]
    WARNINGS_FIELD_NUMBER: _ClassVar[int]
    BACKUP_FIELD_NUMBER: _ClassVar[int]
    EXPIRED_TOKENS_FIELD_NUMBER: _ClassVar[int]
    NOTICES_FIELD_NUMBER: _ClassVar[int]
    OVERLOADS_FIELD_NUMBER: _ClassVar[int]
    REFUSED_CLIENTS_FIELD_NUMBER: _ClassVar[int]
    POLLING_FIELD_NUMBER: _ClassVar[int]
    PROTECTION_FIELD_NUMBER: _ClassVar[int]
    status: _native_pb2.StatusResponse
    received_ms: int
    answered_ms: int
    settings: _containers.ScalarMap[str, str]
    secrets: _native_pb2.AcceptedSecrets
    keys: KeyFacts
    certificates: _containers.RepeatedCompositeFieldContainer[CertificateFacts]
    rejected_files: _containers.ScalarMap[str, str]
    links: _containers.RepeatedCompositeFieldContainer[LinkFacts]
    disk_free_bytes: int
    disk_fault: str
    descriptors_max: int
    descriptors_open: int
    slow: bool
    machine: MachineFacts
    metrics: str
    warnings: _containers.RepeatedScalarFieldContainer[str]
    backup: BackupFacts
    expired_tokens: _containers.MessageMap[str, TokenRefusals]
    notices: NoticeFacts
    overloads: _containers.RepeatedCompositeFieldContainer[OverloadFacts]
    refused_clients: _containers.RepeatedCompositeFieldContainer[RefusedClient]
    polling: PollingFacts
    protection: ProtectionFacts
    def __init__(self, status: _Optional[_Union[_native_pb2.StatusResponse, _Mapping]] = ..., received_ms: _Optional[int] = ..., answered_ms: _Optional[int] = ..., settings: _Optional[_Mapping[str, str]] = ..., secrets: _Optional[_Union[_native_pb2.AcceptedSecrets, _Mapping]] = ..., keys: _Optional[_Union[KeyFacts, _Mapping]] = ..., certificates: _Optional[_Iterable[_Union[CertificateFacts, _Mapping]]] = ..., rejected_files: _Optional[_Mapping[str, str]] = ..., links: _Optional[_Iterable[_Union[LinkFacts, _Mapping]]] = ..., disk_free_bytes: _Optional[int] = ..., disk_fault: _Optional[str] = ..., descriptors_max: _Optional[int] = ..., descriptors_open: _Optional[int] = ..., slow: _Optional[bool] = ..., machine: _Optional[_Union[MachineFacts, _Mapping]] = ..., metrics: _Optional[str] = ..., warnings: _Optional[_Iterable[str]] = ..., backup: _Optional[_Union[BackupFacts, _Mapping]] = ..., expired_tokens: _Optional[_Mapping[str, TokenRefusals]] = ..., notices: _Optional[_Union[NoticeFacts, _Mapping]] = ..., overloads: _Optional[_Iterable[_Union[OverloadFacts, _Mapping]]] = ..., refused_clients: _Optional[_Iterable[_Union[RefusedClient, _Mapping]]] = ..., polling: _Optional[_Union[PollingFacts, _Mapping]] = ..., protection: _Optional[_Union[ProtectionFacts, _Mapping]] = ...) -> None: ...

class ProtectionFacts(_message.Message):
    __slots__ = ("lasted_ms", "ended_ago_ms")
    LASTED_MS_FIELD_NUMBER: _ClassVar[int]
    ENDED_AGO_MS_FIELD_NUMBER: _ClassVar[int]
    lasted_ms: int
    ended_ago_ms: int
    def __init__(self, lasted_ms: _Optional[int] = ..., ended_ago_ms: _Optional[int] = ...) -> None: ...

class PollingFacts(_message.Message):
    __slots__ = ("programs", "programs_max", "bound", "refused", "without_upgrade")
    PROGRAMS_FIELD_NUMBER: _ClassVar[int]
    PROGRAMS_MAX_FIELD_NUMBER: _ClassVar[int]
    BOUND_FIELD_NUMBER: _ClassVar[int]
    REFUSED_FIELD_NUMBER: _ClassVar[int]
    WITHOUT_UPGRADE_FIELD_NUMBER: _ClassVar[int]
    programs: int
    programs_max: int
    bound: str
    refused: int
    without_upgrade: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, programs: _Optional[int] = ..., programs_max: _Optional[int] = ..., bound: _Optional[str] = ..., refused: _Optional[int] = ..., without_upgrade: _Optional[_Iterable[str]] = ...) -> None: ...

class OverloadFacts(_message.Message):
    __slots__ = ("shortage", "port", "turned_away")
    SHORTAGE_FIELD_NUMBER: _ClassVar[int]
    PORT_FIELD_NUMBER: _ClassVar[int]
    TURNED_AWAY_FIELD_NUMBER: _ClassVar[int]
    shortage: str
    port: str
    turned_away: int
    def __init__(self, shortage: _Optional[str] = ..., port: _Optional[str] = ..., turned_away: _Optional[int] = ...) -> None: ...

class BackupFacts(_message.Message):
    __slots__ = ("taken_ms", "failure", "lacks_space", "lacks_cluster")
    TAKEN_MS_FIELD_NUMBER: _ClassVar[int]
    FAILURE_FIELD_NUMBER: _ClassVar[int]
    LACKS_SPACE_FIELD_NUMBER: _ClassVar[int]
    LACKS_CLUSTER_FIELD_NUMBER: _ClassVar[int]
    taken_ms: int
    failure: str
    lacks_space: bool
    lacks_cluster: bool
    def __init__(self, taken_ms: _Optional[int] = ..., failure: _Optional[str] = ..., lacks_space: _Optional[bool] = ..., lacks_cluster: _Optional[bool] = ...) -> None: ...

class BackupTaken(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class TokenRefusals(_message.Message):
    __slots__ = ("count", "last_ms")
    COUNT_FIELD_NUMBER: _ClassVar[int]
    LAST_MS_FIELD_NUMBER: _ClassVar[int]
    count: int
    last_ms: int
    def __init__(self, count: _Optional[int] = ..., last_ms: _Optional[int] = ...) -> None: ...

class NoticeFacts(_message.Message):
    __slots__ = ("receivers", "problems", "controller_lost_ms", "controller_found_ms")
    RECEIVERS_FIELD_NUMBER: _ClassVar[int]
    PROBLEMS_FIELD_NUMBER: _ClassVar[int]
    CONTROLLER_LOST_MS_FIELD_NUMBER: _ClassVar[int]
    CONTROLLER_FOUND_MS_FIELD_NUMBER: _ClassVar[int]
    receivers: _containers.RepeatedScalarFieldContainer[str]
    problems: _containers.RepeatedScalarFieldContainer[str]
    controller_lost_ms: int
    controller_found_ms: int
    def __init__(self, receivers: _Optional[_Iterable[str]] = ..., problems: _Optional[_Iterable[str]] = ..., controller_lost_ms: _Optional[int] = ..., controller_found_ms: _Optional[int] = ...) -> None: ...

class RefusedClient(_message.Message):
    __slots__ = ("port", "address", "name", "reason", "rules_item", "has_stopped_listening")
    PORT_FIELD_NUMBER: _ClassVar[int]
    ADDRESS_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    RULES_ITEM_FIELD_NUMBER: _ClassVar[int]
    HAS_STOPPED_LISTENING_FIELD_NUMBER: _ClassVar[int]
    port: str
    address: str
    name: str
    reason: str
    rules_item: str
    has_stopped_listening: bool
    def __init__(self, port: _Optional[str] = ..., address: _Optional[str] = ..., name: _Optional[str] = ..., reason: _Optional[str] = ..., rules_item: _Optional[str] = ..., has_stopped_listening: _Optional[bool] = ...) -> None: ...

class KeyFacts(_message.Message):
    __slots__ = ("held", "used")
    class UsedEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: int
        def __init__(self, key: _Optional[str] = ..., value: _Optional[int] = ...) -> None: ...
    HELD_FIELD_NUMBER: _ClassVar[int]
    USED_FIELD_NUMBER: _ClassVar[int]
    held: _containers.RepeatedScalarFieldContainer[str]
    used: _containers.ScalarMap[str, int]
    def __init__(self, held: _Optional[_Iterable[str]] = ..., used: _Optional[_Mapping[str, int]] = ...) -> None: ...

class CertificateFacts(_message.Message):
    __slots__ = ("subject", "not_before_ms", "not_after_ms")
    SUBJECT_FIELD_NUMBER: _ClassVar[int]
    NOT_BEFORE_MS_FIELD_NUMBER: _ClassVar[int]
    NOT_AFTER_MS_FIELD_NUMBER: _ClassVar[int]
    subject: str
    not_before_ms: int
    not_after_ms: int
    def __init__(self, subject: _Optional[str] = ..., not_before_ms: _Optional[int] = ..., not_after_ms: _Optional[int] = ...) -> None: ...

class LinkFacts(_message.Message):
    __slots__ = ("node_id", "failure", "round_trip_us", "cause", "lost_percent")
    NODE_ID_FIELD_NUMBER: _ClassVar[int]
    FAILURE_FIELD_NUMBER: _ClassVar[int]
    ROUND_TRIP_US_FIELD_NUMBER: _ClassVar[int]
    CAUSE_FIELD_NUMBER: _ClassVar[int]
    LOST_PERCENT_FIELD_NUMBER: _ClassVar[int]
    node_id: int
    failure: str
    round_trip_us: int
    cause: str
    lost_percent: int
    def __init__(self, node_id: _Optional[int] = ..., failure: _Optional[str] = ..., round_trip_us: _Optional[int] = ..., cause: _Optional[str] = ..., lost_percent: _Optional[int] = ...) -> None: ...

class MachineFacts(_message.Message):
    __slots__ = ("host_name", "platform", "data_path", "file_system", "exposed", "is_supervised", "memory_bytes_max", "log_writes", "log_writes_slow", "connections_refused", "has_weak_secret", "is_access_controlled", "certificate_reloads", "changed_settings", "configuration_fault", "rejected_nodes", "rejected_causes")
    class RejectedNodesEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: int
        value: str
        def __init__(self, key: _Optional[int] = ..., value: _Optional[str] = ...) -> None: ...
    class RejectedCausesEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: int
        value: str
        def __init__(self, key: _Optional[int] = ..., value: _Optional[str] = ...) -> None: ...
    HOST_NAME_FIELD_NUMBER: _ClassVar[int]
    PLATFORM_FIELD_NUMBER: _ClassVar[int]
    DATA_PATH_FIELD_NUMBER: _ClassVar[int]
    FILE_SYSTEM_FIELD_NUMBER: _ClassVar[int]
    EXPOSED_FIELD_NUMBER: _ClassVar[int]
    IS_SUPERVISED_FIELD_NUMBER: _ClassVar[int]
    MEMORY_BYTES_MAX_FIELD_NUMBER: _ClassVar[int]
    LOG_WRITES_FIELD_NUMBER: _ClassVar[int]
    LOG_WRITES_SLOW_FIELD_NUMBER: _ClassVar[int]
    CONNECTIONS_REFUSED_FIELD_NUMBER: _ClassVar[int]
    HAS_WEAK_SECRET_FIELD_NUMBER: _ClassVar[int]
    IS_ACCESS_CONTROLLED_FIELD_NUMBER: _ClassVar[int]
    CERTIFICATE_RELOADS_FIELD_NUMBER: _ClassVar[int]
    CHANGED_SETTINGS_FIELD_NUMBER: _ClassVar[int]
    CONFIGURATION_FAULT_FIELD_NUMBER: _ClassVar[int]
    REJECTED_NODES_FIELD_NUMBER: _ClassVar[int]
    REJECTED_CAUSES_FIELD_NUMBER: _ClassVar[int]
    host_name: str
    platform: str
    data_path: str
    file_system: str
    exposed: _containers.RepeatedScalarFieldContainer[str]
    is_supervised: bool
    memory_bytes_max: int
    log_writes: int
    log_writes_slow: int
    connections_refused: int
    has_weak_secret: bool
    is_access_controlled: bool
    certificate_reloads: int
    changed_settings: _containers.RepeatedScalarFieldContainer[str]
    configuration_fault: str
    rejected_nodes: _containers.ScalarMap[int, str]
    rejected_causes: _containers.ScalarMap[int, str]
    def __init__(self, host_name: _Optional[str] = ..., platform: _Optional[str] = ..., data_path: _Optional[str] = ..., file_system: _Optional[str] = ..., exposed: _Optional[_Iterable[str]] = ..., is_supervised: _Optional[bool] = ..., memory_bytes_max: _Optional[int] = ..., log_writes: _Optional[int] = ..., log_writes_slow: _Optional[int] = ..., connections_refused: _Optional[int] = ..., has_weak_secret: _Optional[bool] = ..., is_access_controlled: _Optional[bool] = ..., certificate_reloads: _Optional[int] = ..., changed_settings: _Optional[_Iterable[str]] = ..., configuration_fault: _Optional[str] = ..., rejected_nodes: _Optional[_Mapping[int, str]] = ..., rejected_causes: _Optional[_Mapping[int, str]] = ...) -> None: ...
