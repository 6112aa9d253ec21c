"""Immutable values that the configuration SDK returns."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import Literal, NamedTuple

from ssgovern.errors import NotFoundError
from ssgovern.model import LogPosition


@dataclass(frozen=True, slots=True)
class Audience:
    """Selects the programs that receive a trial version. All given criteria must match.

    `names` must contain the program's host name, client name, key, IP address or a `host:port` that
    it has registered, and `zones` its zone. The program must have all of `labels`. `percent`
    selects a stable share of the matching programs: raising it keeps those already selected.
    """

    names: tuple[str, ...] = ()
    zones: tuple[str, ...] = ()
    labels: Mapping[str, str] = field(default_factory=dict)
    percent: int = 100


@dataclass(frozen=True, slots=True)
class ConfigMember:
    """An item in a release, with its new version and its previous one (0 if it had none)."""

    item: str
    version: int
    before: int
    deleted: bool
    prepared_at: LogPosition = field(repr=False)
    """A release first prepares each item's version, and then publishes them all. This is the
    position of the preparing entry in the log of the item's shard.
    """


@dataclass(frozen=True, slots=True)
class ConfigRelease:
    """Several items that were published atomically."""

    name: str
    members: tuple[ConfigMember, ...]


class ChangeWarning(NamedTuple):
    """A likely mistake in a change that is valid."""

    code: str
    """A stable name for programs, such as `key-revived`."""
    message: str
    item: str = ""
    needs_acceptance: bool = False
    """Whether the change is refused unless `accept` has this code."""


@dataclass(frozen=True, slots=True)
class ConfigVersion:
    """One immutable version of a configuration item.

    `content` is None if only metadata was requested, or if it is a masked secret. `restores` is the
    earlier version that this one republishes, or 0. `deleted` marks a deletion, and `audience` a
    trial version.
    """

    version: int
    type: str
    content: bytes | None = field(repr=False)
    size_bytes: int
    checksum: str
    """SHA-256 of the content, in hexadecimal; empty for a masked secret."""
    published_at_ms: int
    author: str
    comment: str
    description: str
    labels: Mapping[str, str]
    deleted: bool
    restores: int
    revision: int
    audience: Audience | None = None
    secret: bool = False
    proposal: int = 0
    """The proposal number, or 0 if no approval was required.

    While the proposal is pending, `version` is 0.
    """
    approved_by: str = ""
    release: ConfigRelease | None = None
    """The release that published this version, if any."""
    id: str = field(default="", repr=False)
    compiled: bytes = field(default=b"", repr=False)
    """If the item is a rule document, its compiled form, which clients read instead of the text."""
    service_revision: int = field(default=0, repr=False)
    """For a rule document, the revision that the service's instance list had when this version was
    published.
    """
    warnings: tuple[ChangeWarning, ...] = field(default=(), repr=False, compare=False)
    """The likely mistakes in a change. Only the call that made the change returns them."""
    accepted: tuple[str, ...] = ()
    """The codes of the hazards that its publisher accepted."""

    @property
    def text(self) -> str:
        """The content as text."""
        if self.content is None and self.secret:
            raise NotFoundError("the content is secret and requires the right 'config-read-secret'")
        if self.content is None:
            raise NotFoundError("the content was not loaded: fetch this version with `get`")
        return self.content.decode("utf-8")

    def says_the_same(self, other: ConfigVersion) -> bool:
        """Whether both versions have the same content and type."""
        return (self.checksum, self.type) == (other.checksum, other.type)

    @property
    def published_at(self) -> datetime:
        """The time at which this version was published."""
        return datetime.fromtimestamp(self.published_at_ms / 1000.0, UTC)


ProposalCause = Literal["", "item_changed", "schema_changed", "author_left", "replaced"]


@dataclass(frozen=True, slots=True)
class ConfigProposal:
    """A version that needs a second person's approval. It would replace version `base`."""

    name: str
    number: int
    base: int
    version: ConfigVersion
    namespace: str = ""
    group: str = ""
    state: Literal["open", "outdated", "approved", "refused", "withdrawn"] = "open"
    """An outdated proposal is still pending, but cannot be approved. The last three are closed."""
    state_by: str = ""
    """The person who decided, or who published the version that outdated it."""
    state_at_ms: int = 0
    state_version: int = 0
    """The version that it became, or that outdated it."""
    reason: str = ""
    """The comment of the decision, or else `cause` as a sentence."""
    cause: ProposalCause = ""
    """Why it is outdated, or `replaced` if its author's next proposal withdrew it."""
    is_own: bool = False
    """In a listing, whether the caller made it."""
    may_approve: bool = False
    """In a listing, whether the caller has the right to approve changes of the item."""
    makes_public: bool = False
    """Whether its approval would end the secrecy of the item."""


@dataclass(frozen=True, slots=True)
class ConfigItem:
    """An entry of an item list: the name, and the present version without its content.

    `trial` is the number of the version on trial, or 0. After a search, `found` is the text of the
    first matching line, and `line` is that line's number. Or `left_out` says why the item could
    not be searched: it is `secret`, or `binary` (not UTF-8).
    """

    name: str
    version: ConfigVersion
    trial: int = 0
    line: int = 0
    found: str = ""
    left_out: str = ""
