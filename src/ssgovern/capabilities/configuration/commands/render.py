"""`config render`: keep a file rendered from a template of configuration items and services.

For programs such as nginx that only read files. Invariants: the last good file stays while
rendering or the check fails; every write is followed by a successful reload, even across restarts;
no published value ends the command; a change is confirmed to the nodes only after the reload.
"""

from __future__ import annotations

import asyncio
import functools
import os
import signal
import subprocess
import sys
from contextlib import closing, suppress
from datetime import datetime
from importlib.util import find_spec
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from ssgovern.capabilities.configuration.commands.confirmations import Confirmations
from ssgovern.capabilities.configuration.commands.files import item_warnings, unwritable, write_file
from ssgovern.cli.connection import ConnectionReport, connected
from ssgovern.cli.exits import EXIT_OK
from ssgovern.cli.interrupt import until_stopped
from ssgovern.cli.options import Target, client_command
from ssgovern.cli.output import visible
from ssgovern.errors import NotFoundError, SsGovernError
from ssgovern.model import Instance
from ssgovern.runtime.backoff import Backoff
from ssgovern.sdk.client.registry import Registry
from ssgovern.sdk.client.subscriptions.subscription import Subscription
from ssgovern.sdk.configuration.config import Config
from ssgovern.sdk.configuration.tree import Unconverted

if TYPE_CHECKING:
    from jinja2 import Template

_HELP = """\b
Examples:
  ss-govern config render nginx.conf.j2 --out /etc/nginx/nginx.conf \\
      --check 'nginx -t' --reload 'nginx -s reload'
  ss-govern config render app.ini.j2 --out app.ini --once
A template (Jinja) reads items and services, and is rendered again when they change:
  {% for instance in service("payments") %}server {{ instance.address }};{% endfor %}
  workers {{ config("shop.yaml").workers }};    text("banner.txt") is the text of an item
service() returns the available instances. After a failure, the last good file stays and
the command retries; with --once it exits with an error. `config publish --wait` and `drain`
succeed only once the file is written, checked and reloaded.
"""

_SETTLE_S = 0.2
"""Debounce interval, so that a burst of changes causes one write."""
_RETRY_FIRST_S = 1.0
_RETRY_MAX_S = 30.0
_ABSENT: Any = object()
"""The default of every item, so that the subscription waits for an item that does not exist."""


class _MissingError(Exception):
    """The template read an item or service that is not subscribed to yet."""

    def __init__(self, kind: str, name: str) -> None:
        super().__init__(name)
        self.kind, self.name = kind, name


