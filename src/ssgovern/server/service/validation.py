"""Validates requests before they reach the log. Pure.

Every check that depends only on the request happens here, so that an invalid request costs no log
entry and is never replayed.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from functools import lru_cache
from typing import Protocol

from ssgovern import limits
from ssgovern.core.registry.subscriptions import MaskedPattern, Target, within
from ssgovern.errors import (
    InvalidArgumentError,
    LimitExceededError,
    SessionForeignError,
    UnsupportedVersionError,
)
from ssgovern.model import (
    LogPosition,
    Pattern,
    Reach,
    ServiceKey,
    SessionId,
    ShardId,
    check_instance,
    check_instance_id,
    check_metadata,
    check_name,
    check_prefix,
    check_weight,
    instance_id,
    session_secret_matches,
    shard_of,
    valid_key,
)
from ssgovern.model.hosts import without_brackets
from ssgovern.model.session import SESSION_ID_BYTES, SESSION_SECRET_BYTES
from ssgovern.model.topics import is_service, split_group
from ssgovern.server.components import has_part
from ssgovern.server.service.placement import ALL_SHARDS, mask_from_wire
from ssgovern.version import UPGRADE_CLIENT
from ssgovern.wire.codec import decode, encode, key_from_wire, key_to_wire
from ssgovern.wire.pb import model_pb2, native_pb2
from ssgovern.wire.records import CHECKS_TAG_BYTE, InstanceToRegister


class Sender(Protocol):
    """The connection on which a registration arrived."""

    @property
    def address(self) -> str:
        """The client's IP address."""

    @property
    def is_node(self) -> bool:
        """Whether the client is a node, which forwards the registrations of its own clients."""


def service_key(message: model_pb2.ServiceKey) -> ServiceKey:
    """Validate and return a service key."""
    return valid_key(message.namespace, message.group, message.service)


@lru_cache(maxsize=limits.NAMES_CACHED_MAX)
def place_of(encoded: bytes) -> tuple[ServiceKey, ShardId]:
    """Validate an encoded service key; return the key and its shard."""
    key = service_key(decode(model_pb2.ServiceKey, encoded))
    if encode(key_to_wire(key)) != encoded:
        # Reject other encodings, because this function's cache stores `encoded`, and unknown
        # protobuf fields could make it arbitrarily long.
        raise InvalidArgumentError("the service key is not in its usual encoding", field="service")
    return key, shard_of(*key)


def topic(message: model_pb2.ServiceKey) -> ServiceKey:
    """Validate and return the key of a topic of any capability."""
    if is_service(message.group):
        return service_key(message)
    valid_key(message.namespace, group(message.group), message.service)
    return key_from_wire(message)


def group(name: str) -> str:
    """Validate a group and return its name without the capability prefix."""
    capability, plain = split_group(name)
    if capability and not has_part(capability):
        raise InvalidArgumentError(f"there is no {capability!r} in this version", field="group")
    check_name("group", plain)
    return plain


def pattern(message: native_pb2.Pattern) -> Pattern:
    """Validate and return a pattern."""
    check_name("namespace", message.namespace)
    group(message.group)
    check_prefix("prefix", message.prefix)
    return Pattern(message.namespace, message.group, message.prefix)


def reach(patterns: Sequence[model_pb2.ServiceKey]) -> Reach | None:
    """Validate and decode the service patterns that a node sends along when it forwards a request.

    They name the services that the original client may access. None means all services.
    """
    if len(patterns) > limits.REACH_PATTERNS_MAX:
        raise LimitExceededError(
            f"a reach of {len(patterns)} patterns: at most {limits.REACH_PATTERNS_MAX} are allowed",
            field="reach",
            limit=limits.REACH_PATTERNS_MAX,
        )
    return Reach(map(key_from_wire, patterns)) if patterns else None


