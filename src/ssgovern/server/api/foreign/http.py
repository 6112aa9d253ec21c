"""HTTP as the clients of other registries speak it: requests, responses and routes.

Foreign clients vary, so this module accepts empty path segments, missing media types and unknown
parameters. Connection limits and deadlines are those of `server.api.http.port.server`.

Invariants: a path segment is decoded exactly once; web pages of other origins can neither write nor
read; a bug fails one request, not the node.
"""

from __future__ import annotations

import json
import logging
from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping
from contextlib import AbstractAsyncContextManager
from typing import NamedTuple
from urllib.parse import parse_qsl, unquote

from pydantic_core import PydanticSerializationError, from_json, to_json
from starlette.types import Receive, Scope, Send
from uvicorn.protocols.http.httptools_impl import STATUS_LINE, RequestResponseCycle

from ssgovern import limits
from ssgovern.errors import (
    InvalidArgumentError,
    PermissionDeniedError,
    ShuttingDownError,
    SsGovernError,
    UnauthenticatedError,
)
from ssgovern.model import ServiceKey
from ssgovern.server.api.foreign.callers import Caller
from ssgovern.server.api.foreign.port_clients import PortClients, SeenClient
from ssgovern.server.api.http.cancellation import ListenerLeft, Listeners
from ssgovern.server.api.http.port.proxies import ProxySettings, is_of_browser, may_be_of_anybody
from ssgovern.server.api.http.problems import STATUSES
from ssgovern.server.api.http.request import (
    CLOSE_EXTENSION,
    OPENED_EXTENSION,
    TIME_EXTENSION,
    headers_of,
)
from ssgovern.server.service.access import Access
from ssgovern.server.service.audit import Audit
from ssgovern.server.service.serving_status import ClientEvictions, ServingStatus

log = logging.getLogger("ssgovern.http")

JSON = "application/json"
TEXT = "text/plain; charset=utf-8"
_ON_EVERY_RESPONSE = [
    (b"x-content-type-options", b"nosniff"),
    (b"content-security-policy", b"default-src 'none'; sandbox"),
]


class Response(NamedTuple):
    """A complete response. Client input in header values must be escaped."""

    status: int = 200
    body: bytes = b""
    media_type: str = ""
    headers: Mapping[str, str] = {}


def text_response(text: str, status: int = 200) -> Response:
    """Return a plain text response."""
    return Response(status, text.encode(errors="replace"), TEXT)


def json_bytes(value: object) -> bytes:
    """Encode compact JSON. A lone surrogate becomes a question mark."""
    try:
        return to_json(value)
    except PydanticSerializationError:
        return json.dumps(value, ensure_ascii=False, separators=(",", ":")).encode(errors="replace")


def parse_json(text: bytes | str) -> object:
    """Parse JSON from a client. Raises InvalidArgumentError, also for text that is not Unicode."""
    try:
        if isinstance(text, str):
            text = text.encode()
        elif not _is_utf8_object(text) and (encoding := json.detect_encoding(text)) != "utf-8":
            text = text.decode(encoding).encode()
        # Unlike `json`, this parser rejects lone surrogates, which could not be encoded again.
        value: object = from_json(text, allow_inf_nan=False, cache_strings="keys")
        if text.count(b"[") + text.count(b"{") > limits.FOREIGN_JSON_DEPTH_MAX:
            _check_depth(value)
    except ValueError as error:
        raise InvalidArgumentError(f"not valid JSON: {error}", field="body") from None
    return value


def _is_utf8_object(text: bytes) -> bool:
    return text[:2] == b'{"'


def _check_depth(value: object) -> None:
    """Reject deep nesting, which could overflow the stack wherever the value is encoded again."""
    level = [value]
    for _ in range(limits.FOREIGN_JSON_DEPTH_MAX):
        parts = (
            container.values() if isinstance(container, dict) else container
            for container in level
            if isinstance(container, dict | list)
        )
        level = [child for part in parts for child in part]
    if level:
        raise ValueError(f"nested deeper than {limits.FOREIGN_JSON_DEPTH_MAX} levels")


def parse_pairs(encoded: bytes) -> list[tuple[str, str]]:
    """Parse a query or a form. Raises InvalidArgumentError."""
    try:
        return parse_qsl(
            encoded.decode(),
            keep_blank_values=True,
            errors="strict",
            max_num_fields=limits.FOREIGN_PARAMETERS_MAX,
        )
    except UnicodeError:
        raise InvalidArgumentError("parameters must be UTF-8", field="query") from None
    except ValueError:
        most = limits.FOREIGN_PARAMETERS_MAX
        raise InvalidArgumentError(f"more than {most} parameters", field="query") from None


