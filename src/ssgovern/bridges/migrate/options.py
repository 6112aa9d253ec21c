"""The options that the commands of `migrate` share, and the connection that they describe."""

from __future__ import annotations

import os
from collections.abc import Callable
from pathlib import Path
from typing import Any, TypeVar

import click

from ssgovern.bridges.migrate.sides.http import OldRegistryHttp, parse_servers
from ssgovern.model import check_name
from ssgovern.transport.tls_context import trusting_context

F = TypeVar("F", bound=Callable[..., Any])

CREDENTIALS_VARIABLE = "SS_GOVERN_MIGRATE_CREDENTIALS"
NACOS_DEFAULTS = 8848, "/nacos"
"""The port and the path of a URL that names neither."""
_CREDENTIALS_BYTES_MAX = 16 << 10
_NAME_CHARS_MAX = 64


name_option = click.option(
    "--name",
    default="",
    help="Bridges with the same name share their copies.  [default: from the URL]",
)
access_log_option = click.option(
    "--access-log",
    "logs",
    multiple=True,
    type=click.Path(exists=True, path_type=Path),
    help="Nacos's access log, also gzipped, or a folder with the logs of all servers. Repeatable.",
)


def seconds_option(
    name: str, default: float, least: float, most: float, text: str
) -> Callable[[F], F]:
    """Declare an option that takes a number of seconds."""
    kind = click.FloatRange(least, most)
    return click.option(
        name, type=kind, default=default, show_default=True, metavar="SECONDS", help=text
    )


def patterns_option(name: str, variable: str, text: str) -> Callable[[F], F]:
    """Declare a repeatable option that takes a pattern."""
    return click.option(
        name, variable, multiple=True, metavar="PATTERN", help=f"{text} Repeatable."
    )


def login_options[F: Callable[..., Any]](function: F) -> F:
    """Declare `--credentials-file` and `--old-ca`."""
    old_ca = click.option("--old-ca", metavar="PATH", help="CA of the old registry's certificate.")
    credentials = click.option(
        "--credentials-file",
        metavar="PATH",
        help="File with USER:PASSWORD, or Consul's token, for the old registry."
        f"  [env with the value: {CREDENTIALS_VARIABLE}]",
    )
    return credentials(old_ca(function))


def check_bridge_name(name: str) -> None:
    """Validate `--name`, which may be empty."""
    if name:
        check_name("--name", name)
    if len(name) > _NAME_CHARS_MAX:
        raise click.UsageError(f"--name may have at most {_NAME_CHARS_MAX} characters")


def open_old(
    title: str,
    url: str,
    defaults: tuple[int, str],
    timeout_s: float,
    credentials_file: str | None,
    old_ca: str | None,
    *variables: str,
) -> tuple[OldRegistryHttp, str]:
    """Return a connection to the old registry, which the caller closes, and its credentials.

    `variables` are further environment variables, which may hold a token. Raises UsageError.
    """
    try:
        servers = parse_servers(url, *defaults)
    except ValueError as error:
        example = f"http://host:{defaults[0]}{defaults[1]}"
        raise click.UsageError(
            f"the URL is unusable: {error}. Write it like {example}, and percent-encode a password"
        ) from None
    found = [
        _read_credentials(credentials_file),
        *(server.credentials for server in servers),
        *(os.environ.get(variable, "").strip() for variable in (CREDENTIALS_VARIABLE, *variables)),
    ]
    credentials = next(filter(None, found), "")
    if not credentials.isprintable():
        raise click.UsageError("the credentials must be one line: USER:PASSWORD, or a token")
    if credentials and ":" not in credentials and not variables:
        raise click.UsageError(f"the credentials for {title} must be USER:PASSWORD")
    tls = None
    if any(server.is_tls for server in servers):
        try:
            tls = trusting_context(old_ca)
        except OSError as error:
            raise click.UsageError(f"--old-ca {old_ca}: {error.strerror}") from None
    return OldRegistryHttp(title, servers, timeout_s, tls), credentials


def _read_credentials(path: str | None) -> str:
    if path is None:
        return ""
    try:
        with Path(path).open("rb") as file:
            content = file.read(_CREDENTIALS_BYTES_MAX + 1)
    except OSError as error:
        raise click.UsageError(f"--credentials-file {path}: {error.strerror}") from None
    if not content.strip() or len(content) > _CREDENTIALS_BYTES_MAX:
        raise click.UsageError(f"--credentials-file {path}: write USER:PASSWORD or a token into it")
    return content.decode(errors="replace").strip()