def registered(
    key: ServiceKey,
    message: model_pb2.Instance,
    session_id: SessionId,
    time_ms: int,
    lease_ms: int = 0,
    condition: native_pb2.Condition | None = None,
    apply_version: int = 0,
    admit_checks: Callable[[ServiceKey, model_pb2.Instance, Sender | None], None] | None = None,
    sender: Sender | None = None,
) -> InstanceToRegister:
    """Validate an instance and return its registration record.

    Fills in a missing id and overwrites `lease_ms`. Calls `admit_checks` if the instance has health
    checks. Hosts that callers cannot connect to, such as 0.0.0.0, are not rejected here: the
    `hosts` module does that, and only for new instances.
    """
    host = message.host
    if host[:1] == "[":
        host = message.host = without_brackets(host)
    port = message.port
    weight = message.weight
    status = message.status
    name = message.id
    if not name:
        name = message.id = instance_id(host, port)
    check_instance(name, host, port, weight, message.zone, message.version, any_host=True)
    if not 0 <= status <= model_pb2.STATUS_DOWN:
        raise InvalidArgumentError(f"status {status} is not known", field="status")
    if message.lease_ms != lease_ms:
        message.lease_ms = lease_ms
    if message.HasField("own"):
        message.ClearField("own")
    if message.unhealthy_since_ms:
        message.unhealthy_since_ms = 0
    encoded = encode(message)
    has_checks = CHECKS_TAG_BYTE in encoded and bool(message.checks)
    if has_checks:
        assert admit_checks is not None, "checks must not reach the log unvalidated"
        admit_checks(key, message, sender)
        encoded = encode(message)
    size_bytes = len(encoded)
    check_metadata(message.metadata, size_bytes)
    # Limit the total size too, because the checks above do not see unknown protobuf fields.
    if size_bytes > limits.INSTANCE_BYTES_MAX:
        raise LimitExceededError(
            f"the instance is longer than {limits.INSTANCE_BYTES_MAX} bytes",
            field="instance",
            limit=limits.INSTANCE_BYTES_MAX,
        )
    in_traffic = status == model_pb2.STATUS_UP and weight > 0.0
    # Use positional arguments for speed; keywords would build a dict for every registration.
    return InstanceToRegister(
        key,
        name,
        encoded,
        session_id,
        time_ms,
        message.persistent,
        in_traffic,
        lease_ms,
        condition,
        apply_version,
        has_checks,
    )


def condition(registration: native_pb2.Registration, *, by_client: bool) -> native_pb2.Condition:
    """Return a registration's condition in the form written to the log.

    `by_client` is true if the instance's owner will be a client session, not a lease.

    A client sends the condition `none` ("the instance must not exist") only when it registers
    again. By then the instance may have other owners, and the client should become one more. The
    flag `or_joins` allows that.
    """
    requested = registration.condition
    match requested.WhichOneof("there_is"):
        case "revision" if requested.revision:
            return native_pb2.Condition(revision=requested.revision)
        case "any" if requested.any:
            return native_pb2.Condition(any=True)
        case "none" if requested.none:
            if by_client and not requested.or_joins:
                raise UnsupportedVersionError(f"this SDK is too old: {UPGRADE_CLIENT}")
            return native_pb2.Condition(none=True, or_joins=requested.or_joins)
        case _:
            # The condition may come from a newer client. Reject it rather than treat it as met.
            raise InvalidArgumentError(
                "the condition is empty or of an unknown kind", field="condition"
            )


def named_instance(instance_id: str) -> None:
    """Check the id by which a request names an instance."""
    check_instance_id(instance_id)


def change(message: native_pb2.InstanceChange) -> None:
    """Validate the values of an update."""
    if message.HasField("weight"):
        check_weight(message.weight)
    if message.HasField("status") and not 0 <= message.status <= model_pb2.STATUS_DOWN:
        raise InvalidArgumentError(f"status {message.status} is not known", field="status")
    check_metadata(message.metadata_set, message.ByteSize())
    if len(message.metadata_remove) > limits.METADATA_PAIRS_MAX:
        raise LimitExceededError(
            f"at most {limits.METADATA_PAIRS_MAX} metadata keys may be removed in one request",
            field="metadata_remove",
            limit=limits.METADATA_PAIRS_MAX,
        )
    # Limit the total size of the log entry, because nothing else limits the size of unknown fields
    # or of the metadata keys to remove. No valid change is larger than the largest allowed
    # instance.
    size_bytes = message.ByteSize()
    if size_bytes > limits.INSTANCE_BYTES_MAX:
        raise LimitExceededError(
            f"a change of {size_bytes} bytes: at most {limits.INSTANCE_BYTES_MAX} are allowed",
            field="change",
            limit=limits.INSTANCE_BYTES_MAX,
        )


def listing(request: native_pb2.ListServicesRequest) -> None:
    """Validate the filters of a listing."""
    check_name("namespace", request.namespace)
    if request.group:
        group(request.group)
    check_prefix("prefix", request.prefix)


def distinct(records: Sequence[InstanceToRegister]) -> None:
    """Reject a batch that contains an instance twice, which would be ambiguous."""
    seen: dict[tuple[ServiceKey, str], None] = {}
    for record in records:
        place = (record.key, record.instance_id)
        if place in seen:
            raise InvalidArgumentError(
                f"instance {record.instance_id!r} of {record.key} is in the batch twice",
                field="registrations",
            )
        seen[place] = None