class Sources:
    """Subscriptions to the items and services that a template has read."""

    def __init__(self, registry: Registry, group: str, *, reloads: bool = True) -> None:
        self._registry = registry
        self._group = group
        self._items: dict[tuple[str, str], Config[Any]] = {}
        self._services: dict[str, Subscription] = {}
        self._followers: dict[str, asyncio.Task[None]] = {}
        self.changed = asyncio.Event()
        self.confirmations = Confirmations(registry, group, "" if reloads else "--reload")

    def config(self, name: str) -> Any:
        """Return a copy of an item's parsed value, because a template may modify it."""
        from ssgovern.capabilities.configuration.commands.templating import template_value

        return template_value(self._item("config", name))

    def text(self, name: str) -> str:
        """Return the text of an item."""
        return str(self._item("text", name))

    def service(self, name: str) -> list[Instance]:
        """Return the available instances of a service."""
        if name not in self._services:
            raise _MissingError("service", name)
        return [instance for instance in self._services[name].instances if instance.available]

    def _item(self, kind: str, name: str) -> Any:
        if (kind, name) not in self._items:
            raise _MissingError(kind, name)
        value = self._items[kind, name].value
        if value is _ABSENT:
            raise NotFoundError(f"there is no {name}", name=name)
        return value

    async def render(self, template: Template) -> bytes:
        """Render a template, subscribing to each missing source and retrying.

        Raises SsGovernError if a source cannot be read, and ClickException if the template fails.
        """
        from ssgovern.capabilities.configuration.commands.templating import describe_failure

        while True:
            config = functools.cache(self.config)
            try:
                return template.render(config=config, text=self.text, service=self.service).encode()
            except _MissingError as missing:
                wanted = missing
            except NotFoundError as error:
                raise self._about(error.fields["name"], error, template) from None
            except Exception as error:  # noqa: BLE001 - a template runs operators on any value
                reason = describe_failure(template, error, secret=self.have_secret)
                raise click.ClickException(reason) from None
            try:
                await self._follow(wanted.kind, wanted.name)
            except SsGovernError as error:
                raise self._about(str(wanted.name), error, template) from None

    def _about(self, name: str, error: SsGovernError, template: Template) -> SsGovernError:
        """Return a source's error with its name, unless that name may come from a secret."""
        from ssgovern.capabilities.configuration.commands.templating import spells_out

        if self.have_secret and not spells_out(template, name):
            return type(error)(
                f"an item or service with a computed name cannot be read: {type(error).__name__}"
                " (no details, because the template reads a secret)"
            )
        if name in error.message:
            return error
        return type(error)(f"{name}: {error.message}", **error.fields)

    async def _follow(self, kind: str, name: str) -> None:
        if kind == "service":
            subscription = self._registry.subscribe(name, group=self._group)
            await subscription.open()
            self.confirmations.add_service(name)
            self._services[name] = subscription
            self._followers[name] = asyncio.create_task(self._watch(name, subscription))
            return
        model = str if kind == "text" else Unconverted
        item = await self._registry.config(name, model, group=self._group, default=_ABSENT)
        self.confirmations.add_item(item)
        item.on_change(lambda _old, _new: self.changed.set())
        self._items[kind, name] = item

    async def _watch(self, name: str, subscription: Subscription) -> None:
        try:
            async for _ in subscription:
                self.changed.set()
        except SsGovernError as error:
            _log(f"the subscription to {name} ended: {error.message}")
            # The next rendering subscribes again.
            self._services.pop(name).close()
            self.changed.set()

    @property
    def have_secret(self) -> bool:
        """Whether any item that the template has read is secret."""
        versions = (item.version for item in self._items.values())
        return any(version is not None and version.secret for version in versions)

    def close(self) -> None:
        """Stop listening for changes of services."""
        for task in self._followers.values():
            task.cancel()


class Output:
    """The rendered file, and the commands that check and reload it.

    Its methods block and raise ClickException. They run in a thread, which also lets a check or a
    reload finish after a stop signal.
    """

    def __init__(self, path: Path, check: str | None, reload: str | None, timeout_s: float) -> None:
        self._path = path
        self._check = check
        self._reload = reload
        self._timeout_s = timeout_s
        self._mark = path.parent / f".{path.name}.reload"
        """Exists from a write until its reload succeeds, so that the next process repeats it."""
        self._is_reload_due = self._mark.exists()

    def write(self, content: bytes, *, secret: bool) -> None:
        """Write the file if its content changes, and undo that if the check fails."""
        path = self._path
        try:
            before = path.read_bytes() if path.is_file() else None
            if content == before:
                return
            is_new, was_due = not path.exists(), self._is_reload_due
            self._set_reload_due(due=True)
            try:
                write_file(path, content, secret=secret)
                self._run(self._check)
            except OSError, click.ClickException:
                if before is not None:
                    write_file(path, before)
                elif is_new:
                    path.resolve().unlink(missing_ok=True)
                self._set_reload_due(due=was_due)
                raise
        except OSError as error:
            raise click.ClickException(unwritable(path, error)) from error
        _log(f"wrote {path}")

    def maybe_reload(self) -> None:
        """Run the reload command, unless it has succeeded since the last write."""
        if self._is_reload_due and self._reload is not None:
            self._run(self._reload)
            self._set_reload_due(due=False)
            _log("reloaded")

    def _set_reload_due(self, *, due: bool) -> None:
        if self._reload is None:
            return
        self._is_reload_due = due
        # In a read-only folder, only this process remembers.
        with suppress(OSError):
            if due:
                self._mark.touch()
            else:
                self._mark.unlink()

    def _run(self, command: str | None) -> None:
        if command is None:
            return
        try:
            # A session of its own, so that a time-out also ends the shell's children.
            process = subprocess.Popen(command, shell=True, start_new_session=True)
        except OSError as error:
            raise click.ClickException(f"`{command}` cannot start: {error.strerror}") from error
        try:
            code = process.wait(self._timeout_s or None)
        except subprocess.TimeoutExpired:
            # A command that runs under sudo may refuse the signal.
            with suppress(OSError):
                os.killpg(process.pid, signal.SIGKILL)
                process.wait()
            raise click.ClickException(
                f"`{command}` did not end within {self._timeout_s:g} s (--command-timeout)"
            ) from None
        if code:
            raise click.ClickException(f"`{command}` failed with {code}")


