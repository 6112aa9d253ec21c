"""`config compare` and `config promote-keys`: the differences between two environments."""

from __future__ import annotations

from collections.abc import Iterator

import click

from ssgovern.capabilities.configuration.commands.output import print_dry_run, print_published
from ssgovern.capabilities.configuration.commands.text import show_difference
from ssgovern.capabilities.configuration.commands.transfer import (
    comment_option,
    destination_of,
    destination_options,
    dry_run_option,
)
from ssgovern.capabilities.configuration.commands.warnings import check_review, strict_options
from ssgovern.capabilities.configuration.comments import GeneratedComment
from ssgovern.capabilities.configuration.content.difference import DiffLine
from ssgovern.capabilities.configuration.content.inline_diff import Marked
from ssgovern.capabilities.configuration.environments import comparing
from ssgovern.capabilities.configuration.environments.differences import (
    ItemContent,
    ItemDifference,
    differences,
)
from ssgovern.capabilities.configuration.environments.problems import KeyProblem
from ssgovern.capabilities.configuration.environments.promoting import promoted, promotion_comment
from ssgovern.cli.connection import connected
from ssgovern.cli.exits import EXIT_FAILED, EXIT_OK
from ssgovern.cli.options import Target, client_command, print_done
from ssgovern.cli.output import counted, print_json, visible
from ssgovern.errors import (
    InvalidArgumentError,
    NotFoundError,
    RevisionConflictError,
)
from ssgovern.sdk.client.capability import in_namespace
from ssgovern.sdk.client.registry import Registry
from ssgovern.sdk.configuration.namespaces import namespace_names
from ssgovern.sdk.configuration.values import ConfigVersion

_VALUE_CHARS_MAX = 2_000
_PLAIN_CHARS_MAX = 40
"""Longer values are printed below each other, with their differences marked."""
_to_item_option = click.option("--to-item", metavar="NAME", help="[default: the same]")

_COMPARE_HELP = """\b
Examples:
  ss-govern config compare -n test --to-namespace prod
  ss-govern config compare orders-test.yaml -n test --to-namespace prod --to-item orders-prod.yaml
\b
[[…]] marks the parts in which long values differ. Passwords are hidden.
Exits with 1 if the destination lacks an item or a key, or if an item could not be compared.
"""


@click.command(epilog=_COMPARE_HELP)
@click.argument("name", default="")
@destination_options
@_to_item_option
@click.option(
    "--fail-on",
    type=click.Choice(["missing", "any"]),
    default="missing",
    show_default=True,
    help="With any, also exit with 1 for other values, and for what only the destination has.",
)
@client_command
async def compare(
    target: Target,
    name: str,
    to_namespace: str | None,
    to_namespace_name: str | None,
    to_group: str | None,
    to_item: str | None,
    fail_on: str,
) -> int:
    """Compare the item NAME, or all items, with another environment, key by key.

    Without NAME and --group, this compares all groups.
    """
    if to_item and not name:
        raise click.UsageError("--to-item needs the NAME of an item")
    other = await destination_of(target, to_namespace, to_namespace_name, to_group)
    has_group = bool(name or target.group or to_group)

    async def here(pairs: comparing.Pairs) -> list[ItemDifference]:
        return differences(pairs)

    async with connected(target) as registry:
        places = (
            _place(registry, side.namespace, side.group_name if has_group else "", item)
            for side, item in ((target, name), (other, to_item or name))
        )
        found = await comparing.compare(next(places), next(places), here)
        labels = await _labels(registry, target, other)
    if target.json:
        sides = {"source": target.namespace, "target": other.namespace}
        items = [_document(item) for item in found.items if item.status != "same"]
        respelled = [
            {"group": item.group, "name": item.name, **difference._asdict()}
            for item in found.items
            for difference in item.respelled
        ]
        reordered = [
            {"group": item.group, "name": item.name, "key": key}
            for item in found.items
            for key in item.reordered
        ]
        notices = {"respelled": respelled, "reordered": reordered}
        print_json(sides | {"same": found.same, "items": items} | notices)
    else:
        for item in found.items:
            click.echo("\n".join(map(visible, _lines(item, *labels))))
        n, to = found.counts, visible(labels[1])
        click.echo(
            f"{counted(found.same + n['lacking'] + n['other'], 'item')}: {found.same:,} equal,"
            f" {n['lacking']:,} incomplete in {to}, {n['other']:,} other"
        )
        click.echo(
            f"keys: {n['missing']:,} missing in {to}, {n['extra']:,} only in {to},"
            f" {n['changed']:,} with other values, {n['respelled']:,} spelled differently"
        )
    different = (item for item in found.items if item.status != "same")
    fails = any(fail_on == "any" or difference.rank <= 1 for difference in different)
    return EXIT_FAILED if fails else EXIT_OK


def _place(registry: Registry, namespace: str, group: str, name: str) -> comparing.Place:
    items = in_namespace(registry, namespace).configuration
    return comparing.Place(
        namespace, group, name, items, lambda of, item_name: items.get(item_name, group=of)
    )


async def _labels(registry: Registry, source: Target, target: Target) -> tuple[str, str]:
    if source.namespace == target.namespace:
        return "the source", "the destination"
    names = await namespace_names(registry)
    return names.label(source.namespace), names.label(target.namespace)