def batch(count: int) -> None:
    """Check the number of registrations in one request."""
    if not count:
        raise InvalidArgumentError("no registration in the request", field="registrations")
    if count > limits.REGISTER_BATCH_MAX:
        raise LimitExceededError(
            f"{count} registrations in one request: at most {limits.REGISTER_BATCH_MAX} are "
            "allowed",
            field="registrations",
            limit=limits.REGISTER_BATCH_MAX,
        )


def lease_id(session_id: bytes, secret: bytes) -> SessionId:
    """Verify a lease's secret and return its id."""
    if len(session_id) != SESSION_ID_BYTES or len(secret) != SESSION_SECRET_BYTES:
        raise InvalidArgumentError(
            f"a lease id must have {SESSION_ID_BYTES} bytes, and its secret {SESSION_SECRET_BYTES}",
            field="lease",
        )
    if not session_secret_matches(session_id, secret):
        raise SessionForeignError("the lease belongs to someone else: wrong secret")
    return SessionId(session_id)


def lease_ttl_ms(ttl_ms: int) -> int:
    """Validate and return a lease's TTL, or return the default if `ttl_ms` is 0."""
    if not ttl_ms:
        return limits.LEASE_TTL_MS_DEFAULT
    if not limits.LEASE_TTL_MS_MIN <= ttl_ms <= limits.LEASE_TTL_MS_MAX:
        raise InvalidArgumentError(
            f"a time to live of {ttl_ms} ms: it must be {limits.LEASE_TTL_MS_MIN} to "
            f"{limits.LEASE_TTL_MS_MAX}",
            field="ttl_ms",
        )
    return ttl_ms


def is_ownerless(lease: native_pb2.Lease) -> bool:
    """Whether the lease field is empty, which requests a registration without an owner."""
    return not lease.session_id and not lease.session_secret and not lease.ttl_ms


def persistent(registrations: Iterable[native_pb2.Registration]) -> None:
    """Check that all instances are persistent, as ownerless instances must be."""
    for registration in registrations:
        if not registration.instance.persistent:
            raise InvalidArgumentError(
                "an instance that is not persistent needs a lease", field="lease"
            )


def renewals(count: int) -> None:
    """Check the number of renewals in one request."""
    if count > limits.RENEWALS_MAX:
        raise LimitExceededError(
            f"{count} renewals in one request: at most {limits.RENEWALS_MAX} are allowed",
            field="renewals",
            limit=limits.RENEWALS_MAX,
        )


def claimed(request: native_pb2.ClaimRequest) -> None:
    """Check the size of a claim request."""
    count = len(request.claimed) + sum(len(claim.instance_ids) for claim in request.claimed)
    most = 2 * limits.REGISTER_BATCH_MAX
    if count > most:
        raise LimitExceededError(
            f"{count} services and instances claimed in one request: at most {most} are allowed",
            field="claimed",
            limit=most,
        )


def subscriptions(count: int) -> None:
    """Check that a session with `count` subscriptions may add another."""
    if count >= limits.SUBSCRIPTIONS_PER_SESSION_MAX:
        raise LimitExceededError(
            f"at most {limits.SUBSCRIPTIONS_PER_SESSION_MAX} subscriptions are allowed",
            limit=limits.SUBSCRIPTIONS_PER_SESSION_MAX,
        )


def subscription(
    request: native_pb2.SubscribeRequest, reach: Reach | None
) -> tuple[Target, dict[ServiceKey, LogPosition]]:
    """Validate a subscription; return its target and the positions the subscriber already has.

    A pattern is limited to `reach`, the services that the subscriber may read. The returned
    positions are not filtered, so they may include other services.
    """
    target: Target
    known = {topic(item.service): LogPosition(item.epoch, item.revision) for item in request.known}
    match request.WhichOneof("target"):
        case "service":
            target = topic(request.service)
        case "pattern":
            target = pattern(request.pattern)
            shards = mask_from_wire(request.shards) or ALL_SHARDS
            if shards != ALL_SHARDS:
                target = MaskedPattern(target, shards)
        case _:
            raise InvalidArgumentError("neither service nor pattern", field="target")
    for key in known:
        covered = target == key if isinstance(target, ServiceKey) else target.matches(key)
        if not covered:
            raise InvalidArgumentError(
                f"known: {key} is not covered by this subscription", field="known"
            )
    return within(target, reach), known
