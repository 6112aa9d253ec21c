"""Lets another capability define the format of some items (`Capability.item_format`).

The capability that claims an item validates each version, however it is published. The capability
also compiles the content, and the compiled form is stored and pushed with the version. Claimed
items are never secret.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import NamedTuple

from ssgovern.bilingual import Language
from ssgovern.capability import capabilities
from ssgovern.model import Demand, ServiceKey
from ssgovern.model.topics import SCHEMA
from ssgovern.sdk.configuration.values import ChangeWarning


class RelatedVersions(NamedTuple):
    """The compiled forms of the versions in force (present and on trial) around a new version."""

    stored: Sequence[bytes]
    """Those of the item itself."""
    rivals: Mapping[ServiceKey, Sequence[bytes]]
    """Those of each sibling that the publisher may not publish."""


class CompiledHistory(NamedTuple):
    """The compiled forms of an item's kept versions that were in force."""

    versions: Iterable[bytes]
    """Reading them is slow."""
    movable: Sequence[bytes] = ()
    """The versions whose content may be moving from this item to the changed one."""


class CompiledChange(NamedTuple):
    """A change of one item, in compiled forms. An item that does not exist has empty bytes."""

    before: bytes
    after: bytes
    histories: Iterable[CompiledHistory]
    """Those of the item and of its siblings, as far as `ItemFormat.records_revocations` holds."""
    siblings: Sequence[bytes]
    now_s: float


HazardFinder = Callable[[CompiledChange], list[ChangeWarning]]
"""Returns the hazards that a change brings about, including those that its content accepts."""


class ItemFormat(NamedTuple):
    """The functions that define an item format. All must be pure and at module level.

    The first two take the item's content, followed by the compiled forms of its *siblings*, which
    are the other items with the same name prefix. `compile` also takes the item's key first.
    """

    compile: Callable[[ServiceKey, bytes, Sequence[bytes]], bytes]
    """Returns the compiled form of an item's content, or raises InvalidArgumentError."""
    is_long: Callable[[bytes, Sequence[bytes]], bool]
    """Whether compiling may be slow, and so must run off the event loop."""
    demands: Callable[[ServiceKey, bytes, RelatedVersions], list[Demand]] | None = None
    """Returns the rights that a content needs on the things that it names, or raises as `compile`.

    A publisher with `config-publish` on everything is not asked for any.
    """
    hazards: Callable[[str], HazardFinder | None] | None = None
    """Returns the finder for an item's name, or None if no change of that item can be harmful."""
    labels: Callable[[ServiceKey], Mapping[str, str]] | None = None
    """Returns the labels that the node adds to a new version. A restored one keeps its own."""
    sentences: Callable[[bytes, Language], Sequence[str]] | None = None
    """Describes a compiled form for a reviewer."""
    title: Callable[[str], str] | None = None
    """Returns the name by which people know an item."""
    records_revocations: Callable[[str], bool] = lambda _: False
    """Whether an item's old versions show what was revoked, so that they must not be purged."""


class Compilation(NamedTuple):
    """The inputs of `ItemFormat.compile`, other than the content."""

    format: ItemFormat
    key: ServiceKey
    siblings: tuple[bytes, ...]


class FormatClaim(NamedTuple):
    """A capability's claim to define an item's format."""

    format: Callable[[], ItemFormat]
    """Imports and returns the format."""
    prefix: str
    """The name prefix shared by this item and its siblings, the items it is compiled with."""


def claim_on(name: str) -> FormatClaim | None:
    """Return the claim to define an item's format, or None for an ordinary item.

    The result is not cached: `name` may come from a request whose size is not checked yet, so a
    cache could hold very long keys.
    """
    if name[:1] == "@" and not name.endswith(SCHEMA):
        for capability in capabilities().values():
            if capability.item_mark and capability.item_format and capability.item_mark in name:
                prefix = "".join(name.partition(capability.item_mark)[:2])
                return FormatClaim(capability.item_format, prefix)
    return None


def title_of(name: str) -> str:
    """Return the name by which people know an item, such as `orders.limit` for a rule document."""
    claim = claim_on(name)
    title = None if claim is None else claim.format().title
    return name if title is None else title(name)


def changed_sentences(
    name: str, before: bytes, after: bytes, language: Language
) -> tuple[list[str], list[str]]:
    """Return the sentences that only an item's old compiled form has, and only its new one."""
    claim = claim_on(name)
    describe = None if claim is None else claim.format().sentences
    old, new = (
        describe(content, language) if describe and content else () for content in (before, after)
    )
    return [line for line in old if line not in new], [line for line in new if line not in old]
