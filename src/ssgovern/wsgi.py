"""Governs a WSGI application: registers it, enforces limits, passes on context, counts calls.

app.wsgi_app = ssgovern.wsgi.govern(app.wsgi_app, service="payments", port=8000)
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, Unpack
from wsgiref.types import StartResponse, WSGIApplication, WSGIEnvironment

from ssgovern import blocking
from ssgovern.capabilities.rules.hooks.serving import Options, ServedService
from ssgovern.capabilities.rules.hooks.wsgi_middleware import serve
from ssgovern.capabilities.rules.hooks.wsgi_presence import WsgiPresence
from ssgovern.client.registering.listening import place_of
from ssgovern.client.registering.presence import DRAIN_S, GRACE_S
from ssgovern.client.registry import connect

__all__ = ["GovernedWsgi", "govern"]


def govern(
    app: WSGIApplication,
    registry: blocking.Registry | None = None,
    *,
    service: str,
    port: int | None = None,
    listen: int | str | None = None,
    drain_timeout: float = DRAIN_S,
    grace: float = GRACE_S,
    **options: Unpack[Options],
) -> GovernedWsgi:
    """Wrap the application so that it obeys the rules of `service`. Safe to call before a fork.

    With `port`, each worker also registers once it listens, and drains on SIGTERM. Leave `port` out
    if `ss-govern run` registers the server. The arguments are as in `ssgovern.asgi.govern`.
    """
    if not isinstance(registry, (blocking.Registry, type(None))):
        raise TypeError("a WSGI application needs a registry from ssgovern.blocking.connect")
    served = ServedService(registry, service, options)
    served.identify(port)
    if port is None:
        return GovernedWsgi(app, served, None)
    # Each worker registers over a separate connection, which `make` creates after the fork.
    make = (lambda: connect(**served.connecting)) if registry is None else registry._make
    presence = WsgiPresence(served, make, port, place_of(port, listen), drain_timeout, grace)
    return GovernedWsgi(app, served, presence)


class GovernedWsgi:
    """The wrapped application. Forwards unknown attributes to the original."""

    def __init__(
        self, app: WSGIApplication, served: ServedService, presence: WsgiPresence | None
    ) -> None:
        self._app = app
        self._served = served
        self._presence = presence

    def __repr__(self) -> str:
        return f"<GovernedWsgi {self._served.name} {self._app!r}>"

    def __getattr__(self, name: str) -> Any:
        if name == "_app":
            # `_app` is not set yet while the object is being copied: avoid infinite recursion.
            raise AttributeError(name)
        return getattr(self._app, name)

    def __call__(self, environ: WSGIEnvironment, start_response: StartResponse) -> Iterable[bytes]:
        """Handle a request."""
        served, presence = self._served, self._presence
        if presence is not None and not presence.is_settled:
            presence.on_request()
        guard = served.governor.guard(served.name, group=served.group)
        return serve(guard, self._app, environ, start_response)
