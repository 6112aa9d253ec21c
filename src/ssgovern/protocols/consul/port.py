"""Assembles the Consul port: its routes, credentials and the form of its errors."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial

from ssgovern import limits
from ssgovern.errors import InvalidArgumentError, SsGovernError
from ssgovern.protocols.consul import tokenless
from ssgovern.protocols.consul.agent import AgentRoutes
from ssgovern.protocols.consul.calls import ConsulCall, ConsulHandler, rejected
from ssgovern.protocols.consul.catalog import CatalogRoutes
from ssgovern.protocols.consul.directory import NodeDirectory
from ssgovern.protocols.consul.kv import KeyRoutes
from ssgovern.protocols.consul.limits import CONSUL_TRANSACTION_BYTES_MAX
from ssgovern.protocols.consul.reads import ServiceReads
from ssgovern.protocols.consul.sessions import ConsulSessions, SessionRoutes
from ssgovern.protocols.consul.settings import ConsulSettings
from ssgovern.protocols.consul.status import StatusRoutes
from ssgovern.protocols.consul.store import KeyStore
from ssgovern.sdk.configuration import limits as config_limits
from ssgovern.server.api.foreign.context import ProtocolContext
from ssgovern.server.api.foreign.http import Dialect, Request, Response, Router, text_response
from ssgovern.server.node.lifecycle import RunContext

_UNSUPPORTED = (
    *("acl", "config", "connect", "coordinate", "event", "operator", "peering", "peerings"),
    *("query", "snapshot", "agent/connect", "agent/token", "discovery-chain"),
)


@asynccontextmanager
async def run(node: RunContext[None, ConsulSettings]) -> AsyncIterator[None]:
    """Serve Consul clients during the block."""
    context, settings = await node.protocol(), node.settings
    directory = NodeDirectory(context.service_cache, settings.namespace, settings.datacenter)
    reads = ServiceReads(context, settings, directory)
    sessions = ConsulSessions(context, settings.namespace)
    store = KeyStore(context, settings, sessions)
    status = StatusRoutes(context, settings)
    router = Router()
    # As in Consul, these need no token: load balancers and health indicators call them.
    router.add("GET", "v1/status/leader", status.leader)
    router.add("GET", "v1/status/peers", status.peers)
    for methods, path, handle in (
        *status.routes(),
        *AgentRoutes(context, settings, directory, reads).routes(),
        *CatalogRoutes(reads, context.clients).routes(),
        *KeyRoutes(context, store).routes(),
        *SessionRoutes(context, settings, sessions, store.session_rights).routes(),
    ):
        router.add(methods, f"v1/{path}", partial(_authenticated, context, settings, path, handle))
    for part in _UNSUPPORTED:
        router.add("GET PUT POST DELETE", f"v1/{part}/{{rest...}}", partial(_unsupported, part))
    context.start(store.free_abandoned(), "consul-locks")
    dialect = Dialect(router, partial(_rejection, router), _body_bytes_max, _is_poll)
    async with context.serving_http(settings.host, settings.port, dialect):
        yield


async def _authenticated(
    context: ProtocolContext,
    settings: ConsulSettings,
    route: str,
    handle: ConsulHandler,
    request: Request,
) -> Response:
    query, headers = request.query, request.headers
    if token := query.get("token") or headers.get("x-consul-token"):
        caller = context.callers.by_token(token, request.address, is_tls=request.is_tls)
    else:
        authorization = headers.get("authorization", "")
        has_no_rights = context.access.enforced and not (authorization or settings.anonymous_roles)
        if has_no_rights and (empty := tokenless.empty_list(route, request)):
            return await tokenless.answer(context, request, empty)
        caller = await context.callers.by_header(
            authorization, request.address, is_tls=request.is_tls
        )
    request.caller = caller
    if query.get("dc", "") not in ("", settings.datacenter):
        raise rejected(500, "No path to datacenter")
    namespace = query.get("ns") or headers.get("x-consul-namespace", "")
    if namespace not in ("", "default", settings.namespace):
        raise InvalidArgumentError(f"this port serves only the namespace {settings.namespace!r}")
    if query.get("peer") or query.get("partition", "") not in ("", "default"):
        raise InvalidArgumentError("peers and partitions are not supported")
    return await handle(ConsulCall(request, caller))


async def _unsupported(part: str, _request: Request) -> Response:
    if part in ("acl", "agent/token"):
        # Clients stop trying to look up their token only if they get exactly this response.
        return text_response("ACL support disabled", 401)
    return text_response(f"/v1/{part} is not supported by ss-govern", 501)


def _rejection(
    router: Router, request: Request, status: int, error: SsGovernError | None
) -> Response:
    if error is None and status == 405:
        allowed = ",".join(("OPTIONS", *router.find(request.raw_path)))
        if request.method == "OPTIONS":
            return Response(headers={"allow": allowed})
        response = text_response(f"method {request.method} not allowed", status)
        return response._replace(headers={"allow": allowed})
    if error is None:
        return text_response("Invalid URL path: not a recognized HTTP API endpoint", status)
    if status in (401, 403):
        return text_response(f"Permission denied: {error.message}", 403)
    # Use 500 for every failure of the cluster, as Consul does, because its clients retry that
    # status.
    return text_response(error.message, 500 if status > 500 or status == 421 else status)


def _is_poll(request: Request) -> bool:
    # A lock's holder gives it up if its `consistent` query of the key fails.
    return request.query.get("index", "0") not in ("", "0") and "consistent" not in request.query


def _body_bytes_max(_method: str, path: str) -> int:
    if path.strip("/") == "v1/txn":
        return CONSUL_TRANSACTION_BYTES_MAX
    if path.strip("/") in ("v1/agent/service/register", "v1/catalog/register"):
        return limits.FOREIGN_INSTANCE_BODY_BYTES_MAX
    is_value = path.lstrip("/").startswith("v1/kv/")
    return config_limits.CONFIG_CONTENT_BYTES_MAX if is_value else limits.HTTP_BODY_BYTES_MAX
