"""`login` and `logout`: get a personal token, with a password or by single sign-on."""

from __future__ import annotations

import asyncio
import secrets
import ssl
import sys
import threading
import time
import webbrowser
from contextlib import suppress
from dataclasses import replace
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qsl

import click

from ssgovern import limits
from ssgovern.cli import saved_logins
from ssgovern.cli.connection import connected
from ssgovern.cli.options import Target, client_command, print_done
from ssgovern.errors import (
    InvalidArgumentError,
    PermissionDeniedError,
    SsGovernError,
    UnauthenticatedError,
    UnavailableError,
)
from ssgovern.sdk.client.admin.access import AccessAdministration
from ssgovern.sdk.client.connections.tls import Tls

_HELP = """\b
Examples:
  ss-govern login https://govern.example -s registry-1.example:7420 --tls
  ss-govern login https://govern.example --user ann        asks for the password
  ss-govern login https://govern.example --no-browser      over SSH: paste the token
CONSOLE is the console's address. Later commands with the same --server use the
login for 12 hours, unless they are given another token.
"""


@click.command(epilog=_HELP)
@click.argument("console", envvar="SS_GOVERN_CONSOLE")
@click.option(
    "-u", "--user", metavar="NAME", help="Log in with a password here, without a browser."
)
@click.option("--password-stdin", is_flag=True, help="With --user: read it from standard input.")
@click.option("--no-browser", is_flag=True, help="Log in on another machine, and paste a token.")
@client_command
async def login(
    target: Target, console: str, user: str | None, password_stdin: bool, no_browser: bool
) -> int:
    """Log in with a password or single sign-on, and save a token for later commands."""
    if not console.lower().startswith(("https://", "http://")):
        raise InvalidArgumentError(f"CONSOLE is a URL, such as https://{console}", field="console")
    until_s = time.time() + limits.HTTP_LOGIN_MS / 1000
    link, key = f"{console.rstrip('/')}/login/sso?command=", secrets.token_hex(16)
    if password_stdin and not user:
        raise click.UsageError("--password-stdin needs --user")
    if user:
        password = (
            sys.stdin.readline().rstrip("\r\n")
            if password_stdin
            else click.prompt("Password", hide_input=True, err=True)
        )
        token = await _with_password(
            f"{console.rstrip('/')}/login?command=0-{key}", user, password, target
        )
    elif no_browser:
        click.echo(f"Open {link}0-{key}", err=True)
        token = click.prompt("Token", hide_input=True, err=True).strip()
    else:
        token = await _through_browser(link, key)
    async with connected(replace(target, token=token)) as registry:
        try:
            await registry.status()
        except PermissionDeniedError:
            click.echo("Your roles do not include the right to read services.", err=True)
    replaced = saved_logins.logins_to(target.server)
    saved_logins.save(target.server, token, until_s)
    for earlier, servers in replaced.items():
        # Once it is no longer saved, `logout` could not end it.
        if earlier != token and not saved_logins.logins_to(servers).get(earlier):
            try:
                await _end_login(replace(target, server=servers, token=earlier))
            except SsGovernError as error:
                click.echo(f"warning: the earlier login may still work: {error.message}", err=True)
    if variable := saved_logins.token_variable():
        click.echo(f"Commands use {variable} instead of this login: unset it.", err=True)
    return print_done(target, f"Logged in to {target.server}; saved in {saved_logins.path()}.")


@click.command(epilog="\b\nExamples:\n  ss-govern logout -s registry-1.example:7420")
@client_command
async def logout(target: Target) -> int:
    """End the login to --server on all its nodes, and delete the saved token.

    If no node confirms that, the command fails and keeps the token, so that you can try again.
    """
    logins = saved_logins.logins_to(target.server)
    for token, servers in logins.items():
        try:
            await _end_login(replace(target, server=servers, token=token))
        except SsGovernError as error:
            if error.fields.get("field") == "token":
                # It is no login, such as a pasted token of a program, so a retry cannot help.
                saved_logins.forget(token)
                raise
            raise UnavailableError(
                f"the login may still work, because no node has ended it: {error.message}. Try"
                " again, or ask an admin to revoke it with `ss-govern access tokens revoke`"
            ) from error
        saved_logins.forget(token)
    return print_done(target, f"{'Logged out of' if logins else 'No login to'} {target.server}.")


async def _end_login(target: Target) -> None:
    # The node may close the connection before it answers, and then rejects the repeated request.
    with suppress(UnauthenticatedError):
        async with connected(target) as registry:
            await AccessAdministration(registry).log_out()


async def _with_password(url: str, user: str, password: str, target: Target) -> str:
    import httpx  # Imported here, because it would slow the start of `logout`.

    trust = ssl.create_default_context()
    if isinstance(target.tls, Tls) and target.tls.ca:
        trust.load_verify_locations(target.tls.ca)
    # A proxy must not see a password that travels without TLS.
    has_tls = url.lower().startswith("https:")
    try:
        async with httpx.AsyncClient(
            timeout=target.timeout_s, verify=trust, trust_env=has_tls
        ) as http:
            answer = await http.post(url, data={"user": user, "password": password})
        body = answer.json() if "json" in answer.headers.get("content-type", "") else {}
    except (httpx.HTTPError, httpx.InvalidURL, ValueError) as error:
        raise UnavailableError(
            f"the console did not answer: {str(error) or type(error).__name__}"
        ) from None
    if isinstance(body, dict) and "token" in body:
        return str(body["token"])
    if isinstance(body, dict) and "detail" in body:
        error_type = UnauthenticatedError if answer.status_code < 500 else UnavailableError
        raise error_type(str(body["detail"]))
    raise InvalidArgumentError(
        f"CONSOLE answered HTTP {answer.status_code} without a token: check its address, and that"
        " the nodes run 0.9 or later",
        field="console",
    )


async def _through_browser(link: str, key: str) -> str:
    loop = asyncio.get_running_loop()
    tokens: asyncio.Queue[str] = asyncio.Queue()

    class Receiver(BaseHTTPRequestHandler):
        timeout = 10

        def do_POST(self) -> None:
            length = self.headers.get("content-length", "")
            is_ours = secrets.compare_digest(self.path.encode(), f"/{key}".encode())
            if not is_ours or not length.isdecimal() or int(length) > limits.HTTP_LOGIN_BYTES_MAX:
                self.send_error(404)
                return
            form = dict(parse_qsl(self.rfile.read(int(length)).decode("latin-1")))
            self.send_response(200)
            self.send_header("content-type", "text/plain; charset=utf-8")
            self.end_headers()
            self.wfile.write("Return to the terminal. / 请回到终端。".encode())
            loop.call_soon_threadsafe(tokens.put_nowait, form.get("token", ""))

        def log_message(self, *_: object, **__: object) -> None:
            """Keep the key off the screen."""

    with ThreadingHTTPServer(("127.0.0.1", 0), Receiver) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        url = f"{link}{server.server_port}-{key}"
        click.echo(f"Waiting for the browser. If none opens, open {url}", err=True)
        # In a thread, because a text browser keeps the call from returning.
        threading.Thread(target=webbrowser.open, args=(url,), daemon=True).start()
        try:
            return await asyncio.wait_for(tokens.get(), limits.SIGN_ON_MS / 1000)
        except TimeoutError:
            raise UnauthenticatedError(
                "no answer from the browser: if it runs on another machine, add --no-browser"
            ) from None
        finally:
            server.shutdown()
