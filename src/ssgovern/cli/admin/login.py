"""`login` and `logout`: get a personal token through the browser, by single sign-on."""

from __future__ import annotations

import asyncio
import secrets
import threading
import time
import webbrowser
from dataclasses import replace
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qsl

import click

from ssgovern import limits
from ssgovern.cli import saved_logins
from ssgovern.cli.connection import connected
from ssgovern.cli.options import Target, client_command, print_done
from ssgovern.errors import InvalidArgumentError, PermissionDeniedError, UnauthenticatedError

_HELP = """\b
Examples:
  ss-govern login https://govern.example -s registry-1.example:7420 --tls
  ss-govern login https://govern.example --no-browser      over SSH: paste the token
CONSOLE is the nodes' http.public_url. Later commands with the same --server use the
login for 12 hours, unless they are given another token.
"""


@click.command(epilog=_HELP)
@click.argument("console", envvar="SS_GOVERN_CONSOLE")
@click.option("--no-browser", is_flag=True, help="Sign on from another machine, and paste a token.")
@client_command
async def login(target: Target, console: str, no_browser: bool) -> int:
    """Sign on through the browser, and save a token for later commands."""
    if not console.lower().startswith(("https://", "http://")):
        raise InvalidArgumentError(f"CONSOLE is a URL, such as https://{console}", field="console")
    until_s = time.time() + limits.HTTP_LOGIN_MS / 1000
    link, key = f"{console.rstrip('/')}/login/sso?command=", secrets.token_hex(16)
    if no_browser:
        click.echo(f"Open {link}0-{key}", err=True)
        token = click.prompt("Token", hide_input=True, err=True).strip()
    else:
        token = await _through_browser(link, key)
    async with connected(replace(target, token=token)) as registry:
        try:
            await registry.status()
        except PermissionDeniedError:
            click.echo("Your roles do not include the right to read services.", err=True)
    saved_logins.save(target.server, token, until_s)
    if variable := saved_logins.token_variable():
        click.echo(f"Commands use {variable} instead of this login: unset it.", err=True)
    return print_done(target, f"Logged in to {target.server}; saved in {saved_logins.path()}.")


@click.command(epilog="\b\nExamples:\n  ss-govern logout -s registry-1.example:7420")
@client_command
async def logout(target: Target) -> int:
    """Delete the token that `login` has saved for --server."""
    was_saved = saved_logins.forget(target.server)
    return print_done(target, f"{'Logged out of' if was_saved else 'No login to'} {target.server}.")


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
