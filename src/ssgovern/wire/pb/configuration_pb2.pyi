from ssgovern.wire.pb import model_pb2 as _model_pb2
from ssgovern.wire.pb import native_pb2 as _native_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class ConfigVersion(_message.Message):
    __slots__ = ("id", "version", "type", "content", "size_bytes", "checksum", "content_elsewhere", "published_at_ms", "author", "comment", "description", "labels", "deleted", "restores", "revision", "audience", "secret", "key_id", "proposal", "approved_by", "release", "prepared_for", "compiled", "service_revision", "keep", "credential", "accepted")
    class LabelsEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: str
        def __init__(self, key: _Optional[str] = ..., value: _Optional[str] = ...) -> None: ...
    ID_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    TYPE_FIELD_NUMBER: _ClassVar[int]
    CONTENT_FIELD_NUMBER: _ClassVar[int]
    SIZE_BYTES_FIELD_NUMBER: _ClassVar[int]
    CHECKSUM_FIELD_NUMBER: _ClassVar[int]
    CONTENT_ELSEWHERE_FIELD_NUMBER: _ClassVar[int]
    PUBLISHED_AT_MS_FIELD_NUMBER: _ClassVar[int]
    AUTHOR_FIELD_NUMBER: _ClassVar[int]
    COMMENT_FIELD_NUMBER: _ClassVar[int]
    DESCRIPTION_FIELD_NUMBER: _ClassVar[int]
    LABELS_FIELD_NUMBER: _ClassVar[int]
    DELETED_FIELD_NUMBER: _ClassVar[int]
    RESTORES_FIELD_NUMBER: _ClassVar[int]
    REVISION_FIELD_NUMBER: _ClassVar[int]
    AUDIENCE_FIELD_NUMBER: _ClassVar[int]
    SECRET_FIELD_NUMBER: _ClassVar[int]
    KEY_ID_FIELD_NUMBER: _ClassVar[int]
    PROPOSAL_FIELD_NUMBER: _ClassVar[int]
    APPROVED_BY_FIELD_NUMBER: _ClassVar[int]
    RELEASE_FIELD_NUMBER: _ClassVar[int]
    PREPARED_FOR_FIELD_NUMBER: _ClassVar[int]
    COMPILED_FIELD_NUMBER: _ClassVar[int]
    SERVICE_REVISION_FIELD_NUMBER: _ClassVar[int]
    KEEP_FIELD_NUMBER: _ClassVar[int]
    CREDENTIAL_FIELD_NUMBER: _ClassVar[int]
    ACCEPTED_FIELD_NUMBER: _ClassVar[int]
    id: str
    version: int
    type: str
    content: bytes
    size_bytes: int
    checksum: bytes
    content_elsewhere: bool
    published_at_ms: int
    author: str
    comment: str
    description: str
    labels: _containers.ScalarMap[str, str]
    deleted: bool
    restores: int
    revision: int
    audience: ConfigAudience
    secret: bool
    key_id: str
    proposal: int
    approved_by: str
    release: ConfigRelease
    prepared_for: str
    compiled: bytes
    service_revision: int
    keep: ConfigKeep
    credential: str
    accepted: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, id: _Optional[str] = ..., version: _Optional[int] = ..., type: _Optional[str] = ..., content: _Optional[bytes] = ..., size_bytes: _Optional[int] = ..., checksum: _Optional[bytes] = ..., content_elsewhere: _Optional[bool] = ..., published_at_ms: _Optional[int] = ..., author: _Optional[str] = ..., comment: _Optional[str] = ..., description: _Optional[str] = ..., labels: _Optional[_Mapping[str, str]] = ..., deleted: _Optional[bool] = ..., restores: _Optional[int] = ..., revision: _Optional[int] = ..., audience: _Optional[_Union[ConfigAudience, _Mapping]] = ..., secret: _Optional[bool] = ..., key_id: _Optional[str] = ..., proposal: _Optional[int] = ..., approved_by: _Optional[str] = ..., release: _Optional[_Union[ConfigRelease, _Mapping]] = ..., prepared_for: _Optional[str] = ..., compiled: _Optional[bytes] = ..., service_revision: _Optional[int] = ..., keep: _Optional[_Union[ConfigKeep, _Mapping]] = ..., credential: _Optional[str] = ..., accepted: _Optional[_Iterable[str]] = ...) -> None: ...

class ConfigKeep(_message.Message):
    __slots__ = ("type", "description", "labels", "as_text", "proposal")
    TYPE_FIELD_NUMBER: _ClassVar[int]
    DESCRIPTION_FIELD_NUMBER: _ClassVar[int]
    LABELS_FIELD_NUMBER: _ClassVar[int]
    AS_TEXT_FIELD_NUMBER: _ClassVar[int]
    PROPOSAL_FIELD_NUMBER: _ClassVar[int]
    type: bool
    description: bool
    labels: bool
    as_text: bool
    proposal: bool
    def __init__(self, type: _Optional[bool] = ..., description: _Optional[bool] = ..., labels: _Optional[bool] = ..., as_text: _Optional[bool] = ..., proposal: _Optional[bool] = ...) -> None: ...

class ConfigRelease(_message.Message):
    __slots__ = ("name", "members")
    NAME_FIELD_NUMBER: _ClassVar[int]
    MEMBERS_FIELD_NUMBER: _ClassVar[int]
    name: str
    members: _containers.RepeatedCompositeFieldContainer[ConfigMember]
    def __init__(self, name: _Optional[str] = ..., members: _Optional[_Iterable[_Union[ConfigMember, _Mapping]]] = ...) -> None: ...

