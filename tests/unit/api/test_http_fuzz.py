"""Fuzzing the HTTP API with valid and invalid requests generated from its OpenAPI description."""

from __future__ import annotations

import asyncio
import json
import os
from typing import Any
from urllib.parse import urlencode

import pytest
import schemathesis
from hypothesis import HealthCheck, Phase, Verbosity, given, settings
from schemathesis.core import NotSet
from schemathesis.generation import GenerationMode
from web import Site

from ssgovern.api.http.bodies import Problem
from ssgovern.api.http.openapi import openapi_document
from ssgovern.api.http.operation import Operation
from ssgovern.api.http.operations import OPERATIONS

DOCUMENT: Any = openapi_document(OPERATIONS)
DESCRIBED = {
    (found.ok().path, found.ok().method.upper()): found.ok()
    for found in schemathesis.openapi.from_dict(DOCUMENT).get_all_operations()
}
KNOWN = {"namespace": "prod", "group": "default", "service": "orders", "id": "a", "item": "orders"}
_USUAL = 8
EXAMPLES = int(os.environ.get("FUZZ_EXAMPLES", _USUAL))
"""Of each kind for each operation; with another number than usual they are new each time."""
HOW = settings(
    max_examples=EXAMPLES,
    deadline=None,
    database=None,
    derandomize=EXAMPLES == _USUAL,
    phases=[Phase.generate],
    suppress_health_check=list(HealthCheck),
    verbosity=Verbosity.quiet,
)


async def ask(site: Site, scope: dict[str, Any], body: bytes) -> tuple[int, dict[str, str], bytes]:
    """Call the application as the ASGI server would."""
    sent: list[dict[str, Any]] = []

    left = [{"type": "http.request", "body": body, "more_body": False}]

    async def receive() -> dict[str, Any]:
        if not left:
            await asyncio.Event().wait()  # the client stays connected
        return left.pop()

    async def send(message: Any) -> None:
        sent.append(message)

    async with asyncio.timeout(20):
        await site.front(scope, receive, send)
    headers = {name.decode(): value.decode() for name, value in sent[0]["headers"]}
    return sent[0]["status"], headers, b"".join(each.get("body", b"") for each in sent[1:])


def request_of(case: Any) -> tuple[dict[str, Any], bytes]:
    """Convert a generated case to an HTTP request."""
    body = b""
    headers = [(b"host", b"127.0.0.1:7421")]
    if case.media_type and not isinstance(case.body, NotSet):
        headers.append((b"content-type", case.media_type.encode()))
        body = case.body if isinstance(case.body, bytes) else json.dumps(case.body).encode()
    for name, value in (case.headers or {}).items():
        if name.lower() not in ("content-type", "accept", "origin"):
            headers.append((name.lower().encode(), str(value).encode("utf-8", "replace")))
    query = dict(case.query or {})
    if "wait" in query:
        query["wait"] = "1ms" if str(query["wait"])[:1].isdigit() else query["wait"]
    scope = {
        "type": "http",
        "method": case.method.upper(),
        "raw_path": case.formatted_path.encode("ascii"),
        "query_string": urlencode(query, doseq=True, errors="replace").encode(),
        "headers": headers,
        "client": ("127.0.0.1", 1),
    }
    return scope, body


def takes_anything(operation: Operation) -> bool:
    """Whether the description allows every input."""
    return operation.body is None and not operation.query.model_fields


@pytest.mark.parametrize(
    ("operation", "mode"),
    [
        pytest.param(operation, mode, id=f"{operation.id}-{mode.value}")
        for operation in OPERATIONS
        for mode in GenerationMode
        if mode is GenerationMode.POSITIVE or not takes_anything(operation)
    ],
)
def test_no_request_makes_the_node_fail(operation: Operation, mode: GenerationMode) -> None:
    """Every response matches the OpenAPI description, and none is a 5xx."""
    described = DESCRIBED[operation.path, operation.method]
    in_path = {name: value for name, value in KNOWN.items() if f"{{{name}}}" in operation.path}
    # Valid requests should get far enough to have an effect; invalid ones are unconstrained.
    known = in_path if mode is GenerationMode.POSITIVE else {}
    strategy = described.as_strategy(mode, path_parameters=known or None)
    site = Site()
    site.register("a", metadata={"k": "v"})
    site.publish("x")
    statuses = DOCUMENT["paths"][operation.path][operation.method.lower()]["responses"]

    @HOW
    @given(strategy)
    def fuzz(case: Any) -> None:
        if operation.method != case.method.upper():
            return
        scope, body = request_of(case)
        status, headers, said = asyncio.run(ask(site, scope, body))
        assert status < 500, said
        if status == 404 and b"no such path" in said:
            return  # wrong number of path segments
        assert str(status) in statuses, said
        if status >= 400:
            assert headers["content-type"] == "application/problem+json"
            Problem.model_validate_json(said, strict=True)
        elif status < 300 and headers["content-type"] == "application/json":
            operation.answer.model_validate_json(said, strict=True)
        elif status < 300:
            assert operation.raw, headers

    fuzz()
