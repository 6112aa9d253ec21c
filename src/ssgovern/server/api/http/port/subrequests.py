"""Passes a request from a WebSocket through the API, with its checks of rights and its audit."""

from __future__ import annotations

from collections.abc import Mapping

from starlette.types import ASGIApp, Message

from ssgovern.server.api.http.request import ADMITTED_EXTENSION, JSON_MEDIA_TYPE, WHO, ApiRequest

_INHERITED = b"host", b"authorization"
_CREDENTIALS = "authorization", "cookie"
_KEPT = "method", "raw_path", "client", WHO
_NAMESPACE_SEGMENTS = "/api/v1/namespaces/NAME".count("/") + 1


def keep_caller_only(opening: ApiRequest) -> None:
    """Free all of an upgraded request that its WebSocket does not need. A node holds thousands."""
    scope = opening.scope
    opening.scope = {name: scope[name] for name in _KEPT if name in scope}
    opening.scope["headers"] = [header for header in scope["headers"] if header[0] in _INHERITED]
    opening.scope["extensions"] = {ADMITTED_EXTENSION: scope["extensions"][ADMITTED_EXTENSION]}
    opening.headers = {
        name: opening.headers[name] for name in _CREDENTIALS if name in opening.headers
    }


async def subrequest(
    app: ASGIApp,
    opening: ApiRequest,
    method: str,
    path: str,
    headers: Mapping[str, str],
    body: bytes,
) -> tuple[int, bytes]:
    """Return the status and the JSON of a response. `path` is below the namespace of `opening`."""
    namespace = opening.scope["raw_path"].split(b"/")[:_NAMESPACE_SEGMENTS]
    own = {"content-type": JSON_MEDIA_TYPE, "content-length": str(len(body)), **headers}
    scope = {
        "type": "http",
        "method": method,
        "raw_path": b"/".join((*namespace, path.encode())),
        "query_string": b"",
        "client": opening.scope["client"],
        "headers": [
            *opening.scope["headers"],
            *((name.encode(), value.encode()) for name, value in own.items()),
        ],
    }
    sent: list[Message] = []

    async def receive() -> Message:
        return {"type": "http.request", "body": body}

    async def send(message: Message) -> None:
        sent.append(message)

    await app(scope, receive, send)
    start, *parts = sent
    is_json = dict(start["headers"]).get(b"content-type", b"").endswith(b"json")
    return start["status"], b"".join(part["body"] for part in parts) if is_json else b""
