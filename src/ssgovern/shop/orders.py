"""Places orders. It calls the other services through declared, typed clients."""

# The methods of a declared client have no bodies.
# mypy: disable-error-code=empty-body

import logging
import os
from dataclasses import dataclass

import httpx
from starlette.applications import Starlette
from starlette.requests import Request
from starlette.responses import JSONResponse, Response
from starlette.routing import Route

import ssgovern

logger = logging.getLogger("orders")


@dataclass
class Product:
    name: str
    cents: int


@dataclass
class Payment:
    state: str


class CatalogApi(ssgovern.Api, service="catalog"):
    @ssgovern.get("/products/{number}")
    async def product(self, number: int) -> Product | None: ...


class PaymentsApi(ssgovern.Api, service="payments"):
    @ssgovern.post("/payments")
    async def pay(self, cents: int) -> Payment: ...


catalog, payments = CatalogApi(), PaymentsApi()


@ssgovern.fallback("pay-later")
def pay_later(_request: object) -> dict[str, str]:
    """Answer in place of `payments` while the breaker that names this function is open."""
    return {"state": "to be paid later"}


async def place(request: Request) -> Response:
    product = await catalog.product((await request.json())["product"])
    if product is None:
        return JSONResponse({"error": "no such product"}, 404)
    try:
        payment = await payments.pay(product.cents)
    except httpx.HTTPError:
        logger.warning("lost an order of %s: the payment failed", product.name)
        return JSONResponse({"error": "the payment failed"}, 402)
    return JSONResponse({"product": product.name, "state": payment.state})


app = ssgovern.asgi.govern(
    Starlette(routes=[Route("/orders", place, methods=["POST"])]),
    service="orders",
    port=int(os.environ["UVICORN_PORT"]),
)