class ConfigMember(_message.Message):
    __slots__ = ("item", "version", "before", "epoch", "revision", "deleted")
    ITEM_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    BEFORE_FIELD_NUMBER: _ClassVar[int]
    EPOCH_FIELD_NUMBER: _ClassVar[int]
    REVISION_FIELD_NUMBER: _ClassVar[int]
    DELETED_FIELD_NUMBER: _ClassVar[int]
    item: str
    version: int
    before: int
    epoch: int
    revision: int
    deleted: bool
    def __init__(self, item: _Optional[str] = ..., version: _Optional[int] = ..., before: _Optional[int] = ..., epoch: _Optional[int] = ..., revision: _Optional[int] = ..., deleted: _Optional[bool] = ...) -> None: ...

class ConfigAttempt(_message.Message):
    __slots__ = ("release", "epoch", "revision")
    RELEASE_FIELD_NUMBER: _ClassVar[int]
    EPOCH_FIELD_NUMBER: _ClassVar[int]
    REVISION_FIELD_NUMBER: _ClassVar[int]
    release: str
    epoch: int
    revision: int
    def __init__(self, release: _Optional[str] = ..., epoch: _Optional[int] = ..., revision: _Optional[int] = ...) -> None: ...

class ConfigAudience(_message.Message):
    __slots__ = ("names", "zones", "labels", "percent")
    class LabelsEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: str
        def __init__(self, key: _Optional[str] = ..., value: _Optional[str] = ...) -> None: ...
    NAMES_FIELD_NUMBER: _ClassVar[int]
    ZONES_FIELD_NUMBER: _ClassVar[int]
    LABELS_FIELD_NUMBER: _ClassVar[int]
    PERCENT_FIELD_NUMBER: _ClassVar[int]
    names: _containers.RepeatedScalarFieldContainer[str]
    zones: _containers.RepeatedScalarFieldContainer[str]
    labels: _containers.ScalarMap[str, str]
    percent: int
    def __init__(self, names: _Optional[_Iterable[str]] = ..., zones: _Optional[_Iterable[str]] = ..., labels: _Optional[_Mapping[str, str]] = ..., percent: _Optional[int] = ...) -> None: ...

class ConfigEntry(_message.Message):
    __slots__ = ("published", "resealed", "proposed", "decided", "release", "purged", "closed_kept")
    PUBLISHED_FIELD_NUMBER: _ClassVar[int]
    RESEALED_FIELD_NUMBER: _ClassVar[int]
    PROPOSED_FIELD_NUMBER: _ClassVar[int]
    DECIDED_FIELD_NUMBER: _ClassVar[int]
    RELEASE_FIELD_NUMBER: _ClassVar[int]
    PURGED_FIELD_NUMBER: _ClassVar[int]
    CLOSED_KEPT_FIELD_NUMBER: _ClassVar[int]
    published: ConfigPublished
    resealed: ConfigResealed
    proposed: ConfigPublished
    decided: ConfigDecided
    release: ConfigReleaseEntry
    purged: ConfigPurged
    closed_kept: ConfigClosedKept
    def __init__(self, published: _Optional[_Union[ConfigPublished, _Mapping]] = ..., resealed: _Optional[_Union[ConfigResealed, _Mapping]] = ..., proposed: _Optional[_Union[ConfigPublished, _Mapping]] = ..., decided: _Optional[_Union[ConfigDecided, _Mapping]] = ..., release: _Optional[_Union[ConfigReleaseEntry, _Mapping]] = ..., purged: _Optional[_Union[ConfigPurged, _Mapping]] = ..., closed_kept: _Optional[_Union[ConfigClosedKept, _Mapping]] = ...) -> None: ...

class ConfigClosedKept(_message.Message):
    __slots__ = ("proposals", "age_ms")
    PROPOSALS_FIELD_NUMBER: _ClassVar[int]
    AGE_MS_FIELD_NUMBER: _ClassVar[int]
    proposals: int
    age_ms: int
    def __init__(self, proposals: _Optional[int] = ..., age_ms: _Optional[int] = ...) -> None: ...

