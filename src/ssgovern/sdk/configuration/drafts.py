"""Builds the version that a publisher sends, and words its rejection. Pure."""

from __future__ import annotations

from collections.abc import Mapping

from ssgovern.errors import InvalidArgumentError
from ssgovern.sdk.client import arguments
from ssgovern.sdk.configuration.content import bytes_of, check_size, type_of
from ssgovern.wire.pb import configuration_pb2 as pb


def new_version(
    name: str,
    content: str | bytes,
    *,
    type_: str | None = None,
    description: str | None = None,
    labels: Mapping[str, str] | None = None,
    comment: str = "",
) -> pb.ConfigVersion:
    """Return a version of an item to publish. Fields that are None keep the item's values.

    A new item has the type of its name's extension. Raises LimitExceededError for long content.
    """
    encoded = bytes_of(content)
    check_size(encoded)
    return pb.ConfigVersion(
        content=encoded,
        type=type_of(name) if type_ is None else arguments.text("type", type_).lower(),
        comment=arguments.text("comment", comment),
        description="" if description is None else arguments.text("description", description),
        labels=arguments.pairs("labels", labels),
        keep=pb.ConfigKeep(
            type=type_ is None, description=description is None, labels=labels is None
        ),
    )


def about_item(name: str, error: InvalidArgumentError) -> InvalidArgumentError:
    """Return the rejection of a version with the item's name in front, which syntax errors lack."""
    if error.message.startswith((f"{name} ", f"{name}:")):
        return error
    return InvalidArgumentError(f"{name}: {error.message}", **error.fields)