class RejectedError(Exception):
    """Ends a request with a ready-made response in the protocol's own format."""

    def __init__(self, response: Response) -> None:
        super().__init__(response.status)
        self.response = response


class Request:
    """One request, with its whole body."""

    __slots__ = (
        *("_port", "_receive", "_scope"),
        *("address", "body", "headers", "is_answered", "method", "pairs", "path", "query"),
        *("application", "caller", "is_sent_away", "raw_path", "stated_address", "topics"),
    )

    def __init__(self, port: ForeignApp, scope: Scope, receive: Receive) -> None:
        self._port, self._scope, self._receive = port, scope, receive
        self.method: str = scope["method"]
        self.raw_path: str = scope["raw_path"].decode("ascii")
        self.headers = headers_of(scope["headers"])
        """The headers, keyed by lower-case name."""
        peer = scope["client"] or ("?", 0)
        self.address = port.outside.client(peer, self.headers.get("x-forwarded-for", ""))[0]
        self.path: dict[str, str] = {}
        """The decoded values of the route's placeholders."""
        self.pairs: list[tuple[str, str]] = []
        """The query parameters in order, including repeated names."""
        self.query: dict[str, str] = {}
        """The first value of each name in the query."""
        self.body = b""
        self.caller: Caller | None = None
        """A handler sets this, so that `ss-govern clients` lists the client."""
        self.application = self.stated_address = ""
        """What the client states about itself, for that list."""
        self.topics: Collection[ServiceKey] = ()
        """A handler sets this after checking the rights, to list the client as their user."""
        self.is_sent_away = False
        self.is_answered = False
        """Whether `answer_together` has responded; if so, the handler's response is dropped."""

    @property
    def is_tls(self) -> bool:
        """Whether the connection to this node uses TLS. No header changes this."""
        return bool(self._scope["scheme"] == "https")

    def note_read(self, wait_ms: int = 0) -> None:
        """List the client as a user of `topics`, also during a wait."""
        if self.topics:
            client = self.application, self.address, self.stated_address
            self._port.clients.note_read(client, self.topics, wait_ms)

    def waiting(self, time_ms: int, check: Callable[[], None]) -> AbstractAsyncContextManager[None]:
        """Return a context manager in which a handler may wait for up to `time_ms`.

        The wait is cancelled if the client disconnects or the node stops. `check` is called when
        rights change, and must raise if the caller has lost its right.
        """
        if self.is_answered:
            raise ListenerLeft
        self._scope["extensions"][TIME_EXTENSION](time_ms + limits.HTTP_REQUEST_MS)

        def check_all() -> None:
            self._port.check_running()
            self._port.maybe_send_away(self)
            if self.caller is not None:
                self.caller.check_valid()
            check()

        self._port.check_running()
        self.note_read(time_ms)
        return self._port.listeners.listening(check_all, self._scope)


def answer_together(requests: Iterable[Request], response: Response) -> None:
    """Send one response to waiting GET requests now, with one write each, and end their waits.

    That is several times faster than resuming each handler first. Requests that need more than a
    plain write, for example under backpressure or without keep-alive, are skipped; their handlers
    answer them.
    """
    encoded, answered = b"", []
    for request in requests:
        cycle = _writable_cycle(request)
        if cycle is None or request.method != "GET":
            continue
        encoded = encoded or _encoded(response, cycle.default_headers)
        cycle.transport.write(encoded)
        request.is_answered = cycle.response_started = cycle.response_complete = True
        answered.append((request, cycle))
    for request, cycle in answered:
        request._port.count(f"{response.status // 100}xx")
        cycle.message_event.set()
        cycle.on_response()


def _writable_cycle(request: Request) -> RequestResponseCycle | None:
    """Return uvicorn's object for a request, or None if the response cannot be written directly."""
    cycle = getattr(request._receive, "__self__", None)
    if not isinstance(cycle, RequestResponseCycle):
        return None
    is_gone = cycle.disconnected or cycle.transport.is_closing()
    if is_gone or cycle.response_started or cycle.flow.write_paused or not cycle.keep_alive:
        return None
    return cycle


def _encoded(response: Response, default_headers: Iterable[tuple[bytes, bytes]]) -> bytes:
    head = [b"%b: %b\r\n" % header for header in (*default_headers, *_headers(response))]
    return b"".join((STATUS_LINE[response.status], *head, b"\r\n", response.body))


