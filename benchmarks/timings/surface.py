"""Finds all commands, console routes and HTTP operations in the product."""

from collections.abc import Iterator
from typing import Any, Literal, NamedTuple
from unittest.mock import MagicMock

import click
from pydantic import BaseModel

from ssgovern.cli.app import app
from ssgovern.server.api.http.console.console import Console
from ssgovern.server.api.http.operations import OPERATIONS
from ssgovern.server.api.http.port.app import HttpApp

type Kind = Literal["command", "page", "route"]


class EntryPoint(NamedTuple):
    """Something that a user can run or request."""

    kind: Kind
    name: str
    """A command's words, an operation's id, or else a method and a path."""
    required: tuple[str, ...] = ()
    """The required arguments and options, or the required fields of a query and a body."""
    method: str = ""
    path: str = ""
    has_body: bool = False


def entry_points() -> list[EntryPoint]:
    """Return the console's routes, the other HTTP routes, and the commands."""
    return [*_console_routes(), *_http_routes(), *_commands(app, ())]


def _commands(command: click.Command, words: tuple[str, ...]) -> Iterator[EntryPoint]:
    if not isinstance(command, click.Group) or command.invoke_without_command:
        required = (
            parameter.opts[0] if isinstance(parameter, click.Argument) else parameter.opts[-1]
            for parameter in command.params
            if parameter.required
        )
        yield EntryPoint("command", " ".join(words), tuple(required))
    if isinstance(command, click.Group):
        context = click.Context(command)
        for name in command.list_commands(context):
            subcommand = command.get_command(context, name)
            assert subcommand is not None, "the group has just listed it"
            yield from _commands(subcommand, (*words, name))


def _console_routes() -> Iterator[EntryPoint]:
    # Adding routes calls nothing of a node.
    site = Console(MagicMock(), int)._site
    for routes in site.pages, site.handlers:
        for method, path in _patterns(routes._root):
            yield EntryPoint("page", f"{method} {path}", (), method, path)


def _http_routes() -> Iterator[EntryPoint]:
    for operation in OPERATIONS:
        required = (*_required(operation.query), *_required(operation.body))
        request = operation.method, operation.path, operation.body is not None
        yield EntryPoint("route", operation.id, required, *request)
    of_operations = {operation.path for operation in OPERATIONS}
    for method, path in _patterns(HttpApp(MagicMock())._routes._root):
        if path not in of_operations:
            yield EntryPoint("route", f"{method} {path}", (), method, path)


def _required(model: type[BaseModel] | None) -> list[str]:
    fields = model.model_fields if model else {}
    return [field.alias or name for name, field in fields.items() if field.is_required()]


def _patterns(place: Any, path: str = "") -> Iterator[tuple[str, str]]:
    """Yield the methods and patterns in the trie of a `Routes`."""
    for method in place.by_method:
        yield method, path.format(*(f"{{{name}}}" for name in place.names))
    for segment, following in place.next.items():
        yield from _patterns(following, f"{path}/{segment or '{}'}")
