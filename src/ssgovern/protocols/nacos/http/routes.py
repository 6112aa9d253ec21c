"""The table of HTTP routes, log-in, and the errors of each API version.

Invariant: only the log-in, the routes of health and state, and the way to the console work without
credentials.
"""

from __future__ import annotations

from functools import partial
from http import HTTPStatus

from ssgovern import limits
from ssgovern.errors import (
    InvalidArgumentError,
    PermissionDeniedError,
    SsGovernError,
    UnauthenticatedError,
)
from ssgovern.protocols.nacos.fields import Fields, as_naming_v1
from ssgovern.protocols.nacos.http import catalogue, configs, item_search, namespaces, services
from ssgovern.protocols.nacos.http.call import (
    NO_INSTANCE,
    NO_RESOURCE,
    NO_SERVICE,
    NacosCall,
    NacosHandler,
    coded,
    unsupported,
)
from ssgovern.protocols.nacos.http.multipart import read_multipart
from ssgovern.protocols.nacos.names import BRIDGE_HEADER, application_of
from ssgovern.protocols.nacos.shared import NacosParts
from ssgovern.sdk.configuration import limits as config_limits
from ssgovern.server.api.foreign import tickets
from ssgovern.server.api.foreign.callers import NO_LOGIN, Caller
from ssgovern.server.api.foreign.http import (
    JSON,
    Dialect,
    Request,
    Response,
    Router,
    json_bytes,
    parse_pairs,
    text_response,
)
from ssgovern.server.node.config.keys import ServerConfig
from ssgovern.server.node.config.topology import Address, parse_address

_TICKET_S = tickets.LIFE_MS // 1000
_RENEWAL_S = 600
"""When a client logs in again. Most never do so earlier, even if their login has ended."""
_OPEN_TICKET_S = 60
"""The lifetime of a log-in ticket while the login is not checked.

It is short, so that clients log in again soon after access control is turned on.
"""

