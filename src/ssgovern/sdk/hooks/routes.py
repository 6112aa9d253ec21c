"""Finds the route template that served a request, such as `/orders/{id}`.

Call statistics are grouped by template, because the number of distinct raw paths has no limit. If
no known framework routed a request, its template is the empty string. No framework is imported
here.
"""

from __future__ import annotations

import functools
import logging
import sys
from collections.abc import Mapping
from typing import Any

_DJANGO_PATHS_MAX = 1024

_logger = logging.getLogger("ssgovern.calls")


def asgi_route(scope: Mapping[str, Any], root_path: str) -> str:
    """Return the route template that served an ASGI request.

    Call this after the application has run. `root_path` is the value that `scope["root_path"]` had
    before the application ran.
    """
    route = scope.get("route")
    if route is None:
        has_django = "django.urls" in sys.modules
        return _django_route(scope["path"].removeprefix(root_path)) if has_django else ""
    if "fastapi" in scope:
        # If the route belongs to an included router, it lacks the router's prefix. So prefer
        # FastAPI's route context, which has the full path.
        route = scope["fastapi"].get("effective_route_context") or route
    template: str = getattr(route, "path_format", None) or getattr(route, "path", "")
    mounted = scope.get("root_path", "")
    if mounted == root_path or hasattr(route, "routes"):
        return template
    # The route is under a mount. The scope holds the mount's path with the parameter values filled
    # in, so turn each value back into its `{name}`.
    names = {str(value): f"{{{name}}}" for name, value in scope.get("path_params", {}).items()}
    segments = mounted.removeprefix(root_path).split("/")
    return "/".join([names.get(segment, segment) for segment in segments]) + template


def wsgi_route(environ: Mapping[str, Any]) -> str:
    """Return the route template that served a WSGI request.

    Call this from `start_response`, because Flask forgets the route when the request ends.
    """
    rule = getattr(environ.get("werkzeug.request"), "url_rule", None)
    if rule is not None:
        return str(rule.rule)
    return _django_route(environ.get("PATH_INFO", "")) if "django.urls" in sys.modules else ""


@functools.lru_cache(_DJANGO_PATHS_MAX)
def _django_route(path: str) -> str:
    # Resolve the path a second time here. Django stores the route that it matched on its own
    # request object, and a middleware outside Django never sees that object.
    settings, urls = sys.modules["django.conf"].settings, sys.modules["django.urls"]
    if not settings.configured or not getattr(settings, "ROOT_URLCONF", None):
        return ""
    try:
        return f"/{urls.resolve(path).route.removeprefix('^').removesuffix('$')}"
    except Exception:
        # Catch every error, because the application's path converters may raise anything. The route
        # is only a label for call statistics, so looking it up must not fail the request.
        _logger.debug("Django does not resolve %r", path, exc_info=True)
        return ""