class ConfigProposalStatus(_message.Message):
    __slots__ = ("state", "by", "at_ms", "comment", "version", "replaced_by", "cause")
    class State(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
        __slots__ = ()
        OPEN: _ClassVar[ConfigProposalStatus.State]
        OUTDATED: _ClassVar[ConfigProposalStatus.State]
        APPROVED: _ClassVar[ConfigProposalStatus.State]
        REFUSED: _ClassVar[ConfigProposalStatus.State]
        WITHDRAWN: _ClassVar[ConfigProposalStatus.State]
    OPEN: ConfigProposalStatus.State
    OUTDATED: ConfigProposalStatus.State
    APPROVED: ConfigProposalStatus.State
    REFUSED: ConfigProposalStatus.State
    WITHDRAWN: ConfigProposalStatus.State
    class Cause(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
        __slots__ = ()
        ITEM_CHANGED: _ClassVar[ConfigProposalStatus.Cause]
        SCHEMA_CHANGED: _ClassVar[ConfigProposalStatus.Cause]
        AUTHOR_LEFT: _ClassVar[ConfigProposalStatus.Cause]
    ITEM_CHANGED: ConfigProposalStatus.Cause
    SCHEMA_CHANGED: ConfigProposalStatus.Cause
    AUTHOR_LEFT: ConfigProposalStatus.Cause
    STATE_FIELD_NUMBER: _ClassVar[int]
    BY_FIELD_NUMBER: _ClassVar[int]
    AT_MS_FIELD_NUMBER: _ClassVar[int]
    COMMENT_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    REPLACED_BY_FIELD_NUMBER: _ClassVar[int]
    CAUSE_FIELD_NUMBER: _ClassVar[int]
    state: ConfigProposalStatus.State
    by: str
    at_ms: int
    comment: str
    version: int
    replaced_by: int
    cause: ConfigProposalStatus.Cause
    def __init__(self, state: _Optional[_Union[ConfigProposalStatus.State, str]] = ..., by: _Optional[str] = ..., at_ms: _Optional[int] = ..., comment: _Optional[str] = ..., version: _Optional[int] = ..., replaced_by: _Optional[int] = ..., cause: _Optional[_Union[ConfigProposalStatus.Cause, str]] = ...) -> None: ...

class ConfigPurged(_message.Message):
    __slots__ = ("item", "before")
    ITEM_FIELD_NUMBER: _ClassVar[int]
    BEFORE_FIELD_NUMBER: _ClassVar[int]
    item: _model_pb2.ServiceKey
    before: int
    def __init__(self, item: _Optional[_Union[_model_pb2.ServiceKey, _Mapping]] = ..., before: _Optional[int] = ...) -> None: ...

class ConfigReleaseEntry(_message.Message):
    __slots__ = ("begun", "prepared", "decided", "settled")
    BEGUN_FIELD_NUMBER: _ClassVar[int]
    PREPARED_FIELD_NUMBER: _ClassVar[int]
    DECIDED_FIELD_NUMBER: _ClassVar[int]
    SETTLED_FIELD_NUMBER: _ClassVar[int]
    begun: ConfigBegun
    prepared: ConfigPrepared
    decided: ConfigReleaseDecided
    settled: ConfigSettled
    def __init__(self, begun: _Optional[_Union[ConfigBegun, _Mapping]] = ..., prepared: _Optional[_Union[ConfigPrepared, _Mapping]] = ..., decided: _Optional[_Union[ConfigReleaseDecided, _Mapping]] = ..., settled: _Optional[_Union[ConfigSettled, _Mapping]] = ...) -> None: ...

class ConfigBegun(_message.Message):
    __slots__ = ("release",)
    RELEASE_FIELD_NUMBER: _ClassVar[int]
    release: _model_pb2.ServiceKey
    def __init__(self, release: _Optional[_Union[_model_pb2.ServiceKey, _Mapping]] = ...) -> None: ...

class ConfigPrepared(_message.Message):
    __slots__ = ("published", "attempt")
    PUBLISHED_FIELD_NUMBER: _ClassVar[int]
    ATTEMPT_FIELD_NUMBER: _ClassVar[int]
    published: ConfigPublished
    attempt: ConfigAttempt
    def __init__(self, published: _Optional[_Union[ConfigPublished, _Mapping]] = ..., attempt: _Optional[_Union[ConfigAttempt, _Mapping]] = ...) -> None: ...

class ConfigReleaseDecided(_message.Message):
    __slots__ = ("release", "attempt", "members", "author", "comment")
    RELEASE_FIELD_NUMBER: _ClassVar[int]
    ATTEMPT_FIELD_NUMBER: _ClassVar[int]
    MEMBERS_FIELD_NUMBER: _ClassVar[int]
    AUTHOR_FIELD_NUMBER: _ClassVar[int]
    COMMENT_FIELD_NUMBER: _ClassVar[int]
    release: _model_pb2.ServiceKey
    attempt: ConfigAttempt
    members: _containers.RepeatedCompositeFieldContainer[ConfigMember]
    author: str
    comment: str
    def __init__(self, release: _Optional[_Union[_model_pb2.ServiceKey, _Mapping]] = ..., attempt: _Optional[_Union[ConfigAttempt, _Mapping]] = ..., members: _Optional[_Iterable[_Union[ConfigMember, _Mapping]]] = ..., author: _Optional[str] = ..., comment: _Optional[str] = ...) -> None: ...

class ConfigSettled(_message.Message):
    __slots__ = ("item", "attempt", "release")
    ITEM_FIELD_NUMBER: _ClassVar[int]
    ATTEMPT_FIELD_NUMBER: _ClassVar[int]
    RELEASE_FIELD_NUMBER: _ClassVar[int]
    item: _model_pb2.ServiceKey
    attempt: ConfigAttempt
    release: ConfigRelease
    def __init__(self, item: _Optional[_Union[_model_pb2.ServiceKey, _Mapping]] = ..., attempt: _Optional[_Union[ConfigAttempt, _Mapping]] = ..., release: _Optional[_Union[ConfigRelease, _Mapping]] = ...) -> None: ...

class ConfigPublished(_message.Message):
    __slots__ = ("item", "version", "if_version", "versions_kept", "kept_after_ms", "open", "compared_with", "person", "status")
    ITEM_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    IF_VERSION_FIELD_NUMBER: _ClassVar[int]
    VERSIONS_KEPT_FIELD_NUMBER: _ClassVar[int]
    KEPT_AFTER_MS_FIELD_NUMBER: _ClassVar[int]
    OPEN_FIELD_NUMBER: _ClassVar[int]
    COMPARED_WITH_FIELD_NUMBER: _ClassVar[int]
    PERSON_FIELD_NUMBER: _ClassVar[int]
    STATUS_FIELD_NUMBER: _ClassVar[int]
    item: _model_pb2.ServiceKey
    version: ConfigVersion
    if_version: int
    versions_kept: int
    kept_after_ms: int
    open: bool
    compared_with: int
    person: str
    status: ConfigProposalStatus
    def __init__(self, item: _Optional[_Union[_model_pb2.ServiceKey, _Mapping]] = ..., version: _Optional[_Union[ConfigVersion, _Mapping]] = ..., if_version: _Optional[int] = ..., versions_kept: _Optional[int] = ..., kept_after_ms: _Optional[int] = ..., open: _Optional[bool] = ..., compared_with: _Optional[int] = ..., person: _Optional[str] = ..., status: _Optional[_Union[ConfigProposalStatus, _Mapping]] = ...) -> None: ...

class ConfigDecided(_message.Message):
    __slots__ = ("item", "proposal", "refused", "author", "person", "comment")
    ITEM_FIELD_NUMBER: _ClassVar[int]
    PROPOSAL_FIELD_NUMBER: _ClassVar[int]
    REFUSED_FIELD_NUMBER: _ClassVar[int]
    AUTHOR_FIELD_NUMBER: _ClassVar[int]
    PERSON_FIELD_NUMBER: _ClassVar[int]
    COMMENT_FIELD_NUMBER: _ClassVar[int]
    item: _model_pb2.ServiceKey
    proposal: int
    refused: bool
    author: str
    person: str
    comment: str
    def __init__(self, item: _Optional[_Union[_model_pb2.ServiceKey, _Mapping]] = ..., proposal: _Optional[int] = ..., refused: _Optional[bool] = ..., author: _Optional[str] = ..., person: _Optional[str] = ..., comment: _Optional[str] = ...) -> None: ...

class ConfigResealed(_message.Message):
    __slots__ = ("item", "versions", "proposals")
    ITEM_FIELD_NUMBER: _ClassVar[int]
    VERSIONS_FIELD_NUMBER: _ClassVar[int]
    PROPOSALS_FIELD_NUMBER: _ClassVar[int]
    item: _model_pb2.ServiceKey
    versions: _containers.RepeatedCompositeFieldContainer[ConfigVersion]
    proposals: _containers.RepeatedCompositeFieldContainer[ConfigVersion]
    def __init__(self, item: _Optional[_Union[_model_pb2.ServiceKey, _Mapping]] = ..., versions: _Optional[_Iterable[_Union[ConfigVersion, _Mapping]]] = ..., proposals: _Optional[_Iterable[_Union[ConfigVersion, _Mapping]]] = ...) -> None: ...

class SnapshotConfigItem(_message.Message):
    __slots__ = ("item", "versions", "proposals", "revision", "prepared", "release", "closed_proposals")
    ITEM_FIELD_NUMBER: _ClassVar[int]
    VERSIONS_FIELD_NUMBER: _ClassVar[int]
    PROPOSALS_FIELD_NUMBER: _ClassVar[int]
    REVISION_FIELD_NUMBER: _ClassVar[int]
    PREPARED_FIELD_NUMBER: _ClassVar[int]
    RELEASE_FIELD_NUMBER: _ClassVar[int]
    CLOSED_PROPOSALS_FIELD_NUMBER: _ClassVar[int]
    item: _model_pb2.ServiceKey
    versions: _containers.RepeatedScalarFieldContainer[bytes]
    proposals: _containers.RepeatedScalarFieldContainer[bytes]
    revision: int
    prepared: SnapshotConfigPrepared
    release: SnapshotConfigRelease
    closed_proposals: _containers.RepeatedScalarFieldContainer[bytes]
    def __init__(self, item: _Optional[_Union[_model_pb2.ServiceKey, _Mapping]] = ..., versions: _Optional[_Iterable[bytes]] = ..., proposals: _Optional[_Iterable[bytes]] = ..., revision: _Optional[int] = ..., prepared: _Optional[_Union[SnapshotConfigPrepared, _Mapping]] = ..., release: _Optional[_Union[SnapshotConfigRelease, _Mapping]] = ..., closed_proposals: _Optional[_Iterable[bytes]] = ...) -> None: ...

class SnapshotConfigPrepared(_message.Message):
    __slots__ = ("attempt", "member", "published")
    ATTEMPT_FIELD_NUMBER: _ClassVar[int]
    MEMBER_FIELD_NUMBER: _ClassVar[int]
    PUBLISHED_FIELD_NUMBER: _ClassVar[int]
    attempt: ConfigAttempt
    member: ConfigMember
    published: ConfigPublished
    def __init__(self, attempt: _Optional[_Union[ConfigAttempt, _Mapping]] = ..., member: _Optional[_Union[ConfigMember, _Mapping]] = ..., published: _Optional[_Union[ConfigPublished, _Mapping]] = ...) -> None: ...

class SnapshotConfigRelease(_message.Message):
    __slots__ = ("key", "attempt", "released")
    KEY_FIELD_NUMBER: _ClassVar[int]
    ATTEMPT_FIELD_NUMBER: _ClassVar[int]
    RELEASED_FIELD_NUMBER: _ClassVar[int]
    key: _model_pb2.ServiceKey
    attempt: ConfigAttempt
    released: ConfigReleased
    def __init__(self, key: _Optional[_Union[_model_pb2.ServiceKey, _Mapping]] = ..., attempt: _Optional[_Union[ConfigAttempt, _Mapping]] = ..., released: _Optional[_Union[ConfigReleased, _Mapping]] = ...) -> None: ...

class ConfigReleased(_message.Message):
    __slots__ = ("members", "published_at_ms", "author", "comment")
    MEMBERS_FIELD_NUMBER: _ClassVar[int]
    PUBLISHED_AT_MS_FIELD_NUMBER: _ClassVar[int]
    AUTHOR_FIELD_NUMBER: _ClassVar[int]
    COMMENT_FIELD_NUMBER: _ClassVar[int]
    members: _containers.RepeatedCompositeFieldContainer[ConfigMember]
    published_at_ms: int
    author: str
    comment: str
    def __init__(self, members: _Optional[_Iterable[_Union[ConfigMember, _Mapping]]] = ..., published_at_ms: _Optional[int] = ..., author: _Optional[str] = ..., comment: _Optional[str] = ...) -> None: ...

class PublishConfigRequest(_message.Message):
    __slots__ = ("item", "version", "if_version", "secret", "force", "approved")
    ITEM_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    IF_VERSION_FIELD_NUMBER: _ClassVar[int]
    SECRET_FIELD_NUMBER: _ClassVar[int]
    FORCE_FIELD_NUMBER: _ClassVar[int]
    APPROVED_FIELD_NUMBER: _ClassVar[int]
    item: _model_pb2.ServiceKey
    version: ConfigVersion
    if_version: int
    secret: bool
    force: bool
    approved: bool
    def __init__(self, item: _Optional[_Union[_model_pb2.ServiceKey, _Mapping]] = ..., version: _Optional[_Union[ConfigVersion, _Mapping]] = ..., if_version: _Optional[int] = ..., secret: _Optional[bool] = ..., force: _Optional[bool] = ..., approved: _Optional[bool] = ...) -> None: ...

class PrepareConfigRequest(_message.Message):
    __slots__ = ("publish", "attempt")
    PUBLISH_FIELD_NUMBER: _ClassVar[int]
    ATTEMPT_FIELD_NUMBER: _ClassVar[int]
    publish: PublishConfigRequest
    attempt: ConfigAttempt
    def __init__(self, publish: _Optional[_Union[PublishConfigRequest, _Mapping]] = ..., attempt: _Optional[_Union[ConfigAttempt, _Mapping]] = ...) -> None: ...

class PublishConfigResponse(_message.Message):
    __slots__ = ("epoch", "revision", "version", "unchanged", "changes", "may_warn")
    EPOCH_FIELD_NUMBER: _ClassVar[int]
    REVISION_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    UNCHANGED_FIELD_NUMBER: _ClassVar[int]
    CHANGES_FIELD_NUMBER: _ClassVar[int]
    MAY_WARN_FIELD_NUMBER: _ClassVar[int]
    epoch: int
    revision: int
    version: ConfigVersion
    unchanged: bool
    changes: _containers.RepeatedCompositeFieldContainer[_native_pb2.AuditField]
    may_warn: bool
    def __init__(self, epoch: _Optional[int] = ..., revision: _Optional[int] = ..., version: _Optional[_Union[ConfigVersion, _Mapping]] = ..., unchanged: _Optional[bool] = ..., changes: _Optional[_Iterable[_Union[_native_pb2.AuditField, _Mapping]]] = ..., may_warn: _Optional[bool] = ...) -> None: ...

class ReviewConfigRequest(_message.Message):
    __slots__ = ("namespace", "items", "patience_ms")
    NAMESPACE_FIELD_NUMBER: _ClassVar[int]
    ITEMS_FIELD_NUMBER: _ClassVar[int]
    PATIENCE_MS_FIELD_NUMBER: _ClassVar[int]
    namespace: str
    items: _containers.RepeatedCompositeFieldContainer[ReviewedItem]
    patience_ms: int
    def __init__(self, namespace: _Optional[str] = ..., items: _Optional[_Iterable[_Union[ReviewedItem, _Mapping]]] = ..., patience_ms: _Optional[int] = ...) -> None: ...

class ReviewedItem(_message.Message):
    __slots__ = ("group", "name", "version")
    GROUP_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    group: str
    name: str
    version: ConfigVersion
    def __init__(self, group: _Optional[str] = ..., name: _Optional[str] = ..., version: _Optional[_Union[ConfigVersion, _Mapping]] = ...) -> None: ...

class ReviewConfigResponse(_message.Message):
    __slots__ = ("warnings",)
    WARNINGS_FIELD_NUMBER: _ClassVar[int]
    warnings: _containers.RepeatedCompositeFieldContainer[ConfigWarning]
    def __init__(self, warnings: _Optional[_Iterable[_Union[ConfigWarning, _Mapping]]] = ...) -> None: ...

class ConfigWarning(_message.Message):
    __slots__ = ("code", "message", "item", "needs_acceptance")
    CODE_FIELD_NUMBER: _ClassVar[int]
    MESSAGE_FIELD_NUMBER: _ClassVar[int]
    ITEM_FIELD_NUMBER: _ClassVar[int]
    NEEDS_ACCEPTANCE_FIELD_NUMBER: _ClassVar[int]
    code: str
    message: str
    item: str
    needs_acceptance: bool
    def __init__(self, code: _Optional[str] = ..., message: _Optional[str] = ..., item: _Optional[str] = ..., needs_acceptance: _Optional[bool] = ...) -> None: ...

class ReleaseConfigResponse(_message.Message):
    __slots__ = ("epoch", "revision", "member")
    EPOCH_FIELD_NUMBER: _ClassVar[int]
    REVISION_FIELD_NUMBER: _ClassVar[int]
    MEMBER_FIELD_NUMBER: _ClassVar[int]
    epoch: int
    revision: int
    member: ConfigMember
    def __init__(self, epoch: _Optional[int] = ..., revision: _Optional[int] = ..., member: _Optional[_Union[ConfigMember, _Mapping]] = ...) -> None: ...

class PurgeConfigResponse(_message.Message):
    __slots__ = ("versions", "oldest", "proposals")
    VERSIONS_FIELD_NUMBER: _ClassVar[int]
    OLDEST_FIELD_NUMBER: _ClassVar[int]
    PROPOSALS_FIELD_NUMBER: _ClassVar[int]
    versions: int
    oldest: int
    proposals: int
    def __init__(self, versions: _Optional[int] = ..., oldest: _Optional[int] = ..., proposals: _Optional[int] = ...) -> None: ...

class ReadConfigReleaseRequest(_message.Message):
    __slots__ = ("release",)
    RELEASE_FIELD_NUMBER: _ClassVar[int]
    release: _model_pb2.ServiceKey
    def __init__(self, release: _Optional[_Union[_model_pb2.ServiceKey, _Mapping]] = ...) -> None: ...

class ReadConfigReleaseResponse(_message.Message):
    __slots__ = ("epoch", "revision", "attempt", "released")
    EPOCH_FIELD_NUMBER: _ClassVar[int]
    REVISION_FIELD_NUMBER: _ClassVar[int]
    ATTEMPT_FIELD_NUMBER: _ClassVar[int]
    RELEASED_FIELD_NUMBER: _ClassVar[int]
    epoch: int
    revision: int
    attempt: ConfigAttempt
    released: ConfigReleased
    def __init__(self, epoch: _Optional[int] = ..., revision: _Optional[int] = ..., attempt: _Optional[_Union[ConfigAttempt, _Mapping]] = ..., released: _Optional[_Union[ConfigReleased, _Mapping]] = ...) -> None: ...

class ReadConfigRequest(_message.Message):
    __slots__ = ("item", "version", "before", "secret", "page_size")
    ITEM_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    BEFORE_FIELD_NUMBER: _ClassVar[int]
    SECRET_FIELD_NUMBER: _ClassVar[int]
    PAGE_SIZE_FIELD_NUMBER: _ClassVar[int]
    item: _model_pb2.ServiceKey
    version: int
    before: int
    secret: bool
    page_size: int
    def __init__(self, item: _Optional[_Union[_model_pb2.ServiceKey, _Mapping]] = ..., version: _Optional[int] = ..., before: _Optional[int] = ..., secret: _Optional[bool] = ..., page_size: _Optional[int] = ...) -> None: ...

class ReadConfigResponse(_message.Message):
    __slots__ = ("epoch", "revision", "versions", "oldest", "present", "trial", "prepared")
    EPOCH_FIELD_NUMBER: _ClassVar[int]
    REVISION_FIELD_NUMBER: _ClassVar[int]
    VERSIONS_FIELD_NUMBER: _ClassVar[int]
    OLDEST_FIELD_NUMBER: _ClassVar[int]
    PRESENT_FIELD_NUMBER: _ClassVar[int]
    TRIAL_FIELD_NUMBER: _ClassVar[int]
    PREPARED_FIELD_NUMBER: _ClassVar[int]
    epoch: int
    revision: int
    versions: _containers.RepeatedCompositeFieldContainer[ConfigVersion]
    oldest: int
    present: int
    trial: int
    prepared: bool
    def __init__(self, epoch: _Optional[int] = ..., revision: _Optional[int] = ..., versions: _Optional[_Iterable[_Union[ConfigVersion, _Mapping]]] = ..., oldest: _Optional[int] = ..., present: _Optional[int] = ..., trial: _Optional[int] = ..., prepared: _Optional[bool] = ...) -> None: ...

class ListConfigRequest(_message.Message):
    __slots__ = ("namespace", "group", "prefix", "page_size", "page_token", "shards", "reach", "search", "with_left_out")
    NAMESPACE_FIELD_NUMBER: _ClassVar[int]
    GROUP_FIELD_NUMBER: _ClassVar[int]
    PREFIX_FIELD_NUMBER: _ClassVar[int]
    PAGE_SIZE_FIELD_NUMBER: _ClassVar[int]
    PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    SHARDS_FIELD_NUMBER: _ClassVar[int]
    REACH_FIELD_NUMBER: _ClassVar[int]
    SEARCH_FIELD_NUMBER: _ClassVar[int]
    WITH_LEFT_OUT_FIELD_NUMBER: _ClassVar[int]
    namespace: str
    group: str
    prefix: str
    page_size: int
    page_token: str
    shards: bytes
    reach: _containers.RepeatedCompositeFieldContainer[_model_pb2.ServiceKey]
    search: str
    with_left_out: bool
    def __init__(self, namespace: _Optional[str] = ..., group: _Optional[str] = ..., prefix: _Optional[str] = ..., page_size: _Optional[int] = ..., page_token: _Optional[str] = ..., shards: _Optional[bytes] = ..., reach: _Optional[_Iterable[_Union[_model_pb2.ServiceKey, _Mapping]]] = ..., search: _Optional[str] = ..., with_left_out: _Optional[bool] = ...) -> None: ...

class ListConfigGroupsRequest(_message.Message):
    __slots__ = ("namespace", "reach")
    NAMESPACE_FIELD_NUMBER: _ClassVar[int]
    REACH_FIELD_NUMBER: _ClassVar[int]
    namespace: str
    reach: _containers.RepeatedCompositeFieldContainer[_model_pb2.ServiceKey]
    def __init__(self, namespace: _Optional[str] = ..., reach: _Optional[_Iterable[_Union[_model_pb2.ServiceKey, _Mapping]]] = ...) -> None: ...

class ListConfigGroupsResponse(_message.Message):
    __slots__ = ("groups", "next_page_token")
    GROUPS_FIELD_NUMBER: _ClassVar[int]
    NEXT_PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    groups: _containers.RepeatedScalarFieldContainer[str]
    next_page_token: str
    def __init__(self, groups: _Optional[_Iterable[str]] = ..., next_page_token: _Optional[str] = ...) -> None: ...

class NamespaceNamesRequest(_message.Message):
    __slots__ = ("fresh",)
    FRESH_FIELD_NUMBER: _ClassVar[int]
    fresh: bool
    def __init__(self, fresh: _Optional[bool] = ...) -> None: ...

class NamespaceNamesResponse(_message.Message):
    __slots__ = ("namespaces", "home")
    class Namespace(_message.Message):
        __slots__ = ("id", "name", "description", "production")
        ID_FIELD_NUMBER: _ClassVar[int]
        NAME_FIELD_NUMBER: _ClassVar[int]
        DESCRIPTION_FIELD_NUMBER: _ClassVar[int]
        PRODUCTION_FIELD_NUMBER: _ClassVar[int]
        id: str
        name: str
        description: str
        production: bool
        def __init__(self, id: _Optional[str] = ..., name: _Optional[str] = ..., description: _Optional[str] = ..., production: _Optional[bool] = ...) -> None: ...
    NAMESPACES_FIELD_NUMBER: _ClassVar[int]
    HOME_FIELD_NUMBER: _ClassVar[int]
    namespaces: _containers.RepeatedCompositeFieldContainer[NamespaceNamesResponse.Namespace]
    home: str
    def __init__(self, namespaces: _Optional[_Iterable[_Union[NamespaceNamesResponse.Namespace, _Mapping]]] = ..., home: _Optional[str] = ...) -> None: ...

class ConfigNamespacesRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class ConfigNamespacesResponse(_message.Message):
    __slots__ = ("namespaces", "next_page_token")
    NAMESPACES_FIELD_NUMBER: _ClassVar[int]
    NEXT_PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    namespaces: _containers.RepeatedScalarFieldContainer[str]
    next_page_token: str
    def __init__(self, namespaces: _Optional[_Iterable[str]] = ..., next_page_token: _Optional[str] = ...) -> None: ...

class ConfigItem(_message.Message):
    __slots__ = ("item", "version", "trial", "found_line", "found_text", "left_out")
    ITEM_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    TRIAL_FIELD_NUMBER: _ClassVar[int]
    FOUND_LINE_FIELD_NUMBER: _ClassVar[int]
    FOUND_TEXT_FIELD_NUMBER: _ClassVar[int]
    LEFT_OUT_FIELD_NUMBER: _ClassVar[int]
    item: _model_pb2.ServiceKey
    version: ConfigVersion
    trial: int
    found_line: int
    found_text: str
    left_out: str
    def __init__(self, item: _Optional[_Union[_model_pb2.ServiceKey, _Mapping]] = ..., version: _Optional[_Union[ConfigVersion, _Mapping]] = ..., trial: _Optional[int] = ..., found_line: _Optional[int] = ..., found_text: _Optional[str] = ..., left_out: _Optional[str] = ...) -> None: ...

class ListConfigResponse(_message.Message):
    __slots__ = ("items", "next_page_token")
    ITEMS_FIELD_NUMBER: _ClassVar[int]
    NEXT_PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    items: _containers.RepeatedCompositeFieldContainer[ConfigItem]
    next_page_token: str
    def __init__(self, items: _Optional[_Iterable[_Union[ConfigItem, _Mapping]]] = ..., next_page_token: _Optional[str] = ...) -> None: ...

class FindConfigRequest(_message.Message):
    __slots__ = ("namespace", "group", "name", "search", "after", "page_size", "shards", "reach")
    NAMESPACE_FIELD_NUMBER: _ClassVar[int]
    GROUP_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    SEARCH_FIELD_NUMBER: _ClassVar[int]
    AFTER_FIELD_NUMBER: _ClassVar[int]
    PAGE_SIZE_FIELD_NUMBER: _ClassVar[int]
    SHARDS_FIELD_NUMBER: _ClassVar[int]
    REACH_FIELD_NUMBER: _ClassVar[int]
    namespace: str
    group: str
    name: str
    search: str
    after: _model_pb2.ServiceKey
    page_size: int
    shards: bytes
    reach: _containers.RepeatedCompositeFieldContainer[_model_pb2.ServiceKey]
    def __init__(self, namespace: _Optional[str] = ..., group: _Optional[str] = ..., name: _Optional[str] = ..., search: _Optional[str] = ..., after: _Optional[_Union[_model_pb2.ServiceKey, _Mapping]] = ..., page_size: _Optional[int] = ..., shards: _Optional[bytes] = ..., reach: _Optional[_Iterable[_Union[_model_pb2.ServiceKey, _Mapping]]] = ...) -> None: ...

class FindConfigResponse(_message.Message):
    __slots__ = ("items", "left_out", "looked_at")
    ITEMS_FIELD_NUMBER: _ClassVar[int]
    LEFT_OUT_FIELD_NUMBER: _ClassVar[int]
    LOOKED_AT_FIELD_NUMBER: _ClassVar[int]
    items: _containers.RepeatedCompositeFieldContainer[ConfigItem]
    left_out: _containers.RepeatedCompositeFieldContainer[ConfigItem]
    looked_at: _model_pb2.ServiceKey
    def __init__(self, items: _Optional[_Iterable[_Union[ConfigItem, _Mapping]]] = ..., left_out: _Optional[_Iterable[_Union[ConfigItem, _Mapping]]] = ..., looked_at: _Optional[_Union[_model_pb2.ServiceKey, _Mapping]] = ...) -> None: ...

class CountConfigRequest(_message.Message):
    __slots__ = ("shards", "reach", "counted")
    SHARDS_FIELD_NUMBER: _ClassVar[int]
    REACH_FIELD_NUMBER: _ClassVar[int]
    COUNTED_FIELD_NUMBER: _ClassVar[int]
    shards: bytes
    reach: _containers.RepeatedCompositeFieldContainer[_model_pb2.ServiceKey]
    counted: bytes
    def __init__(self, shards: _Optional[bytes] = ..., reach: _Optional[_Iterable[_Union[_model_pb2.ServiceKey, _Mapping]]] = ..., counted: _Optional[bytes] = ...) -> None: ...

class ConfigGroupCount(_message.Message):
    __slots__ = ("namespace", "group", "items")
    NAMESPACE_FIELD_NUMBER: _ClassVar[int]
    GROUP_FIELD_NUMBER: _ClassVar[int]
    ITEMS_FIELD_NUMBER: _ClassVar[int]
    namespace: str
    group: str
    items: int
    def __init__(self, namespace: _Optional[str] = ..., group: _Optional[str] = ..., items: _Optional[int] = ...) -> None: ...

class CountConfigResponse(_message.Message):
    __slots__ = ("groups", "proposals", "counted")
    GROUPS_FIELD_NUMBER: _ClassVar[int]
    PROPOSALS_FIELD_NUMBER: _ClassVar[int]
    COUNTED_FIELD_NUMBER: _ClassVar[int]
    groups: _containers.RepeatedCompositeFieldContainer[ConfigGroupCount]
    proposals: _containers.RepeatedCompositeFieldContainer[ConfigProposal]
    counted: bytes
    def __init__(self, groups: _Optional[_Iterable[_Union[ConfigGroupCount, _Mapping]]] = ..., proposals: _Optional[_Iterable[_Union[ConfigProposal, _Mapping]]] = ..., counted: _Optional[bytes] = ...) -> None: ...

class RotateConfigKeyRequest(_message.Message):
    __slots__ = ("page_token", "shards")
    PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    SHARDS_FIELD_NUMBER: _ClassVar[int]
    page_token: str
    shards: bytes
    def __init__(self, page_token: _Optional[str] = ..., shards: _Optional[bytes] = ...) -> None: ...

class RotateConfigKeyResponse(_message.Message):
    __slots__ = ("item", "versions", "next_page_token")
    ITEM_FIELD_NUMBER: _ClassVar[int]
    VERSIONS_FIELD_NUMBER: _ClassVar[int]
    NEXT_PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    item: _model_pb2.ServiceKey
    versions: int
    next_page_token: str
    def __init__(self, item: _Optional[_Union[_model_pb2.ServiceKey, _Mapping]] = ..., versions: _Optional[int] = ..., next_page_token: _Optional[str] = ...) -> None: ...

class ConfigProposalsRequest(_message.Message):
    __slots__ = ("namespace", "group", "shards", "reach", "page_token", "name", "closed", "author")
    class Closed(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
        __slots__ = ()
        NONE: _ClassVar[ConfigProposalsRequest.Closed]
        ALL: _ClassVar[ConfigProposalsRequest.Closed]
        OWN: _ClassVar[ConfigProposalsRequest.Closed]
    NONE: ConfigProposalsRequest.Closed
    ALL: ConfigProposalsRequest.Closed
    OWN: ConfigProposalsRequest.Closed
    NAMESPACE_FIELD_NUMBER: _ClassVar[int]
    GROUP_FIELD_NUMBER: _ClassVar[int]
    SHARDS_FIELD_NUMBER: _ClassVar[int]
    REACH_FIELD_NUMBER: _ClassVar[int]
    PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    CLOSED_FIELD_NUMBER: _ClassVar[int]
    AUTHOR_FIELD_NUMBER: _ClassVar[int]
    namespace: str
    group: str
    shards: bytes
    reach: _containers.RepeatedCompositeFieldContainer[_model_pb2.ServiceKey]
    page_token: str
    name: str
    closed: ConfigProposalsRequest.Closed
    author: str
    def __init__(self, namespace: _Optional[str] = ..., group: _Optional[str] = ..., shards: _Optional[bytes] = ..., reach: _Optional[_Iterable[_Union[_model_pb2.ServiceKey, _Mapping]]] = ..., page_token: _Optional[str] = ..., name: _Optional[str] = ..., closed: _Optional[_Union[ConfigProposalsRequest.Closed, str]] = ..., author: _Optional[str] = ...) -> None: ...

class ConfigProposal(_message.Message):
    __slots__ = ("item", "version", "base", "status", "is_own", "may_approve", "makes_public")
    ITEM_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    BASE_FIELD_NUMBER: _ClassVar[int]
    STATUS_FIELD_NUMBER: _ClassVar[int]
    IS_OWN_FIELD_NUMBER: _ClassVar[int]
    MAY_APPROVE_FIELD_NUMBER: _ClassVar[int]
    MAKES_PUBLIC_FIELD_NUMBER: _ClassVar[int]
    item: _model_pb2.ServiceKey
    version: ConfigVersion
    base: int
    status: ConfigProposalStatus
    is_own: bool
    may_approve: bool
    makes_public: bool
    def __init__(self, item: _Optional[_Union[_model_pb2.ServiceKey, _Mapping]] = ..., version: _Optional[_Union[ConfigVersion, _Mapping]] = ..., base: _Optional[int] = ..., status: _Optional[_Union[ConfigProposalStatus, _Mapping]] = ..., is_own: _Optional[bool] = ..., may_approve: _Optional[bool] = ..., makes_public: _Optional[bool] = ...) -> None: ...

class ConfigProposalsResponse(_message.Message):
    __slots__ = ("proposals", "next_page_token")
    PROPOSALS_FIELD_NUMBER: _ClassVar[int]
    NEXT_PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    proposals: _containers.RepeatedCompositeFieldContainer[ConfigProposal]
    next_page_token: str
    def __init__(self, proposals: _Optional[_Iterable[_Union[ConfigProposal, _Mapping]]] = ..., next_page_token: _Optional[str] = ...) -> None: ...

class ReadConfigProposalRequest(_message.Message):
    __slots__ = ("item", "proposal", "secret", "closed")
    ITEM_FIELD_NUMBER: _ClassVar[int]
    PROPOSAL_FIELD_NUMBER: _ClassVar[int]
    SECRET_FIELD_NUMBER: _ClassVar[int]
    CLOSED_FIELD_NUMBER: _ClassVar[int]
    item: _model_pb2.ServiceKey
    proposal: int
    secret: bool
    closed: bool
    def __init__(self, item: _Optional[_Union[_model_pb2.ServiceKey, _Mapping]] = ..., proposal: _Optional[int] = ..., secret: _Optional[bool] = ..., closed: _Optional[bool] = ...) -> None: ...

class DecideConfigRequest(_message.Message):
    __slots__ = ("item", "proposal", "refused", "comment", "author")
    ITEM_FIELD_NUMBER: _ClassVar[int]
    PROPOSAL_FIELD_NUMBER: _ClassVar[int]
    REFUSED_FIELD_NUMBER: _ClassVar[int]
    COMMENT_FIELD_NUMBER: _ClassVar[int]
    AUTHOR_FIELD_NUMBER: _ClassVar[int]
    item: _model_pb2.ServiceKey
    proposal: int
    refused: bool
    comment: str
    author: str
    def __init__(self, item: _Optional[_Union[_model_pb2.ServiceKey, _Mapping]] = ..., proposal: _Optional[int] = ..., refused: _Optional[bool] = ..., comment: _Optional[str] = ..., author: _Optional[str] = ...) -> None: ...
