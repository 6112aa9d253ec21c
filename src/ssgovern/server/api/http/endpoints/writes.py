"""Registers, changes and removes instances over HTTP.

Translates between HTTP and `LeaseRegistrar`. Invariants: a request that carries a lease acts as
that lease's owner, and so cannot change another owner's instance; repeating a successful request
has no further effect.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from ssgovern.core.registry.entries import undecided
from ssgovern.errors import (
    InvalidArgumentError,
    NotFoundError,
    RevisionConflictError,
)
from ssgovern.model import check_instance_id, instance_id
from ssgovern.model.health import CheckState
from ssgovern.sdk.client.registrations.registrar import InstanceRef, LeaseGrant, LeaseRegistrar
from ssgovern.server.api.cluster_client import ClusterClient
from ssgovern.server.api.http import bodies, parameters
from ssgovern.server.api.http.answers import Answer
from ssgovern.server.api.http.context import ApiContext
from ssgovern.server.api.http.endpoints import leases
from ssgovern.server.api.http.endpoints.reads import (
    STATUS_NAMES,
    instance_body,
    key_of,
    no_such_instance,
)
from ssgovern.server.api.http.problems import RefusedError
from ssgovern.server.api.http.request import (
    ApiRequest,
    actor_of,
    note_changed,
    wanted_revision,
    wants_absent,
)
from ssgovern.server.service.audit import Changed
from ssgovern.server.service.events import changes_between
from ssgovern.server.service.guards import Actor, Guard
from ssgovern.server.service.node_guards import (
    DEREGISTER,
    REGISTER,
    UPDATE,
    admit_to_instance,
    is_for_operators,
)
from ssgovern.wire.pb import model_pb2, native_pb2

# --- registering --------------------------------------------------------------------------


async def register(context: ApiContext, request: ApiRequest) -> Answer:
    """Register an instance under the id in the path; it replaces an instance with that id."""
    body = request.body
    assert isinstance(body, parameters.InstanceRequest), "the operation declares this type"
    return await _register(context, request, body, request.path["id"])


async def register_new(context: ApiContext, request: ApiRequest) -> Answer:
    """Register an instance under the id in the body."""
    body = request.body
    assert isinstance(body, parameters.NewInstanceRequest), "the operation declares this type"
    return await _register(context, request, body, body.id or instance_id(body.host, body.port))


async def _register(
    context: ApiContext, request: ApiRequest, body: parameters.InstanceRequest, name: str
) -> Answer:
    key = key_of(request)
    check_instance_id(name)
    permit = admit_to_instance(REGISTER, actor_of(context.access, request.scope), key, name)
    condition = _condition(request)
    secret = leases.shown(request.headers) or leases.new_secret(context)
    if not body.ephemeral and leases.HEADER in request.headers:
        raise InvalidArgumentError(
            "an instance that is not ephemeral has no lease", field=leases.HEADER
        )
    instance = model_pb2.Instance(
        id=name,
        host=body.host,
        port=body.port,
        weight=body.weight,
        status=model_pb2.Status.Name(STATUS_NAMES.index(body.status)),
        zone=body.zone,
        version=body.version,
        metadata=body.metadata,
        persistent=not body.ephemeral,
        remove_after_ms=body.remove_after_ms,
        checks=map(_check_of, body.checks),
    )
    lease = LeaseGrant(secret, body.ttl_ms) if body.ephemeral else None
    registrar = leases.registrar_of(context.backend)
    if leases.HEADER in request.headers:
        registrar = leases.registrar_for(context, request)
    origin = str((request.scope.get("client") or ("", 0))[0])
    try:
        with permit:
            result = await registrar.register(key, instance, lease, condition, origin=origin)
    except RevisionConflictError as error:
        raise RefusedError(error, 412) from None
    revision = result.instance_revision or result.revision
    registered = bodies.Registered(
        id=name,
        epoch=result.epoch,
        revision=revision,
        lease=leases.lease_body(context, secret, body.ttl_ms) if body.ephemeral else None,
    )
    if not result.HasField("before"):
        return Answer(registered, str(revision), status=201)
    instance.lease_ms = body.ttl_ms if body.ephemeral else 0
    if not result.instance_revision:
        # The audit log records how the new instance differs from the old one. A registration
        # changes neither operator overrides nor check results, so leave both out of the comparison.
        before = undecided(result.before)
        if before.failing:
            before.unhealthy = False
        before.ClearField("checks")
        instance.ClearField("checks")
        note_changed(request.scope, changes_between(before, instance))
    return Answer(registered, str(revision))


def _check_of(body: parameters.HealthCheckRequest) -> model_pb2.Check:
    return model_pb2.Check(
        **body.model_dump(exclude={"id", "kind", "state"}),
        id=body.id or body.kind,
        kind=f"CHECK_KIND_{body.kind.upper()}",
        state=f"CHECK_STATE_{body.state.upper()}",
    )


async def report_check(context: ApiContext, request: ApiRequest) -> Answer:
    """Set the result of a TTL check and restart its timer."""
    body = request.body
    assert isinstance(body, parameters.CheckReportRequest), "the operation declares this type"
    name, state = request.path["id"], CheckState[body.state.upper()]
    check_instance_id(name)
    instance = await leases.registrar_of(context.backend).report_check(
        key_of(request), name, request.path["check"], state, body.output
    )
    shown = instance_body(instance) if request.may_read else None
    return Answer(bodies.CheckReported(revision=instance.revision, instance=shown))


def _condition(request: ApiRequest) -> native_pb2.Condition | None:
    """Return the registration's precondition, from If-Match or If-None-Match."""
    revision = wanted_revision(request.headers)
    absent = wants_absent(request.headers)
    if "if-match" in request.headers:
        if absent:
            raise InvalidArgumentError(
                "If-Match and If-None-Match contradict each other: send only one",
                field="if-none-match",
            )
        return native_pb2.Condition(revision=revision) if revision else _ANY
    return _NONE if absent else None


