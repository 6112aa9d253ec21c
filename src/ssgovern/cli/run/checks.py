"""Readiness checks for the program that `run` starts: a TCP connect or an HTTP GET.

Independent of the registry. Invariants: a check never exceeds its timeout; a program that has been
ready is taken out of traffic only after several consecutive failures.
"""

from __future__ import annotations

import asyncio
import os
import ssl
from collections.abc import Callable
from dataclasses import dataclass
from typing import NamedTuple
from urllib.parse import urlsplit

import click

from ssgovern.transport.http_probe import LINE_BYTES_MAX, status_of

NO_ANSWER = "no answer"
_LOCAL = ("127.0.0.1", "::1")


class HttpCheck(NamedTuple):
    """A GET that succeeds with a status from 200 to 399."""

    host: str
    """The host to connect to. If empty, the loopback addresses are tried, then `--host`."""
    port: int
    target: str
    is_tls: bool = False


def parse_check(text: str, port: int) -> HttpCheck:
    """Parse an HTTP check, given as a full URL or as a path on the program's port."""
    is_printable = text.isascii() and text.isprintable() and " " not in text
    if text.startswith("/") and is_printable:
        return HttpCheck("", port, text)
    try:
        url = urlsplit(text)
        is_usable = is_printable and url.scheme in ("http", "https") and bool(url.hostname)
        is_tls = url.scheme == "https"
        port = url.port or (443 if is_tls else 80)
    except ValueError:
        is_usable = False
    if not is_usable:
        raise click.BadParameter(
            f"{text!r}: give a path such as /healthz, or a URL such as"
            " http://127.0.0.1:9000/healthz",
            param_hint="--check",
        )
    target = (url.path or "/") + (f"?{url.query}" if url.query else "")
    return HttpCheck(url.hostname or "", port, target, is_tls)


@dataclass(frozen=True, slots=True)
class Readiness:
    """Checks whether the program is ready for requests."""

    port: int
    host: str | None
    """The registered host, if --host was given."""
    check: HttpCheck | None
    timeout_s: float

    async def fault(self) -> str:
        """Return why the program is not ready, or "" if it is."""
        try:
            async with asyncio.timeout(self.timeout_s):
                if self.check is None:
                    return await self._port_fault()
                return await self._check_fault(self.check)
        except TimeoutError:
            return f"{NO_ANSWER} within {self.timeout_s:g} s"

    async def listens_at(self, host: str) -> bool:
        """Return False if `host` refuses connections to the program's port, and True otherwise."""
        try:
            async with asyncio.timeout(self.timeout_s):
                _, writer = await asyncio.open_connection(host, self.port)
        except ConnectionRefusedError:
            return False
        except OSError:
            # This failure proves nothing, because remote callers may still get through. Some
            # routers do not let a machine reach its own public address.
            return True
        writer.close()
        return True

    async def _connect(
        self, host: str, port: int, context: ssl.SSLContext | None = None
    ) -> tuple[asyncio.StreamReader, asyncio.StreamWriter] | str:
        # Try each address in turn, because the program might not listen on all of them.
        hosts = (host,) if host else (*_LOCAL, *((self.host,) if self.host else ()))
        fault = ""
        for address in hosts:
            try:
                return await asyncio.open_connection(
                    address, port, ssl=context, limit=LINE_BYTES_MAX
                )
            except UnicodeError:
                # Encoding the host name failed, because a DNS label is empty or too long.
                return f"{address!r} is not a valid host name"
            except OSError as error:
                # Prefer the OS's error text, because asyncio's message would repeat the address.
                reason = os.strerror(error.errno) if error.errno and error.errno > 0 else str(error)
                fault = fault or f"port {port}: {reason}"
        return fault

    async def _port_fault(self) -> str:
        made = await self._connect("", self.port)
        if isinstance(made, str):
            return made
        made[1].close()
        return ""

    async def _check_fault(self, check: HttpCheck) -> str:
        context = None
        if check.is_tls:
            # Skip certificate verification: the check tests health, not identity.
            context = ssl.create_default_context()
            context.check_hostname = False
            context.verify_mode = ssl.CERT_NONE
        made = await self._connect(check.host, check.port, context)
        if isinstance(made, str):
            return made
        host = f"[{check.host}]" if ":" in check.host else check.host or "localhost"
        headers = {"Host": f"{host}:{check.port}", "User-Agent": "ss-govern", "Accept": "*/*"}
        try:
            status = await status_of(made, check.target, headers)
        except OSError as error:
            return f"GET {check.target}: {error}"
        if 200 <= status < 400:
            return ""
        return f"GET {check.target}: {status or 'the response is not HTTP'}"


@dataclass(frozen=True, slots=True)
class CheckSchedule:
    """How often to check, and when to act on failures."""

    interval_s: float
    failures: int
    """Failures in a row that take the program out of traffic."""
    first_s: float = 0.2
    """Time between two checks until the program has answered once."""
    patience_s: float = 10.0
    """How long to wait for the first success before warning."""


async def follow(
    readiness: Readiness,
    schedule: CheckSchedule,
    on_change: Callable[[str], None],
    on_silence: Callable[[str], None],
) -> None:
    """Check the program until cancelled.

    Calls `on_change` with "" when the program becomes ready, and with the reason when it stops
    being ready. Calls `on_silence` once if the first success takes longer than `patience_s`.
    """
    loop = asyncio.get_running_loop()
    warn_at_s = loop.time() + schedule.patience_s
    while fault := await readiness.fault():
        if loop.time() >= warn_at_s:
            on_silence(fault)
            warn_at_s = float("inf")
        await asyncio.sleep(schedule.first_s)
    on_change("")
    if readiness.check is None:
        # Without an HTTP check, the only probe is to connect to the port. Stop that after the first
        # success, because many programs log each connection.
        await loop.create_future()
    failures = 0
    while True:
        await asyncio.sleep(schedule.interval_s)
        fault = await readiness.fault()
        if not fault:
            if failures >= schedule.failures:
                on_change("")
            failures = 0
        else:
            failures += 1
            if failures == schedule.failures:
                on_change(fault)
