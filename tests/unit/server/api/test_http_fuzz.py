"""Fuzzing the HTTP API with valid and invalid requests generated from its OpenAPI description."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Iterator
from typing import Any

import pytest
from generated_requests import DOCUMENT, GeneratedRequest, requests_for
from support.pollers import PolledCluster, with_polled_cluster
from support.web import Site

from ssgovern.capabilities.election.http import OPERATIONS as OF_ELECTIONS
from ssgovern.capabilities.polling.operations import OPERATIONS as OF_POLLERS
from ssgovern.server.api.http.bodies import Problem
from ssgovern.server.api.http.operation import Operation
from ssgovern.server.api.http.operations import OPERATIONS
from ssgovern.server.api.http.port.app import HttpApp
from ssgovern.server.node.http import NodeBackend

Response = tuple[int, dict[str, str], bytes]


async def ask(front: HttpApp, request: GeneratedRequest) -> Response:
    """Call the application as the ASGI server would."""
    sent: list[dict[str, Any]] = []
    scope = {
        "type": "http",
        "method": request.method,
        "raw_path": request.path,
        "query_string": request.query,
        "headers": request.headers,
        "client": ("127.0.0.1", 1),
    }
    left = [{"type": "http.request", "body": request.body, "more_body": False}]

    async def receive() -> dict[str, Any]:
        if not left:
            await asyncio.Event().wait()  # the client stays connected
        return left.pop()

    async def send(message: Any) -> None:
        sent.append(message)

    async with asyncio.timeout(90):
        await front(scope, receive, send)
    headers = {name.decode(): value.decode() for name, value in sent[0]["headers"]}
    return sent[0]["status"], headers, b"".join(message.get("body", b"") for message in sent[1:])


def of_site(requests: Iterable[GeneratedRequest]) -> Iterator[Response]:
    site = Site()
    site.register("a", metadata={"k": "v"})
    site.publish("x")
    for request in requests:
        print(request)
        yield asyncio.run(ask(site.front, request))


def of_whole_node(requests: Iterable[GeneratedRequest]) -> list[Response]:
    """Polls and elections need the node's own client, so they go to a simulated node."""
    wanted, responses = list(requests), []

    async def body(cluster: PolledCluster) -> None:
        node = cluster.nodes[1]
        front = HttpApp(NodeBackend(node, node.cluster_client, cluster.runtime))
        for request in wanted:
            print(request)
            responses.append(await cluster.in_node(1, ask(front, request)))

    with_polled_cluster(body)
    return responses


def takes_anything(operation: Operation) -> bool:
    """Whether the description allows every input."""
    return operation.body is None and not operation.query.model_fields


@pytest.mark.parametrize(
    ("operation", "mode"),
    [
        pytest.param(operation, mode, id=f"{operation.id}-{mode}", marks=marks)
        for operation in OPERATIONS
        for mode, marks in {"positive": [], "negative": [pytest.mark.slow]}.items()
        if mode == "positive" or not takes_anything(operation)
    ],
)
def test_no_request_makes_the_node_fail(
    operation: Operation, mode: str, cache: pytest.Cache
) -> None:
    """Every response matches the OpenAPI description, and none is a 5xx."""
    statuses = DOCUMENT["paths"][operation.path][operation.method.lower()]["responses"]
    responses = of_whole_node if operation in (*OF_POLLERS, *OF_ELECTIONS) else of_site
    for status, headers, said in responses(requests_for(operation, mode, cache)):
        assert status < 500, said
        if status == 404 and b"no such path" in said:
            continue  # wrong number of path segments
        assert str(status) in statuses, said
        if status >= 400:
            assert headers["content-type"] == "application/problem+json"
            Problem.model_validate_json(said, strict=True)
        elif status < 300 and headers["content-type"] == "application/json":
            operation.answer.model_validate_json(said, strict=True)
        elif status < 300:
            assert operation.raw, headers
