"""Parameters and bodies of requests about items, see `api.http.parameters`."""

from __future__ import annotations

from typing import Annotated

from pydantic import Field

from ssgovern import limits
from ssgovern.api.http.parameters import Ask, Name, PageQuery, Query
from ssgovern.capabilities.configuration.http.bodies import ConfigAudience, ConfigType


class ConfigItemsQuery(PageQuery):
    """Which items of the configuration."""

    prefix: Name = Field(default="", description="of the item's name")
    search: str = Field(
        default="",
        max_length=limits.CONFIG_SEARCH_CHARS_MAX,
        description="only items with this text in their present version, in any letter case; a "
        "page may then be short",
    )


class ConfigQuery(Query):
    """Which version of an item, and how."""

    version: int = Field(default=0, ge=0, le=limits.REVISION_MAX, description="0: the present one")
    raw: bool = Field(default=False, description="only the content, as it was published")
    after: int | None = Field(
        default=None,
        ge=0,
        le=limits.REVISION_MAX,
        description="the version that you have, 0: none; with `wait`, answer when there is another",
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
    """Which versions of an item."""

    page_size: int = Field(
        default=limits.CONFIG_VERSIONS_PAGE_MAX,
        ge=1,
        le=limits.CONFIG_VERSIONS_PAGE_MAX,
        description="at most",
    )
    page_token: str = Field(
        default="", pattern=r"^([1-9][0-9]{0,17})?$", description="from the page before"
    )


Comment = Annotated[
    str, Field(max_length=limits.CONFIG_COMMENT_BYTES_MAX, description="why, for the history")
]


class ConfigDeletionQuery(Query):
    """What is said of a deletion."""

    comment: Comment = ""


# --- bodies -------------------------------------------------------------------------------

Audience = Annotated[
    ConfigAudience | None,
    Field(
        description=(
            "on trial with these programs, until the next version for all; left out: for all"
        )
    ),
]


class ConfigAsk(Ask):
    """A version of an item to publish. It replaces all that the present one says."""

    # The content may hold a secret.
    in_audit = False

    content: str = Field(
        description=f"at most {limits.CONFIG_CONTENT_BYTES_MAX >> 10} KiB of UTF-8"
    )
    type: ConfigType | None = Field(default=None, description="left out: as the name ends")
    comment: Comment = ""
    description: str = Field(
        default="", max_length=limits.CONFIG_COMMENT_BYTES_MAX, description="what the item is for"
    )
    labels: dict[str, str] = Field(default={}, max_length=limits.CONFIG_LABELS_MAX)
    audience: Audience = None
    force: bool = Field(
        default=False, description="of a schema: also if the item that it is for does not fit"
    )
    secret: bool | None = Field(
        default=None,
        description="whether its content is kept encrypted and shown to nobody unasked; left out: "
        "as the item is",
    )


class ConfigSecretAsk(Ask):
    """Which version of a secret item to read."""

    version: int = Field(default=0, ge=0, le=limits.REVISION_MAX, description="0: the present one")


class ConfigProposalQuery(Query):
    """Which proposal for an item."""

    number: int = Field(
        default=0, ge=0, le=limits.REVISION_MAX, description="0: the one that waits longest"
    )


class ConfigDecisionAsk(Ask):
    """What becomes of a proposal."""

    proposal: int = Field(ge=1, le=limits.REVISION_MAX, description="its number")
    approve: bool = Field(description="false: it is refused")
    comment: Comment = ""


class ConfigReleaseItem(Ask):
    """What an item is to be."""

    name: Name = Field(min_length=1)
    content: str | None = Field(description="null: the item is deleted")
    type: ConfigType | None = Field(default=None, description="left out: as the name ends")
    if_version: int | None = Field(
        default=None,
        ge=0,
        le=limits.REVISION_MAX,
        description="only if this is its newest version, 0: only if it has none",
    )


class ConfigReleaseAsk(Ask):
    """Items to publish as one."""

    # The contents may hold secrets.
    in_audit = False

    items: list[ConfigReleaseItem] = Field(default=[], max_length=limits.CONFIG_RELEASE_ITEMS_MAX)
    roll_back: str = Field(
        default="",
        max_length=limits.NAME_CHARS_MAX,
        description="instead of items: a release, to publish what its items were before it",
    )
    comment: Comment = ""


class ConfigRestoreAsk(Ask):
    """An earlier version to publish again."""

    version: int = Field(ge=1, le=limits.REVISION_MAX)
    comment: Comment = ""
    audience: Audience = None