_ANY = native_pb2.Condition(any=True)
_NONE = native_pb2.Condition(none=True)


# --- changing -----------------------------------------------------------------------------


async def update(context: ApiContext, request: ApiRequest) -> Answer:
    """Change fields of an instance."""
    body = request.body
    assert isinstance(body, parameters.InstancePatchRequest), "the operation declares this type"
    actor, target = target_of(context, request, UPDATE, _change_of(body))
    if not body.model_fields_set:
        raise InvalidArgumentError("no field to change was given", field="body")
    may_read = actor.allows("read", target.key)
    changed = await change(context.backend.cluster_client, actor, target, _change_of(body))
    instance = changed.instance
    return Answer(
        bodies.Updated(
            id=instance.id,
            revision=instance.revision,
            lease_ms=instance.lease_ms,
            instance=instance_body(instance) if may_read else None,
        ),
        str(instance.revision),
    )


def _change_of(body: parameters.InstancePatchRequest) -> native_pb2.InstanceChange:
    given = body.model_fields_set
    status = model_pb2.Status.Name(STATUS_NAMES.index(body.status))
    wanted = native_pb2.InstanceChange(
        weight=body.weight if "weight" in given else None,
        status=status if "status" in given else None,
        out_of_service=not body.enabled if "enabled" in given else None,
        reset=body.reset,
    )
    if "metadata" in given:
        wanted.metadata_clear = body.metadata is None
        for name, value in (body.metadata or {}).items():
            if value is None:
                wanted.metadata_remove.append(name)
            else:
                wanted.metadata_set[name] = value
    return wanted


def target_of(
    context: ApiContext,
    request: ApiRequest,
    guard: Guard,
    wanted: native_pb2.InstanceChange | None = None,
) -> tuple[Actor, InstanceRef]:
    """Return a request's caller and instance. A missing right is reported before other faults."""
    actor, key, name = actor_of(context.access, request.scope), key_of(request), request.path["id"]
    as_owner = leases.HEADER in request.headers and not is_for_operators(wanted)
    admit_to_instance(guard, actor, key, name, as_owner=as_owner)
    check_instance_id(name)
    secret = leases.shown(request.headers)
    return actor, InstanceRef(
        key,
        name,
        None if secret is None else LeaseGrant(secret),
        wanted_revision(request.headers),
        "if-match" in request.headers,
    )


@contextmanager
def changing(
    cluster_client: ClusterClient,
    guard: Guard,
    actor: Actor,
    target: InstanceRef,
    wanted: native_pb2.InstanceChange | None = None,
) -> Iterator[LeaseRegistrar]:
    """Pass a guard, and yield a `LeaseRegistrar` whose changes are audited.

    If a precondition of the request fails inside the block, the response is HTTP 412.
    """
    as_owner = target.lease is not None and not is_for_operators(wanted)
    permit = admit_to_instance(guard, actor, target.key, target.id, as_owner=as_owner)
    changes: list[Changed] = []

    def on_changed(before: model_pb2.Instance, after: model_pb2.Instance | None) -> None:
        changes.extend(changes_between(before, after))
        permit.changes = changes

    try:
        with permit:
            yield LeaseRegistrar(cluster_client, on_changed=on_changed)
    except RevisionConflictError as error:
        raise RefusedError(error, 412) from None
    except NotFoundError as error:
        if target.must_exist:
            raise RefusedError(error, 412) from None
        raise


async def change(
    cluster_client: ClusterClient,
    actor: Actor,
    target: InstanceRef,
    wanted: native_pb2.InstanceChange,
) -> native_pb2.UpdateResponse:
    """Change an instance."""
    with changing(cluster_client, UPDATE, actor, target, wanted) as registrar:
        return await registrar.update(target, wanted)


# --- deregistering ------------------------------------------------------------------------


async def deregister(context: ApiContext, request: ApiRequest) -> Answer:
    """Remove an instance. A missing instance is an error only if the request has If-Match."""
    actor, target = target_of(context, request, DEREGISTER)
    with changing(context.backend.cluster_client, DEREGISTER, actor, target) as registrar:
        answer = await registrar.deregister(target)
        if target.must_exist and not answer.removed:
            raise no_such_instance(target.key, target.id)
    return Answer(
        bodies.Deregistered(
            removed=answer.removed,
            epoch=answer.epoch,
            revision=answer.revision,
            may_return=answer.may_return,
            stays_disabled=answer.stays_disabled,
        )
    )
