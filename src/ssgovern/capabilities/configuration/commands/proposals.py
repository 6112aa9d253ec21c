"""`config proposals`, `inbox`, `approve` and `refuse`: changes that need a second person."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from datetime import datetime

import click

from ssgovern.capabilities.configuration.commands.output import (
    describe,
    document,
    print_published,
    published_at,
)
from ssgovern.capabilities.configuration.commands.text import note_if_binary, show_difference
from ssgovern.capabilities.configuration.inbox import inbox_of
from ssgovern.capabilities.configuration.validating.formats import changed_sentences
from ssgovern.capability import Capability
from ssgovern.cli.authors import shown_authors
from ssgovern.cli.connection import connected
from ssgovern.cli.exits import EXIT_OK
from ssgovern.cli.options import Target, client_command
from ssgovern.cli.output import Cell, print_json, print_table, visible
from ssgovern.components import with_component
from ssgovern.errors import NotFoundError
from ssgovern.sdk.client.registry import Registry
from ssgovern.sdk.configuration.values import ConfigProposal

_HELP = """\b
Examples:
  ss-govern namespaces approval prod on --reviewer ann    from now on, a change is a proposal
  ss-govern config proposals -n prod
  ss-govern config proposals orders.yaml -n prod          the changes, and earlier decisions
  ss-govern config proposals orders.yaml 42 -n prod > orders.yaml    continue from a refused text
