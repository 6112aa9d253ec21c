"""What a new version changes besides its content, and which programs it reaches. Pure.

The editor, proposals and imports all show these, so that authors and reviewers see the same.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple, Protocol

from ssgovern.capabilities.configuration.http.bodies import ConfigFollower, ConfigFollowers
from ssgovern.model.hosts import without_brackets
from ssgovern.server.api.http.console.rendering import Renderer
from ssgovern.wire.pb import configuration_pb2 as pb


class Details(Protocol):
    """The details of a version, a listed item or an imported one."""

    @property
    def type(self) -> str: ...
    @property
    def description(self) -> str: ...
    @property
    def labels(self) -> Mapping[str, str]: ...


class DetailChange(NamedTuple):
    """A changed detail. `name` is the key of its text."""

    name: str
    before: str
    after: str


def detail_changes(old: Details, new: Details) -> list[DetailChange]:
    """Return the changes of the type, the description and each label."""

    def label(of: Details, name: str) -> str:
        return f"{name}={of.labels[name]}" if name in of.labels else ""

    changes = [
        DetailChange("type", old.type, new.type),
        DetailChange("description", old.description, new.description),
        *(
            DetailChange("labels", label(old, name), label(new, name))
            for name in sorted({*old.labels, *new.labels})
        ),
    ]
    return [change for change in changes if change.before != change.after]


class AudienceSize(NamedTuple):
    """A sentence about the programs that a version would reach now."""

    sentence: str
    is_doubtful: bool = False
    """Whether a trial may reach no program."""


def audience_size(
    renderer: Renderer, audience: pb.ConfigAudience | None, followers: ConfigFollowers
) -> AudienceSize:
    """Count the programs of an audience; None stands for all.

    Each program decides by itself whether it is in an audience, so a trial's count is an estimate.
    """
    say, total = renderer.say, followers.total
    if audience is None:
        return AudienceSize(say("reach_all", n=total))
    candidates = total
    if audience.names and total == len(followers.followers):
        candidates = sum(
            not _names_of(follower).isdisjoint(audience.names) for follower in followers.followers
        )
        if not candidates:
            return AudienceSize(say("reach_unnamed", total=total), is_doubtful=True)
    expected = candidates * (audience.percent or 100) / 100
    if expected < 1:
        return AudienceSize(say("reach_too_few", total=total), is_doubtful=True)
    is_narrowed = audience.zones or audience.labels
    return AudienceSize(
        say("reach_at_most" if is_narrowed else "reach_about", n=round(expected), total=total)
    )


def _names_of(follower: ConfigFollower) -> set[str]:
    name, host = follower.client_name, without_brackets(follower.address.rpartition(":")[0])
    return {name, name.partition(" (")[0], host, follower.address, follower.instance_id or name}
