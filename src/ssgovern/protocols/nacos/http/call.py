"""An authenticated Nacos HTTP request, and the response formats of Nacos API versions 1 to 3."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import NamedTuple

from ssgovern.errors import InvalidArgumentError
from ssgovern.protocols.nacos.fields import Fields
from ssgovern.protocols.nacos.names import SpelledKey
from ssgovern.protocols.nacos.shared import NacosParts
from ssgovern.server.api.foreign.callers import Caller
from ssgovern.server.api.foreign.http import JSON, Request, Response, json_bytes, text_response

NO_RESOURCE, NO_INSTANCE, NO_SERVICE = 20004, 21003, 21008
"""Error codes of versions 2 and 3 of the Nacos API."""


class NacosCall(NamedTuple):
    """One request."""

    parts: NacosParts
    request: Request
    caller: Caller
    fields: Fields
    """The parameters of the query and the form."""
    version: int

    @property
    def written_namespace(self) -> str:
        """The namespace as the client wrote it."""
        return self.fields.text("namespaceId", "tenant")

    @property
    def namespace(self) -> str:
        """Our name of the namespace."""
        return self.parts.names.namespace(self.written_namespace)

    def service(self) -> SpelledKey:
        """Return the service that the request names. Raises InvalidArgumentError."""
        group, name = self.fields.text("groupName"), self.fields.required("serviceName")
        return self.parts.names.service(self.written_namespace, group, name)

    def item(self) -> SpelledKey:
        """Return the item that the request names. Raises InvalidArgumentError."""
        group, name = self.fields.required("group", "groupName"), self.fields.required("dataId")
        return self.parts.names.item(self.written_namespace, group, name)

    def encoded(self, body: bytes) -> Response:
        """Return a response from encoded JSON, wrapped in an envelope for versions 2 and 3."""
        if self.version > 1:
            body = b'{"code":0,"message":"success","data":%b}' % body
        return Response(200, body, JSON)

    def json(self, value: object) -> Response:
        """Encode a value as JSON, and return a response as `encoded` does."""
        return self.encoded(json_bytes(value))

    def page_head(self, total: int, size: int) -> dict[str, object]:
        """Return the members that stand before `pageItems`."""
        number, pages = self.fields.whole("pageNo", 0) or 1, -(-total // max(size, 1))
        return {"totalCount": total, "pageNumber": number, "pagesAvailable": pages}

    def ok(self) -> Response:
        """Return the success response to a naming write."""
        return text_response("ok") if self.version == 1 else self.json("ok")


type NacosHandler = Callable[[NacosCall], Awaitable[Response]]


def unsupported(what: str, instead: str) -> InvalidArgumentError:
    """Return the error for a part of a route that the port lacks."""
    return InvalidArgumentError(f"ss-govern does not support {what}: {instead}")


def coded(status: int, code: int, message: str, detail: str) -> Response:
    """Return an error response in the format of API versions 2 and 3."""
    return Response(status, json_bytes({"code": code, "message": message, "data": detail}), JSON)
