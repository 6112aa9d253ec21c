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
    for position, each in enumerate(inspect.signature(value).parameters.values()):
        if each.kind in (each.POSITIONAL_ONLY, each.POSITIONAL_OR_KEYWORD):
            yield f"python {path} has {each.name} at {position}"
        if each.kind is not each.POSITIONAL_ONLY:
            yield f"python {path} accepts {each.name}"
        if each.default is each.empty and each.kind not in (each.VAR_POSITIONAL, each.VAR_KEYWORD):
            required.append(each.name)
    yield f"python {path} requires {required}"


def _exports() -> Iterator[str]:
    for module in (ssgovern, *(import_module(f"ssgovern.{each}") for each in ssgovern._MODULES)):
        for name in module.__all__:
            path, value = f"{module.__name__}.{name}", getattr(module, name)
            yield from _python(path, value)
            for member, each in inspect.getmembers(value) if inspect.isclass(value) else ():
                if member == "__init__" or not member.startswith("_"):
                    yield from _python(f"{path}.{member}", each)


def _commands(context: click.Context) -> Iterator[str]:
    command = context.command
    yield f"command {context.command_path}"
    for each in command.get_params(context):
        if isinstance(each, click.Option):
            for flag in (*each.opts, *each.secondary_opts):
                yield f"command {context.command_path} {flag}"
    if isinstance(command, click.Group):
        for name in command.list_commands(context):
            yield from _commands(click.Context(command.get_command(context, name), context, name))


def _routes() -> Iterator[str]:
    document: Any = openapi_document(OPERATIONS)

    def fields(part: Any, path: str, outer: frozenset[str]) -> Iterator[str]:
        """Name each field by its path, because a body's class may be renamed."""
        if isinstance(part, list):
            for each in part:
                yield from fields(each, path, outer)
        elif isinstance(part, dict):
            if (name := part.get("$ref", "").rpartition("/")[2]) and name not in outer:
                yield from fields(document["components"]["schemas"][name], path, outer | {name})
            for name, each in part.get("properties", {}).items():
                yield f"{path}.{name}"
                yield from fields(each, f"{path}.{name}", outer)
            yield from fields([part[key] for key in part if key != "properties"], path, outer)

    for path, methods in document["paths"].items():
        for method, operation in methods.items():
            yield (route := f"http {method} {path}")
            yield from (f"{route} {each['name']}" for each in operation["parameters"])
            yield from fields(operation.get("requestBody"), f"{route} request", frozenset())
            yield from fields(operation["responses"]["200"], f"{route} response", frozenset())


if __name__ == "__main__":
    print(f"version {ssgovern.__version__}")
    print(*_exports(), *_commands(click.Context(app, info_name="ss-govern")), *_routes(), sep="\n")
    print(*(f"setting {each.name}" for each in config_keys()), sep="\n")