type Handler = Callable[[Request], Awaitable[Response]]


class Router:
    """Maps methods and paths to handlers. A fixed segment wins over a placeholder.

    In a pattern, `{name}` matches one segment. A final `{name...}` matches the rest of the path,
    which may be empty and keeps its slashes.
    """

    def __init__(self) -> None:
        self._fixed: dict[str, Router] = {}
        self._one: Router | None = None
        self._here: dict[str, tuple[Handler, list[str]]] = {}
        self._rest: dict[str, tuple[Handler, list[str]]] = {}

    def add(self, methods: str, pattern: str, handler: Handler) -> None:
        """Add a route for one or more methods, separated by spaces."""
        node, names = self, []
        table = None
        for segment in filter(None, pattern.split("/")):
            if segment.endswith("...}"):
                names.append(segment[1:-4])
                table = node._rest
            elif segment.startswith("{"):
                names.append(segment[1:-1])
                node._one = node._one or Router()
                node = node._one
            else:
                node = node._fixed.setdefault(segment, Router())
        for method in methods.split():
            (node._here if table is None else table)[method] = handler, names

    def find(self, raw_path: str) -> dict[str, tuple[Handler, dict[str, str]]]:
        """Return, by method, each matching handler and its placeholders."""
        found: dict[str, tuple[Handler, dict[str, str]]] = {}
        self._collect(raw_path, [], found)
        return found

    def _collect(
        self, rest: str, values: list[str], found: dict[str, tuple[Handler, dict[str, str]]]
    ) -> None:
        segment, slash, after = rest.lstrip("/").partition("/")
        if not segment:
            for method, (handler, names) in self._here.items():
                found.setdefault(method, (handler, dict(zip(names, values, strict=True))))
        else:
            if segment in self._fixed:
                self._fixed[segment]._collect(slash + after, values, found)
            if self._one is not None:
                self._one._collect(slash + after, [*values, _decoded(segment)], found)
        for method, (handler, names) in self._rest.items():
            whole = [*values, _decoded(rest.removeprefix("/"))]
            found.setdefault(method, (handler, dict(zip(names, whole, strict=True))))


def _decoded(segment: str) -> str:
    try:
        return unquote(segment, errors="strict")
    except UnicodeError:
        raise InvalidArgumentError("the path must be UTF-8", field="path") from None


def plain_rejection(_request: Request, status: int, error: SsGovernError | None) -> Response:
    """Return an error as plain text. `error` is None for an unknown path or method."""
    return text_response("" if error is None else error.message, status)


class Dialect(NamedTuple):
    """A protocol's routes and the way it reports errors."""

    routes: Router
    rejection: Callable[[Request, int, SsGovernError | None], Response] = plain_rejection
    """Builds an error response, given the status that our own API would use."""
    body_bytes_max: Callable[[str, str], int] = lambda _method, _path: limits.HTTP_BODY_BYTES_MAX
    """Returns the body size limit, given the method and the raw path."""
    is_poll: Callable[[Request], bool] = lambda _request: False
    """Whether a request comes from a running client that moves to another node if it fails.

    An unfit node fails one such request of each client. Never include an application's first read.
    """
    retries_same_node: bool = False
    """Whether a client may repeat a failed poll at the same node before it tries another."""
    needs_fit_node: Callable[[Request], bool] = lambda _request: False
    """Whether an unfit node closes the connection, because the client has a fallback."""


