"""Checks the namespaces that a command is given, and resolves those that it is given by name.

Invariant: an option that takes an id never reaches a namespace by its name, because a script that
says `-n prod` would otherwise begin to write to production on the day that namespace is named.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from dataclasses import replace

import click

from ssgovern.cli.connection import connected
from ssgovern.cli.output import visible
from ssgovern.cli.target import Target
from ssgovern.errors import InvalidArgumentError, NotFoundError, SsGovernError
from ssgovern.model import DEFAULT_NAMESPACE
from ssgovern.model.namespaces import NamespaceNames, may_be_mistaken
from ssgovern.sdk.client.registry import Registry
from ssgovern.sdk.configuration.namespaces import holds_anything, namespace_names

_WAIT_S_MAX = 2.5
"""A program under `run` must start soon even while the nodes are away."""


async def in_chosen_namespace(
    target: Target, name: str | None, option: str = "namespace"
) -> Target:
    """Return the target of `--OPTION`, or of `--OPTION-name` if given; print what it is called."""
    if name is not None:
        async with connected(target) as registry:
            names = await namespace_names(registry, fresh=True)
        target = replace(target, namespace=_id_of(names, name, option))
    elif target.namespace == DEFAULT_NAMESPACE:
        return target
    else:
        try:
            wait_s = min(target.hint_timeout_s, _WAIT_S_MAX)
            async with connected(target) as registry, asyncio.timeout(wait_s):
                names = await namespace_names(registry)
                meant = names.ids_named(target.namespace) if target.namespace not in names else []
                is_mistaken = bool(meant) and not await holds_anything(registry, target.namespace)
        except SsGovernError, TimeoutError:
            # The command reports an outage or a denial itself, and `run` works without the nodes.
            return target
        if meant:
            advice = f"pass --{option} {meant[0]}, or --{option}-name {target.namespace}"
            if is_mistaken:
                raise _is_a_name(target.namespace, meant, advice, option)
            _note(target, f"warning: this uses the id {target.namespace}. For the name, {advice}.")
    if (namespace := names.of(target.namespace)).name or namespace.is_production:
        role = "Namespace" if option == "namespace" else "To namespace"
        mark = ", PRODUCTION" if namespace.is_production else ""
        _note(target, f"{role}: {names.with_id(namespace.id)}{mark}")
    return target


async def check_granted(registry: Registry, namespaces: Iterable[str]) -> None:
    """Warn of grants for namespaces that hold nothing. Raises if one is another's name."""
    for namespace in sorted(filter(may_be_mistaken, set(namespaces))):
        try:
            if await holds_anything(registry, namespace):
                continue
            names = await namespace_names(registry)
        except SsGovernError as error:
            # Roles must be editable while shards are down, and before an upgrade has finished.
            click.echo(
                visible(f"warning: cannot check the namespace {namespace}: {error}"), err=True
            )
            continue
        if namespace not in names and (meant := names.ids_named(namespace)):
            raise _is_a_name(namespace, meant, "write the id in the grant", "grant")
        problem = (
            f"the namespace {names.with_id(namespace)} has no service and no configuration yet"
        )
        click.echo(
            visible(f"warning: {problem}. `ss-govern namespaces list` shows the ids."), err=True
        )


def _id_of(names: NamespaceNames, name: str, option: str) -> str:
    match names.ids_named(name) or [
        namespace.id for namespace in names if namespace.id == name and not namespace.name
    ]:
        case [id_]:
            return id_
        case []:
            problem = f"no namespace in which you have a right is named {name}"
            raise NotFoundError(
                f"{problem}; `ss-govern namespaces list` shows them", command="namespaces"
            )
        case several:
            problem = f"several namespaces are named {name}: pass --{option} with one of"
            raise InvalidArgumentError(f"{problem} {', '.join(several)}", field=option)


def _is_a_name(name: str, ids: list[str], advice: str, field: str) -> InvalidArgumentError:
    problem = f"{name} is not an id, but the name of the namespace {' and of '.join(ids)}"
    return InvalidArgumentError(f"{problem}. Nothing was done: {advice}", field=field, id=ids[0])


def _note(target: Target, sentence: str) -> None:
    if not target.json:
        click.echo(visible(sentence), err=True)
