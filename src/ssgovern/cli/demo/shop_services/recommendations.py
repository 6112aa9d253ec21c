"""The slow service: its model needs a third of a second, and serves four users at a time.

Its version v2 has a bug.
"""

import asyncio
import os
import random

from starlette.applications import Starlette
from starlette.requests import Request
from starlette.responses import JSONResponse, Response
from starlette.routing import Route

import ssgovern

VERSION = os.environ.get("VERSION", "v1")
http = ssgovern.httpx.client()
model = asyncio.Semaphore(4)


async def recommendations(request: Request) -> Response:
    user = request.headers.get("x-user", "guest")
    catalog = await http.get("http://catalog/products", headers={"x-user": user})
    async with model:
        await asyncio.sleep(random.uniform(0.25, 0.4))
    products = catalog.raise_for_status().json()["products"]
    if VERSION == "v2":
        # The bug: no product has a rating.
        return JSONResponse(sorted(products, key=lambda product: -product["rating"])[:2])
    return JSONResponse(random.sample(products, 2))


app = ssgovern.asgi.govern(
    Starlette(routes=[Route("/recommendations", recommendations)]),
    service="recommendations",
    port=int(os.environ["UVICORN_PORT"]),
    version=VERSION,
)
