"""Eureka's REST routes.

Invariant: whenever we need a client to send its registration again, we answer its renewal with 404.
No other response makes a Eureka client register again.
"""

from __future__ import annotations

import gzip
from collections import Counter
from collections.abc import Awaitable, Callable, Iterable
from contextlib import suppress
from functools import lru_cache, partial
from http import HTTPStatus
from typing import NamedTuple

from ssgovern import limits
from ssgovern.errors import (
    InvalidArgumentError,
    NotFoundError,
    NotOwnerError,
    PermissionDeniedError,
    SsGovernError,
)
from ssgovern.model import DEFAULT_GROUP, Reach, ServiceKey
from ssgovern.model.restores import is_unclaimed
from ssgovern.model.topics import under
from ssgovern.protocols.eureka import document
from ssgovern.protocols.eureka.applications import (
    Format,
    ListedInstance,
    hash_of,
    render_application,
    render_applications,
    render_instance,
)
from ssgovern.protocols.eureka.views import Listing, NamespaceView, Views
from ssgovern.protocols.eureka.xml import read_xml
from ssgovern.server.api.foreign.callers import Caller
from ssgovern.server.api.foreign.context import ProtocolContext
from ssgovern.server.api.foreign.http import (
    JSON,
    Dialect,
    RejectedError,
    Request,
    Response,
    Router,
    json_bytes,
    parse_json,
)
from ssgovern.server.api.foreign.instance_writer import LeaseName, Lifetime
from ssgovern.server.api.foreign.port_clients import ClientFaultKind
from ssgovern.server.api.foreign.port_topics import restoring_error
from ssgovern.server.service.access import denied_under
from ssgovern.server.service.guards import Actor
from ssgovern.server.service.node_guards import UPDATE, check_removal
from ssgovern.wire.codec import instance_from_wire
from ssgovern.wire.pb import model_pb2, native_pb2

_BASES = ("/eureka", "/eureka/v2", "/eureka/ns/{namespace}", "/eureka/ns/{namespace}/v2")
_GZIP_BYTES_MIN = 2048
_GZIP_LEVEL = 1
"""The lowest compression level, which is enough because instance lists are very repetitive."""
_FULL_VERSION, _VIP_VERSION = 1, -1
"""The fixed values of the response field `versions__delta`, as Eureka sends them.

The first is for the full list, and the second for a query by virtual address (VIP). Only in a delta
response does the field vary.
"""
_FLAP_MS = 2_000
"""By its client's clock, an instance that was DOWN for less than this has not really failed."""


class _Call(NamedTuple):
    """An authenticated request."""

    request: Request
    caller: Caller
    namespace: str

    def key(self, service: str) -> ServiceKey:
        return ServiceKey(self.namespace, DEFAULT_GROUP, service)

    @property
    def form(self) -> Format:
        return Format.JSON if "json" in self.request.headers.get("accept", "") else Format.XML

    @property
    def accepts_gzip(self) -> bool:
        return "gzip" in self.request.headers.get("accept-encoding", "")


