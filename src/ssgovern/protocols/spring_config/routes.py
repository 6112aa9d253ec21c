"""Config Server's routes for environments, and the starter's watch.

Invariant: only an unknown label or path gets 404, because a client then silently tries its next
label. Items that cannot be read get 503.
"""

from __future__ import annotations

import hashlib
import logging
from functools import lru_cache
from http import HTTPStatus

from pydantic import ValidationError

from ssgovern.capabilities.configuration.content.spring_files import EXTENSIONS, MAIN_LABELS
from ssgovern.errors import InvalidArgumentError, SsGovernError
from ssgovern.model import DEFAULT_GROUP
from ssgovern.protocols.spring_config.environment_reader import (
    Environment,
    EnvironmentQuery,
    EnvironmentReader,
    is_name,
)
from ssgovern.protocols.spring_config.long_poll import Watch, Watchers, WatchRequest
from ssgovern.protocols.spring_config.precedence import DEFAULT_PROFILE, SHARED, UnservableError
from ssgovern.server.api.foreign.context import ProtocolContext
from ssgovern.server.api.foreign.http import (
    JSON,
    Dialect,
    Request,
    Response,
    Router,
    json_bytes,
    parse_json,
)

_logger = logging.getLogger("ssgovern.spring_config")

WATCH_PROPERTY = "config.client.watch"
_ONLY_FIT = "/ss-govern/fit"
"""A client lists each node with this path, and then again without it (ADR 96)."""
_OUTDATED = (
    "POSSIBLY OUTDATED: this node is cut off from its cluster. To prefer the other nodes, begin"
    f" spring.cloud.config.uri with each node's address followed by {_ONLY_FIT}"
)
_CLIENTS_FAULTS = (400, 401, 403, 429)
_ONLY_ENVIRONMENTS = (
    "this port serves /APPLICATION/PROFILES[/LABEL], optionally after /ns/NAMESPACE; for a whole"
    " file, use `ss-govern config get` or the HTTP API"
)


class SpringConfigRoutes:
    """Answers the requests of one port."""

    def __init__(
        self,
        context: ProtocolContext,
        reader: EnvironmentReader,
        watchers: Watchers,
        namespace: str,
    ) -> None:
        self._context = context
        self._reader = reader
        self._watchers = watchers
        self._namespace = namespace
        # A client with an optional import starts anyway, so its operator may see only this line.
        self._warn_once = lru_cache(maxsize=256)(_warn)

    def dialect(self) -> Dialect:
        """Return the routes, under each base path."""
        router = Router()
        router.add("GET", "/actuator/health", self._health)
        for base in ("", "/ns/{namespace}"):
            for path in (base, _ONLY_FIT + base):
                router.add("GET", path + "/{name}/{profiles}", self._environment)
                router.add("GET", path + "/{name}/{profiles}/{label}", self._environment)
                router.add("POST", path + "/ss-govern/watch", self._watch)
        return Dialect(router, _rejection, needs_fit_node=_needs_fit_node)

    async def _health(self, _request: Request) -> Response:
        is_down = bool(self._context.backend.not_ready())
        body = json_bytes({"status": "DOWN" if is_down else "UP"})
        return Response(503 if is_down else 200, body, JSON)

    async def _environment(self, request: Request) -> Response:
        authorization = request.headers.get("authorization", "")
        caller = request.caller = await self._context.callers.by_header(
            authorization, request.address, is_tls=request.is_tls
        )
        path = {name: value.replace("(_)", "/") for name, value in request.path.items()}
        request.application = path["name"]
        if path["profiles"].endswith((*EXTENSIONS, ".json")):
            return _failure(request, 404, _ONLY_ENVIRONMENTS)
        label = path.get("label")
        query = EnvironmentQuery(
            caller,
            path.get("namespace", self._namespace),
            DEFAULT_GROUP if label is None or label in MAIN_LABELS else label,
            _listed(path["name"]) or [SHARED],
            _listed(path["profiles"]) or [DEFAULT_PROFILE],
        )
        try:
            found = await self._reader.read(query) if is_name(query.group) else Environment([], {})
        except UnservableError as error:
            return self._logged(request, 500, f"in {query.namespace}/{query.group}, {error}")
        if query.group != DEFAULT_GROUP and not any(found.versions.values()):
            return self._logged(
                request,
                404,
                f"no such label: the group {label!r:.200} of {query.namespace!r:.200} has no items"
                f" for {path['name']!r:.200}. Import that branch with `ss-govern config import"
                " FOLDER -g LABEL`, or remove spring.cloud.config.label",
            )
        # The client logs the state with each environment that it loads.
        state = _OUTDATED if self._context.backend.serving_status.may_miss_changes else None
        return Response(200, json_bytes(_body(query, path["name"], label, found, state)), JSON)

    def _logged(self, request: Request, status: int, message: str) -> Response:
        self._warn_once(message)
        return _failure(request, status, message)

    async def _watch(self, request: Request) -> Response:
        authorization = request.headers.get("authorization", "")
        caller = request.caller = await self._context.callers.by_header(
            authorization, request.address, is_tls=request.is_tls
        )
        try:
            state = WatchRequest.model_validate(parse_json(request.body))
        except ValidationError as error:
            first = error.errors()[0]
            where = ".".join(map(str, first["loc"])) or "body"
            raise InvalidArgumentError(f"{where:.200}: {first['msg']}", field="body") from None
        changed = await self._watchers.wait(request, caller, state)
        return Response(200, json_bytes({"changed": changed}), JSON)


def _needs_fit_node(request: Request) -> bool:
    return request.raw_path.startswith(f"{_ONLY_FIT}/")


def _warn(message: str) -> None:
    _logger.warning("a Spring Cloud Config client got no configuration: %s", message)


def _listed(text: str) -> list[str]:
    return [part.strip() for part in text.split(",") if part.strip()]


def _body(
    query: EnvironmentQuery, name: str, label: str | None, found: Environment, state: str | None
) -> object:
    # A client ranks a source higher if its name contains `-PROFILE`, as `shop-prod` would.
    prefix = f"ss-govern:{query.namespace.replace('-', '_')}/"
    sources = {prefix + source_name: properties for source_name, properties in found.sources}
    watch = Watch(
        namespace=query.namespace,
        group=query.group,
        applications=query.applications,
        versions=found.versions,
        sources=list(sources),
    ).model_dump_json()
    # A client loads once before it knows its profiles and once after, and keeps both results.
    phase = "general" if query.profiles == [DEFAULT_PROFILE] else "profiles"
    sources[f"{prefix}{name} (watch, {phase})"] = {WATCH_PROPERTY: watch}
    return {
        "name": name,
        "profiles": query.profiles,
        "label": label,
        "version": hashlib.sha256(watch.encode()).hexdigest()[:40],
        "state": state,
        "propertySources": [
            {"name": source_name, "source": source} for source_name, source in sources.items()
        ],
    }


def _rejection(request: Request, status: int, error: SsGovernError | None) -> Response:
    if error is None:
        return _failure(request, status, _ONLY_ENVIRONMENTS)
    return _failure(request, status if status in _CLIENTS_FAULTS else 503, error.message)


def _failure(request: Request, status: int, message: str) -> Response:
    phrase = HTTPStatus(status).phrase
    body = {"message": message, "status": status, "error": phrase, "path": request.raw_path}
    challenge = {"www-authenticate": 'Basic realm="ss-govern"'}
    headers = challenge if status == HTTPStatus.UNAUTHORIZED else {}
    return Response(status, json_bytes(body), JSON, headers)