class ForeignApp:
    """The ASGI application of one protocol's port."""

    def __init__(
        self,
        protocol: str,
        dialect: Dialect,
        access: Access,
        audit: Audit,
        outside: ProxySettings,
        count: Callable[[str], None],
        serving_status: ServingStatus,
        clients: PortClients,
    ) -> None:
        """`count` is called for each response with its status class, such as `2xx`."""
        self._protocol = protocol
        self._dialect = dialect
        self._access = access
        self._audit = audit
        self.clients = clients
        self.count = count
        self._is_stopping = False
        self.outside = outside
        self.listeners = Listeners()
        access.listeners.append(lambda _changed: self.listeners.recheck())
        self._evictions = ClientEvictions(serving_status, with_retries=dialect.retries_same_node)
        serving_status.listeners[self.listeners.recheck] = None

    def stop(self) -> None:
        """End the waiting requests."""
        self._is_stopping = True
        self.listeners.recheck()

    def check_running(self) -> None:
        """Raise ShuttingDownError after `stop`."""
        if self._is_stopping:
            raise ShuttingDownError("this node is stopping: ask another")

    def maybe_send_away(self, request: Request) -> None:
        """Raise UnavailableError if this node is unfit, and the client is due to try another."""
        serving_status = self._evictions.serving_status
        if serving_status.evicts_clients and self._dialect.needs_fit_node(request):
            # On Boot 2, Spring Cloud Config's client moves on only after a connection error.
            request._scope["extensions"][CLOSE_EXTENSION]()
            raise serving_status.error()
        if serving_status.reason and self._dialect.is_poll(request):
            client = request.address, request.headers.get("user-agent"), request.raw_path
            if self._evictions.is_due(client, request._scope["extensions"][OPENED_EXTENSION]):
                request.is_sent_away = True
                raise serving_status.error()

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Answer one request."""
        request = Request(self, scope, receive)
        try:
            response = await self._answer(request, scope, receive)
        except RejectedError as rejected:
            response = rejected.response
        except SsGovernError as error:
            if isinstance(error, UnauthenticatedError | PermissionDeniedError):
                method, path = request.method.lower(), request.raw_path
                who = None if request.caller is None else request.caller.principal
                self._audit.note(who, request.address, self._protocol, method, path, error=error)
            response = self._dialect.rejection(request, STATUSES[error.code], error)
        except ListenerLeft:
            return
        except Exception:
            # The outermost handler: a bug fails one request, not the node.
            log.exception("%s: %s %.200s failed", self._protocol, request.method, request.raw_path)
            response = text_response("internal error; see the node's log", 500)
        if request.is_sent_away:
            # A load balancer chooses again only for a new connection.
            response = response._replace(headers={**response.headers, "connection": "close"})
        if not request.is_answered:
            self.count(f"{response.status // 100}xx")
            await _send(send, response)

    async def _answer(self, request: Request, scope: Scope, receive: Receive) -> Response:
        self._check_browser(request.headers)
        found = self._dialect.routes.find(request.raw_path)
        route = found.get("GET" if request.method == "HEAD" else request.method)
        if route is None:
            response = self._dialect.rejection(request, 405 if found else 404, None)
            allowed = {"allow": ",".join(found)} if found else {}
            return response._replace(headers={**allowed, **response.headers})
        handler, request.path = route
        if scope["query_string"]:
            request.pairs = parse_pairs(scope["query_string"])
            request.query = dict(reversed(request.pairs))
        request.body = await _body(receive)
        self.maybe_send_away(request)
        try:
            return await handler(request)
        finally:
            if request.caller is not None:
                agent = request.headers.get("user-agent", "")
                stated = request.application, request.stated_address
                self.clients.note(SeenClient(request.caller, request.is_tls, agent, *stated))
                request.note_read()

    def _check_browser(self, headers: Mapping[str, str]) -> None:
        """Reject requests from web pages: these protocols accept forms and have no CSRF tokens."""
        if not is_of_browser(headers):
            return
        host = headers.get("host", "").rpartition(":")[0] or headers.get("host", "")
        # Guard against DNS rebinding: an attacker points a public name at this node, and the
        # browser then treats the attacker's page and this port as one origin.
        is_rebound = may_be_of_anybody(host.strip("[]")) and not self._access.enforced
        is_of_page = "origin" in headers or headers.get("sec-fetch-site", "none") != "none"
        if is_of_page or is_rebound:
            raise PermissionDeniedError(
                "this port is for programs; in a browser, open the console", field="origin"
            )


async def _body(receive: Receive) -> bytes:
    """Read the body. The server has limited its size."""
    pieces = []
    while True:
        message = await receive()
        if message["type"] == "http.disconnect":
            raise ListenerLeft
        pieces.append(message.get("body", b""))
        if not message.get("more_body"):
            return b"".join(pieces)


def _headers(response: Response) -> list[tuple[bytes, bytes]]:
    status, body, media_type, named = response
    headers = [(name.encode(), value.encode("latin-1")) for name, value in named.items()]
    headers += _ON_EVERY_RESPONSE
    if media_type:
        headers.append((b"content-type", media_type.encode()))
    if status not in (204, 304):
        headers.append((b"content-length", b"%d" % len(body)))
    return headers


async def _send(send: Send, response: Response) -> None:
    headers = _headers(response)
    await send({"type": "http.response.start", "status": response.status, "headers": headers})
    await send({"type": "http.response.body", "body": response.body})
