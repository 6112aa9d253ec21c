"""Checks the fields of configuration requests against their limits. Pure."""

from __future__ import annotations

import hashlib
from collections.abc import Mapping

from ssgovern.errors import InvalidArgumentError, LimitExceededError
from ssgovern.model import check_text
from ssgovern.sdk.configuration import limits as config_limits
from ssgovern.sdk.configuration.content import INVALID_AS, check_size
from ssgovern.sdk.configuration.syntax import TYPES
from ssgovern.wire.pb import configuration_pb2 as pb

_DATA_KEY_LABEL = "encryptedDataKey"
"""The label with which Nacos clients decrypt one particular content."""


def check_search(text: str) -> None:
    if len(text) > config_limits.CONFIG_SEARCH_CHARS_MAX:
        raise LimitExceededError(
            f"a text to search for has at most {config_limits.CONFIG_SEARCH_CHARS_MAX} characters",
            field="search",
            limit=config_limits.CONFIG_SEARCH_CHARS_MAX,
        )


def copy_checked(sent: pb.ConfigVersion, version: pb.ConfigVersion) -> None:
    """Copy the fields that a client may set into an empty version; add size and checksum."""
    if comment := sent.comment:
        check_text("comment", comment.replace("\n", " "), config_limits.CONFIG_COMMENT_BYTES_MAX)
        version.comment = comment
    if sent.HasField("audience"):
        version.audience.CopyFrom(_checked_audience(sent.audience))
    if sent.deleted:
        version.deleted = True
        version.ClearField("audience")
        return
    if sent.restores:
        version.restores = sent.restores
        return
    content, type_ = sent.content, sent.type
    check_size(content)
    if type_ not in TYPES:
        raise InvalidArgumentError(f"type {type_!r}: allowed are {', '.join(TYPES)}", field="type")
    if description := sent.description:
        check_text(
            "description", description.replace("\n", " "), config_limits.CONFIG_COMMENT_BYTES_MAX
        )
        version.description = description
    if labels := sent.labels:
        _check_labels(labels)
        version.labels.update(labels)
    version.type = type_
    version.content = content
    version.size_bytes = len(content)
    version.checksum = hashlib.sha256(content).digest()


def copy_kept(keep: pb.ConfigKeep, newest: pb.ConfigVersion, version: pb.ConfigVersion) -> None:
    """Copy the fields that a publisher did not state from the item's newest version."""
    if newest.deleted or version.deleted or version.restores:
        return
    if keep.type:
        version.type = newest.type
    if keep.description:
        version.description = newest.description
    if keep.labels:
        version.labels.clear()
        version.labels.update(newest.labels)
        if version.checksum != newest.checksum:
            version.labels.pop(_DATA_KEY_LABEL, None)
    # An item that a protocol stored as text gets its type back, unless the publisher states one.
    meant = newest.labels.get(INVALID_AS)
    is_same = (version.checksum, version.type) == (newest.checksum, newest.type)
    if meant in TYPES and not (keep.as_text or is_same):
        is_echoed = INVALID_AS in version.labels and not keep.labels
        if version.type == "text" and (keep.type or is_echoed):
            version.type = meant
        version.labels.pop(INVALID_AS, None)


def _check_labels(labels: Mapping[str, str]) -> None:
    if len(labels) > config_limits.CONFIG_LABELS_MAX:
        raise LimitExceededError(
            f"{len(labels)} labels: at most {config_limits.CONFIG_LABELS_MAX} are allowed",
            field="labels",
            limit=config_limits.CONFIG_LABELS_MAX,
        )
    for name, value in labels.items():
        check_text("label", name, config_limits.CONFIG_LABEL_NAME_BYTES_MAX)
        check_text("label", value, config_limits.CONFIG_LABEL_VALUE_BYTES_MAX)


def _checked_audience(audience: pb.ConfigAudience) -> pb.ConfigAudience:
    most = config_limits.CONFIG_AUDIENCE_MAX
    if len(audience.names) + len(audience.zones) + len(audience.labels) > most:
        raise LimitExceededError(
            f"an audience has at most {most} names, zones and labels", field="audience", limit=most
        )
    if audience.percent > 100:
        raise InvalidArgumentError(
            f"{audience.percent} %: an audience's share is 1 to 100 %", field="audience"
        )
    for text in (*audience.names, *audience.zones, *audience.labels, *audience.labels.values()):
        check_text("audience", text, config_limits.CONFIG_LABEL_NAME_BYTES_MAX)
    checked = pb.ConfigAudience()
    checked.CopyFrom(audience)
    if audience.percent == 100:
        # Normalise 100 % to the default, so that equal audiences compare equal.
        checked.percent = 0
    if not checked.ByteSize():
        raise InvalidArgumentError(
            "an audience without names, zones, labels or a share below 100 % is everybody: "
            "publish without one",
            field="audience",
        )
    return checked
