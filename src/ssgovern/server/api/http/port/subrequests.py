"""Passes a request from a WebSocket through the API, with its checks of rights and its audit."""

from __future__ import annotations

from collections.abc import Mapping

from starlette.types import ASGIApp, Message

from ssgovern.server.api.http.request import JSON_MEDIA_TYPE, ApiRequest

_INHERITED = b"host", b"authorization"
_NAMESPACE_SEGMENTS = "/api/v1/namespaces/NAME".count("/") + 1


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
            *(header for header in opening.scope["headers"] if header[0] in _INHERITED),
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
