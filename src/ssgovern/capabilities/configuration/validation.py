"""What is looked at before a version is published: its syntax, and the schema it has to fit.

Pure: the texts come in as they are, so that this can be done beside the node's loop.
"""

from __future__ import annotations

import sys
from importlib import import_module
from types import ModuleType
from typing import NamedTuple, cast

from ssgovern import limits
from ssgovern.capabilities.configuration.sdk.syntax import check_syntax
from ssgovern.errors import InvalidArgumentError
from ssgovern.model.topics import SCHEMA

_GRAMMAR = "rfc3987_syntax"
WITH_SCHEMA = ("json", "yaml", "toml", "properties")
"""Types of items that hold values."""


class Text(NamedTuple):
    """A version of an item, as much as is looked at."""

    name: str
    type: str
    content: bytes


class Validation(NamedTuple):
    """What is to be looked at."""

    text: Text
    schema: Text | None = None
    """What it has to fit."""
    present: Text | None = None
    """It is a schema, and this is what has to fit it."""
    secret: bool = False
    """Whether what is wrong may not be said, which quotes the content."""

    @property
    def is_long(self) -> bool:
        """Whether it is to be done beside the loop."""
        if self.schema is not None or self.text.name.endswith(SCHEMA):
            return True
        return len(self.text.content) > limits.CONFIG_READ_AT_ONCE_BYTES_MAX


def validate(validation: Validation) -> None:
    """Raise InvalidArgumentError unless a version may be published."""
    name = validation.text.name
    try:
        _validate(validation.text, validation.schema, validation.present)
    except (ArithmeticError, AttributeError, LookupError, RecursionError, TypeError) as error:
        # Of libraries, which expect no such text.
        why = "" if validation.secret else f" ({error!r:.200})"
        raise InvalidArgumentError(
            f"{name} cannot be checked{why}: make it simpler", field="content"
        ) from None
    except InvalidArgumentError:
        if not validation.secret:
            raise
        raise InvalidArgumentError(
            f"{name} is not valid, or does not fit its schema. As this is about a secret, no more "
            "is said: check it where it is from",
            field="content",
        ) from None


def _validate(text: Text, schema: Text | None, present: Text | None) -> None:
    check_syntax(text.content, text.type)
    if text.name.endswith(SCHEMA):
        if text.type != "json":
            raise InvalidArgumentError(
                f"{text.name} is a JSON Schema: its type is json, not {text.type}", field="type"
            )
        _schemas().check_schema(text.name, text.content.decode())
        if present is not None:
            try:
                _check_fits(present, text)
            except InvalidArgumentError as error:
                raise InvalidArgumentError(
                    f"the present version of {error.message}. Change that first, or publish the"
                    " schema with `force` (--force): it then holds from the next version on",
                    **error.fields,
                ) from None
    if schema is not None:
        _check_fits(text, schema)


def _check_fits(item: Text, schema: Text) -> None:
    if item.type not in WITH_SCHEMA:
        raise InvalidArgumentError(
            f"{item.name} is of the type {item.type}, which has no values that {schema.name} could"
            f" be for: it takes {', '.join(WITH_SCHEMA)}",
            field="type",
        )
    _schemas().check_fits(
        item.name, item.content.decode(), item.type, schema.name, schema.content.decode()
    )


def _schemas() -> ModuleType:
    # Formats are not checked here, and where this is installed, jsonschema reads it for seconds.
    is_left_out = sys.modules.setdefault(_GRAMMAR, cast("ModuleType", None)) is None
    try:
        return import_module("ssgovern.capabilities.configuration.schema")
    except ImportError as error:
        raise InvalidArgumentError(
            f"reading a JSON Schema takes a library ({error}): pip install 'ss-govern[server]'",
            field="content",
        ) from None
    finally:
        if is_left_out:
            del sys.modules[_GRAMMAR]
