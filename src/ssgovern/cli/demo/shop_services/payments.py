"""The failing service: its bank fails every tenth payment, and all of them during an outage.

It also keeps the bills, and refuses cards for more than $30.
"""

import itertools
import logging
import os
import sqlite3
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from starlette.applications import Starlette
from starlette.requests import Request
from starlette.responses import JSONResponse, Response
from starlette.routing import Route

import ssgovern
from ssgovern.cli.demo.shop_services.databases import database

CARD_CENTS_MAX = 3000
logger = logging.getLogger("payments")
numbers = itertools.count(1)
registry = ssgovern.connect(client_name="payments")
bill = registry.resource("payments.bill", database=lambda: database("payments"))


@bill.do
def write_bill(step: ssgovern.Step, db: sqlite3.Connection) -> None:
    db.execute("insert into bills values (?, ?, 0)", (step.transaction, step.json))


@bill.undo
def cancel_bill(step: ssgovern.Step, db: sqlite3.Connection) -> None:
    """Cancel a bill, which also refunds it."""
    db.execute("delete from bills where id = ?", (step.transaction,))


def pay(request: Request) -> Response:
    """Pay an order's bill. Repeating this charges nothing more."""
    number, order = next(numbers), request.query_params["order"]
    if request.app.state.has_outage or number % 10 == 0:
        logger.error("payment %d failed: the bank does not answer", number)
        return JSONResponse({"error": "the bank does not answer"}, 503)
    with database("payments") as db:
        paying = "update bills set paid = 1 where id = ? and cents <= ?"
        if not db.execute(paying, (order, CARD_CENTS_MAX)).rowcount:
            return JSONResponse({"error": "the card is refused"}, 402)
    return JSONResponse({"state": "paid"})


def billed(_request: Request) -> Response:
    with database("payments") as db:
        return JSONResponse({"cents": db.execute("select total(cents) from bills").fetchone()[0]})


async def outage(request: Request) -> Response:
    """PUT begins an outage of the bank, and DELETE ends it."""
    request.app.state.has_outage = request.method == "PUT"
    return Response(status_code=204)


@asynccontextmanager
async def lifespan(_app: Starlette) -> AsyncIterator[None]:
    with database("payments") as db:
        db.execute("create table if not exists bills (id text primary key, cents, paid)")
    async with registry:
        yield


routes = [
    Route("/payments", pay, methods=["POST"]),
    Route("/billed", billed),
    Route("/outage", outage, methods=["PUT", "DELETE"]),
]
app = ssgovern.asgi.govern(
    Starlette(routes=routes, lifespan=lifespan),
    service="payments",
    version="v1",
    port=int(os.environ["UVICORN_PORT"]),
)
app.state.has_outage = False
