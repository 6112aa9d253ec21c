"""Answers the unary requests of gRPC clients.

Invariants: every request gets a Nacos response, never a gRPC error; a bug fails one request, not
the node.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from functools import partial

from ssgovern.compiled import twin
from ssgovern.errors import (
    InvalidArgumentError,
    LimitExceededError,
    NotFoundError,
    PermissionDeniedError,
    Retry,
    SsGovernError,
    UnauthenticatedError,
)
from ssgovern.model import ServiceKey
from ssgovern.protocols.nacos import limits
from ssgovern.protocols.nacos.fields import Fields
from ssgovern.protocols.nacos.grpc.owned_instances import NacosOwnedInstances
from ssgovern.protocols.nacos.grpc.payload import Payload, read_payload, write_payload
from ssgovern.protocols.nacos.grpc.session import NacosSession
from ssgovern.protocols.nacos.grpc.subscriptions import NacosSubscriptions, item_fields
from ssgovern.protocols.nacos.items import KEY_LABEL, md5_of, read_publication, type_shown
from ssgovern.protocols.nacos.names import SpelledKey
from ssgovern.protocols.nacos.naming import ServiceSelection, selection_of
from ssgovern.protocols.nacos.shared import NacosParts
from ssgovern.sdk.configuration.values import ConfigVersion
from ssgovern.server.api.foreign.callers import Caller
from ssgovern.server.api.foreign.http import json_bytes
from ssgovern.server.api.foreign.port_topics import ListWithheldError
from ssgovern.server.api.http.problems import STATUSES
from ssgovern.server.api.topics.cache import CacheFullError

log = logging.getLogger("ssgovern.nacos")

_NO_ITEM, _UNREGISTERED, _NO_HANDLER, _FORBIDDEN, _BUG, _UNPARSABLE = 300, 301, 302, 403, 500, 502
_GONE, _OVERLOADED = 410, 503
_SUCCESS = "2xx"
_ERROR = "ErrorResponse"
_DUBBO_PROBE = "Dubbo-Nacos-Test"
"""The item and the service that Dubbo reads to test a connection. It does not start if denied."""
_REGISTER, _DEREGISTER = "registerInstance", "deregisterInstance"
_REDONE = ("SubscribeServiceRequest", "InstanceRequest", "BatchInstanceRequest")
"""The requests that a client sends again after it has reconnected."""
_ALWAYS_PRESENT: Mapping[str, Mapping[str, object]] = {
    "ConfigQueryResponse": {"lastModified": 0, "beta": False},
    "ConfigChangeBatchListenResponse": {"changedConfigs": []},
    "ServiceListResponse": {"count": 0},
}
"""The members that Nacos also sends with a failure. The Rust client needs them to parse it."""


_GrpcRequest = tuple[NacosSession, Caller, Fields]
Later = Callable[[], Awaitable[bytes]]
"""The rest of a request that has to wait. Only such a request costs a task."""
_Handler = Callable[[_GrpcRequest], bytes | Later]
"""Handles one type of request, and returns a JSON fragment for the response.