_NAMING: tuple[tuple[str, str, NacosHandler], ...] = (
    ("POST", "instance", services.register),
    ("DELETE", "instance", services.deregister),
    ("PUT PATCH", "instance", services.update),
    ("GET", "instance", services.instance),
    ("PUT", "instance/beat", services.beat),
    ("GET", "instance/list", services.instances),
    ("PUT DELETE", "instance/metadata/batch", services.change_metadata),
    ("PUT", "health/instance", services.set_health),
    ("GET", "service/list", services.services),
    ("GET", "service", catalogue.service),
    ("POST PUT", "service", catalogue.declare_service),
    ("DELETE", "service", catalogue.delete_service),
)
ROUTES: tuple[tuple[str, str, NacosHandler], ...] = (
    *((methods, f"v{n}/ns/{path}", handle) for methods, path, handle in _NAMING for n in (1, 2)),
    ("PUT", "v1/ns/cluster", catalogue.set_checker),
    ("GET", "v1/ns/catalog/instances", services.all_instances),
    ("GET", "v1/ns/catalog/services", catalogue.services),
    ("GET", "v1/ns/service/subscribers", catalogue.subscribers),
    ("GET", "v1/console/namespaces", namespaces.listing),
    ("POST", "v1/console/namespaces", namespaces.create),
    ("PUT", "v1/console/namespaces", namespaces.edit),
    ("DELETE", "v1/console/namespaces", namespaces.delete),
    ("GET", "v2/console/namespace/list", namespaces.listing),
    ("GET", "v2/console/namespace", namespaces.one),
    ("POST", "v2/console/namespace", namespaces.create),
    ("PUT", "v2/console/namespace", namespaces.edit),
    ("DELETE", "v2/console/namespace", namespaces.delete),
    ("GET", "v1/cs/configs", configs.read),
    ("POST", "v1/cs/configs", configs.publish),
    ("DELETE", "v1/cs/configs", configs.delete),
    ("POST", "v1/cs/configs/listener", configs.listen),
    ("GET", "v1/cs/configs/listener", configs.listeners),
    ("GET", "v1/cs/history", item_search.history),
    ("GET", "v1/cs/history/previous", item_search.previous),
    ("GET", "v1/cs/history/configs", item_search.names),
    ("GET", "v2/cs/config", configs.read),
    ("POST", "v2/cs/config", configs.publish),
    ("DELETE", "v2/cs/config", configs.delete),
    ("GET", "v2/cs/history", item_search.history),
    ("GET", "v2/cs/history/list", item_search.history),
    ("GET", "v2/cs/history/previous", item_search.previous),
    ("GET", "v2/cs/history/configs", item_search.names),
    ("POST", "v3/client/ns/instance", services.register),
    ("DELETE", "v3/client/ns/instance", services.deregister),
    ("GET", "v3/client/ns/instance/list", services.instances),
    ("GET", "v3/client/cs/config", configs.read),
    ("POST", "v3/admin/cs/config", configs.publish),
    ("DELETE", "v3/admin/cs/config", configs.delete),
    ("GET", "v3/admin/cs/config", item_search.details),
    ("GET", "v3/admin/cs/config/list", item_search.search),
    ("GET", "v3/admin/cs/config/beta", item_search.beta),
    ("DELETE", "v3/admin/cs/config/beta", configs.stop_beta),
    ("GET", "v3/admin/cs/config/listener", configs.listeners),
    ("GET", "v3/admin/cs/history", item_search.history),
    ("GET", "v3/admin/cs/history/list", item_search.history),
    ("GET", "v3/admin/cs/history/previous", item_search.previous),
    ("GET", "v3/admin/cs/history/configs", item_search.names),
    ("POST", "v3/admin/ns/instance", services.register),
    ("DELETE", "v3/admin/ns/instance", services.deregister),
    ("PUT", "v3/admin/ns/instance", services.update),
    ("PUT", "v3/admin/ns/instance/partial", services.update),
    ("PUT DELETE", "v3/admin/ns/instance/metadata/batch", services.change_metadata),
    ("GET", "v3/admin/ns/instance", services.instance),
    ("GET", "v3/admin/ns/instance/list", services.all_instances),
    ("GET", "v3/admin/ns/service", catalogue.service),
    ("GET", "v3/admin/ns/service/list", catalogue.services),
    ("GET", "v3/admin/ns/service/subscribers", catalogue.subscribers),
    ("GET", "v3/admin/core/namespace", namespaces.one),
    ("GET", "v3/admin/core/namespace/list", namespaces.listing),
    ("GET", "v3/admin/core/namespace/check", namespaces.count),
)
CONSOLE_ROUTES: tuple[tuple[str, str, NacosHandler], ...] = (
    ("GET", "v3/console/core/namespace/list", namespaces.listing),
    ("GET", "v3/console/core/namespace", namespaces.one),
    ("POST", "v3/console/core/namespace", namespaces.create),
    ("PUT", "v3/console/core/namespace", namespaces.edit),
    ("DELETE", "v3/console/core/namespace", namespaces.delete),
    ("GET", "v3/console/cs/config", item_search.details),
    ("GET", "v3/console/cs/config/list", item_search.search),
    ("POST", "v3/console/cs/config", configs.publish),
    ("DELETE", "v3/console/cs/config", configs.delete),
    ("GET", "v3/console/cs/config/beta", item_search.beta),
    ("DELETE", "v3/console/cs/config/beta", configs.stop_beta),
    ("GET", "v3/console/cs/config/listener", configs.listeners),
)
"""Nacos 3's console serves these without the prefix `/nacos`.

A tool with that prefix in its address therefore finds Nacos 2, which spells `public` as "".
"""
_OF_USERS = (
    *(f"/nacos/v1/auth/{resource}" for resource in ("users", "roles", "permissions")),
    *(
        f"/v3/auth/{resource}{end}"
        for resource in ("user", "role", "permission")
        for end in ("", "/list")
    ),
)
_LOG_IN = ("v1/auth/login", "v1/auth/users/login", "v3/auth/user/login")
_SERVER_ERROR = 30000, "server error"
_UNSERVED = "ss-govern does not serve this route"
_CODES = {
    HTTPStatus.BAD_REQUEST: (20002, "parameter validate error"),
    HTTPStatus.FORBIDDEN: (10001, "access denied"),
    HTTPStatus.NOT_FOUND: (NO_RESOURCE, "resource not found"),
    HTTPStatus.CONFLICT: (20005, "resource conflict"),
}


