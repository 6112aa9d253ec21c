"""Leases over HTTP: an owner shows one opaque token with its requests.

The token is the lease's secret; nodes know the lease by the hash of it, as they know sessions. This
module knows no instances. Invariant: a token is in the answer to the registration that made it and
nowhere else, not even in a log.
"""

from __future__ import annotations

import asyncio
import binascii
import re
from base64 import urlsafe_b64decode, urlsafe_b64encode
from collections.abc import Mapping, Sequence

from ssgovern.api.http import bodies, parameters
from ssgovern.api.http.answers import Answer
from ssgovern.api.http.context import ApiContext
from ssgovern.api.http.endpoints.reads import find_there, is_here, key_of
from ssgovern.api.http.problems import problem_of
from ssgovern.api.http.request import ApiRequest
from ssgovern.errors import (
    InvalidArgumentError,
    SessionUnknownError,
    SsGovernError,
    error_from_wire,
)
from ssgovern.model import ServiceKey, session_id_of, shard_of, valid_key
from ssgovern.runtime.tasks import TaskGroup
from ssgovern.wire.codec import key_to_wire
from ssgovern.wire.frames import MessageType
from ssgovern.wire.pb import native_pb2

HEADER = "lease"
_TOKEN = re.compile(r"ssl_([A-Za-z0-9_-]{22})")
_SECRET_BYTES = 16


def new_secret(context: ApiContext) -> bytes:
    """Return the secret of a new lease."""
    return context.backend.runtime.random_bytes(_SECRET_BYTES)


def token_of(secret: bytes) -> str:
    """Return a lease as its owner is given it."""
    return f"ssl_{urlsafe_b64encode(secret).decode().rstrip('=')}"


def secret_of(token: str) -> bytes:
    """Return the secret in a token. Raises InvalidArgumentError."""
    found = _TOKEN.fullmatch(token)
    try:
        if found is not None:
            return urlsafe_b64decode(f"{found[1]}==")
    except binascii.Error:
        pass
    raise InvalidArgumentError("this is no lease that was given out", field=HEADER)


def shown(headers: Mapping[str, str]) -> bytes | None:
    """Return the secret of the lease in a request's headers; None: there is none."""
    token = headers.get(HEADER)
    return None if token is None else secret_of(token)


def lease_of(secret: bytes, ttl_ms: int = 0) -> native_pb2.Lease:
    """Return a lease as requests to nodes carry it."""
    return native_pb2.Lease(session_id=session_id_of(secret), session_secret=secret, ttl_ms=ttl_ms)


def lease_body(context: ApiContext, secret: bytes, ttl_ms: int) -> bodies.Lease:
    """Return a lease as its owner gets it."""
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
        raise InvalidArgumentError("the header Lease names the lease to renew", field=HEADER)
    [outcome] = await _renew_all(context, [(key, secret)])
    if isinstance(outcome, SessionUnknownError):
        raise await _why_unknown(context, key, request.path["id"], outcome)
    if isinstance(outcome, SsGovernError):
        raise outcome
    return Answer(bodies.Renewed(ttl_ms=outcome, expires_at_ms=_expires_at_ms(context, outcome)))


async def _why_unknown(
    context: ApiContext, key: ServiceKey, instance_id: str, unknown: SessionUnknownError
) -> SsGovernError:
    """Return why a lease is gone. If another owner has the instance, this one must not take it
    back, but has to register again if both serve the same address."""
    there = await find_there(context.backend.gateway, key, instance_id)
    if there is None or there.unhealthy:
        return unknown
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
    assert isinstance(body, parameters.RenewalsAsk), "the operation says what is asked"
    wanted = [
        (valid_key(each.namespace, each.group, each.service), secret_of(each.lease))
        for each in body.leases
    ]
    outcomes = await _renew_all(context, wanted)
    return Answer(bodies.Renewals(results=[_result(outcome) for outcome in outcomes]))


def _result(outcome: int | SsGovernError) -> bodies.RenewalResult:
    if isinstance(outcome, SsGovernError):
        return bodies.RenewalResult(renewed=False, ttl_ms=0, problem=problem_of(outcome))
    return bodies.RenewalResult(renewed=True, ttl_ms=outcome, problem=None)


async def _renew_all(
    context: ApiContext, wanted: Sequence[tuple[ServiceKey, bytes]]
) -> list[int | SsGovernError]:
    """Renew leases at their shards; return each one's time to live, or its error."""
    by_shard: dict[int, list[int]] = {}
    for number, (key, _) in enumerate(wanted):
        by_shard.setdefault(shard_of(*key), []).append(number)
    outcomes: list[int | SsGovernError] = [_unknown() for _ in wanted]
    elsewhere: list[tuple[list[tuple[ServiceKey, bytes]], list[int]]] = []
    # Outside the task group, which would wrap an error of this node in an exception group.
    for numbers in by_shard.values():
        part = [wanted[number] for number in numbers]
        if is_here(context, part[0][0], fresh=True):
            _fill(outcomes, numbers, _renew_here(context, part))
        else:
            elsewhere.append((part, numbers))
    async with TaskGroup() as tasks:
        for part, numbers in elsewhere:
            tasks.create_task(_renew_there(context, part, outcomes, numbers))
    return outcomes


def _renew_here(
    context: ApiContext, part: Sequence[tuple[ServiceKey, bytes]]
) -> native_pb2.RenewResponse:
    now_ms = asyncio.get_running_loop().time() * 1000.0
    return context.backend.registry.leases.renew(_request(part), now_ms)


async def _renew_there(
    context: ApiContext,
    part: Sequence[tuple[ServiceKey, bytes]],
    outcomes: list[int | SsGovernError],
    numbers: Sequence[int],
) -> None:
    try:
        response = await context.backend.gateway.call(
            MessageType.RENEW,
            _request(part),
            native_pb2.RenewResponse,
            repeatable=True,
            key=part[0][0],
        )
    except SsGovernError as error:
        for number in numbers:
            outcomes[number] = error
    else:
        _fill(outcomes, numbers, response)


def _request(part: Sequence[tuple[ServiceKey, bytes]]) -> native_pb2.RenewRequest:
    return native_pb2.RenewRequest(
        renewals=[
            native_pb2.Renewal(
                service=key_to_wire(key),
                session_id=session_id_of(secret),
                session_secret=secret,
            )
            for key, secret in part
        ]
    )


def _fill(
    outcomes: list[int | SsGovernError],
    numbers: Sequence[int],
    response: native_pb2.RenewResponse,
) -> None:
    for number, result in zip(numbers, response.results, strict=True):
        if result.HasField("error"):
            error = result.error
            outcomes[number] = error_from_wire(error.code, error.retry, error.message, error.fields)
        elif result.known:
            outcomes[number] = result.ttl_ms


def _unknown() -> SsGovernError:
    return SessionUnknownError("there is no such lease here any more: register again", field=HEADER)
