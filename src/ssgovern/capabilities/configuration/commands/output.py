"""Formats item versions for the command line, as text and as JSON."""

from __future__ import annotations

from collections.abc import Sequence

import click

from ssgovern.capabilities.configuration.commands.warnings import (
    print_review,
)
from ssgovern.capabilities.configuration.content.layouts import NACOS_GROUP, PUBLIC
from ssgovern.cli.options import Target
from ssgovern.cli.output import print_json, visible
from ssgovern.sdk.configuration.values import (
    Audience,
    ChangeWarning,
    ConfigItem,
    ConfigVersion,
)


def warn_of_nacos_names(target: Target) -> None:
    """Warn if the options use Nacos's names for the default group or namespace."""
    if target.group_name == NACOS_GROUP:
        click.echo(f"warning: Nacos clients read {NACOS_GROUP} from the group default", err=True)
    if target.namespace == PUBLIC:
        click.echo(
            f"warning: Nacos clients read {PUBLIC} from the namespace default, unless the nodes"
            " set nacos.namespace",
            err=True,
        )


def print_published(
    target: Target, name: str, version: ConfigVersion, before: ConfigVersion | None
) -> None:
    """Print the result of a publication."""
    print_review(version.warnings)
    if target.json:
        print_json(
            document(name, version)
            | {"review": [warning._asdict() for warning in version.warnings]}
        )
    elif not version.version:
        click.echo(
            f"proposed {visible(name)}: somebody else has to approve it, with"
            f" `ss-govern config approve {visible(name)} {version.proposal}{target.place}`"
        )
    elif before is not None and before.version == version.version:
        click.echo(f"{visible(name)} is at version {version.version} already: nothing to change")
    else:
        to = f" to {audience_text(version.audience)}" if version.audience is not None else ""
        click.echo(f"published {visible(name)} version {version.version}{to}")


def print_dry_run(target: Target, name: str, warnings: Sequence[ChangeWarning]) -> None:
    """Print the result of checking a valid version."""
    print_review(warnings)
    if target.json:
        print_json({"name": name, "review": [warning._asdict() for warning in warnings]})
    else:
        click.echo(f"would publish {visible(name)}")


def describe(version: ConfigVersion) -> str:
    """Describe a version for the comment column."""
    description = "deleted" if version.deleted else ""
    description = f"version {version.restores} again" if version.restores else description
    approved = f"approved by {version.approved_by}" if version.approved_by else ""
    trial = "" if version.audience is None else f"on trial with {audience_text(version.audience)}"
    release = "" if version.release is None else f"release {visible(version.release.name)}"
    return ": ".join(filter(None, (release, trial, description, approved, version.comment))) or "-"


def audience_text(audience: Audience) -> str:
    """Describe an audience."""
    description = [*audience.names, *(f"zone {zone}" for zone in audience.zones)]
    description += [f"{name}={value}" for name, value in audience.labels.items()]
    share = "" if audience.percent == 100 else f"{audience.percent} %"
    return visible(" of ".join(filter(None, (share, ", ".join(description)))))


def published_at(version: ConfigVersion) -> str:
    """Return when a version was published, or proposed."""
    return version.published_at.astimezone().strftime("%Y-%m-%d %H:%M:%S")


def item_document(item: ConfigItem) -> dict[str, object]:
    """Return the JSON object for one item of a listing."""
    description = document(item.name, item.version) | {"trial": item.trial or None}
    return description | ({"line": item.line, "found": item.found} if item.line else {})


def document(name: str, version: ConfigVersion) -> dict[str, object]:
    """Return the JSON object for a version."""
    return {
        "name": name,
        "version": version.version,
        "type": version.type,
        "size_bytes": version.size_bytes,
        "checksum": version.checksum,
        "published_at_ms": version.published_at_ms,
        "author": version.author,
        "comment": version.comment,
        "description": version.description,
        "labels": dict(version.labels),
        "secret": version.secret,
        "proposal": version.proposal or None,
        "approved_by": version.approved_by or None,
        "deleted": version.deleted,
        "restores": version.restores or None,
        "audience": None if version.audience is None else audience_text(version.audience),
        "release": None if version.release is None else version.release.name,
    }