@click.command(epilog=_HELP)
@click.argument("template", type=click.Path(exists=True, dir_okay=False, path_type=Path))
@click.option(
    "--out",
    required=True,
    type=click.Path(dir_okay=False, readable=False, path_type=Path),
    help="Rewritten when its content changes; keeps its owner, mode and links.",
)
@click.option(
    "--check", metavar="COMMAND", help="Run after each change; if it fails, the old file returns."
)
@click.option(
    "--reload", metavar="COMMAND", help="Run by a shell after each change, until it succeeds."
)
@click.option(
    "--command-timeout",
    "timeout_s",
    type=click.FloatRange(min=0.0),
    default=60.0,
    show_default=True,
    metavar="SECONDS",
    help="End a check or reload that takes longer; 0 never does.",
)
@click.option("--once", is_flag=True, help="Write the file once and exit.")
@client_command
async def render(
    target: Target,
    template: Path,
    out: Path,
    check: str | None,
    reload: str | None,
    timeout_s: float,
    once: bool,
) -> int:
    """Render TEMPLATE to FILE whenever its items or services change, until Ctrl-C."""
    if find_spec("jinja2") is None:
        raise click.ClickException(
            "templates require the package jinja2: pip install '.[server]' in a checkout"
        )
    from ssgovern.capabilities.configuration.commands.templating import load_template

    loaded = load_template(template)
    if not out.parent.is_dir():
        raise click.ClickException(f"there is no folder {out.parent}")
    output = Output(out, check, reload, timeout_s)
    connection = ConnectionReport("the file stays as it is", _log)
    name = "ss-govern config render"
    async with connected(target, connection.on_state_change, name=name) as registry:
        sources = Sources(registry, target.group_name, reloads=reload is not None)
        with closing(sources), connection.while_needed(), item_warnings(_log):
            if not once:
                return await until_stopped(_keep_rendered(sources, loaded, output))
            content = await sources.render(loaded)
            await asyncio.to_thread(output.write, content, secret=sources.have_secret)
            await asyncio.to_thread(output.maybe_reload)
            return EXIT_OK


async def _update(sources: Sources, template: Template, output: Output) -> list[str]:
    """Render, write and reload, and report the outcome to the nodes. Return the faults."""
    faults, failed = [], "its template cannot be rendered"
    try:
        try:
            content = await sources.render(template)
        finally:
            contents = sources.confirmations.contents()
        failed = "its file failed the check or cannot be written"
        await asyncio.to_thread(output.write, content, secret=sources.have_secret)
        failed = ""
    except (SsGovernError, click.ClickException) as error:
        faults.append(f"the file stays as it is: {error.message}")
    try:
        await asyncio.to_thread(output.maybe_reload)
    except click.ClickException as error:
        faults.append(f"{error.message}: retrying until it succeeds")
        failed = failed or "its reload command failed"
    # The details stay in the log, because a command or an error may quote a secret.
    sources.confirmations.settle(contents, failed and f"{failed}; see the log of `config render`")
    return faults


async def _keep_rendered(sources: Sources, template: Template, output: Output) -> None:
    """Update the file after each change, and with growing pauses after a failure."""
    backoff = Backoff(first_s=_RETRY_FIRST_S, most_s=_RETRY_MAX_S)
    reported: list[str] = []
    while True:
        sources.changed.clear()
        faults = await _update(sources, template, output)
        for fault in faults:
            if fault not in reported:
                _log(fault)
        if reported and not faults:
            _log("the file is up to date")
        if faults != reported:
            backoff.reset()
        reported = faults
        with suppress(TimeoutError):
            async with asyncio.timeout(backoff.next_pause_s() if faults else None):
                await sources.changed.wait()
        await asyncio.sleep(_SETTLE_S)


def _log(sentence: str) -> None:
    # A closed standard error, as after a log collector's restart, must not end the command.
    with suppress(OSError):
        line = f"{datetime.now().astimezone():%H:%M:%S} {visible(sentence)}"
        print(line, file=sys.stderr, flush=True)
