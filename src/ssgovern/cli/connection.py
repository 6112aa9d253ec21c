"""Connects commands to a server, and reports lost connections."""

from __future__ import annotations

import functools
import logging
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import click

from ssgovern.cli.output import visible
from ssgovern.cli.target import Target
from ssgovern.sdk.client.connections.client_metadata import name_for
from ssgovern.sdk.client.connections.tls import FileDialler, Tls
from ssgovern.sdk.client.registry import OnConnection, Registry, connect
from ssgovern.sdk.client.values import ConnectionState
from ssgovern.version import __version__

_OPERATOR = "ss-govern"
"""The name of a command that works for no service. An overloaded node admits it first."""


def connected(
    target: Target,
    on_connection: OnConnection | None = None,
    *,
    name: str = _OPERATOR,
    service: str = "",
    cache_dir: Path | None = None,
    zone: str = "",
) -> Registry:
    """Return a client for the target, by default without a disk cache.

    A command that works for a `service` is listed under that name, such as `orders (run)`.
    """
    log_for(debug=target.debug)
    tls = target.tls
    if isinstance(tls, Tls) and name == _OPERATOR and not service:
        tls = FileDialler(tls, is_urgent=True)
    return connect(
        target.server,
        namespace=target.namespace,
        client_name=name_for(service, name) if service else f"{name}/{__version__}",
        cache_dir=cache_dir,
        zone=zone,
        timeout=target.timeout_s,
        on_connection=on_connection,
        tls=tls,
        token=target.token,
    )


def log_for(*, debug: bool) -> None:
    """Show the SDK's log only with --debug; commands report important events themselves."""
    if debug:
        logging.basicConfig(level=logging.DEBUG, format="%(asctime)s %(name)s: %(message)s")
    else:
        logging.getLogger("ssgovern").addHandler(logging.NullHandler())


class ConnectionReport:
    """Reports disconnects and reconnects, by default on standard error."""

    def __init__(self, meanwhile: str, say: Callable[[str], None] | None = None) -> None:
        self._meanwhile = meanwhile
        self._print = say or functools.partial(click.echo, err=True)
        self._was_connected = False
        self._is_lost = False
        self._is_over = False

    @contextmanager
    def while_needed(self) -> Iterator[None]:
        """Stop reporting when this block ends, so that a normal close is not shown as an outage."""
        try:
            yield
        finally:
            self._is_over = True

    def on_state_change(self, state: ConnectionState) -> None:
        """Handle a change of the connection state."""
        if self._is_over:
            return
        if state.connected:
            if self._is_lost:
                self._print(f"connected again, to {state.address}")
            self._was_connected, self._is_lost = True, False
        elif self._was_connected and not self._is_lost:
            self._is_lost = True
            reason = f" ({visible(state.reason)})" if state.reason else ""
            self._print(f"connection lost{reason}; {self._meanwhile}")
