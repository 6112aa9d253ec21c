"""Places each order as a saga. It calls the other services through declared, typed clients."""

# The methods of a declared client have no bodies.
# mypy: disable-error-code=empty-body

import logging
import os
import secrets
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import asdict, dataclass

import httpx
from starlette.applications import Starlette
from starlette.requests import Request
from starlette.responses import JSONResponse, Response
from starlette.routing import Route

import ssgovern
from ssgovern.cli.demo.shop_services.databases import database

logger = logging.getLogger("orders")
RATES = {"USD": 1.0, "EUR": 0.9}


@dataclass
class Settings:
    currency: str = "USD"


@dataclass
class Product:
    id: int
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
    async def pay(self, order: str) -> Payment: ...


catalog, payments = CatalogApi(), PaymentsApi()
registry = ssgovern.connect(client_name="orders", timeout=60)
payment = registry.resource("orders.payment")


@ssgovern.fallback("pay-later")
def pay_later(_request: object) -> dict[str, str]:
    """Answer in place of `payments` while the breaker that names this function is open."""
    return {"state": "to be paid later"}


@payment.do
async def pay(step: ssgovern.Step) -> None:
    """The saga's last step. It is sent again after any exception but `Refused`."""
    try:
        state = (await payments.pay(step.transaction)).state
    except httpx.HTTPStatusError as error:
        raise ssgovern.Refused(error.response.json()["error"]) from None
    with database("orders") as db:
        db.execute("replace into orders values (?, ?)", (step.transaction, state))


@payment.undo
def forget(step: ssgovern.Step) -> None:
    with database("orders") as db:
        db.execute("delete from orders where id = ?", (step.transaction,))


async def place(request: Request) -> Response:
    product = await catalog.product((await request.json())["product"])
    if product is None:
        return JSONResponse({"error": "no such product"}, 404)
    cents = round(product.cents * RATES[request.state.settings.value.currency])
    steps = [("catalog.stock", product.id), ("payments.bill", cents), ("orders.payment", None)]
    outcome = await registry.saga(f"order-{secrets.token_hex(8)}", steps, name="order")
    if not outcome.committed:
        logger.warning("lost an order of %s: %s", product.name, outcome.reason)
        return JSONResponse({"error": outcome.reason}, 402)
    with database("orders") as db:
        (state,) = db.execute("select state from orders where id = ?", (outcome.id,)).fetchone()
    return JSONResponse({"product": product.name, "state": state})


async def settings(request: Request) -> Response:
    return JSONResponse(asdict(request.state.settings.value))


@asynccontextmanager
async def lifespan(_app: Starlette) -> AsyncIterator[dict[str, object]]:
    with database("orders") as db:
        db.execute("create table if not exists orders (id text primary key, state)")
    async with registry:
        yield {"settings": await registry.config("orders.yaml", Settings, default=Settings())}


routes = [Route("/orders", place, methods=["POST"]), Route("/settings", settings)]
app = ssgovern.asgi.govern(
    Starlette(routes=routes, lifespan=lifespan),
    service="orders",
    version="v1",
    port=int(os.environ["UVICORN_PORT"]),
)
