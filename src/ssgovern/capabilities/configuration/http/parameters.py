"""Parameters and bodies of requests about items, see `server.api.http.parameters`."""

from __future__ import annotations

from typing import Annotated

from pydantic import Field

from ssgovern import limits
from ssgovern.capabilities.configuration.http.bodies import ConfigAudience, ConfigType
from ssgovern.sdk.configuration import limits as config_limits
from ssgovern.server.api.http.parameters import Name, PageQuery, Query, RequestBody


class ConfigItemsQuery(PageQuery):
    """Filters for the list of items."""

    prefix: Name = Field(default="", description="prefix of the item name")
    search: str = Field(
        default="",
        max_length=config_limits.CONFIG_SEARCH_CHARS_MAX,
        description=(
            "only items whose current version contains this text, ignoring case; pages may then "
            "be short"
        ),
    )


class ConfigQuery(Query):
    """Selects a version of an item and the form of the response."""

    version: int = Field(
        default=0, ge=0, le=limits.REVISION_MAX, description="0: the current version"
    )
    raw: bool = Field(default=False, description="only the content, as it was published")
    after: int | None = Field(
        default=None,
        ge=0,
        le=limits.REVISION_MAX,
        description="the version you have, or 0; with `wait`, respond when the current one differs",
    )
    wait: str = Field(
        default="",
        pattern=r"^([0-9]{1,5}(ms|s)?)?$",
        description=f"how long to wait, as 30s or 500ms; at most {limits.HTTP_WAIT_MS // 1000}s; "
        "304 if nothing changed in that time",
    )

    @property
    def waits(self) -> bool:
        return bool(self.wait)


class ConfigVersionsQuery(Query):
    """Selects a page of an item's versions."""

    page_size: int = Field(
        default=config_limits.CONFIG_VERSIONS_PAGE_MAX,
        ge=1,
        le=config_limits.CONFIG_VERSIONS_PAGE_MAX,
        description="maximum number of versions",
    )
    page_token: str = Field(
        default="", pattern=r"^([1-9][0-9]{0,17})?$", description="from the previous page"
    )


Comment = Annotated[
    str,
    Field(max_length=config_limits.CONFIG_COMMENT_BYTES_MAX, description="comment for the history"),
]


class AcceptQuery(Query):
    """Lets a harmful change of traffic rules through."""

    accept: str = Field(
        default="",
        max_length=limits.NAME_CHARS_MAX,
        description="the codes of the hazards to accept, joined by commas, such as switch-off",
    )


class ConfigDeletionQuery(AcceptQuery):
    """Parameters of a deletion."""

    comment: Comment = ""


# --- bodies -------------------------------------------------------------------------------

Type = Annotated[
    ConfigType | None,
    Field(description="default: unchanged, or for a new item from the name's extension"),
]
Audience = Annotated[
    ConfigAudience | None,
    Field(
        description=(
            "publish as a trial to these programs, until the next version for all; default: all "
            "programs"
        )
    ),
]


class ConfigPublishRequest(RequestBody):
    """A version to publish. The item keeps the type, description and labels that it omits."""

    # The content may hold a secret.
    in_audit = False

    content: str = Field(
        description=f"at most {config_limits.CONFIG_CONTENT_BYTES_MAX >> 10} KiB of UTF-8"
    )
    type: Type = None
    comment: Comment = ""
    description: str | None = Field(
        default=None,
        max_length=config_limits.CONFIG_COMMENT_BYTES_MAX,
        description="what the item is for; default: unchanged",
    )
    labels: dict[str, str] | None = Field(
        default=None,
        max_length=config_limits.CONFIG_LABELS_MAX,
        description="replace all labels; default: unchanged",
    )
    audience: Audience = None
    force: bool = Field(
        default=False, description="publish a schema even if its item does not match it"
    )
    dry_run: bool = Field(default=False, description="only check it, and return the warnings")
    secret: bool | None = Field(
        default=None,
        description="encrypt the content and show it only on request; default: unchanged",
    )


class ConfigSecretRequest(RequestBody):
    """Selects the version of a secret item to read."""

    version: int = Field(
        default=0, ge=0, le=limits.REVISION_MAX, description="0: the current version"
    )


class ConfigProposalsQuery(Query):
    """Selects proposals by their state."""

    closed: bool = Field(default=False, description="also approved, refused and withdrawn ones")


class ConfigProposalQuery(ConfigProposalsQuery):
    """Selects one of an item's proposals."""

    number: int = Field(
        default=0, ge=0, le=limits.REVISION_MAX, description="0: the oldest proposal"
    )


class ConfigDecisionRequest(RequestBody):
    """The approval or refusal of a proposal."""

    proposal: int = Field(ge=1, le=limits.REVISION_MAX, description="the proposal's number")
    approve: bool = Field(description="false refuses the proposal")
    comment: Comment = ""


class ConfigReleaseItem(RequestBody):
    """The new state of one item in a release."""

    name: Name = Field(min_length=1)
    content: str | None = Field(description="null: the item is deleted")
    type: Type = None
    if_version: int | None = Field(
        default=None,
        ge=0,
        le=limits.REVISION_MAX,
        description="only if this is the item's newest version; 0: only if it has none",
    )


class ConfigReleaseRequest(RequestBody):
    """Items to publish atomically."""

    # The contents may hold secrets.
    in_audit = False

    items: list[ConfigReleaseItem] = Field(
        default=[], max_length=config_limits.CONFIG_RELEASE_ITEMS_MAX
    )
    roll_back: str = Field(
        default="",
        max_length=limits.NAME_CHARS_MAX,
        description="instead of `items`: a release whose items are restored to their earlier state",
    )
    comment: Comment = ""


class ConfigRestoreRequest(RequestBody):
    """An earlier version to publish again."""

    version: int = Field(ge=1, le=limits.REVISION_MAX)
    comment: Comment = ""
    audience: Audience = None


class ConfigPurgeRequest(RequestBody):
    """Selects the versions to drop."""

    before: int = Field(
        default=0,
        ge=0,
        le=limits.REVISION_MAX,
        description="the oldest version to keep; 0: the current one, or else the deletion",
    )
