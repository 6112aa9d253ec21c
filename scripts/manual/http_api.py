"""Generates the reference of the HTTP API from its OpenAPI document."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Mapping
from typing import Any

from manual.tables import RepeatedRows, Row, plain, table
from ssgovern.server.api.http.openapi import openapi_document
from ssgovern.server.api.http.operation import Operation
from ssgovern.server.api.http.operations import OPERATIONS

_TOPICS = {
    "Configuration": "/config|/following/.*/items",
    "Rules": "/(rules|switches|consumers|following)",
    "Rollouts": "/rollout",
    "Transactions": "/(transactions|row-locks)",
    "Telemetry": "/(telemetry|alarms|system-changes)|^/api/(?!v1)",
    "Registry": "/(namespaces|leases)",
    "Cluster": "",
}
"""An operation is on the first page whose expression its path contains."""
_USUAL_STATUSES = {"200", "400", "401", "403", "408", "413", "415", "431", "503", "504", "507"}
"""The guide explains these once, so an operation names only its other statuses."""
_BASE_FIELDS_MIN = 8
"""A body refers to another for the fields that they share, if these are at least so many."""

_Schema = Mapping[str, Any]


def pages() -> dict[str, str]:
    """Return a page for each topic, one for the request bodies, and the list of operations."""
    document: dict[str, Any] = openapi_document(OPERATIONS)
    topics: dict[str, list[Operation]] = {}
    for operation in OPERATIONS:
        topic = next(
            name for name, pattern in _TOPICS.items() if re.search(pattern, operation.path)
        )
        topics.setdefault(topic, []).append(operation)
    found, listed, schemas = {}, [], document["components"]["schemas"]
    named: set[str] = set()
    for topic, operations in topics.items():
        page = f"http/{topic.lower()}.md"
        parts, parameters = [], []
        for operation in operations:
            described = document["paths"][operation.path][operation.method.lower()]
            body = None if "/following/" in operation.path else described.get("requestBody")
            _add_named(body, schemas, named)
            parts.append(_description(operation, described, body))
            parameters.append(_parameters(described))
        repeated = RepeatedRows(parameters, ("Parameter", "Type", "Meaning"), "Common parameters")
        sections = (
            part + repeated.table_of(rows) for part, rows in zip(parts, parameters, strict=True)
        )
        found[f"reference/{page}"] = f"# {topic}\n\n{''.join(sections)}{repeated.section()}"
        links = (f"[{operation.id}]({page}#{operation.id.lower()})" for operation in operations)
        listed.append((f"[{topic}]({page})", ", ".join(links)))
    bodies = "".join(_bodies({name: schema for name, schema in schemas.items() if name in named}))
    return found | {
        "reference/http/bodies.md": f"# Request bodies\n\n{bodies}",
        "reference/http.md": table(("Topic", "Operations"), listed),
    }


def _add_named(part: object, schemas: Mapping[str, _Schema], named: set[str]) -> None:
    """Add the schemas that a part of the document names, directly or through other schemas."""
    for name in re.findall(r'"#/components/schemas/([^"]+)"', json.dumps(part)):
        if name not in named:
            named.add(name)
            _add_named(schemas[name], schemas, named)


def _description(operation: Operation, described: _Schema, body: _Schema | None) -> str:
    rights = filter(None, (operation.action, operation.other_action))
    facts = [
        f"{plain(operation.summary)}.",
        f"Right: {' or '.join(f'`{right}`' for right in rights)}.",
    ]
    if operation.action_as_owner:
        facts.append(f"With the instance's lease: `{operation.action_as_owner}`.")
    if body:
        facts.append(f"Body: {_type_of(body['content']['application/json']['schema'])}.")
    if statuses := sorted(described["responses"].keys() - _USUAL_STATUSES):
        facts.append(f"Special statuses: {', '.join(statuses)}.")
    return (
        f"## {operation.id}\n\n```text\n{operation.method} {operation.path}\n```\n\n"
        f"{' '.join(facts)}\n\n"
    )


def _parameters(described: _Schema) -> list[Row]:
    return [
        (
            f"`{parameter['name']}`",
            "header" if parameter["in"] == "header" else _type_of(parameter["schema"]),
            _meaning(parameter["schema"] | parameter),
        )
        for parameter in described["parameters"]
        if parameter["in"] != "path"
    ]


def _bodies(schemas: Mapping[str, _Schema]) -> Iterator[str]:
    fields = {name: _fields(schema) for name, schema in schemas.items()}
    for name, schema in schemas.items():
        yield f"## {name}\n\n{plain(schema.get('description', ''))}\n\n"
        rows = fields[name]
        bases = [
            field
            for field in fields
            if len(fields[field]) >= _BASE_FIELDS_MIN and {*fields[field]} < {*rows}
        ]
        if bases:
            base = max(bases, key=lambda base_name: len(fields[base_name]))
            yield f"It has the fields of [{base}](#{base.lower()}), and these:\n\n"
            rows = [row for row in rows if row not in fields[base]]
        yield table(("Field", "Type", "Meaning"), rows) or f"{_type_of(schema)}\n\n"


def _fields(schema: _Schema) -> list[Row]:
    required = schema.get("required", ())
    return [
        (
            f"`{name}`",
            _type_of(field_schema) + ("" if name in required else ", optional"),
            _meaning(field_schema),
        )
        for name, field_schema in schema.get("properties", {}).items()
    ]


def _meaning(schema: _Schema) -> str:
    default = schema.get("default")
    has_default = default not in (None, "", [], {})
    return (
        plain(schema.get("description", "")) + f" (default `{json.dumps(default)}`)" * has_default
    )


def _type_of(schema: _Schema) -> str:
    if "$ref" in schema:
        name = schema["$ref"].rpartition("/")[2]
        return f"[{name}](bodies.md#{name.lower()})"
    if several := schema.get("anyOf") or schema.get("oneOf"):
        return " or ".join(map(_type_of, several))
    if "enum" in schema:
        return ", ".join(f"`{json.dumps(value)}`" for value in schema["enum"])
    if isinstance(schema.get("items"), dict):
        return f"list of {_type_of(schema['items'])}"
    if isinstance(schema.get("additionalProperties"), dict):
        return f"map of {_type_of(schema['additionalProperties'])}"
    return str(schema.get("type", "any"))