class EurekaRoutes:
    """Answers the requests of one port."""

    def __init__(self, context: ProtocolContext, views: Views, namespace: str) -> None:
        self._context = context
        self._writer = context.instance_writer
        self._views = views
        self._namespace = namespace

    def dialect(self) -> Dialect:
        """Return the routes, under each base path."""
        router = Router()
        for method, path, handle in (
            ("GET", "apps", self._full),
            ("GET", "apps/delta", self._delta),
            ("GET", "apps/{app}", self._application),
            ("POST", "apps/{app}", self._register),
            ("GET", "apps/{app}/{id}", self._instance),
            ("PUT", "apps/{app}/{id}", self._renew),
            ("DELETE", "apps/{app}/{id}", self._cancel),
            ("PUT", "apps/{app}/{id}/status", self._override),
            ("DELETE", "apps/{app}/{id}/status", self._end_override),
            ("PUT", "apps/{app}/{id}/metadata", self._set_metadata),
            ("GET", "instances/{id}", self._instance),
            ("GET", "vips/{vip}", partial(self._by_vip, "vipAddress")),
            ("GET", "svips/{vip}", partial(self._by_vip, "secureVipAddress")),
        ):
            for base in _BASES:
                router.add(method, f"{base}/{path}", partial(self._authenticated, handle))
        # After a failure, Netflix's client starts again at the top of its list of nodes.
        return Dialect(router, self._rejection, _body_bytes_max, _is_poll, retries_same_node=True)

    async def _authenticated(
        self, handle: Callable[[_Call], Awaitable[Response]], request: Request
    ) -> Response:
        authorization = request.headers.get("authorization", "")
        caller = request.caller = await self._context.callers.by_header(
            authorization, request.address, is_tls=request.is_tls
        )
        if handle in (self._register, self._renew):
            request.application = request.path["app"].lower()
        request.stated_address = request.headers.get("discoveryidentity-id", "")
        call = _Call(request, caller, request.path.get("namespace", self._namespace))
        response = await handle(call)
        if handle in (self._full, self._delta):
            request.topics = (under(call.key("")),)
        elif handle == self._application:
            request.topics = (call.key(request.path["app"].lower()),)
        return response

    def _rejection(self, request: Request, status: int, error: SsGovernError | None) -> Response:
        if status == HTTPStatus.BAD_REQUEST and error is not None:
            return Response(status, error.message.encode(errors="replace"), JSON)
        if request.is_sent_away:
            # Spring's HTTP library would repeat a 503 at this node, unseen by Eureka's own code.
            status = HTTPStatus.INTERNAL_SERVER_ERROR.value
        body = {
            "timestamp": self._context.backend.runtime.wall_ms(),
            "status": status,
            "error": HTTPStatus(status).phrase,
            "path": request.raw_path,
        }
        if error is not None and status != HTTPStatus.NOT_FOUND:
            body["message"] = error.message
        challenge = {"www-authenticate": 'Basic realm="ss-govern"'}
        headers = challenge if status == HTTPStatus.UNAUTHORIZED else {}
        return Response(status, json_bytes(body), JSON, headers)

    # --- writes ----------------------------------------------------------------------------

    async def _register(self, call: _Call) -> Response:
        app = call.request.path["app"]
        wanted = document.read_registration(app, _body_of(call.request).get("instance"))
        key, instance = call.key(wanted.service), wanted.instance
        self._context.access.check(call.caller.principal, "register", *key)
        old = (await self._views.quick(call.namespace)).applications.find(app, instance.id)
        # A delayed request must not replace a newer registration.
        is_late = old is not None and old.extras and old.extras.dirty_ms > wanted.dirty_ms > 0
        if is_late and await self._writer.renew(call.caller, LeaseName(key, instance.id)):
            return Response(204)
        await self._writer.register(call.caller, key, instance, Lifetime(0, wanted.lease_ms))
        if old is not None and old.extras and old.extras.dirty_ms:
            statuses = old.instance.status, instance.status
            is_brief = 0 <= wanted.dirty_ms - old.extras.dirty_ms < _FLAP_MS
            if is_brief and statuses == (model_pb2.STATUS_DOWN, model_pb2.STATUS_UP):
                client = f"{wanted.service} at {instance.host}"
                self._context.clients.note_fault(ClientFaultKind.FLAPS, client)
        if wanted.is_overridden and old is None:
            # The client says that an operator had set it to OUT_OF_SERVICE. That override was lost
            # when the client's earlier registration expired. Restore it, provided that the client
            # has the right `write`.
            change = native_pb2.InstanceChange(out_of_service=True)
            if self._context.access.allows(call.caller.principal, UPDATE.right, key):
                await self._writer.update(call.caller, key, instance.id, change)
        return Response(204)

    async def _renew(self, call: _Call) -> Response:
        listed = await self._named(call, self._reach(call, "register"))
        name = LeaseName(call.key(listed.service), listed.instance.id)
        if not await self._writer.renew(call.caller, name):
            raise NotFoundError("the lease has expired")
        dirty = call.request.query.get("lastDirtyTimestamp", "")
        if listed.extras is None or not (dirty.isascii() and dirty.isdigit() and len(dirty) < 20):
            dirty = "0"
        known_ms = 0 if listed.extras is None else listed.extras.dirty_ms
        # `known_ms` is 0 if the stored registration has no timestamp; then nothing is compared.
        if 0 < known_ms < int(dirty):
            raise NotFoundError("the client has a newer registration")
        return Response()

    async def _cancel(self, call: _Call) -> Response:
        listed = await self._to_change(call, check_removal)
        name = LeaseName(call.key(listed.service), listed.instance.id)
        if not await self._writer.deregister(call.caller, name):
            raise NotFoundError("no such instance")
        return Response()

    async def _override(self, call: _Call) -> Response:
        listed = await self._to_change(call, UPDATE.check)
        value = self._status_in(call, "")
        change = native_pb2.InstanceChange(out_of_service=value != document.UP)
        if value in (document.UP, document.OUT_OF_SERVICE):
            change.metadata_remove.append(document.OVERRIDE_KEY)
        else:
            change.metadata_set[document.OVERRIDE_KEY] = value
        if value == document.UP and listed.instance.status != model_pb2.STATUS_UP:
            # As in Eureka, this replaces the client's own status until it registers again.
            change.status = model_pb2.STATUS_UP
        return await self._change(call, listed, change)

    async def _end_override(self, call: _Call) -> Response:
        listed = await self._to_change(call, UPDATE.check)
        change = native_pb2.InstanceChange(
            out_of_service=False, metadata_remove=[document.OVERRIDE_KEY]
        )
        value = self._status_in(call, document.UNKNOWN)
        if value != document.UNKNOWN:
            change.status = document.NATIVE_STATUS[value]
        elif listed.extras is not None and listed.extras.status == document.OUT_OF_SERVICE:
            change.status = model_pb2.STATUS_UP
        return await self._change(call, listed, change)

    async def _set_metadata(self, call: _Call) -> Response:
        listed = await self._to_change(call, UPDATE.check)
        change = native_pb2.InstanceChange(metadata_set=call.request.query)
        key = call.key(listed.service)
        try:
            # In Eureka, the client's next registration replaces these values.
            await self._writer.update(call.caller, key, listed.instance.id, change, as_owner=True)
        except NotOwnerError:
            return await self._change(call, listed, change)
        return Response()

    async def _change(
        self, call: _Call, listed: ListedInstance, change: native_pb2.InstanceChange
    ) -> Response:
        await self._writer.update(call.caller, call.key(listed.service), listed.instance.id, change)
        return Response()

    def _status_in(self, call: _Call, default: str) -> str:
        value = call.request.query.get("value", default).upper()
        if value not in document.STATUSES:
            raise RejectedError(self._rejection(call.request, 500, None))
        return value

    async def _to_change(
        self, call: _Call, check: Callable[[Actor, ServiceKey], None]
    ) -> ListedInstance:
        """Like `_named`. A refusal does not tell whether the instance exists."""
        try:
            check(self._context.actor(call.caller), call.key(call.request.path["app"].lower()))
        except PermissionDeniedError:
            # The service's name, and so the caller's grant, may be spelled in another case.
            for right in (UPDATE.right, UPDATE.other_right):
                with suppress(NotFoundError, PermissionDeniedError):
                    return await self._named(call, self._reach(call, right))
            raise
        return await self._named(call, None)

    async def _named(self, call: _Call, reach: Reach | None) -> ListedInstance:
        """Return the instance in the path. Raises NotFoundError if it is missing or forbidden."""
        app, instance_id = call.request.path["app"], call.request.path["id"]
        view = await self._views.quick(call.namespace)
        listed = view.applications.find(app, instance_id)
        if listed is None or self._views.awaits_write(call.key(listed.service)):
            listed = (await self._views.current(call.namespace)).applications.find(app, instance_id)
        if listed is None or not view.within(reach, [listed]):
            raise NotFoundError("no such instance")
        return listed

    def _reach(self, call: _Call, action: str) -> Reach | None:
        """Return the services for which the caller has the right `action`, or None for all.

        Raises if the caller has that right for no service of the request's namespace.
        """
        access, principal = self._context.access, call.caller.principal
        try:
            reach = access.reach(principal, action)
        except PermissionDeniedError:
            reach = Reach(())
        # Reject the request before it subscribes to the namespace. Otherwise a caller without
        # rights could exhaust the node's subscriptions by naming arbitrary namespaces.
        if reach is not None and not _groups_of(reach).matches(call.key("*")):
            if app := call.request.path.get("app"):
                access.check(principal, action, *call.key(app.lower()))
            raise denied_under(principal, action, call.key(""))
        return reach

    # --- reads -----------------------------------------------------------------------------

    async def _readable(self, call: _Call) -> tuple[NamespaceView, Reach | None]:
        reach = self._reach(call, "read")
        # Only the pattern `*` matches the name `*`, so this caller may read the whole namespace.
        if reach is not None and reach.matches(call.key("*")):
            reach = None
        return await self._views.current(call.namespace), reach

    async def _whole(self, call: _Call) -> tuple[NamespaceView, Reach | None]:
        """Like `_readable`, for a response that replaces the client's list.

        After a restore, a client must keep its list. The deltas still bring it every change.
        """
        view, reach = await self._readable(call)
        cache = self._context.service_cache
        if cache.has_unclaimed() or any(map(cache.withholds, view.followed.copies())):
            raise restoring_error()
        return view, reach

    async def _full(self, call: _Call) -> Response:
        view, reach = await self._whole(call)
        return _listing(call, view, reach, "full", _FULL_VERSION, view.applications.all)

    async def _delta(self, call: _Call) -> Response:
        view, reach = await self._readable(call)
        now_ms = self._context.backend.runtime.wall_ms()
        # The delta's version is the current time, rounded down to a whole second so that all nodes
        # return the same one. If something has changed within this second, the time of that change
        # is used instead.
        version = max(view.followed.changed_at, now_ms - now_ms % 1000)
        request, listed = call.request, view.applications
        client = request.address, *map(request.headers.get, ("user-agent", "authorization"))
        if view.pollers.may_have_missed(client, now_ms):
            select = partial(_complete_delta, view, now_ms)
            return _listing(call, view, reach, "complete delta", version, select)
        return _listing(call, view, reach, "delta", version, partial(listed.recent, now_ms))

    async def _by_vip(self, field: str, call: _Call) -> Response:
        view, reach = await self._whole(call)
        vip = call.request.path["vip"]
        having = (instance for instance in view.applications.all() if instance.has_vip(field, vip))
        found = view.within(reach, having)
        body = render_applications(found, _VIP_VERSION, _hash(found), call.form)
        return Response(200, body, call.form.value)

    async def _application(self, call: _Call) -> Response:
        view, reach = await self._readable(call)
        found = view.within(reach, view.applications.of(call.request.path["app"]))
        if not found:
            raise NotFoundError("no such application")
        return Response(200, render_application(found, call.form), call.form.value)

    async def _instance(self, call: _Call) -> Response:
        view, reach = await self._readable(call)
        path = call.request.path
        if "app" in path:
            having = filter(None, [view.applications.find(path["app"], path["id"])])
            found = view.within(reach, having)
        else:
            found = view.within(reach, view.applications.find_anywhere(path["id"]))
        if not found:
            raise NotFoundError("no such instance")
        return Response(200, render_instance(found[0], call.form), call.form.value)


