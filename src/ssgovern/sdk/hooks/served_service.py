"""Checks the arguments common to `asgi.govern` and `wsgi.govern`; hands them to the governor."""

from __future__ import annotations

import logging
import os
import sys
from collections.abc import Sequence
from typing import Any, TypedDict, cast

from ssgovern.model import DEFAULT_GROUP
from ssgovern.sdk.calls.governor import Governor, governor_of, is_offline
from ssgovern.sdk.calls.records.state import ServedInstance
from ssgovern.sdk.client.connections.credentials import TokenSource
from ssgovern.sdk.client.connections.tls import TlsOption
from ssgovern.sdk.client.registrations.auto_registration import Place
from ssgovern.sdk.client.registrations.listening_sockets import listening_sockets
from ssgovern.sdk.hooks.exchange import AnyRegistry
from ssgovern.sdk.hooks.forwarded import TrustedProxies
from ssgovern.sdk.hooks.header_trust import HeaderTrustPolicy

LISTENS_WITHIN_S = 10.0
"""A process that listens elsewhere, but not at its port, is warned after this long."""


class Connecting(TypedDict, total=False):
    """Arguments that `govern` passes on to `ssgovern.connect`."""

    addresses: str | Sequence[str]
    namespace: str
    client_name: str
    timeout: float
    tls: TlsOption | None
    token: TokenSource | None
    cache_dir: str
    """The disk cache's directory, for the connection that subscribes to services and rules.

    The instance is registered over another connection, which has no disk cache.
    """


class Options(Connecting, Place, total=False):
    """Arguments that `govern` passes on to `ssgovern.connect` and `Registry.register`."""

    proxies: Sequence[str]
    """The addresses or networks of reverse proxies whose `X-Forwarded-For` names the client."""
    edge: bool
    """True believes the lane and caller only of governed callers, and False those of any request.

    By default, other requests are believed unless they come from a proxy or a public address.
    """


class ServedService:
    """The service that this process serves. Creating it does no I/O."""

    def __init__(self, registry: AnyRegistry | None, name: str, options: Options) -> None:
        if unknown := sorted(set(options) - Options.__optional_keys__):
            # Fail now: after startup, the mistake would only show up in the server's log.
            raise TypeError(f"govern() got an unexpected keyword argument {unknown[0]!r}")
        place = dict(options)
        place.pop("proxies", None)
        self.proxies = TrustedProxies(proxies) if (proxies := options.get("proxies")) else None
        self.is_offline = is_offline(registry)
        """If true, nothing is registered."""
        place.pop("edge", None)
        self.claims = HeaderTrustPolicy(options.get("edge"))
        middleware = getattr(_django_settings(), "MIDDLEWARE", None) or ()
        self.has_other_spans = any(str(entry).startswith("opentelemetry.") for entry in middleware)
        """Whether OpenTelemetry's middleware for Django records a span for each request. That span
        ends before the response starts, so it cannot be seen from here.
        """
        given = {key: place.pop(key) for key in sorted(Connecting.__optional_keys__ & set(place))}
        if registry is not None and given:
            raise TypeError(f"pass {next(iter(given))} to connect(), since govern() got a registry")
        self.name = name
        self.group = options.get("group", DEFAULT_GROUP)
        self.place = cast("Place", place)
        self.governor: Governor = governor_of(registry)
        if proxies is not None and not proxies:
            self.governor.declare_no_proxies()
        connecting = {"client_name": name, **given}
        if registry is None:
            self.governor.connect_with(**connecting)
        connecting.pop("cache_dir", None)
        self.connecting = cast("Connecting", connecting)
        """The arguments for the connection that registers this instance."""

    def warn_of_django_hosts(self, logger: logging.Logger) -> None:
        """Warn if Django would reject governed callers, which send the service's name as Host."""
        settings = _django_settings()
        if self.is_offline or settings is None:
            return
        hosts = sys.modules["django.http.request"]
        domain = hosts.split_domain_port(self.name)[0]
        if not domain:
            advice = "name the service with letters, digits, '-' and '.' only"
        elif not hosts.validate_host(domain, settings.ALLOWED_HOSTS):
            advice = f"add {domain!r} to ALLOWED_HOSTS"
        else:
            return
        logger.warning("Django rejects governed calls, whose Host is %s: %s", self.name, advice)

    def warn_of_other_port(self, logger: logging.Logger, listen: int | str) -> bool:
        """Warn if the process listens, but not at `listen`; return whether it warned.

        A process that listens nowhere, such as a management command, is no server.
        """
        places = sorted({str(socket.place) for socket in listening_sockets()})
        if not places or str(listen) in places:
            return False
        logger.warning(
            "%s is not registered: process %d listens at %s, not at %s. Pass the server's port to "
            "`govern` as `port`, or as `listen` if callers use a different one",
            self.name,
            os.getpid(),
            ", ".join(places),
            listen,
        )
        return True

    def identify(self, port: int | None) -> None:
        """Identify the process's outgoing calls as coming from this service.

        Raises InvalidArgumentError.
        """
        place = self.place
        own = {key: str(place.get(key) or "") for key in ("host", "version", "zone")}
        labels = {**(place.get("metadata") or {}), **{k: v for k, v in own.items() if v}}
        self.governor.identify(self.name, labels, group=self.group)
        instance_id = place.get("instance_id") or ""
        self.governor.places[self.name] = ServedInstance(instance_id, own["host"], port or 0)


def _django_settings() -> Any:
    """Return Django's settings if the process has built a Django application; else None."""
    if "django.core.handlers.base" not in sys.modules:
        return None
    settings = sys.modules["django.conf"].settings
    return settings if settings.configured else None
