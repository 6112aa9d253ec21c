"""Checks a version's syntax and schema before it is published.

Pure: all texts are passed in, so validation can run off the event loop.
"""

from __future__ import annotations

import sys
from importlib import import_module
from types import ModuleType
from typing import NamedTuple, cast

from ssgovern.capabilities.configuration.validating.formats import Compilation
from ssgovern.errors import InvalidArgumentError
from ssgovern.model.topics import SCHEMA
from ssgovern.sdk.configuration import limits
from ssgovern.sdk.configuration.syntax import check_syntax

_GRAMMAR = "rfc3987_syntax"
WITH_SCHEMA = ("json", "yaml", "toml", "properties")
"""Item types that a JSON Schema can describe."""
AS_TEXT = "as_text"
"""An error field: no schema guards the item, so its content may be published as text instead."""


class Text(NamedTuple):
    """The fields of a version that validation needs."""

    name: str
    type: str
    content: bytes


class Validation(NamedTuple):
    """The inputs of one validation."""

    text: Text
    schema: Text | None = None
    """The schema that `text` must match."""
    present: Text | None = None
    """If `text` is a new schema, the present version of the item that it applies to; else None."""
    secret: bool = False
    """Whether the item is secret. If so, errors omit their details, which may quote the content."""
    compilation: Compilation | None = None
    """Set if another capability defines the item's format."""
    is_stored: bool = False
    """Whether `text` is already a version of the item.

    Its syntax is then not checked again, because the check may have become stricter since.
    """
    may_be_text: bool = False
    """Whether the same content would be accepted as text. Errors then have the field `AS_TEXT`."""

    @property
    def is_long(self) -> bool:
        """Whether the validation may be slow, and so must run off the event loop."""
        if self.schema is not None or self.text.name.endswith(SCHEMA):
            return True
        if self.compilation is not None:
            return self.compilation.format.is_long(self.text.content, self.compilation.siblings)
        return len(self.text.content) > limits.CONFIG_INLINE_BYTES_MAX


def validate(validation: Validation) -> bytes:
    """Check that a version may be published, and return its compiled form, if it has one.

    Raises InvalidArgumentError if the version is invalid.
    """
    try:
        return _compiled(validation)
    except InvalidArgumentError as error:
        if not validation.may_be_text:
            raise
        raise InvalidArgumentError(error.message, **error.fields, **{AS_TEXT: "allowed"}) from None


def _compiled(validation: Validation) -> bytes:
    name, compiled = validation.text.name, b""
    try:
        if validation.compilation is not None:
            format_, key, siblings = validation.compilation
            compiled = format_.compile(key, validation.text.content, siblings)
        if not compiled or validation.schema is not None:
            _validate(validation)
    except (ArithmeticError, AttributeError, LookupError, RecursionError, TypeError) as error:
        # Parser libraries raise these errors on unexpected input.
        why = "" if validation.secret else f" ({error!r:.200})"
        raise InvalidArgumentError(
            f"{name} cannot be checked{why}: make it simpler", field="content"
        ) from None
    except InvalidArgumentError as error:
        if not validation.secret:
            raise
        # A position is harmless only in a text that the caller has sent.
        is_sent = validation.present is None and not validation.is_stored
        raise hidden(name, error if is_sent else None) from None
    return compiled


def hidden(name: str, error: InvalidArgumentError | None) -> InvalidArgumentError:
    """Return the error for an invalid secret. It keeps only the position of `error`."""
    fields = {} if error is None else error.fields
    position = {field: fields[field] for field in ("line", "column") if field in fields}
    where = ", ".join(f"{field} {number}" for field, number in position.items())
    return InvalidArgumentError(
        f"{name} is not valid, or does not fit its schema{f' ({where})' if where else ''}. Details "
        "are hidden because a secret is involved: validate the source file",
        field="content",
        **position,
    )


def _validate(validation: Validation) -> None:
    text, schema, present = validation.text, validation.schema, validation.present
    if not validation.is_stored:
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
                    " schema with `force` (--force): it then applies from the next version on",
                    **error.fields,
                ) from None
    if schema is not None:
        _check_fits(text, schema)


def _check_fits(item: Text, schema: Text) -> None:
    if item.type not in WITH_SCHEMA:
        raise InvalidArgumentError(
            f"{item.name} has the type {item.type}, which {schema.name} cannot describe:"
            f" use one of {', '.join(WITH_SCHEMA)}",
            field="type",
        )
    _schemas().check_fits(
        item.name, item.content.decode(), item.type, schema.name, schema.content.decode()
    )


def _schemas() -> ModuleType:
    # Stop jsonschema from importing the optional rfc3987_syntax package. It takes seconds to load
    # and is only needed for `format` checks, which are not used here.
    is_hidden = sys.modules.setdefault(_GRAMMAR, cast("ModuleType", None)) is None
    try:
        return import_module("ssgovern.capabilities.configuration.validating.schema")
    except ImportError as error:
        raise InvalidArgumentError(
            f"reading a JSON Schema requires a library ({error}):"
            " pip install '.[server]' in a checkout",
            field="content",
        ) from None
    finally:
        if is_hidden:
            del sys.modules[_GRAMMAR]
