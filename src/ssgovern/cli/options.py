"""Options that all client commands share."""

from __future__ import annotations

import asyncio
import functools
from collections.abc import Callable, Coroutine
from typing import Concatenate

import click
from click.core import ParameterSource

from ssgovern.cli.exits import EXIT_OK
from ssgovern.cli.namespace_options import in_chosen_namespace
from ssgovern.cli.output import print_json
from ssgovern.cli.saved_logins import saved_token, token_variable
from ssgovern.cli.target import Target as Target
from ssgovern.model import DEFAULT_GROUP, DEFAULT_NAMESPACE
from ssgovern.sdk.client.connections.credentials import ignored_file_warning, read_token
from ssgovern.sdk.client.connections.tls import Tls, TlsOption

DEFAULT_SERVER = "127.0.0.1:7420"


def tls_options[**P, T](function: Callable[P, T]) -> Callable[P, T]:
    """Add the TLS options to a command; `tls_of` reads them."""
    given = (
        ("--tls-ca", "SS_GOVERN_TLS_CA", "CA of the nodes' certificates; turns TLS on."),
        ("--tls-cert", "SS_GOVERN_TLS_CERT", "Client certificate, if the nodes require one."),
        ("--tls-key", "SS_GOVERN_TLS_KEY", "Private key, if not in the certificate's file."),
    )
    for name, variable, text in reversed(given):
        described = f"{text}  [env: {variable}]"
        function = click.option(name, envvar=variable, metavar="PATH", help=described)(function)
    return click.option(
        "--tls",
        "use_tls",
        envvar="SS_GOVERN_TLS",
        is_flag=True,
        help="Use TLS with the system's CAs.  [env: SS_GOVERN_TLS]",
    )(function)


def tls_of(options: dict[str, object]) -> TlsOption:
    """Pop the TLS options from `options` and return them as a client setting."""
    use_tls = bool(options.pop("use_tls"))
    ca, cert, key = (
        str(path) if path else None
        for path in (options.pop(name) for name in ("tls_ca", "tls_cert", "tls_key"))
    )
    return Tls(ca, cert, key) if use_tls or ca or cert or key else False


def _token(given: object, file: object, server: str) -> str | None:
    """Return the token of the options or a login; None lets the SDK read the environment."""
    if given:
        return str(given)
    if file:
        return read_token(str(file))
    return None if token_variable() else saved_token(server)


def target_of(options: dict[str, object]) -> Target:
    """Pop the shared options from `options` and return them."""
    server = str(options.pop("server"))
    return Target(
        server=server,
        namespace=str(options.pop("namespace")),
        group=None if (group := options.pop("group")) is None else str(group),
        timeout_s=float(str(options.pop("timeout"))),
        tls=tls_of(options),
        token=_token(options.pop("token"), options.pop("token_file"), server),
        json=bool(options.pop("as_json")),
        debug=bool(options.pop("debug")),
    )


def client_command[**P](
    function: Callable[Concatenate[Target, P], Coroutine[object, object, int | None]],
) -> Callable[P, int]:
    """Make a coroutine a click callback that receives the shared options as a `Target`."""

    @click.option(
        "-s",
        "--server",
        envvar="SS_GOVERN_SERVER",
        default=DEFAULT_SERVER,
        show_default=True,
        metavar="HOST:PORT",
        help="Node addresses, separated by commas.  [env: SS_GOVERN_SERVER]",
    )
    @click.option(
        "-n",
        "--namespace",
        envvar="SS_GOVERN_NAMESPACE",
        default=DEFAULT_NAMESPACE,
        show_default=True,
        help="Id of the namespace: an isolated environment, such as prod.",
    )
    @click.option("--namespace-name", metavar="NAME", help="The namespace by its name instead.")
    @click.option(
        "-g",
        "--group",
        envvar="SS_GOVERN_GROUP",
        help=f"Group within the namespace.  [default: {DEFAULT_GROUP}]",
    )
    @click.option(
        "--timeout",
        envvar="SS_GOVERN_TIMEOUT",
        type=click.FloatRange(min=0, min_open=True, max=3600),
        default=10.0,
        show_default=True,
        metavar="SECONDS",
        help="How long to wait for an answer.",
    )
    @click.option(
        "--token-file",
        metavar="PATH",
        help="File with the token.  [env: SS_GOVERN_TOKEN_FILE]",
    )
    @click.option(
        "--token",
        metavar="TOKEN",
        help="Access token. Other local users can see arguments, so prefer the variable or "
        "--token-file.  [env: SS_GOVERN_TOKEN]",
    )
    @tls_options
    @click.option("--json", "as_json", is_flag=True, help="Print the result as JSON.")
    @click.option("--debug", is_flag=True, help="Show a traceback on errors.")
    @functools.wraps(function)
    def wrapped(*args: P.args, **kwargs: P.kwargs) -> int:
        options: dict[str, object] = dict(kwargs)
        target = target_of(options)
        if target.token is None and (warning := ignored_file_warning()):
            click.echo(f"warning: {warning}.", err=True)
        name = options.pop("namespace_name")
        source = click.get_current_context().get_parameter_source("namespace")
        if name is not None and source is ParameterSource.COMMANDLINE:
            raise click.UsageError("pass either --namespace or --namespace-name")

        async def run() -> int | None:
            chosen = await in_chosen_namespace(target, None if name is None else str(name))
            return await function(chosen, *args, **options)  # type: ignore[arg-type]

        code = asyncio.run(run())
        return EXIT_OK if code is None else code

    return wrapped


def print_done(target: Target, sentence: str) -> int:
    """Print a success message as text or JSON; return the exit code."""
    if target.json:
        print_json({"done": sentence})
    else:
        click.echo(sentence)
    return EXIT_OK


def pairs(ctx: click.Context, param: click.Parameter, values: tuple[str, ...]) -> dict[str, str]:
    """Parse repeated `key=value` options."""
    result: dict[str, str] = {}
    for value in values:
        key, equals, text = value.partition("=")
        if not equals or not key:
            raise click.BadParameter(f"{value!r} is not key=value", ctx, param)
        if key in result:
            raise click.BadParameter(f"{key!r} is given twice", ctx, param)
        result[key] = text
    return result
