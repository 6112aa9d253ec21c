"""Builds governed clients of httpx and httpx2: the library's own client on our transport."""

from __future__ import annotations

import sys
from collections.abc import Mapping
from types import ModuleType
from typing import Any, Self

from ssgovern.sdk.hooks.attempts import AsyncAttempts, BlockingAttempts
from ssgovern.sdk.hooks.exchange import AnyRegistry
from ssgovern.sdk.hooks.httpx_exchange import (
    AsyncHttpxExchange,
    BlockingHttpxExchange,
    HttpxSetup,
)

SERVICES = "ssgovern.services"
"""The key of the httpx request extension that maps hosts to service names. `Api` sets it."""


def async_client(
    library: ModuleType,
    registry: AnyRegistry | None,
    services: Mapping[str, str] | None,
    options: dict[str, Any],
) -> Any:
    """Return the library's `AsyncClient`, governed."""
    setup = HttpxSetup(library, options, is_async=True)
    transport = _AsyncHttpxTransport(AsyncAttempts(registry, services), setup)
    return library.AsyncClient(transport=transport, **options)


def blocking_client(
    library: ModuleType,
    registry: AnyRegistry | None,
    services: Mapping[str, str] | None,
    options: dict[str, Any],
) -> Any:
    """Return the library's `Client`, governed."""
    setup = HttpxSetup(library, options, is_async=False)
    transport = _BlockingHttpxTransport(BlockingAttempts(registry, services), setup)
    return library.Client(transport=transport, **options)


def library_of(client: object) -> ModuleType:
    """Return httpx or httpx2, whichever the client belongs to. Raises TypeError."""
    for name in ("httpx", "httpx2"):
        library = sys.modules.get(name)
        if library is not None and isinstance(client, (library.AsyncClient, library.Client)):
            return library
    raise TypeError(f"a client of httpx or httpx2 is needed, not {client!r}")


def _name(request: Any) -> str:
    """Return the name to look up: the URL's host, with its port unless that is the default."""
    host: str = request.url.netloc.decode()
    services = request.extensions.get(SERVICES)
    return host if services is None else services.get(host, host)


class _AsyncHttpxTransport:
    def __init__(self, attempts: AsyncAttempts, setup: HttpxSetup) -> None:
        self._attempts = attempts
        self._setup = setup

    async def __aenter__(self) -> Self:
        await self._setup.transports.plain.__aenter__()
        return self

    async def __aexit__(self, *raised: object) -> None:
        await self._close_own()
        await self._setup.transports.plain.__aexit__(*raised)

    def handle_async_request(self, request: Any) -> Any:
        name = _name(request)
        return self._attempts.run(name, AsyncHttpxExchange(self._setup, request, name))

    async def aclose(self) -> None:
        await self._close_own()
        await self._setup.transports.plain.aclose()

    async def _close_own(self) -> None:
        await self._attempts.close()
        for transport in self._setup.transports.pools.take_all():
            await transport.aclose()


class _BlockingHttpxTransport:
    def __init__(self, attempts: BlockingAttempts, setup: HttpxSetup) -> None:
        self._attempts = attempts
        self._setup = setup

    def __enter__(self) -> Self:
        self._setup.transports.plain.__enter__()
        return self

    def __exit__(self, *raised: object) -> None:
        self._close_own()
        self._setup.transports.plain.__exit__(*raised)

    def handle_request(self, request: Any) -> Any:
        name = _name(request)
        return self._attempts.run(name, BlockingHttpxExchange(self._setup, request, name))

    def close(self) -> None:
        self._close_own()
        self._setup.transports.plain.close()

    def _close_own(self) -> None:
        for transport in self._setup.transports.pools.take_all():
            transport.close()
