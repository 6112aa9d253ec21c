"""Response bodies for configuration items; see `server.api.http.bodies`."""

from __future__ import annotations

from typing import Literal

from pydantic import Field

from ssgovern.server.api.http.bodies import Body

ConfigType = Literal["text", "json", "yaml", "toml", "properties", "xml"]


class ConfigAudience(Body):
    """A subset of an item's subscribers. A program must match every given field."""

    names: list[str] = Field(
        default=[], description="matches any of these host, client or program names"
    )
    zones: list[str] = Field(default=[], description="matches any of these zones")
    labels: dict[str, str] = Field(
        default={}, description="matches programs with all of these labels"
    )
    percent: int = Field(
        default=100, ge=1, le=100, description="percentage of the matching programs"
    )


class ConfigMember(Body):
    """An item in a release."""

    name: str
    version: int = Field(description="the item's version in the release")
    before: int | None = Field(description="the previous version; null if there was none")
    deleted: bool = Field(description="the release deleted it")


class ConfigRelease(Body):
    """Several items that were published atomically."""

    name: str
    items: list[ConfigMember]
    review: list[ReviewWarning] = Field(default=[], description="only when it is published")


class ConfigVersion(Body):
    """A version of an item of the configuration. It never changes."""

    name: str
    version: int
    type: ConfigType | Literal[""] = Field(description="empty: the item was deleted")
    size_bytes: int
    checksum: str = Field(
        description="SHA-256 of the content, in hexadecimal; empty: it is secret and not shown"
    )
    published_at_ms: int
    author: str = Field(description="empty if access control was off")
    comment: str
    description: str
    labels: dict[str, str]
    secret: bool = Field(
        description="the content is stored encrypted and shown only on explicit request"
    )
    proposal: int | None = Field(description="the proposal's number, if approval was required")
    approved_by: str = Field(description="the approver, if approval was required")
    deleted: bool = Field(description="the item was deleted with this version")
    restores: int | None = Field(description="the earlier version that this one restores")
    audience: ConfigAudience | None = Field(
        description="the audience of its trial; null if it was published to all programs"
    )
    release: str | None = Field(description="the release that it was published with")


class ConfigContent(ConfigVersion):
    """A version with its content."""

    content: str | None = Field(description="null if secret, or if not UTF-8 (read it with `raw`)")
    trial: int | None = Field(
        description=(
            "the version on trial, which is then also the ETag; null if there is no trial or a "
            "specific version was requested"
        )
    )


class ConfigItem(ConfigVersion):
    """The current version of an item, without its content."""

    trial: int | None = Field(description="the version on trial; null if there is no trial")
    line: int | None = Field(description="number of the first line that matches the search")
    found: str | None = Field(description="that line, or a part of it")


class ConfigLeftOut(Body):
    """An item that a search could not cover."""

    name: str
    reason: str = Field(description="`secret`, or `binary` if the content is not UTF-8")


class ConfigItems(Body):
    """A page of a group's items, sorted by name, each with its current version."""

    namespace: str
    group: str
    items: list[ConfigItem]
    left_out: list[ConfigLeftOut] = Field(description="the items that could not be searched")
    next_page_token: str | None = Field(
        description="`page_token` of the next page; null: this was the last"
    )


class ConfigVersions(Body):
    """A page of an item's retained versions, newest first."""

    versions: list[ConfigVersion]
    next_page_token: str | None = Field(
        description="`page_token` of the next page; null: this was the last"
    )


class ConfigFollower(Body):
    """A program that follows an item."""

    session_id: str
    client_name: str
    is_name_guessed: bool = Field(description="it is named after the only program at its address")
    address: str
    instance_id: str | None = Field(
        default=None, description="one that it has registered, if known"
    )
    version: int | None = Field(description="the version in use; null: none, or not reported")
    rejection: str | None = Field(description="why it rejected the newest version, if it did")
    warning: str | None = Field(description="a likely mistake, such as a misspelt key, if any")
    behind_ms: int = Field(description="for how long it has lacked a change; 0: it has all")


class ConfigVersionUse(Body):
    """The number of programs that use one version."""

    version: int | None = Field(description="null: none, or not reported")
    followers: int


class ConfigFollowers(Body):
    """The programs that follow an item."""

    total: int
    rejected_total: int
    versions: list[ConfigVersionUse]
    followers: list[ConfigFollower] = Field(
        description="rejections first, then the rarest versions; may be fewer than `total`"
    )
    unreachable_nodes: list[int] = Field(description="the followers on these nodes are missing")


class ConfigProposal(ConfigVersion):
    """A version that needs approval by a second person; its `version` is 0."""

    base: int = Field(description="the version that it would replace; 0 if there is none")
    state: Literal["open", "outdated", "approved", "refused", "withdrawn"] = Field(
        description="an outdated proposal is pending, but cannot be approved"
    )
    state_by: str = Field(description="who decided, or published the version that outdated it")
    state_at_ms: int = Field(description="when that was; 0 if it is open")
    state_version: int = Field(description="the version that it became, or that outdated it")
    reason: str = Field(description="the decision's comment, or why it is outdated or was replaced")


class ConfigProposalContent(ConfigProposal):
    """A proposal with its content."""

    content: str | None = Field(description="null: it is secret, not UTF-8, or approved")


class ConfigProposals(Body):
    """A group's proposals, sorted by item."""

    proposals: list[ConfigProposal]


class ReviewWarning(Body):
    """A likely mistake in a change that is valid."""

    code: str = Field(description="a stable name, such as key-revived")
    message: str
    item: str
    needs_acceptance: bool = Field(description="the change is refused unless `accept` has the code")


class ConfigPublished(Body):
    """The result of a change to an item."""

    version: int = Field(
        description="the item's newest version, and its ETag; 0 if the change became a proposal"
    )
    proposal: int | None = Field(
        description="number of the proposal that awaits approval; null if none is needed"
    )
    changed: bool = Field(description="false if no new version was created")
    review: list[ReviewWarning] = Field(default=[])
    epoch: int
    revision: int


class ConfigPurged(Body):
    """The result of a purge."""

    purged: int = Field(description="the number of versions that were dropped")
    oldest: int = Field(description="the oldest version that is kept")


class ConfigTold(ConfigVersion):
    """A version in a change notification."""

    content: str | None = Field(
        description="null if longer than 32 KiB or not UTF-8; read the item instead"
    )


class ConfigChange(Body):
    """A change to one item."""

    name: str
    shard: int
    present: ConfigTold | None = Field(
        description="the current version; null if the item was deleted"
    )


class ConfigChanges(Body):
    """The changes to configuration items since a position."""

    reset: list[int] = Field(
        description="shards sent in full: discard your items in them that are not in `items`"
    )
    items: list[ConfigChange]
    position: str = Field(description="`after` of the next request")
    more: bool = Field(description="more changes are ready: send the next request immediately")
