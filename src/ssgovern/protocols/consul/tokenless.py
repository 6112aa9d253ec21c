"""Answers the lists of a caller without a token as Consul does: with success, and empty.

Spring's health indicator depends on that, because it sends no token. A lookup of a service's
instances is refused, because its caller would conclude that the service has none.

Invariant: a response depends only on the request, so the caller learns nothing.
"""

from __future__ import annotations

import asyncio

from ssgovern.protocols.consul import limits
from ssgovern.protocols.consul.calls import BlockingQuery, ConsulCall, indexed
from ssgovern.server.api.foreign.callers import Caller
from ssgovern.server.api.foreign.context import ProtocolContext
from ssgovern.server.api.foreign.http import JSON, Request, Response

_INDEX = 1
_BODIES = {
    b"{}": "catalog/services agent/services agent/checks",
    b"null": "catalog/node/{node} catalog/node-services/{node}",
    b"[]": "catalog/connect/{name...} catalog/nodes agent/members"
    " health/connect/{name...} health/checks/{name...}"
    " health/state/{state} health/node/{node} session/list session/node/{node}",
}
_EMPTY = {path: body for body, paths in _BODIES.items() for path in paths.split()}
_REASON = "it sends no token, so its lists are empty; for Spring's health indicator that is normal"


def empty_list(route: str, request: Request) -> Response | None:
    """Return the response for a list without entries, or None if a request is for no list."""
    if request.method not in ("GET", "HEAD"):
        return None
    if route.startswith("kv/") and ("recurse" in request.query or "keys" in request.query):
        return Response(404)
    return Response(200, _EMPTY[route], JSON) if route in _EMPTY else None


async def answer(context: ProtocolContext, request: Request, empty: Response) -> Response:
    """Note the caller for `doctor`, and let its blocking query wait for the timeout."""
    context.audit.refused.note("consul", request.address, _REASON)
    call = ConsulCall(request, Caller(None, request.address))
    query = BlockingQuery(call, lambda: None, context.backend.runtime.rng.random())
    if query.index == _INDEX:
        query.shorten(limits.CONSUL_TOKENLESS_WAIT_MS)
        await query.wait(asyncio.Event().wait)
    return indexed(empty, _INDEX)
