"""`config render`: keep a file rendered from a template of configuration items and services.

For programs such as nginx that only read files. Invariants: the file is replaced atomically, and
only if its content changes; the last good file stays while rendering fails.
"""

from __future__ import annotations

import asyncio
import sys
from datetime import datetime
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from ssgovern.capabilities.configuration.commands.files import write_file
from ssgovern.capabilities.configuration.sdk.config import Config
from ssgovern.cli.connection import ConnectionReport, connected
from ssgovern.cli.exits import EXIT_OK
from ssgovern.cli.interrupt import until_stopped
from ssgovern.cli.options import Target, client_command
from ssgovern.client.following.subscription import Subscription
from ssgovern.client.registry import Registry
from ssgovern.errors import SsGovernError
from ssgovern.model import Instance

if TYPE_CHECKING:
    from jinja2 import Template

_HELP = """\b
Examples:
  ss-govern config render nginx.conf.j2 --out /etc/nginx/nginx.conf --reload 'nginx -s reload'
  ss-govern config render app.ini.j2 --out app.ini --once
A template (Jinja) reads items and services, and is rendered again when they change:
  {% for each in service("payments") %}server {{ each.address }};{% endfor %}
  workers {{ config("shop.yaml").workers }};    text("banner.txt") is the text of an item
service() returns the available instances.
"""

_SETTLE_S = 0.2
"""Debounce interval, so that a burst of changes causes one write."""


class _MissingError(Exception):
    """The template read an item or service that is not subscribed to yet."""

    def __init__(self, kind: str, name: str) -> None:
        super().__init__(name)
        self.kind, self.name = kind, name


class Sources:
    """Subscriptions to the items and services that a template has read."""

    def __init__(self, registry: Registry, group: str) -> None:
        self._registry = registry
        self._group = group
        self._items: dict[tuple[str, str], Config[Any]] = {}
        self._services: dict[str, Subscription] = {}
        self._followers: list[asyncio.Task[None]] = []
        self.changed = asyncio.Event()

    def config(self, name: str) -> Any:
        """Return an item's parsed value."""
        return self._item("config", name)

    def text(self, name: str) -> str:
        """Return the text of an item."""
        return str(self._item("text", name))

    def service(self, name: str) -> list[Instance]:
        """Return the available instances of a service."""
        if name not in self._services:
            raise _MissingError("service", name)
        return [each for each in self._services[name].instances if each.available]

    def _item(self, kind: str, name: str) -> Any:
        if (kind, name) not in self._items:
            raise _MissingError(kind, name)
        return self._items[kind, name].value

    async def render(self, template: Template) -> str:
        """Render a template, subscribing to each missing source and retrying."""
        while True:
            try:
                return template.render(config=self.config, text=self.text, service=self.service)
            except _MissingError as missing:
                await self._follow(missing.kind, missing.name)

    async def _follow(self, kind: str, name: str) -> None:
        if kind == "service":
            subscription = self._registry.subscribe(name, group=self._group)
            await subscription.open()
            self._services[name] = subscription
            self._followers.append(asyncio.create_task(self._watch(subscription)))
            return
        model = str if kind == "text" else None
        item: Config[Any] = await self._registry.config(name, model, group=self._group)
        item.on_change(lambda _old, _new: self.changed.set())
        self._items[kind, name] = item

    async def _watch(self, subscription: Subscription) -> None:
        async for _ in subscription:
            self.changed.set()

    @property
    def have_secret(self) -> bool:
        """Whether any item that the template has read is secret."""
        versions = (item.version for item in self._items.values())
        return any(version is not None and version.secret for version in versions)

    def close(self) -> None:
        """Stop listening for changes of services."""
        for task in self._followers:
            task.cancel()


@click.command(epilog=_HELP)
@click.argument("template", type=click.Path(exists=True, dir_okay=False))
@click.option("--out", required=True, metavar="FILE", help="Rewritten when its content changes.")
@click.option("--reload", "command", metavar="COMMAND", help="Run by a shell after each change.")
@click.option("--once", is_flag=True, help="Write the file once and exit.")
@client_command
async def render(target: Target, template: str, out: str, command: str | None, once: bool) -> int:
    """Render TEMPLATE to FILE whenever its items or services change, until Ctrl-C."""
    made = _template(Path(template))
    path = Path(out)
    connection = ConnectionReport("the file stays as it is")
    async with connected(target, connection.on_state_change) as registry:
        sources = Sources(registry, target.group_name)
        try:
            with connection.while_needed():
                try:
                    text = await sources.render(made)
                except template_error() as error:
                    raise click.ClickException(f"{template}: {error}") from error
                await _write(path, text, command, sources)
                if once:
                    return EXIT_OK

                async def follow() -> None:
                    while True:
                        await sources.changed.wait()
                        await asyncio.sleep(_SETTLE_S)
                        sources.changed.clear()
                        await _again(sources, made, path, command)

                return await until_stopped(follow())
        finally:
            sources.close()


def template_error() -> type[Exception]:
    """Return Jinja's base exception, imported lazily because Jinja is optional."""
    from jinja2 import TemplateError

    return TemplateError


async def _again(sources: Sources, template: Template, path: Path, command: str | None) -> None:
    try:
        await _write(path, await sources.render(template), command, sources)
    except (SsGovernError, template_error(), OSError) as error:
        _log(f"the file stays as it is: {error}")


def _template(path: Path) -> Template:
    try:
        from jinja2 import Environment, FileSystemLoader, StrictUndefined, TemplateSyntaxError
    except ImportError:
        raise click.ClickException(
            "templates require the package jinja2: pip install 'ss-govern[server]'"
        ) from None
    environment = Environment(
        loader=FileSystemLoader(path.parent),
        undefined=StrictUndefined,
        keep_trailing_newline=True,
        # Do not escape values: the output may be any kind of file, not just HTML.
        autoescape=False,
    )
    try:
        return environment.get_template(path.name)
    except TemplateSyntaxError as error:
        raise click.ClickException(f"{error.name} line {error.lineno}: {error.message}") from error


async def _write(path: Path, text: str, command: str | None, sources: Sources) -> None:
    """If the content has changed, replace the file and run the command."""
    if not write_file(path, text, secret=sources.have_secret):
        return
    _log(f"wrote {path}")
    if command is not None:
        process = await asyncio.create_subprocess_shell(command)
        if code := await process.wait():
            _log(f"{command} failed with {code}")


def _log(sentence: str) -> None:
    print(f"{datetime.now().astimezone():%H:%M:%S} {sentence}", file=sys.stderr, flush=True)