"""
_PENDING = ("open", "outdated")


@click.command(epilog=_HELP)
@click.argument("name", default="")
@click.argument("number", type=click.IntRange(min=1), required=False)
@click.option("--closed", is_flag=True, help="Also list approved, refused and withdrawn proposals.")
@client_command
async def proposals(target: Target, name: str, number: int | None, closed: bool) -> int:
    """List the proposals of a group or an item.

    With NAME, show what the pending ones change, and what became of the others. With NUMBER too,
    print only that proposal's text.
    """
    async with connected(target) as registry:
        items, group = registry.configuration, target.group_name
        if number:
            return await _print_text(target, registry, name, number)
        # Scripts read the JSON as the list of pending proposals.
        closed = closed or bool(name and not target.json)
        listed = await items.proposals(group=group, closed=closed)
        found = [proposal for proposal in listed if name in ("", proposal.name)]
        authors = await _authors(registry, found)
        if name and not target.json:
            for proposal in found:
                await _show(target, registry, proposal, authors)
    if target.json:
        print_json({"proposals": [*map(_document, found)]})
    elif not any(proposal.state in _PENDING for proposal in found):
        click.echo("No proposals are pending.", err=True)
    if found and not (name or target.json):
        _print_rows(found, authors)
    return EXIT_OK


@click.command()
@client_command
async def inbox(target: Target) -> int:
    """List what awaits your review, and your own proposals.

    This covers all namespaces and groups that you may read.
    """
    async with connected(target) as registry:
        found = inbox_of(await registry.configuration.all_proposals())
        sources = with_component(Capability, lambda capability: capability.to_review)
        more = [proposal for _, source in sources for proposal in await source(registry, target)]
        authors = await _authors(registry, found.to_review + found.own + found.others)
        authors |= await shown_authors(registry, (proposal.author for proposal in more))
    if target.json:
        lists = {name: [*map(_document, section)] for name, section in found._asdict().items()}
        print_json(lists | {"also_to_review": [proposal._asdict() for proposal in more]})
        return EXIT_OK
    if more:
        click.echo("Waiting for your approval:")
        rows = [
            (
                f"{proposal.kind} of {proposal.name}",
                proposal.summary,
                authors[proposal.author],
                proposal.command,
            )
            for proposal in more
        ]
        print_table(("WHAT", "CHANGE", "BY", "TO APPROVE"), rows)
    elif not found.to_review:
        click.echo("Nothing is waiting for your review.")
    headings = "Waiting for your review:", "Your proposals:", "Other pending proposals:"
    for heading, section in zip(headings, found, strict=True):
        if section:
            click.echo(heading)
            _print_rows(section, authors, has_place=True)
    return EXIT_OK


async def _authors(registry: Registry, found: Sequence[ConfigProposal]) -> dict[str, str]:
    return await shown_authors(
        registry,
        (user for proposal in found for user in (proposal.version.author, proposal.state_by)),
    )


def _document(proposal: ConfigProposal) -> dict[str, object]:
    fields = "base", "namespace", "group", "state", "state_by", "state_at_ms", "state_version"
    own = {field: getattr(proposal, field) for field in (*fields, "reason")}
    return document(proposal.name, proposal.version) | own


def _print_rows(
    found: Sequence[ConfigProposal], authors: Mapping[str, str], *, has_place: bool = False
) -> None:
    rows = [
        (
            Cell(
                f"{proposal.namespace}/{proposal.group}/{proposal.name}"
                if has_place
                else proposal.name,
                "strong",
            ),
            str(proposal.number),
            published_at(proposal.version),
            authors[proposal.version.author] or "-",
            describe(proposal.version),
            _state(proposal, authors),
        )
        for proposal in found
    ]
    headings = "ITEM", "PROPOSAL", "PROPOSED", "BY", "COMMENT", "STATE"
    print_table(headings, rows, right=("PROPOSAL",))


def _state(proposal: ConfigProposal, authors: Mapping[str, str]) -> str:
    text: str = proposal.state
    if proposal.state_at_ms:
        when = datetime.fromtimestamp(proposal.state_at_ms / 1000).astimezone()
        text += f" by {authors[proposal.state_by] or '-'}, {when:%Y-%m-%d %H:%M}"
    if proposal.state == "approved":
        text += f", as version {proposal.state_version}"
    return f"{text}: {proposal.reason}" if proposal.reason else text


async def _print_text(target: Target, registry: Registry, name: str, number: int) -> int:
    items, group = registry.configuration, target.group_name
    found = await items.proposal(name, number, group=group, closed=True)
    version = found.version
    if found.state == "approved":
        version = await items.get(name, found.state_version, group=group)
    if version.deleted:
        raise NotFoundError(f"proposal {number} deletes {name}, so it has no text")
    if target.json:
        print_json(
            _document(found) | {"content": (version.content or b"").decode(errors="replace")}
        )
    else:
        click.echo(version.content, nl=False)
    return EXIT_OK


async def _show(
    target: Target, registry: Registry, proposal: ConfigProposal, authors: Mapping[str, str]
) -> None:
    """Print a proposal, and its diff if it is pending."""
    configuration, group = registry.configuration, target.group_name
    name, version = proposal.name, proposal.version
    heading = f"proposal {proposal.number} by {authors[version.author]}, {published_at(version)}"
    click.echo(visible(f"{heading}: {describe(version)}"))
    if proposal.state != "open":
        click.echo(visible(f"  {_state(proposal, authors)}"))
    if proposal.state not in _PENDING:
        return
    if proposal.makes_public:
        click.echo("  ends the item's secrecy: every reader will see its content")
    if version.secret:
        click.echo("The content is secret: no difference is shown.", err=True)
        return
    new = (await configuration.proposal(name, proposal.number, group=group, masked=True)).version
    old = old_compiled = b""
    if proposal.base:
        before = await configuration.get(name, proposal.base, group=group, masked=True)
        old, old_compiled = b"" if before.secret else before.content or b"", before.compiled
    sentences = changed_sentences(name, old_compiled, new.compiled, "en")
    for verb, some in zip(("removes", "adds"), sentences, strict=True):
        for line in some:
            click.echo(visible(f"  {verb} {line}"))
    if not note_if_binary(old, content := new.content or b""):
        labels = str(proposal.base), f"proposal {proposal.number}"
        show_difference(old.decode(), content.decode(), name, *labels)


@click.command()
@click.argument("name")
@click.argument("number", type=click.IntRange(min=1))
@client_command
async def approve(target: Target, name: str, number: int) -> int:
    """Approve and publish another user's proposal NUMBER."""
    async with connected(target) as registry:
        version = await registry.configuration.approve(name, number, group=target.group_name)
    print_published(target, name, version, None)
    return EXIT_OK


@click.command()
@click.argument("name")
@click.argument("number", type=click.IntRange(min=1))
@click.option("-c", "--comment", default="", help="The reason, which its author can read.")
@client_command
async def refuse(target: Target, name: str, number: int, comment: str) -> int:
    """Refuse proposal NUMBER, or withdraw your own."""
    async with connected(target) as registry:
        await registry.configuration.refuse(name, number, group=target.group_name, comment=comment)
    if target.json:
        print_json({"name": name, "proposal": number, "refused": True})
    else:
        click.echo(f"refused proposal {number} of {visible(name)}")
    return EXIT_OK
