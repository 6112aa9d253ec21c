"""The query for changes and its answer, and how a capability adds changes of its own. Pure."""

from __future__ import annotations

import shlex
from collections.abc import Awaitable, Callable, Iterable
from typing import TYPE_CHECKING, NamedTuple

from pydantic import Field

from ssgovern.bilingual import Language, Text
from ssgovern.capabilities.telemetry.answers import TelemetryBody
from ssgovern.capabilities.telemetry.changes import limits
from ssgovern.capabilities.telemetry.time_ranges import TIME_FORMS
from ssgovern.model import DEFAULT_GROUP, DEFAULT_NAMESPACE, ServiceKey
from ssgovern.server.api.http.parameters import Name, Query

if TYPE_CHECKING:
    from ssgovern.server.api.cluster_client import ClusterClient
    from ssgovern.wire.pb.configuration_pb2 import ConfigVersion


class ChangesQuery(Query):
    """The changes in a namespace, or those that concern one service in any group."""

    namespace: Name = Field(default=DEFAULT_NAMESPACE, min_length=1)
    service: Name = Field(default="", description="empty: all")
    callees: bool = Field(default=False, description="also the services that `service` calls")
    since: str = Field(default="24h", max_length=40, description=TIME_FORMS)
    until: str = Field(default="", max_length=40, description="like `since`; empty: now")
    limit: int = Field(default=100, ge=1, le=limits.CHANGES_MAX)


class SystemChange(TelemetryBody):
    """One change, and its way back."""

    id: str = Field(description="the same in every answer")
    time_ms: int
    kind: str = Field(
        description="deployment, stop, crash, return, configuration, rule, switch, operator, or a"
        " capability's own"
    )
    namespace: str
    group: str = DEFAULT_GROUP
    service: str = Field(description="`*`: all services; empty: an item that no service owns")
    readers: list[str] = Field(default=[], description="the services that read such an item")
    item: str = Field(default="", description="the configuration item that changed, if any")
    text: str
    text_zh: str = Field(description="`text` in Chinese")
    verdict: str = Field(
        default="", description="of a deployment: judging, no-worse, worse, not-judged or rollout"
    )
    verdict_text: str = Field(default="", description="with its reason or its figures")
    verdict_text_zh: str = ""
    author: str = ""
    approved_by: str = Field(default="", description="empty if it needed no approval")
    comment: str = ""
    is_superseded: bool = Field(default=False, description="whether the item has changed again")
    path: str = Field(description="the console's page that shows the change and its way back")
    undo_command: str = Field(default="", description="empty if no command can undo it")
    undo_action: str = Field(default="", description="the path that the console's Undo posts to")

    def sentence(self, language: Language) -> str:
        """Return the text in `en` or `zh`."""
        return Text(self.text, self.text_zh).of(language)


class SystemChanges(TelemetryBody):
    """Changes, the newest first."""

    changes: list[SystemChange]
    more: bool = Field(default=False, description="whether changes were left out by a limit")
    missing: list[str] = Field(default=[], description="why the list may be incomplete")


class ChangeScope(TelemetryBody):
    """What a source of changes is asked for."""

    namespace: str
    services: list[str]
    """Empty means all."""
    since_ms: int
    until_ms: int

    def covers(self, service: str, time_ms: int) -> bool:
        """Whether a change of a service at a time is asked for."""
        is_asked = not self.services or service in self.services
        return is_asked and self.since_ms <= time_ms < self.until_ms


class ChangeSource(NamedTuple):
    """A capability's part in the list (`Capability.changes`). Its functions run on a node."""

    changes: Callable[[ClusterClient, ChangeScope], Awaitable[Iterable[SystemChange]]]
    """Returns the capability's changes. The list applies the scope and the caller's rights."""
    hides: Callable[[ServiceKey, ConfigVersion], bool] = lambda _item, _version: False
    """Whether a version of an item is left out, for example because `changes` describes it."""
    judged: Callable[[ClusterClient, list[SystemChange]], Awaitable[list[SystemChange]]] | None = (
        None
    )
    """Returns the listed changes with the verdicts that the capability has on them."""


def command_line(key: ServiceKey, verb: str, *arguments: str, options: Iterable[str] = ()) -> str:
    """Return a command for the key's namespace and group, quoted for a POSIX shell."""
    flags = [*options]
    if key.namespace != DEFAULT_NAMESPACE:
        flags += ["-n", key.namespace]
    if key.group != DEFAULT_GROUP:
        flags += ["-g", key.group]
    looks_like_flag = any(argument.startswith("-") for argument in arguments)
    words = [*flags, "--", *arguments] if looks_like_flag else [*arguments, *flags]
    return f"ss-govern {verb} {shlex.join(words)}"
