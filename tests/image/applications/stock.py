"""A Python service that `cart` calls, and that calls `cart`. Its version `bad` fails."""

import itertools
import os

from starlette.applications import Starlette
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

import ssgovern

VERSION = os.environ["VERSION"]
http = ssgovern.httpx.client()
registry = ssgovern.blocking.connect()
registry.open()
numbers = itertools.count()


async def level(_: Request) -> Response:
    return Response(f"stock-{VERSION}", 500 if VERSION == "bad" else 200)


async def cart(_: Request) -> Response:
    answer = await http.get("http://cart/")
    return Response(answer.content, answer.status_code)


def write(_: Request) -> Response:
    """Write to the registry, under enough names to reach the shards of every node."""
    name = f"note-{next(numbers) % 16}"
    registry.register(name, port=1, instance_id=os.urandom(8).hex()).deregister()
    return Response()


routes = [
    Route("/", level, methods=["GET", "POST"]),
    Route("/cart", cart, methods=["POST"]),
    Route("/write", write, methods=["POST"]),
]
app = ssgovern.asgi.govern(Starlette(routes=routes), service="stock", port=8000, version=VERSION)
