"""Generates the OpenAPI 3.1 description of the open API.

Everything in it comes from `operations` and the types in `bodies`; nothing is written twice.
"""

from __future__ import annotations

import re
from collections.abc import Iterable

from pydantic import BaseModel
from pydantic.json_schema import models_json_schema

from ssgovern import limits
from ssgovern.server.api.http.bodies import Problem
from ssgovern.server.api.http.operation import HEADERS, Header, Operation
from ssgovern.server.api.http.parameters import Query
from ssgovern.server.api.http.problems import PROBLEM_MEDIA_TYPE, STATUSES
from ssgovern.server.api.http.request import EVENTS_MEDIA_TYPE, JSON_MEDIA_TYPE, PATCH_MEDIA_TYPE
from ssgovern.server.api.http.schema_names import PublishedSchemas, schema_name
from ssgovern.version import __version__

type Json = dict[str, Json] | list[Json] | str | int | float | bool | None

_REF = "#/components/schemas/{model}"
_PATH_CHARS_MAX = {"id": limits.INSTANCE_ID_CHARS_MAX, "check": limits.CHECK_ID_BYTES_MAX}
_IN_BRACES = re.compile(r"\{(\w+)\}")


_TAG: dict[str, Json] = {
    "ETag": {"description": "changes whenever the resource does", "schema": {"type": "string"}}
}


def openapi_document(operations: Iterable[Operation]) -> dict[str, Json]:
    """Build the OpenAPI document."""
    described = list(operations)
    answers: dict[type[BaseModel], None] = dict.fromkeys([Problem, *(o.answer for o in described)])
    bodies = dict.fromkeys(o.body for o in described if o.body is not None)
    _, schemas = models_json_schema(
        [*((a, "serialization") for a in answers), *((b, "validation") for b in bodies)],
        ref_template=_REF,
        schema_generator=PublishedSchemas,
    )
    paths: dict[str, Json] = {}
    for operation in described:
        methods = paths.setdefault(operation.path, {})
        assert isinstance(methods, dict), "every path entry is created as a dict"
        methods[operation.method.lower()] = _operation(operation)
    return {
        "openapi": "3.1.0",
        "info": {
            "title": "ss-govern open API",
            "version": __version__,
            "description": (
                "Any node of a cluster answers for all of it. Errors are application/problem+json "
                "with a stable code."
            ),
            "license": {"name": "Apache-2.0", "identifier": "Apache-2.0"},
        },
        "servers": [{"url": "/"}],
        "paths": paths,
        "components": {
            "schemas": schemas["$defs"],
            "securitySchemes": {
                "token": {
                    "type": "http",
                    "scheme": "bearer",
                    "description": "required if access control is enabled",
                }
            },
        },
        "security": [{}, {"token": []}],
    }


def _operation(operation: Operation) -> dict[str, Json]:
    content: dict[str, Json] = {
        "application/json": {"schema": _ref(operation.answer.__name__)},
    }
    if operation.streams:
        content[EVENTS_MEDIA_TYPE] = {"schema": {"type": "string"}}
    if operation.raw:
        content["text/plain"] = {"schema": {"type": "string"}}
        content["application/octet-stream"] = {"schema": {"type": "string", "format": "binary"}}
    found: dict[str, Json] = {"description": operation.summary, "content": content}
    if operation.tagged:
        found["headers"] = _TAG
    responses: dict[str, Json] = {"200": found}
    if operation.made:
        responses["201"] = {**found, "description": "Created"}
    if operation.tagged and operation.method == "GET":
        responses["304"] = {"description": "Not modified since If-None-Match or `after`"}
    responses.update(_problems(operation))
    described: dict[str, Json] = {
        "operationId": operation.id,
        "summary": operation.summary,
        "parameters": [
            *_path_parameters(operation),
            *_query_parameters(operation.query),
            *map(_header_parameter, _headers_of(operation)),
        ],
        "responses": responses,
        "x-action": operation.action,
    }
    if operation.body is not None:
        needed = any(field.is_required() for field in operation.body.model_fields.values())
        media_types = [JSON_MEDIA_TYPE]
        if operation.method == "PATCH":
            media_types.append(PATCH_MEDIA_TYPE)
        schema = _ref(schema_name(operation.body.__name__))
        described["requestBody"] = {
            "required": needed or operation.method == "PATCH",
            "content": {media_type: {"schema": schema} for media_type in media_types},
        }
    return described


def _headers_of(operation: Operation) -> Iterable[tuple[str, Header]]:
    if operation.tagged and operation.method == "GET":
        yield "If-None-Match", Header("an earlier ETag: 304 if it is still current")
    for name in operation.headers:
        yield name, HEADERS[name]


def _header_parameter(named: tuple[str, Header]) -> Json:
    name, header = named
    return {
        "name": name,
        "in": "header",
        "required": False,
        "description": header.description,
        "schema": {"type": "string", **({"pattern": header.pattern} if header.pattern else {})},
    }


def _problems(operation: Operation) -> dict[str, Json]:
    # Errors that the server sends before routing.
    by_status: dict[int, list[str]] = {
        408: ["the request did not come in time"],
        431: ["the request line and headers are too long"],
    }
    for error in operation.all_errors:
        by_status.setdefault(STATUSES[error], []).append(f"{error.name} ({int(error)})")
    if "If-Match" in operation.headers or "If-None-Match" in operation.headers:
        by_status[412] = ["the If-Match or If-None-Match condition failed"]
    if operation.body is not None:
        by_status[413] = ["the body is too long"]
        by_status[415] = ["the body is not JSON"]
    return {
        str(status): {
            "description": " or ".join(names),
            "content": {PROBLEM_MEDIA_TYPE: {"schema": _ref("Problem")}},
        }
        for status, names in sorted(by_status.items())
    }


def _path_parameters(operation: Operation) -> list[Json]:
    return [
        {
            "name": name,
            "in": "path",
            "required": True,
            "description": "percent-encoded, including slashes",
            "schema": {
                "type": "string",
                "pattern": "^[^ *?]+$",
                "minLength": 1,
                "maxLength": _PATH_CHARS_MAX.get(name, limits.NAME_CHARS_MAX),
            },
        }
        for name in _IN_BRACES.findall(operation.path)
    ]


def _query_parameters(query: type[Query]) -> list[Json]:
    properties: dict[str, dict[str, Json]] = query.model_json_schema().get("properties", {})
    parameters: list[Json] = []
    for name, schema in properties.items():
        described: Json = schema.get("description", "")
        left: dict[str, Json] = {
            key: value for key, value in schema.items() if key not in ("title", "description")
        }
        parameters.append(
            {
                "name": name,
                "in": "query",
                "required": False,
                "description": described,
                "schema": left,
            }
        )
    return parameters


def _ref(model: str) -> dict[str, Json]:
    return {"$ref": _REF.format(model=model)}
