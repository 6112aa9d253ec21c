"""Governs a WSGI application: registers it, enforces limits, passes on context, counts calls.

app = ssgovern.wsgi.govern(app, service="payments", port=8000, version="v1")
"""

from __future__ import annotations

import logging
import sys
from collections.abc import Iterable
from typing import Any, Unpack, cast
from wsgiref.types import StartResponse, WSGIApplication, WSGIEnvironment

from ssgovern import blocking
from ssgovern.sdk.blocking.uwsgi import prepare_uwsgi_for_threads
from ssgovern.sdk.client.connections.client_metadata import service_of_run
from ssgovern.sdk.client.registrations.auto_registration import DRAIN_S
from ssgovern.sdk.client.registrations.listening_sockets import place_of
from ssgovern.sdk.client.registry import connect
from ssgovern.sdk.hooks.app_proxy import AppProxy
from ssgovern.sdk.hooks.served_service import Options, ServedService
from ssgovern.sdk.hooks.server_process import ServerProcess
from ssgovern.sdk.hooks.wsgi_auto_registration import WsgiAutoRegistration
from ssgovern.sdk.hooks.wsgi_middleware import serve
from ssgovern.sdk.telemetry.reporter import flush_reports

__all__ = ["GovernedWsgi", "govern"]


_logger = logging.getLogger("ssgovern.wsgi")
_warned_of_lost_body: set[str] = set()


def govern[A: WSGIApplication](
    app: A,
    registry: blocking.Registry | None = None,
    *,
    service: str,
    port: int | None = None,
    listen: int | str | None = None,
    drain_timeout: float = DRAIN_S,
    grace: float | None = None,
    **options: Unpack[Options],
) -> A:
    """Wrap the application so that it obeys the rules of `service`. Safe to call before a fork.

    With `port`, each worker also registers once it listens, and drains on SIGTERM. Leave `port` out
    if `ss-govern run` registers the server. The arguments are as in `ssgovern.asgi.govern`.

    The result stands for `app`. A Flask application is governed in place, and returned itself.
    """
    if not isinstance(registry, (blocking.Registry, type(None))):
        raise TypeError("a WSGI application needs a registry from ssgovern.blocking.connect")
    served = ServedService(registry, service, options)
    served.identify(port)
    # The gateway gives the bodies of requests to such an instance their length.
    served.place["metadata"] = {"wsgi": "true", **(served.place.get("metadata") or {})}
    served.warn_of_django_hosts(_logger)
    auto_registration = None
    if not served.is_offline:
        prepare_uwsgi_for_threads()
        if port is not None:
            # Each worker registers over a separate connection, which `make` creates after the fork.
            make = (lambda: connect(**served.connecting)) if registry is None else registry._make
            place = place_of(port, listen)
            auto_registration = WsgiAutoRegistration(
                served, make, port, place, drain_timeout, grace, flush_reports
            )
        elif service_of_run() == service and not ServerProcess().may_fork:
            served.governor.prepare_guard(served.name, group=served.group)

    is_flask = isinstance(app, getattr(sys.modules.get("flask"), "Flask", ()))
    # Middleware such as WhiteNoise hides the class of Django's application.
    is_django = not is_flask and "django.core.handlers.wsgi" in sys.modules

    def governed(inner: WSGIApplication) -> GovernedWsgi:
        def serve_one(environ: WSGIEnvironment, start_response: StartResponse) -> Iterable[bytes]:
            if is_django and "HTTP_TRANSFER_ENCODING" in environ:
                _maybe_warn_of_lost_body(environ, service)
            if auto_registration is not None and not auto_registration.is_settled:
                auto_registration.on_request()
            return serve(
                served.governor.load_guard_blocking(served.name, group=served.group),
                inner,
                environ,
                start_response,
                proxies=served.proxies,
                claims=served.claims,
                has_other_span=served.has_other_spans,
            )

        return GovernedWsgi(inner, serve_one)

    if is_flask:
        # `app.run()` and `app.test_client()` serve the Flask object itself, past any wrapper.
        flask: Any = app
        flask.wsgi_app = governed(flask.wsgi_app)
        return cast("A", flask)
    return cast("A", governed(app))


class GovernedWsgi(AppProxy):
    """A governed WSGI application."""

    __slots__ = ()

    def __call__(self, environ: WSGIEnvironment, start_response: StartResponse) -> Iterable[bytes]:
        """Handle a request."""
        body: Iterable[bytes] = self._ssgovern_serve(environ, start_response)
        return body


def _maybe_warn_of_lost_body(environ: WSGIEnvironment, service: str) -> None:
    """Warn once for each service, so that clients cannot fill the log."""
    if not environ.get("CONTENT_LENGTH") and service not in _warned_of_lost_body:
        _warned_of_lost_body.add(service)
        _logger.warning(
            "%s received a request body without Content-Length, which Django reads as empty: set"
            " `max-body` on the gateway's entry, which adds it, or have the client send it",
            service,
        )
