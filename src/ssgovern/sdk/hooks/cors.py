"""Keeps limits from breaking CORS. No framework is imported here.

A browser's preflight uses up no limit, but only if the application is known to answer it without
running a handler. The application's policy also comes after the limits. So for a refused request,
the middleware sends the application that request's preflight, and copies the decision.
"""

from __future__ import annotations

import asyncio
import io
import logging
import re
import sys
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any

from ssgovern.sdk.hooks.facts import LazyFacts

Headers = list[tuple[str, str]]

_METHOD = "access-control-request-method"
_EXPOSE = "access-control-expose-headers"
_ALLOW_ORIGIN = "access-control-allow-origin"
_KEPT = ("origin", "host", "forwarded", "x-forwarded-host", "x-forwarded-port", "x-forwarded-proto")
"""The headers that decide whether a request is of another origin, and that hold no secret."""
_WRAPPED = ("app", "application", "__self__")
"""The attributes in which middleware and bound methods keep their application."""
_WRAPPERS_MAX = 32
_FAILED = "the preflight of a refused request failed"
"""The refusal goes out nonetheless. This is no warning, because a flood would fill the log."""

_logger = logging.getLogger("ssgovern.calls")


def is_free(app: object, request: LazyFacts, environ: Mapping[str, Any] | None = None) -> bool:
    """Whether an OPTIONS request is a preflight as browsers send it, and reaches no handler."""
    return (
        None not in (request.header("origin"), request.header(_METHOD))
        and not any(map(request.header, ("authorization", "cookie", "transfer-encoding")))
        and request.header("content-length") in (None, "", "0")
        and _answers_preflight(app, request.path, environ)
    )


async def of_asgi_refusal(app: Any, request: LazyFacts, scope: Mapping[str, Any]) -> Headers:
    """Return the CORS headers of a refusal."""
    if request.header("origin") is None or not _answers_preflight(app, request.path, None):
        return []
    headers = [(name.encode(), value.encode()) for name, value in _preflight_of(request)]
    unread = [{"type": "http.request"}]
    answered: Headers = []

    async def receive() -> object:
        # Django goes on listening for a disconnect, and cancels that when it has answered.
        return unread.pop() if unread else await asyncio.get_running_loop().create_future()

    async def send(message: Mapping[str, Any]) -> None:
        sent = message.get("headers", ())
        answered.extend((name.decode("latin-1"), value.decode("latin-1")) for name, value in sent)

    try:
        await app({**scope, "method": "OPTIONS", "headers": headers}, receive, send)
    except Exception:
        _logger.debug(_FAILED, exc_info=True)
    return _granted(answered)


def of_wsgi_refusal(app: Any, request: LazyFacts, environ: Mapping[str, Any]) -> Headers:
    """Return the CORS headers of a refusal."""
    if request.header("origin") is None or not _answers_preflight(app, request.path, environ):
        return []
    asked = {k: v for k, v in environ.items() if not k.startswith(("HTTP_", "CONTENT_"))}
    asked |= {f"HTTP_{k.upper().replace('-', '_')}": v for k, v in _preflight_of(request)}
    asked |= {"REQUEST_METHOD": "OPTIONS", "wsgi.input": io.BytesIO()}
    answered: Headers = []

    def start_response(_status: str, headers: Headers, *_: object) -> object:
        answered[:] = headers
        return len

    try:
        body = app(asked, start_response)
        try:
            # A generator starts its response only with the first chunk.
            next(iter(body), None)
        finally:
            if hasattr(body, "close"):
                body.close()
    except Exception:
        _logger.debug(_FAILED, exc_info=True)
    return _granted(answered)


def joined(own: Sequence[tuple[str, str]], granted: Headers) -> Headers:
    """Return the headers of a rule's answer with the CORS headers that it does not set itself."""
    names = dict(own)
    return [*own, *(header for header in granted if header[0] not in names)]


def _preflight_of(request: LazyFacts) -> Headers:
    kept = [(name, value) for name in _KEPT if (value := request.header(name)) is not None]
    return [*kept, (_METHOD, request.method)]


def _granted(answered: Iterable[tuple[str, str]]) -> Headers:
    headers = {name.lower(): value for name, value in answered}
    if _ALLOW_ORIGIN not in headers:
        return [("vary", "Origin")]
    headers[_EXPOSE] = ", ".join(filter(None, (headers.get(_EXPOSE), "retry-after")))
    copied = _ALLOW_ORIGIN, "access-control-allow-credentials", _EXPOSE
    return [*((name, headers[name]) for name in copied if name in headers), ("vary", "Origin")]


def _answers_preflight(app: object, path: str, environ: Mapping[str, Any] | None) -> bool:
    starlette = _loaded("starlette.middleware.cors", "CORSMiddleware")
    for layer in _layers(app):
        added = (middleware.cls for middleware in getattr(layer, "user_middleware", ()))
        if any(
            isinstance(kind, type) and issubclass(kind, starlette) for kind in (type(layer), *added)
        ):
            return True
        if isinstance(layer, _loaded("django.core.handlers.base", "BaseHandler")):
            return _django_answers(path)
        if environ is not None and isinstance(layer, _loaded("flask", "Flask")):
            return _flask_answers(layer, environ)
    return False


def _loaded(module: str, name: str) -> Any:
    """Return a class, or else an empty tuple, of which nothing is an instance."""
    return getattr(sys.modules.get(module), name, ())


def _layers(app: Any) -> Iterator[Any]:
    for _ in range(_WRAPPERS_MAX):
        yield app
        if isinstance(app, _loaded("channels.routing", "ProtocolTypeRouter")):
            app = app.application_mapping.get("http")
        else:
            app = next(
                (getattr(app, attribute) for attribute in _WRAPPED if hasattr(app, attribute)), None
            )
        if app is None:
            return


def _django_answers(path: str) -> bool:
    settings = sys.modules["django.conf"].settings
    return "corsheaders.middleware.CorsMiddleware" in settings.MIDDLEWARE and bool(
        re.match(getattr(settings, "CORS_URLS_REGEX", ""), path)
    )


def _flask_answers(flask: Any, environ: Mapping[str, Any]) -> bool:
    try:
        urls = flask.create_url_adapter(flask.request_class(dict(environ)))
        rule, _ = urls.match(method="OPTIONS", return_rule=True)
    except sys.modules["werkzeug.exceptions"].HTTPException:
        return False
    if getattr(rule, "provide_automatic_options", False):
        return True
    # Flask-Cors's decorator takes OPTIONS over from Flask, and does not call the view either.
    view = flask.view_functions.get(rule.endpoint)
    is_decorated = getattr(view, "__globals__", {}).get("__name__") == "flask_cors.decorator"
    return is_decorated and "OPTIONS" in getattr(view, "required_methods", ())
