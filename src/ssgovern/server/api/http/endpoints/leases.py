"""Lease tokens and the endpoints that renew leases.

A token encodes the lease's secret. As with sessions, nodes identify a lease by its secret's hash.
Invariant: a token appears only in the response to its registration, and never in a log.
"""

from __future__ import annotations

import asyncio
import binascii
import re
from base64 import urlsafe_b64decode, urlsafe_b64encode
from collections.abc import Mapping

from ssgovern.core.registry.health import has_lost_owner
from ssgovern.errors import (
    InvalidArgumentError,
    SessionUnknownError,
    SsGovernError,
)
from ssgovern.model import Reach, ServiceKey, valid_key
from ssgovern.sdk.client.registrations.registrar import LeaseGrant, LeaseRegistrar
from ssgovern.server.api.http import bodies, parameters
from ssgovern.server.api.http.answers import Answer
from ssgovern.server.api.http.backend import Backend
from ssgovern.server.api.http.context import ApiContext
from ssgovern.server.api.http.endpoints.reads import is_here, key_of
from ssgovern.server.api.http.problems import problem_of
from ssgovern.server.api.http.request import WHO, ApiRequest
from ssgovern.wire.pb import model_pb2, native_pb2

HEADER = "lease"
_TOKEN = re.compile(r"ssl_([A-Za-z0-9_-]{22})")
_SECRET_BYTES = 16


def new_secret(context: ApiContext) -> bytes:
    """Return the secret of a new lease."""
    return context.backend.runtime.random_bytes(_SECRET_BYTES)


def token_of(secret: bytes) -> str:
    """Encode a lease's secret as a token."""
    return f"ssl_{urlsafe_b64encode(secret).decode().rstrip('=')}"


def secret_of(token: str) -> bytes:
    """Return the secret in a token. Raises InvalidArgumentError."""
    found = _TOKEN.fullmatch(token)
    try:
        if found is not None:
            return urlsafe_b64decode(found[1])
    except binascii.Error:
        pass
    raise InvalidArgumentError("malformed lease token", field=HEADER)


def shown(headers: Mapping[str, str]) -> bytes | None:
    """Return the lease secret from a request's headers, or None if there is none."""
    token = headers.get(HEADER)
    return None if token is None else secret_of(token)


def lease_body(context: ApiContext, secret: bytes, ttl_ms: int) -> bodies.Lease:
    """Return the lease part of a registration's response."""
    return bodies.Lease(
        token=token_of(secret), ttl_ms=ttl_ms, expires_at_ms=_expires_at_ms(context, ttl_ms)
    )


def _expires_at_ms(context: ApiContext, ttl_ms: int) -> int:
    return context.backend.runtime.wall_ms() + ttl_ms


# --- renewing -----------------------------------------------------------------------------


async def renew(context: ApiContext, request: ApiRequest) -> Answer:
    """Renew the lease in the header."""
    key = key_of(request)
    secret = shown(request.headers)
    if secret is None:
        raise InvalidArgumentError("the Lease header is required to renew a lease", field=HEADER)
    ttl_ms = await registrar_for(context, request).renew(key, LeaseGrant(secret))
    if not ttl_ms:
        raise await _why_unknown(context, key, request.path["id"])
    return Answer(bodies.Renewed(ttl_ms=ttl_ms, expires_at_ms=_expires_at_ms(context, ttl_ms)))


async def _why_unknown(context: ApiContext, key: ServiceKey, instance_id: str) -> SsGovernError:
    """Return the error for a lease that the cluster does not know.

    If another owner has since registered the same instance id, the error says so and includes that
    instance's address. The caller should then register again only if that address is its own.
    """
    there = await LeaseRegistrar(context.backend.cluster_client).find(key, instance_id)
    if there is None or has_lost_owner(there):
        return _unknown()
    return SessionUnknownError(
        f"{instance_id} has another owner, at {there.host}:{there.port}: register again if you "
        "serve that address, too; if not, it replaced you",
        field=HEADER,
        reason="taken",
        host=there.host,
        port=there.port,
    )


async def renew_many(context: ApiContext, request: ApiRequest) -> Answer:
    """Renew leases of any services; one that fails does not affect the others."""
    body = request.body
    assert isinstance(body, parameters.RenewalBatchRequest), "the operation declares this type"
    wanted = [
        (
            valid_key(renewal.namespace, renewal.group, renewal.service),
            LeaseGrant(secret_of(renewal.lease)),
        )
        for renewal in body.leases
    ]
    outcomes = await registrar_for(context, request).renew_all(wanted)
    return Answer(bodies.Renewals(results=[_result(outcome or _unknown()) for outcome in outcomes]))


def _result(outcome: int | SsGovernError) -> bodies.RenewalResult:
    if isinstance(outcome, SsGovernError):
        return bodies.RenewalResult(renewed=False, ttl_ms=0, problem=problem_of(outcome))
    return bodies.RenewalResult(renewed=True, ttl_ms=outcome, problem=None)


def registrar_for(context: ApiContext, request: ApiRequest) -> LeaseRegistrar:
    """Return a registrar that uses only the leases that the request's caller may keep alive."""
    access, principal = context.access, request.scope.get(WHO)
    reach = None if access is None else access.reach(principal, "register")
    return registrar_of(context.backend, reach)


def registrar_of(backend: Backend, reach: Reach | None = None) -> LeaseRegistrar:
    """Return a registrar that renews leases locally if this node leads the shard.

    Other renewals go through the cluster client.
    """

    def renew_locally(
        key: ServiceKey, request: native_pb2.RenewRequest
    ) -> native_pb2.RenewResponse | None:
        if not is_here(backend, key, fresh=True):
            return None
        now_ms = asyncio.get_running_loop().time() * 1000.0
        return backend.registry.leases.renew(request, now_ms, reach)

    async def admit_checks(instance: model_pb2.Instance, origin: str) -> None:
        runner = backend.registry.check_runner
        assert runner is not None, "every node has the capability `checks`"
        await runner.admit(instance, origin)

    return LeaseRegistrar(
        backend.cluster_client,
        renew_locally=renew_locally,
        admit_checks=admit_checks,
        reach=reach,
        via_node=backend.node_id,
    )


def _unknown() -> SsGovernError:
    return SessionUnknownError("the lease is unknown or has expired: register again", field=HEADER)