def dialect_of(parts: NacosParts, config: ServerConfig) -> Dialect:
    """Return the routes of one port."""
    router = Router()
    for methods, path, handle in ROUTES:
        router.add(methods, f"/nacos/{path}", partial(_authenticated, parts, handle, int(path[1])))
    for path in _LOG_IN:
        router.add("POST", f"/nacos/{path}", partial(_log_in, parts))
    for methods, path, handle in CONSOLE_ROUTES:
        router.add(methods, path, partial(_authenticated, parts, handle, 3))
    router.add("POST", "/v3/auth/user/login", partial(_log_in, parts))
    router.add("GET", "/nacos/v1/console/server/state", partial(_state, config, "2.5.1"))
    router.add("GET", "/v3/console/server/state", partial(_state, config, "3.0.3"))
    for path in _OF_USERS:
        router.add("GET POST PUT DELETE", path, _no_users)
    router.add("GET", "/nacos/v1/ns/operator/metrics", partial(_status, parts))
    router.add("GET", "/nacos/actuator/health", partial(_health, parts))
    router.add("GET", "/nacos/v1/console/health/liveness", _liveness)
    router.add("GET", "/nacos/v1/console/health/readiness", partial(_readiness, parts))
    for path in ("/nacos/v2/console/health", "/nacos/v3/admin/core/state", "/v3/console/health"):
        router.add("GET", f"{path}/liveness", _liveness_v2)
        router.add("GET", f"{path}/readiness", partial(_readiness_v2, parts))
    if config.http.port or config.http.public_url:
        for path in ("/nacos", "/nacos/index.html"):
            router.add("GET HEAD", path, partial(_console, config))
    return Dialect(router, _rejection, _body_bytes_max, _is_poll)


async def _console(config: ServerConfig, request: Request) -> Response:
    """Lead a browser from the address of Nacos's console to ours."""
    if not (url := config.http.public_url):
        try:
            host = parse_address(request.headers.get("host", "")).host
        except ValueError:
            raise InvalidArgumentError("the Host header is no address", field="host") from None
        url = f"{'https' if config.tls.cert else 'http'}://{Address(host, config.http.port)}"
    return Response(302, headers={"location": f"{url}/"})


def _is_poll(request: Request) -> bool:
    polls = "/configs/listener", "/instance/beat"
    return request.method != "GET" and request.raw_path.endswith(polls)


def _body_bytes_max(method: str, path: str) -> int:
    if method in ("POST", "PUT", "PATCH") and "/ns/instance" in path:
        return limits.FOREIGN_INSTANCE_BODY_BYTES_MAX
    is_long = method == "POST" and "/cs/config" in path
    return config_limits.HTTP_CONFIG_BODY_BYTES_MAX if is_long else limits.HTTP_BODY_BYTES_MAX


def _fields_of(request: Request) -> Fields:
    """Merge the query parameters and the form body.

    Clients label forms inconsistently, so any media type except multipart is read as a form.
    """
    if not request.body:
        return Fields(request.query)
    if (content_type := request.headers.get("content-type", "")).lower().startswith("multipart/"):
        return Fields(read_multipart(content_type, request.body) | request.query)
    return Fields(dict(reversed(parse_pairs(request.body))) | request.query)


async def _authenticated(
    parts: NacosParts, handle: NacosHandler, version: int, request: Request
) -> Response:
    _refuse_bridge(request)
    fields = _fields_of(request)
    try:
        caller = request.caller = await _caller_of(parts, request, fields)
        _note_statements(request, fields, is_owner=handle in (services.beat, services.register))
        if "/v1/ns/" in request.raw_path:
            fields = as_naming_v1(fields)
        return await handle(NacosCall(parts, request, caller, fields, version))
    except (UnauthenticatedError, PermissionDeniedError) as error:
        if handle in (configs.read, configs.listen):
            call = NacosCall(parts, request, Caller(None, request.address), fields, version)
            configs.on_refused(call, error)
        raise


def _note_statements(request: Request, fields: Fields, *, is_owner: bool) -> None:
    """Name the client. An ephemeral instance stands for the program that keeps it alive."""
    stated = request.headers.get("client-appname") or fields.text("app")
    if is_owner and fields.text("ephemeral").lower() != "false":
        request.application = application_of(stated, fields.text("serviceName"))
        request.stated_address = fields.text("ip")
    else:
        request.application = application_of(stated)
        request.stated_address = fields.text("clientIP")


def _refuse_bridge(request: Request) -> None:
    """A bridge that took this port for Nacos would write copies over their own originals."""
    if BRIDGE_HEADER in request.headers:
        raise InvalidArgumentError(
            "this is ss-govern, not Nacos: give the bridge the addresses of Nacos's own servers,"
            " not the balancer's"
        )


