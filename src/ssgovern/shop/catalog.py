"""The products. Two versions run side by side: v2 has one more product."""

import os

from starlette.applications import Starlette
from starlette.requests import Request
from starlette.responses import JSONResponse, Response
from starlette.routing import Route

import ssgovern

VERSION = os.environ.get("VERSION", "v1")
PRODUCTS = [
    {"id": 1, "name": "Green tea", "cents": 650},
    {"id": 2, "name": "Oolong", "cents": 900},
    {"id": 3, "name": "Teapot", "cents": 2400},
    {"id": 4, "name": "Gift box", "cents": 3500},
]


async def products(_request: Request) -> Response:
    listed = PRODUCTS if VERSION == "v2" else PRODUCTS[:3]
    return JSONResponse({"version": VERSION, "products": listed})


async def product(request: Request) -> Response:
    for each in PRODUCTS:
        if each["id"] == request.path_params["id"]:
            return JSONResponse(each)
    return JSONResponse({"error": "no such product"}, 404)


app = ssgovern.asgi.govern(
    Starlette(routes=[Route("/products", products), Route("/products/{id:int}", product)]),
    service="catalog",
    port=int(os.environ["UVICORN_PORT"]),
    version=VERSION,
)
