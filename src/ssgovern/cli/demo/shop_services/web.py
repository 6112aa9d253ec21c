"""The shop's front: a page, the list of products and the checkout."""

import asyncio
import os
from pathlib import Path

import httpx
from starlette.applications import Starlette
from starlette.requests import Request
from starlette.responses import JSONResponse, Response
from starlette.routing import Route
from starlette.templating import Jinja2Templates

import ssgovern

http = ssgovern.httpx.client(timeout=30)  # was: httpx.AsyncClient(timeout=30)
templates = Jinja2Templates(Path(__file__).parent / "templates")


def user_of(request: Request) -> dict[str, str]:
    """Return the header by which the rules tell users apart."""
    return {"x-user": request.headers.get("x-user", "guest")}


async def page(request: Request) -> Response:
    catalog, recommended = await asyncio.gather(
        http.get("http://catalog/products", headers=user_of(request)),
        http.get("http://recommendations/recommendations", headers=user_of(request)),
    )
    values = {
        "catalog": catalog.raise_for_status().json(),
        "recommended": recommended.raise_for_status().json(),
    }
    return templates.TemplateResponse(request, "page.html", values)


async def products(request: Request) -> Response:
    catalog = await http.get("http://catalog/products", headers=user_of(request))
    return JSONResponse(catalog.raise_for_status().json())


async def checkout(request: Request) -> Response:
    order = await http.post("http://orders/orders", json={"product": request.path_params["id"]})
    return JSONResponse(order.json(), order.status_code)


async def call_failed(_request: Request, error: Exception) -> Response:
    return JSONResponse({"error": str(error) or type(error).__name__}, 502)


routes = [
    Route("/", page),
    Route("/products", products),
    Route("/checkout/{id:int}", checkout, methods=["POST"]),
]
app = ssgovern.asgi.govern(
    Starlette(routes=routes, exception_handlers={httpx.HTTPError: call_failed}),
    service="web",
    version="v1",
    port=int(os.environ["UVICORN_PORT"]),
)