async def _caller_of(parts: NacosParts, request: Request, fields: Fields) -> Caller:
    headers, callers = request.headers, parts.context.callers
    address, is_tls = request.address, request.is_tls
    if token := fields.text("accessToken") or headers.get("accesstoken", ""):
        return callers.by_token(token, address, is_tls=is_tls)
    if password := fields.text("password"):
        return await callers.by_password(fields.text("username"), password, address, is_tls=is_tls)
    return await callers.by_header(headers.get("authorization", ""), address, is_tls=is_tls)


async def _log_in(parts: NacosParts, request: Request) -> Response:
    _refuse_bridge(request)
    fields, context = _fields_of(request), parts.context
    user, password = fields.text("username"), fields.text("password")
    ttl_s = _TICKET_S if context.access.enforced else _OPEN_TICKET_S
    address, is_tls = request.address, request.is_tls
    ticket = await context.callers.log_in(user, password, address, ttl_s * 1000, is_tls=is_tls)
    caller = context.callers.by_token(ticket, address, is_tls=is_tls)
    if context.callers.has_plain_beside_tls and not is_tls:
        context.clients.note_plain_login(caller)
    principal = caller.principal
    if ticket == NO_LOGIN:
        ttl_s = _OPEN_TICKET_S
    ticket, ttl_s = parts.old_logins.issue(caller, ttl_s) or (ticket, ttl_s)
    answer = {
        "accessToken": ticket,
        "tokenTtl": min(ttl_s, _RENEWAL_S),
        "globalAdmin": principal is None or "admin" in principal.everywhere,
        "username": user,
    }
    return Response(200, json_bytes(answer), JSON, {"cache-control": "no-store"})


async def _state(config: ServerConfig, version: str, _request: Request) -> Response:
    """Name the version of Nacos whose routes these follow; tools choose their API by it."""
    mode = "cluster" if config.is_clustered else "standalone"
    state = {"version": version, "standalone_mode": mode, "startup_mode": mode}
    return Response(200, json_bytes({**state, "server": "ss-govern"}), JSON)


async def _no_users(_request: Request) -> Response:
    # After a 404, Terraform would drop the user from its state without a word.
    raise unsupported("users, roles and permissions on this port", "use `ss-govern access`")


async def _status(parts: NacosParts, _request: Request) -> Response:
    status = "DOWN" if parts.context.backend.not_ready() else "UP"
    return Response(200, json_bytes({"status": status}), JSON)


async def _health(parts: NacosParts, request: Request) -> Response:
    response = await _status(parts, request)
    return response._replace(status=503) if parts.context.backend.not_ready() else response


async def _liveness(_request: Request) -> Response:
    return text_response("OK")


async def _readiness(parts: NacosParts, _request: Request) -> Response:
    reason = parts.context.backend.not_ready()
    return text_response(reason or "OK", 503 if reason else 200)


async def _liveness_v2(_request: Request) -> Response:
    return coded(200, 0, "success", "ok")


async def _readiness_v2(parts: NacosParts, request: Request) -> Response:
    reason = parts.context.backend.not_ready()
    return coded(503, *_SERVER_ERROR, reason) if reason else await _liveness_v2(request)


def _rejection(request: Request, status: int, error: SsGovernError | None) -> Response:
    if status == HTTPStatus.UNAUTHORIZED:
        # Answer 403, because that status makes clients log in again.
        status = HTTPStatus.FORBIDDEN
    elif status == HTTPStatus.MISDIRECTED_REQUEST or status > HTTPStatus.SERVICE_UNAVAILABLE:
        # Answer 503, because clients try their next server only after 500, 502 or 503.
        status = HTTPStatus.SERVICE_UNAVAILABLE
    detail = _UNSERVED if error is None else error.message
    if "/v2/" not in request.raw_path and "/v3/" not in request.raw_path:
        return text_response(detail, status)
    code, message = _CODES.get(HTTPStatus(status), _SERVER_ERROR)
    fields = {} if error is None else error.fields
    if error is None:
        code, message = NO_RESOURCE, _UNSERVED
    elif "missing" in fields:
        code, message = 10000, "parameter missing"
    elif code == NO_RESOURCE and "instance_id" in fields:
        code, message = NO_INSTANCE, "instance not found"
    elif code == NO_RESOURCE and "service" in fields:
        code, message = NO_SERVICE, "service not exist"
    return coded(status, code, message, detail)
