"""Prints one line for each name that a program may rely on, in whichever version it imports."""

from __future__ import annotations

import inspect
from collections.abc import Iterator
from importlib import import_module
from typing import Any

import click

import ssgovern
from ssgovern.cli.app import app
from ssgovern.server.api.http.openapi import openapi_document
from ssgovern.server.api.http.operations import OPERATIONS
from ssgovern.server.node.config.keys import config_keys


def _python(path: str, value: object) -> Iterator[str]:
    yield f"python {path}"
    if not (inspect.isfunction(value) or inspect.ismethod(value)):
        return
    required = []
    for position, parameter in enumerate(inspect.signature(value).parameters.values()):
        if parameter.kind in (parameter.POSITIONAL_ONLY, parameter.POSITIONAL_OR_KEYWORD):
            yield f"python {path} has {parameter.name} at {position}"
        if parameter.kind is not parameter.POSITIONAL_ONLY:
            yield f"python {path} accepts {parameter.name}"
        if parameter.default is parameter.empty and parameter.kind not in (
            parameter.VAR_POSITIONAL,
            parameter.VAR_KEYWORD,
        ):
            required.append(parameter.name)
    yield f"python {path} requires {required}"


def _exports() -> Iterator[str]:
    for module in (
        ssgovern,
        *(import_module(f"ssgovern.{module_name}") for module_name in ssgovern._MODULES),
    ):
        for name in module.__all__:
            path, value = f"{module.__name__}.{name}", getattr(module, name)
            yield from _python(path, value)
            for member, attribute in inspect.getmembers(value) if inspect.isclass(value) else ():
                if member == "__init__" or not member.startswith("_"):
                    yield from _python(f"{path}.{member}", attribute)


def _commands(context: click.Context) -> Iterator[str]:
    command = context.command
    yield f"command {context.command_path}"
    for parameter in command.get_params(context):
        if isinstance(parameter, click.Option):
            for flag in (*parameter.opts, *parameter.secondary_opts):
                yield f"command {context.command_path} {flag}"
    if isinstance(command, click.Group):
        for name in command.list_commands(context):
            yield from _commands(click.Context(command.get_command(context, name), context, name))


def _routes() -> Iterator[str]:
    document: Any = openapi_document(OPERATIONS)

    def fields(part: Any, path: str, outer: frozenset[str]) -> Iterator[str]:
        """Name each field by its path, because a body's class may be renamed."""
        if isinstance(part, list):
            for element in part:
                yield from fields(element, path, outer)
        elif isinstance(part, dict):
            if (name := part.get("$ref", "").rpartition("/")[2]) and name not in outer:
                yield from fields(document["components"]["schemas"][name], path, outer | {name})
            for name, field_schema in part.get("properties", {}).items():
                yield f"{path}.{name}"
                yield from fields(field_schema, f"{path}.{name}", outer)
            yield from fields([part[key] for key in part if key != "properties"], path, outer)

    for path, methods in document["paths"].items():
        for method, operation in methods.items():
            yield (route := f"http {method} {path}")
            yield from (f"{route} {parameter['name']}" for parameter in operation["parameters"])
            yield from fields(operation.get("requestBody"), f"{route} request", frozenset())
            yield from fields(operation["responses"]["200"], f"{route} response", frozenset())


if __name__ == "__main__":
    print(f"version {ssgovern.__version__}")
    print(*_exports(), *_commands(click.Context(app, info_name="ss-govern")), *_routes(), sep="\n")
    print(*(f"setting {key.name}" for key in config_keys()), sep="\n")
