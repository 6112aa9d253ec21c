"""Gives a request's body its length on the way to a WSGI service: Django reads none without it.

A script that holds a body must reject one that outgrows the buffer. Only Envoy's filter for
external processing can stream it instead, so that filter asks the agent. Requests with a length
never reach the agent, and without an agent a body streams.
"""

from __future__ import annotations

from collections.abc import AsyncIterator
from typing import Any

import grpc

from ssgovern.gateway.entries.listeners import LENGTH_HEADER
from ssgovern.gateway.xds.encoding import message_class

_PACKAGE = "envoy.service.ext_proc.v3"


def body_length_handler() -> grpc.GenericRpcHandler:
    """Return the service for an asynchronous gRPC server."""
    request, response = (
        message_class(f"{_PACKAGE}.Processing{suffix}") for suffix in ("Request", "Response")
    )

    def measured(message: bytes) -> tuple[bool, bool, int]:
        # Only the size is kept, so that no copy of a body waits for its turn.
        part = request.FromString(message)
        body = part.request_body
        return part.HasField("request_headers"), body.end_of_stream, len(body.body)

    async def answer(parts: AsyncIterator[Any], _: object) -> AsyncIterator[Any]:
        async for is_head, is_whole, size in parts:
            if is_head:
                yield response(request_headers={})
                continue
            if is_whole:
                length = {"key": LENGTH_HEADER, "raw_value": b"%d" % size}
                change = {"header_mutation": {"set_headers": [{"header": length}]}}
                yield response(request_body={"response": change})
            # A body that is too large gets no answer: after one, Envoy drops an end that has
            # arrived in the meantime. When the call ends instead, Envoy forwards all that it has.
            return

    method: grpc.RpcMethodHandler[Any, Any] = grpc.stream_stream_rpc_method_handler(
        answer, measured, response.SerializeToString
    )
    return grpc.method_handlers_generic_handler(
        f"{_PACKAGE}.ExternalProcessor", {"Process": method}
    )