def _lines(item: ItemDifference, source: str, target: str) -> Iterator[str]:
    labels = [place.rjust(max(len(source), len(target))) for place in (source, target)]
    states = {"missing": f"missing in {target}", "extra": f"only in {target}"}
    notes = states.get(item.status), "secret" if item.is_secret else "", item.problem
    yield ": ".join(filter(None, (f"{item.group}/{item.name}", *notes)))
    for difference in item.missing:
        yield f"  {states['missing']}: {difference.key} = {_short(difference.source)}"
    for difference in item.extra:
        yield f"  {states['extra']}: {difference.key} = {_short(difference.target)}"
    for (key, own, other), marks in zip(item.changed, item.marks, strict=True):
        if own == other:
            yield f"  differs: {key}, in a hidden part of {_short(own)}"
            continue
        if key in item.hidden_changed:
            yield f"  differs: {key}, also in a hidden part"
        if max(len(own or ""), len(other or "")) <= _PLAIN_CHARS_MAX:
            yield f"  differs: {key} = {_short(own)} in {source}, {_short(other)} in {target}"
        else:
            yield f"  differs: {key}"
            yield from (
                f"    {label}: {_bracketed(mark)}"
                for label, mark in zip(labels, marks, strict=True)
            )
    for _, own, other in item.respelled:
        yield f"  spelled differently: {own} in {source}, {other} in {target}"
    for key in item.reordered:
        yield f"  in another order: {key} and a pattern with *; the first match may win"
    for side, label in ((1, source), (0, target)):
        texts = (_bracketed(line.parts) or line.text for line in _own_lines(item, side))
        yield from (f"  line only in {label}: {text}" for text in texts)
    if item.lines and item.lines.more:
        yield f"  and up to {counted(item.lines.more, 'more line')}"
    if item.status == "different" and not (item.missing or item.extra or item.changed):
        yield from () if item.lines and item.lines.rows else ("  the contents differ",)


def _own_lines(item: ItemDifference, side: int) -> list[DiffLine]:
    lines = (row[side] for row in (item.lines.rows if item.lines else ()))
    return [line for line in lines if line and line.sign in "+-"]


def _short(value: str | None) -> str:
    text = (value or '""').replace("\n", ", ")
    return text[:_VALUE_CHARS_MAX] + ("…" if text[_VALUE_CHARS_MAX:] else "")


def _bracketed(parts: Marked) -> str:
    return "".join(f"[[{part.text}]]" if part.differs else part.text for part in parts).replace(
        "\n", ", "
    )


def _document(item: ItemDifference) -> dict[str, object]:
    keys = {"missing": item.missing, "extra": item.extra, "changed": item.changed}
    source, target = ([line.text for line in _own_lines(item, side)] for side in (1, 0))
    return {
        "group": item.group,
        "name": item.name,
        "status": item.status,
        "secret": item.is_secret,
        "problem": item.problem or None,
        **{kind: [difference._asdict() for difference in rows] for kind, rows in keys.items()},
        "lines": item.lines and {"source": source, "target": target},
    }


_PROMOTE_HELP = """\b
Examples:
  ss-govern config promote-keys orders.yaml pool.size -n test --to-namespace prod --dry-run
  ss-govern config promote-keys orders.yaml --missing -n test --to-namespace prod
"""


@click.command("promote-keys", epilog=_PROMOTE_HELP)
@click.argument("name")
@click.argument("keys", nargs=-1, metavar="KEY...")
@click.option("--missing", is_flag=True, help="Also all keys that the destination lacks.")
@destination_options
@_to_item_option
@dry_run_option
@strict_options
@comment_option
@client_command
async def promote_keys(
    target: Target,
    name: str,
    keys: tuple[str, ...],
    missing: bool,
    to_namespace: str | None,
    to_namespace_name: str | None,
    to_group: str | None,
    to_item: str | None,
    dry_run: bool,
    strict: bool,
    accept: tuple[str, ...],
    comment: str,
) -> int:
    """Copy chosen keys of an item to another environment; the rest of its text stays as it is."""
    other, to_item = (
        await destination_of(target, to_namespace, to_namespace_name, to_group),
        to_item or name,
    )
    group = other.group_name
    if (target.namespace, target.group_name, name) == (other.namespace, group, to_item):
        raise InvalidArgumentError(KeyProblem.SAME_PLACE(), field="to-namespace")
    async with connected(target) as registry:
        source = await registry.configuration.get(name, group=target.group_name)
        items = in_namespace(registry, other.namespace).configuration
        try:
            present = await items.get(to_item, group=group)
        except NotFoundError:
            raise NotFoundError(KeyProblem.NO_TARGET(to_item), command="copy") from None
        if await items.trial(to_item, group=group):
            raise RevisionConflictError(KeyProblem.ON_TRIAL(to_item), command="promote")
        content, changed = promoted(
            _content(name, source), _content(to_item, present), keys, missing
        )
        if not changed:
            return print_done(
                target, f"{visible(to_item)} has these keys already: nothing to change"
            )
        if not target.json and present.secret:
            click.echo(visible(f"{to_item} is secret. These keys change: {', '.join(changed)}"))
        elif not target.json:
            show_difference(present.text, content.decode(), to_item)
        if strict or dry_run:
            await items.check(to_item, content, group=group)
            warnings = await items.review(to_item, content, group=group)
            check_review(warnings, accept, strict=strict)
            if dry_run:
                print_dry_run(other, to_item, warnings)
                return EXIT_OK
        origin, _ = await _labels(registry, target, other)
        place = f"{target.group_name}/{name}" if target.namespace == other.namespace else origin
        comment = comment or promotion_comment(
            GeneratedComment.PROMOTED_KEYS(place), changed, is_secret=present.secret
        )
        made = await items.publish_edit(
            to_item,
            content,
            group=group,
            comment=comment,
            if_version=present.version,
            accept=accept,
        )
    print_published(other, to_item, made, present)
    return EXIT_OK


def _content(name: str, version: ConfigVersion) -> ItemContent:
    return ItemContent(name, version.type, version.content or b"", version.secret)
