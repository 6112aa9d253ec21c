"""Asks a node for the warnings about changes."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from ssgovern.errors import SsGovernError
from ssgovern.sdk.client.capability import CapabilityClient
from ssgovern.sdk.configuration import limits
from ssgovern.sdk.configuration.values import ChangeWarning
from ssgovern.wire.pb import configuration_pb2 as pb

INCOMPLETE = "review-incomplete"


def incomplete(reason: str) -> ChangeWarning:
    """Return the warning that others may be missing."""
    return ChangeWarning(INCOMPLETE, f"not everything was checked for mistakes: {reason}")


def reviewed(group: str, name: str, after: int | bytes | None) -> pb.ReviewedItem:
    """Describe a change by its stored version's number, by new content, or as a deletion."""
    item = pb.ReviewedItem(group=group, name=name)
    if isinstance(after, int):
        item.version.version = after
    else:
        item.version.content, item.version.deleted = after or b"", after is None
    return item


def as_published(
    request: pb.PublishConfigRequest, response: pb.PublishConfigResponse
) -> pb.ReviewedItem:
    """Describe what a publish has done. A proposal or a repeat has made no version."""
    group, name = request.item.group, request.item.service
    if response.version.version and not response.unchanged:
        return reviewed(group, name, response.version.version)
    item = pb.ReviewedItem(group=group, name=name, version=request.version)
    item.version.secret = response.version.secret or request.secret
    return item


async def ask_review(
    client: CapabilityClient, items: Iterable[pb.ReviewedItem], patience_ms: int
) -> tuple[ChangeWarning, ...]:
    """Return the warnings. If the nodes fail to give them, that is a warning, and no error."""
    warnings: list[ChangeWarning] = []
    for batch in _batches(items):
        namespace, timeout_s = client.key(batch[0].name).namespace, 1 + patience_ms / 1000
        request = pb.ReviewConfigRequest(namespace=namespace, items=batch, patience_ms=patience_ms)
        try:
            response = await client.ask(
                "review", request, pb.ReviewConfigResponse, repeatable=True, timeout=timeout_s
            )
        except SsGovernError as error:
            return (*warnings, incomplete(error.message))
        warnings += (
            ChangeWarning(warning.code, warning.message, warning.item, warning.needs_acceptance)
            for warning in response.warnings
        )
        if any(warning.code == INCOMPLETE for warning in response.warnings):
            patience_ms = min(patience_ms, limits.CONFIG_REVIEW_MS)
    return tuple(dict.fromkeys(warnings))


def _batches(items: Iterable[pb.ReviewedItem]) -> Iterator[list[pb.ReviewedItem]]:
    """Fill requests by name, so that a service's documents are mostly reviewed together."""
    batch, size = list[pb.ReviewedItem](), 0
    for item in sorted(items, key=lambda reviewed_item: (reviewed_item.group, reviewed_item.name)):
        size += item.ByteSize()
        if batch and (
            len(batch) == limits.CONFIG_REVIEWED_MAX or size > limits.CONFIG_CONTENT_BYTES_MAX
        ):
            yield batch
            batch, size = [], item.ByteSize()
        batch.append(item)
    if batch:
        yield batch
