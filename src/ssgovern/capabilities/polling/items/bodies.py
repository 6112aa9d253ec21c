"""The bodies of `pollItems`."""

from __future__ import annotations

from typing import ClassVar

from pydantic import Field

from ssgovern import limits
from ssgovern.capabilities.polling.services.bodies import ProgramId
from ssgovern.server.api.http.bodies import Body
from ssgovern.server.api.http.parameters import Metadata, Name, RequestBody

_ITEMS_MAX = 128


class PolledItemRequest(RequestBody):
    """An item to follow. It need not exist."""

    name: Name
    group: Name = Field(default="", description="by default, the group in the path")
    received: str = Field(default="", max_length=64, description="the last `tag` that it got")
    version: int = Field(default=0, ge=0, lt=1 << 63, description="the version in use; 0 for none")


class ItemsState(RequestBody):
    """A program, and what it has done with the items that it follows."""

    name: Name = Field(min_length=1, description="names the program to operators")
    aliases: list[Name] = Field(
        default=[], max_length=8, description="other names by which a trial can select it"
    )
    host: Name = Field(default="", description="its machine; decides which trials include it")
    labels: Metadata = Field(default={}, description="its `version`, `zone` and metadata")
    items: list[PolledItemRequest] = Field(
        default=[], max_length=_ITEMS_MAX, description="none: the program stops following"
    )
    applying: bool = Field(default=False, description="it is still busy with what it has received")
    rejection: str = Field(
        default="",
        max_length=limits.REJECTION_CHARS_MAX,
        description="why it does not use what it has received; publishers see this",
    )
    warning: str = Field(
        default="",
        max_length=limits.REJECTION_CHARS_MAX,
        description="what publishers should know about the versions in use",
    )


class ItemsPollRequest(ItemsState):
    """A program, and what it has done with the items that it follows."""

    in_audit: ClassVar[bool] = False

    id: ProgramId


class PolledItem(Body):
    """The version of an item that the program should use."""

    name: str
    group: str
    tag: str
    version: int = Field(default=0, description="0: the item does not exist")
    type: str = ""
    secret: bool = Field(default=False, description="never store or log the content")
    content: str = ""
    problem: str = Field(default="", description="why the program cannot have the content")


class PolledItems(Body):
    """The items whose tags differ from the received ones. Use all of them together."""

    items: list[PolledItem]