The fragment holds the members that are specific to that type, each preceded by a comma.
"""


def _members(values: Mapping[str, object]) -> bytes:
    return b"," + json_bytes(values)[1:-1]


def _waiting(handle: Callable[[_GrpcRequest], Awaitable[bytes]]) -> _Handler:
    return lambda request: partial(handle, request)


class GrpcRequests:
    """The request handlers of one node."""

    def __init__(
        self,
        parts: NacosParts,
        owned_instances: NacosOwnedInstances,
        subscriptions: NacosSubscriptions,
    ) -> None:
        self._parts = parts
        self._context = parts.context
        self._loop = asyncio.get_running_loop()
        self._owned_instances = owned_instances
        self._subscriptions = subscriptions
        self._handlers: dict[str, tuple[str, _Handler]] = {
            "InstanceRequest": ("InstanceResponse", _waiting(self._instance)),
            "PersistentInstanceRequest": ("InstanceResponse", _waiting(self._persistent)),
            "BatchInstanceRequest": ("BatchInstanceResponse", _waiting(self._batch)),
            "SubscribeServiceRequest": ("SubscribeServiceResponse", self._subscribe),
            "ServiceQueryRequest": ("QueryServiceResponse", _waiting(self._query)),
            "ServiceListRequest": ("ServiceListResponse", _waiting(self._list)),
            "ConfigQueryRequest": ("ConfigQueryResponse", self._read),
            "ConfigPublishRequest": ("ConfigPublishResponse", _waiting(self._publish)),
            "ConfigRemoveRequest": ("ConfigRemoveResponse", _waiting(self._remove)),
            "ConfigBatchListenRequest": ("ConfigChangeBatchListenResponse", _waiting(self._listen)),
        }

    @twin(SUCCESS=_SUCCESS)
    def begin(
        self,
        message: bytes,
        connection_id: str,
        is_set_up: bool,
    ) -> bytes | Payload:
        """Return the response if it needs no caller; otherwise the payload to pass to `answer`."""
        try:
            payload = read_payload(message)
            request_id = payload.body.text("requestId")
        except InvalidArgumentError as error:
            return self._failure(_ERROR, "", _UNPARSABLE, error.message)
        if payload.type == "ServerCheckRequest":
            check = {"connectionId": connection_id, "supportAbilityNegotiation": True}
            return self._success("ServerCheckResponse", request_id, _members(check))
        if payload.type == "HealthCheckRequest" and is_set_up:
            return self._success("HealthCheckResponse", request_id, b"")
        return payload

    def reject_late(self, payload: Payload) -> bytes:
        """Return an error after which a client that is still waiting repeats its request."""
        reason = "this node is overloaded: try again"
        return self._failure(_ERROR, payload.body.text("requestId"), _OVERLOADED, reason)

    def fail_health_check(self, payload: Payload) -> bytes:
        """Return an error that makes the Python client reconnect. It takes a 301 for health."""
        reason = "this connection has no session: reconnect"
        return self._failure(_ERROR, payload.body.text("requestId"), _GONE, reason)

    def answer(
        self,
        payload: Payload,
        address: str,
        session: NacosSession | None,
        *,
        is_tls: bool,
        on_caller: Callable[[Caller, Payload], None],
    ) -> bytes | Later:
        """Return the response to a request. `session` is None before the connection's setup."""
        request_id = payload.body.text("requestId")
        if session is None:
            return self._failure(_ERROR, request_id, _UNREGISTERED, "Connection is unregistered.")
        if payload.type == "HealthCheckRequest":
            return self._success("HealthCheckResponse", request_id, b"")
        if payload.type not in self._handlers:
            reason = f"ss-govern does not support {payload.type:.80}"
            return self._failure(_ERROR, request_id, _NO_HANDLER, reason)
        type_, handle = self._handlers[payload.type]
        context, caller = self._context, None
        try:
            caller = context.callers.by_token(
                payload.token if context.access.enforced else "", address, is_tls=is_tls
            )
            on_caller(caller, payload)
            members = handle((session, caller, payload.body))
        except Exception as error:  # noqa: BLE001 - a bug fails one request, not the node
            return self._failed(payload, session, caller or Caller(None, address), error)
        if isinstance(members, bytes):
            return self._success(type_, request_id, members)
        return partial(self._finish, payload, session, caller, members)

    async def _finish(
        self, payload: Payload, session: NacosSession, caller: Caller, later: Later
    ) -> bytes:
        try:
            members = await later()
        except Exception as error:  # noqa: BLE001 - a bug fails one request, not the node
            return self._failed(payload, session, caller, error)
        type_, _ = self._handlers[payload.type]
        return self._success(type_, payload.body.text("requestId"), members)

    def _failed(
        self, payload: Payload, session: NacosSession, caller: Caller, error: Exception
    ) -> bytes:
        (type_, _), request_id = self._handlers[payload.type], payload.body.text("requestId")
        if isinstance(error, UnauthenticatedError | PermissionDeniedError):
            if isinstance(error, PermissionDeniedError) and (probed := self._probed(payload)):
                return probed
            self._context.audit.note(*caller, self._context.name, payload.type, error=error)
            self._on_refused(session, payload, error)
            return self._failure(type_, request_id, _FORBIDDEN, error.message)
        if isinstance(error, CacheFullError):
            # This is the only error after which a Java client leaves a node that is healthy.
            session.was_sent_away = session.keeps_lease = True
            return self._failure(_ERROR, request_id, _UNREGISTERED, error.message)
        if isinstance(error, SsGovernError):
            needs_redo = error.retry is not Retry.NEVER and not isinstance(error, ListWithheldError)
            if needs_redo and session.asks_once and payload.type in _REDONE:
                # It sends them one by one. Each failure moves the time, so that all get their turn.
                session.redo_s = self._loop.time() + limits.NACOS_FORCED_REDO_MS / 1000.0
            is_absent = isinstance(error, NotFoundError) and payload.type == "ConfigQueryRequest"
            code = _NO_ITEM if is_absent else STATUSES[error.code]
            return self._failure(type_, request_id, code, error.message)
        log.error("%s failed", payload.type, exc_info=error)
        return self._failure(type_, request_id, _BUG, "internal error; see the node's log")

    def _probed(self, payload: Payload) -> bytes | None:
        """Return an empty answer if the request is Dubbo's test, which then needs no right."""
        body, request_id = payload.body.values, payload.body.text("requestId")
        if payload.type == "ConfigQueryRequest" and body.get("dataId") == _DUBBO_PROBE:
            return self._failure("ConfigQueryResponse", request_id, _NO_ITEM, "no such item")
        if payload.type == "ServiceQueryRequest" and body.get("serviceName") == _DUBBO_PROBE:
            empty = _members({"serviceInfo": {"name": _DUBBO_PROBE, "hosts": []}})
            return self._success("QueryServiceResponse", request_id, empty)
        return None

    def _on_refused(self, session: NacosSession, payload: Payload, error: SsGovernError) -> None:
        # The refusal is the response, also to a request that names no valid item.
        with suppress(InvalidArgumentError, LimitExceededError):
            named = [payload.body] if payload.type == "ConfigQueryRequest" else []
            if payload.type == "ConfigBatchListenRequest":
                named = payload.body.each("configListenContexts", limits.NACOS_SUBSCRIPTIONS_MAX)
            for fields in named if session.is_open else ():
                self._parts.items.on_refused(session.client, self._item(fields).key, error)

    def _success(self, type_: str, request_id: str, members: bytes) -> bytes:
        self._context.count(_SUCCESS)
        echoed = b',"requestId":' + json_bytes(request_id) if request_id else b""
        body = b'{"resultCode":200,"errorCode":0,"success":true%b%b}' % (echoed, members)
        return write_payload(type_, body)

    def _failure(self, type_: str, request_id: str, code: int, message: str) -> bytes:
        self._context.count("5xx" if code >= _BUG and code != _UNPARSABLE else "4xx")
        body = {"resultCode": 500, "errorCode": code, "success": False, "message": message}
        always = _ALWAYS_PRESENT.get(type_, {})
        return write_payload(type_, json_bytes({**body, **always, "requestId": request_id}))

    # --- naming ----------------------------------------------------------------------------

    def _service(self, body: Fields) -> SpelledKey:
        name = body.required("serviceName")
        return self._parts.names.service(body.text("namespace"), body.text("groupName"), name)

    async def _instance(self, request: _GrpcRequest) -> bytes:
        session, caller, body = request
        key, kind, instance = self._service(body).key, _kind_in(body), body.inner("instance")
        if kind == _REGISTER:
            await self._owned_instances.replace(session, caller, key, [instance])
            session.client = session.client.named(key.service)
        else:
            await self._owned_instances.deregister(session, caller, key, instance)
        return b',"type":"%b"' % kind.encode()

    async def _persistent(self, request: _GrpcRequest) -> bytes:
        _, caller, body = request
        key, kind, instance = self._service(body).key, _kind_in(body), body.inner("instance")
        if kind == _REGISTER:
            await self._parts.naming.register(caller, key, instance, is_ephemeral=False)
        else:
            await self._parts.naming.deregister(caller, key, instance)
        return _members({"type": kind})

    async def _batch(self, request: _GrpcRequest) -> bytes:
        session, caller, body = request
        instances = body.each("instances", limits.NACOS_BATCH_MAX)
        await self._owned_instances.replace(session, caller, self._service(body).key, instances)
        return _members({"type": "batchRegisterInstance"})

    def _subscribe(self, request: _GrpcRequest) -> bytes | Later:
        session, caller, body = request
        selection = selection_of(self._service(body), body.text("clusters"))
        if not body.flag("subscribe", default=False):
            self._subscriptions.unsubscribe(session, selection)
            return partial(self._service_info, caller, selection)
        members = self._subscriptions.maybe_subscribe(session, caller, selection)
        return members or partial(self._subscriptions.subscribe, session, caller, selection)

    async def _query(self, request: _GrpcRequest) -> bytes:
        _, caller, body = request
        # The Python client spells it `healthOnly`.
        only = body.flag("healthyOnly", default=body.flag("healthOnly", default=False))
        selection = selection_of(self._service(body), body.text("cluster"), healthy_only=only)
        return await self._service_info(caller, selection)

    async def _service_info(self, caller: Caller, selection: ServiceSelection) -> bytes:
        info = await self._parts.naming.service_info(caller, selection, is_http=False)
        return b',"serviceInfo":' + info

    async def _list(self, request: _GrpcRequest) -> bytes:
        _, caller, body = request
        namespace = self._parts.names.namespace(body.text("namespace"))
        count, names = await self._parts.naming.services(caller, namespace, body)
        return _members({"count": count, "serviceNames": names})

    # --- configuration ---------------------------------------------------------------------

    def _item(self, body: Fields) -> SpelledKey:
        name = body.required("dataId")
        return self._parts.names.item(body.text("tenant"), body.text("group"), name)

    def _read(self, request: _GrpcRequest) -> bytes | Later:
        session, caller, body = request
        key, items = self._item(body).key, self._parts.items
        session.attention.on_read(key, self._loop.time())
        identity = items.followers.identity_for(session.client, key)
        if (cached := items.cached.peek(caller, key, identity)) is None:
            return partial(self._fetch, session, caller, key)
        item, version = cached
        items.followers.on_received(session.client, key, version)
        # After a change, all of an item's followers read the same version.
        members: bytes | None = item.rendered.get(name := (_content_members, version.version))
        if members is None:
            members = item.rendered[name] = _content_members(version)
        return members

    async def _fetch(self, session: NacosSession, caller: Caller, key: ServiceKey) -> bytes:
        identity = self._parts.items.followers.identity_for(session.client, key)
        try:
            version, _ = await self._parts.items.used(caller, key, identity)
        except NotFoundError:
            # The Python client does not listen again after it has read a deletion.
            self._parts.items.followers.on_received(session.client, key, None)
            raise
        self._parts.items.followers.on_received(session.client, key, version)
        return _content_members(version)

    async def _publish(self, request: _GrpcRequest) -> bytes:
        _, caller, body = request
        item = self._item(body)
        wanted = read_publication(Fields({**body.inner("additionMap").values, **_given(body)}))
        await self._parts.items.publish(caller, item, wanted)
        return b""

    async def _remove(self, request: _GrpcRequest) -> bytes:
        _, caller, body = request
        key = self._item(body).key
        if body.text("tag"):
            raise InvalidArgumentError("releases by tag are not supported", field="tag")
        await self._parts.items.delete(caller, key)
        return b""

    async def _listen(self, request: _GrpcRequest) -> bytes:
        session, caller, body = request
        session.attention.on_listened()
        listed = body.each("configListenContexts", limits.NACOS_SUBSCRIPTIONS_MAX)
        known = {self._item(fields): fields.text("md5") for fields in listed}
        changed = []
        if body.flag("listen", default=True):
            changed = await self._subscriptions.listen(session, caller, known)
        else:
            self._subscriptions.stop_listening(session, known)
        return _members({"changedConfigs": [item_fields(key) for key in changed]})


def _content_members(version: ConfigVersion) -> bytes:
    content = version.content or b""
    return _members(
        {
            "content": content.decode(errors="replace"),
            "md5": md5_of(content),
            "contentType": type_shown(version),
            "lastModified": version.published_at_ms,
            "encryptedDataKey": version.labels.get(KEY_LABEL, ""),
            "beta": version.audience is not None,
        }
    )


def _given(body: Fields) -> dict[str, object]:
    return {name: value for name, value in body.values.items() if body.has(name)}


def _kind_in(body: Fields) -> str:
    kind = body.text("type")
    if kind not in (_REGISTER, _DEREGISTER):
        raise InvalidArgumentError(f"type must be {_REGISTER} or {_DEREGISTER}", field="type")
    return kind
