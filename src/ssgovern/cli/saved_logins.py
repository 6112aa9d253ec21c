"""The tokens that `ss-govern login` has saved, in a file that only its owner can read.

Invariant: a token is sent only to the addresses for which it was saved.
"""

from __future__ import annotations

import json
import os
import time
from pathlib import Path

import click

from ssgovern.errors import ConfigError
from ssgovern.sdk.client.connections.credentials import FILE_VARIABLE, VARIABLE


def path() -> Path:
    """Return the file's path."""
    home = os.environ.get("XDG_CONFIG_HOME") or os.path.expanduser("~/.config")
    return Path(home, "ss-govern", "logins.json")


def token_variable() -> str:
    """Return the name of a variable that gives a token, which wins over a login; or nothing."""
    return next((name for name in (VARIABLE, FILE_VARIABLE) if os.environ.get(name)), "")


def saved_token(servers: str) -> str | None:
    """Return the token that was saved for all of these addresses, unless it has expired."""
    saved = _read()
    logins = {saved.get(address) for address in _addresses(servers)}
    login = logins.pop() if len(logins) == 1 else None
    if login is not None and login[1] <= time.time():
        click.echo("The saved login has expired: run `ss-govern login`.", err=True)
        return None
    return login[0] if login else None


def save(servers: str, token: str, until_s: float) -> None:
    """Save a token, in place of any other for these addresses."""
    _write(_read() | dict.fromkeys(_addresses(servers), (token, until_s)))


def logins_to(servers: str) -> dict[str, str]:
    """Return the tokens of these addresses, each with all the addresses for which it was saved."""
    saved = _read()
    tokens = [saved[address][0] for address in _addresses(servers) if address in saved]
    return {
        token: ",".join(address for address, login in saved.items() if login[0] == token)
        for token in tokens
    }


def forget(token: str) -> None:
    """Delete a token, from all addresses."""
    _write({address: login for address, login in _read().items() if login[0] != token})


def _addresses(servers: str) -> list[str]:
    return servers.lower().replace(",", " ").split()


def _read() -> dict[str, tuple[str, float]]:
    try:
        saved = json.loads(path().read_bytes())
        return {address: (str(token), float(end)) for address, (token, end) in saved.items()}
    except FileNotFoundError, NotADirectoryError, PermissionError:
        # A service's user often has no home directory, or that of the user who started it.
        return {}
    except OSError, ValueError, TypeError, AttributeError:
        raise ConfigError(f"{path()} cannot be read: delete it, and log in again") from None


def _write(saved: dict[str, tuple[str, float]]) -> None:
    file = path()
    draft = file.with_suffix(f".{os.getpid()}.tmp")
    try:
        file.parent.mkdir(0o700, parents=True, exist_ok=True)
        draft.touch(0o600)
        draft.write_text(json.dumps(saved))
        draft.replace(file)
    except OSError as error:
        raise ConfigError(f"{file} cannot be written: {error.strerror}") from None