def _complete_delta(view: NamespaceView, now_ms: int) -> list[ListedInstance]:
    """Leave out unclaimed instances, which the client would mark as down in its own list."""
    return [
        instance
        for instance in view.applications.complete_delta(now_ms)
        if instance.action == document.DELETED
        or instance.instance.out_of_service
        or not (instance.instance.unhealthy and is_unclaimed(instance_from_wire(instance.instance)))
    ]


def _is_poll(request: Request) -> bool:
    path = request.raw_path.rstrip("/")
    is_renewal = request.method == "PUT" and not path.endswith(("/status", "/metadata"))
    return is_renewal or path.endswith("/apps/delta")


def _body_bytes_max(method: str, _path: str) -> int:
    is_registration = method == "POST"
    return limits.FOREIGN_INSTANCE_BODY_BYTES_MAX if is_registration else limits.HTTP_BODY_BYTES_MAX


def _listing(
    call: _Call,
    view: NamespaceView,
    reach: Reach | None,
    kind: Listing,
    version: int,
    select: Callable[[], list[ListedInstance]],
) -> Response:
    """Return a full list or a delta. Callers with equal rights share a cached response."""
    slot = reach, kind, call.form, call.accepts_gzip
    known_version, response = view.responses.get(slot, (0, None))
    if response is not None and known_version == version:
        return response
    applications = view.applications
    hashed = applications.hash if reach is None else _hash(view.within(reach, applications.all()))
    body = render_applications(view.within(reach, select()), version, hashed, call.form)
    response = Response(200, body, call.form.value)
    if call.accepts_gzip and len(body) >= _GZIP_BYTES_MIN:
        zipped = gzip.compress(body, _GZIP_LEVEL, mtime=0)
        response = response._replace(body=zipped, headers={"content-encoding": "gzip"})
    view.remember(slot, version, response)
    return response


@lru_cache(maxsize=1024)
def _groups_of(reach: Reach) -> Reach:
    return Reach(key._replace(service="*") for key in reach.patterns)


def _hash(instances: Iterable[ListedInstance]) -> str:
    return hash_of(Counter(instance.status for instance in instances))


def _body_of(request: Request) -> dict[str, object]:
    """Parse XML or JSON, detected by the first character: some clients send no media type."""
    is_xml = request.body.lstrip(b"\xef\xbb\xbf\xff\xfe\0 \t\r\n").startswith(b"<")
    try:
        body = read_xml(request.body) if is_xml else parse_json(request.body)
    except InvalidArgumentError as error:
        reason = {"error": "cannot parse request body", "message": error.message}
        raise RejectedError(Response(400, json_bytes(reason), JSON)) from None
    if not isinstance(body, dict):
        raise InvalidArgumentError("Missing instance")
    return body
