"""Defines the arguments common to `asgi.govern` and `wsgi.govern`; hands them to the governor."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TypedDict, cast

from ssgovern.capabilities.rules.hooks.exchange import AnyRegistry
from ssgovern.capabilities.rules.sdk.governor import Governor, governor_of
from ssgovern.capabilities.rules.sdk.guard import ServiceGuard
from ssgovern.capabilities.rules.sdk.state import ServedPlace
from ssgovern.client.connecting.credentials import TokenSource
from ssgovern.client.connecting.tls import TlsOption
from ssgovern.client.registering.presence import Place
from ssgovern.model import DEFAULT_GROUP


class Connecting(TypedDict, total=False):
    """Arguments that `govern` passes on to `ssgovern.connect`."""

    addresses: str | Sequence[str]
    namespace: str
    client_name: str
    timeout: float
    tls: TlsOption
    token: TokenSource | None
    cache_dir: str
    """The disk cache's directory, for the connection that subscribes to services and rules.

    The instance is registered over another connection, which has no disk cache.
    """


class Options(Connecting, Place, total=False):
    """Arguments that `govern` passes on to `ssgovern.connect` and `Registry.register`."""


class ServedService:
    """The service that this process serves. Creating it does no I/O."""

    def __init__(self, registry: AnyRegistry | None, name: str, options: Options) -> None:
        if unknown := sorted(set(options) - Options.__optional_keys__):
            # Fail now: after startup, the mistake would only show up in the server's log.
            raise TypeError(f"govern() got an unexpected keyword argument {unknown[0]!r}")
        place = dict(options)
        given = {key: place.pop(key) for key in sorted(Connecting.__optional_keys__ & set(place))}
        if registry is not None and given:
            raise TypeError(f"pass {next(iter(given))} to connect(), since govern() got a registry")
        self.name = name
        self.group = options.get("group", DEFAULT_GROUP)
        self.place = cast("Place", place)
        self.governor: Governor = governor_of(registry)
        connecting = {"client_name": name, **given}
        if registry is None:
            self.governor.connect_with(**connecting)
        connecting.pop("cache_dir", None)
        self.connecting = cast("Connecting", connecting)
        """The arguments for the connection that registers this instance."""

    def guard(self) -> ServiceGuard:
        """Return the service's guard without waiting for its rules."""
        return self.governor.guard(self.name, group=self.group)

    def identify(self, port: int | None) -> None:
        """Identify the process's outgoing calls as coming from this service.

        Raises InvalidArgumentError.
        """
        place = self.place
        own = {key: str(place.get(key) or "") for key in ("host", "version", "zone")}
        labels = {**(place.get("metadata") or {}), **{k: v for k, v in own.items() if v}}
        self.governor.identify(self.name, labels, group=self.group)
        instance_id = place.get("instance_id") or ""
        self.governor.places[self.name] = ServedPlace(instance_id, own["host"], port or 0)
