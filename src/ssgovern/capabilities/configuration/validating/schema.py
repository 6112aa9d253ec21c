"""Validates JSON Schemas, and item content against them. Raises InvalidArgumentError.

Imported lazily and off the event loop, because jsonschema is slow to load and large. Invariants: no
`$ref` is ever fetched; every reference in a schema that passes `check_schema` resolves.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from datetime import date, datetime, time
from itertools import islice
from typing import Any

from jsonschema.exceptions import ValidationError, best_match  # type: ignore[import-untyped]
from jsonschema.validators import (  # type: ignore[import-untyped]
    Draft202012Validator,
    validator_for,
)
from jsonschema_specifications import REGISTRY  # type: ignore[import-untyped]
from referencing import Resource
from referencing.exceptions import Unresolvable
from referencing.jsonschema import specification_with

from ssgovern.capabilities.configuration.validating.positions import place_of
from ssgovern.errors import InvalidArgumentError
from ssgovern.sdk.configuration import profiles
from ssgovern.sdk.configuration.syntax import parse_documents, plain_value
from ssgovern.sdk.configuration.tree import Tagged, is_null, merged, plain

_ERRORS_MAX = 100
"""Maximum number of validation errors examined; only the most relevant one is reported."""
_MESSAGE_CHARS_MAX = 300


def check_schema(name: str, text: str) -> None:
    """Raise unless `text` is a valid, self-contained JSON Schema."""
    schema = plain_value(text, "json")
    if not isinstance(schema, (dict, bool)):
        raise InvalidArgumentError(
            f"{name}: a JSON Schema is an object, true or false", field="content"
        )
    kind = _validator_class(name, schema)
    error = _best_error(kind(kind.META_SCHEMA, registry=REGISTRY), schema)
    if error is not None:
        raise _violation(f"{name} is not a valid JSON Schema", text, "json", error)
    if isinstance(schema, dict):
        specification = specification_with(kind.META_SCHEMA["$schema"])
        root = Resource.from_contents(schema, default_specification=specification)
        try:
            _check_subschemas(name, root, REGISTRY.resolver_with_root(root))
            # Validate a dummy value to detect a schema that only refers to itself. Such a schema
            # raises RecursionError.
            _best_error(kind(schema, registry=REGISTRY), None)
        except RecursionError:
            raise InvalidArgumentError(
                f"{name}: it refers to itself endlessly", field="content"
            ) from None


def check_fits(name: str, text: str, type_: str, schema_name: str, schema_text: str) -> None:
    """Raise unless an item's content matches a schema that passed `check_schema`."""
    schema = plain_value(schema_text, "json")
    validator = _validator_class(schema_name, schema)(schema, registry=REGISTRY)
    for numbers, tree in _readings(parse_documents(text, type_, lambda _fault: None)):
        try:
            error = _best_error(validator, _as_json(plain(tree)))
        except (RecursionError, Unresolvable) as fault:
            raise InvalidArgumentError(
                f"{schema_name} has a broken reference ({fault!r:.100}): fix it first",
                field="content",
            ) from None
        if error is not None:
            raise _violation(f"{name} does not fit {schema_name}", text, type_, error, numbers)


def _readings(documents: list[Any]) -> Iterator[tuple[list[int], Any]]:
    """Yield the values that programs may read, each with the numbers of its documents.

    Each document for a profile is merged with the documents that always apply.
    """
    filled = {
        number: document for number, document in enumerate(documents) if not is_null(document)
    }
    if len(filled) < 2 or profiles.is_series(list(filled.values())):
        yield from (([number], document) for number, document in (filled or {0: None}).items())
        return
    common = [number for number, document in filled.items() if not profiles.condition_of(document)]
    for numbers in [sorted([*common, number]) for number in filled if number not in common] or [
        common
    ]:
        yield numbers, merged(profiles.without_condition(filled[number]) for number in numbers)


def _validator_class(name: str, schema: Any) -> Any:
    """Return the validator for the JSON Schema version in `$schema`, by default the newest."""
    if not isinstance(schema, dict) or "$schema" not in schema:
        return Draft202012Validator
    draft = schema["$schema"]
    kind = validator_for(schema, default=None) if isinstance(draft, str) else None
    if kind is None:
        raise InvalidArgumentError(
            f"{name}: $schema {draft!r:.100} is not a supported draft: use"
            " https://json-schema.org/draft/2020-12/schema, or leave it out",
            field="content",
        )
    return kind


def _best_error(validator: Any, value: Any) -> ValidationError | None:
    return best_match(islice(validator.iter_errors(value), _ERRORS_MAX))


def _check_subschemas(name: str, part: Resource[Any], resolver: Any) -> None:
    """Reject invalid references and regular expressions anywhere in a schema.

    The jsonschema library would report them only once a validation reaches them.
    """
    contents = part.contents
    if isinstance(contents, dict):
        for keyword in ("$ref", "$dynamicRef", "$recursiveRef"):
            target = contents.get(keyword)
            try:
                if isinstance(target, str):
                    resolver.lookup(target)
            except Unresolvable:
                raise InvalidArgumentError(
                    f"{name}: {keyword} {target!r:.200} does not resolve, and external schemas are"
                    " not fetched: copy that schema into $defs",
                    field="content",
                ) from None
        for pattern in (contents.get("pattern"), *contents.get("patternProperties", ())):
            try:
                re.compile(pattern or "")
            except re.error as error:
                raise InvalidArgumentError(
                    f"{name}: the pattern {pattern!r:.200} cannot be read: {error}", field="content"
                ) from None
    for subresource in part.subresources():
        _check_subschemas(name, subresource, resolver.in_subresource(subresource))


def _violation(
    what: str, text: str, type_: str, error: ValidationError, documents: Sequence[int] = (0,)
) -> InvalidArgumentError:
    path = "".join(
        f"[{step}]" if isinstance(step, int) else f".{step}" for step in error.absolute_path
    ).removeprefix(".")
    line, column = place_of(text, type_, tuple(error.absolute_path), documents)
    message = error.message
    if len(message) > _MESSAGE_CHARS_MAX:
        # Shorten the message in the middle. Both ends matter: it starts with the offending value
        # and ends with what the schema expected.
        message = (
            f"{message[: _MESSAGE_CHARS_MAX // 3]} … {message[-_MESSAGE_CHARS_MAX * 2 // 3 :]}"
        )
    fields: dict[str, str | int] = {"field": "content", "path": path}
    where = path or "top level"
    if line:
        fields |= {"line": line, "column": column}
        where += f" (line {line}, column {column})"
    return InvalidArgumentError(f"{what}: {where}: {message}", **fields)


def _as_json(value: Any) -> Any:
    """Convert a value to JSON's data model: keys and dates become strings, and tags are dropped."""
    if isinstance(value, Tagged):
        return _as_json(value.value)
    if isinstance(value, Mapping):
        return {_name(name): _as_json(element) for name, element in value.items()}
    if isinstance(value, (list, tuple, set)):
        return [_as_json(element) for element in value]
    if isinstance(value, (date, datetime, time)):
        return value.isoformat()
    if isinstance(value, bytes):
        return value.decode("latin-1")
    return value


def _name(name: Any) -> str:
    if isinstance(name, bool) or name is None:
        return {True: "true", False: "false", None: "null"}[name]
    return str(name)
