"""Valid and invalid requests, generated from the OpenAPI description by Schemathesis.

Generating a request costs ten times as much as answering it, and the same description gives the
same requests. They are therefore kept in pytest's cache until one of their sources changes.
"""

from __future__ import annotations

import ast
import functools
import hashlib
import json
import os
from importlib.metadata import version
from pathlib import Path
from typing import Any, NamedTuple
from urllib.parse import urlencode

import pytest
from hypothesis import HealthCheck, Phase, Verbosity, given, settings

from ssgovern.server.api.http.openapi import openapi_document
from ssgovern.server.api.http.operation import Operation
from ssgovern.server.api.http.operations import OPERATIONS

DOCUMENT: Any = openapi_document(OPERATIONS)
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


class GeneratedRequest(NamedTuple):
    """A request as the HTTP server passes it on."""

    method: str
    path: bytes
    query: bytes
    headers: list[tuple[bytes, bytes]]
    body: bytes


def requests_for(operation: Operation, mode: str, cache: pytest.Cache) -> list[GeneratedRequest]:
    """Return requests for an operation: valid ones if `mode` is "positive", else invalid ones."""
    if EXAMPLES != _USUAL:
        return _generate(operation, mode)
    key = f"generated_requests/{operation.id}-{mode}"
    sources, kept = cache.get(key, ("", ""))
    if sources != _sources():
        kept = repr([tuple(request) for request in _generate(operation, mode)])
        cache.set(key, (_sources(), kept))
    return [GeneratedRequest(*fields) for fields in ast.literal_eval(kept)]


@functools.cache
def _sources() -> str:
    """Return a digest of the description, this file and the versions of the generators."""
    parts = [DOCUMENT, Path(__file__).read_text(), version("schemathesis"), version("hypothesis")]
    return hashlib.sha256(json.dumps(parts).encode()).hexdigest()


@functools.cache
def _described() -> Any:
    import schemathesis

    return schemathesis.openapi.from_dict(DOCUMENT)


def _generate(operation: Operation, mode: str) -> list[GeneratedRequest]:
    from schemathesis.generation import GenerationMode

    described = _described()[operation.path][operation.method]
    in_path = {name: value for name, value in KNOWN.items() if f"{{{name}}}" in operation.path}
    # Valid requests should get far enough to have an effect; invalid ones are unconstrained.
    known = in_path if mode == "positive" else {}
    found: list[GeneratedRequest] = []

    @HOW
    @given(described.as_strategy(GenerationMode(mode), path_parameters=known or None))
    def collect(case: Any) -> None:
        if operation.method == case.method.upper():
            found.append(_request_of(case))

    collect()
    return found


def _request_of(case: Any) -> GeneratedRequest:
    from schemathesis.core import NotSet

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
    encoded = urlencode(query, doseq=True, errors="replace").encode()
    path = case.formatted_path.encode("ascii")
    return GeneratedRequest(case.method.upper(), path, encoded, headers, body)
