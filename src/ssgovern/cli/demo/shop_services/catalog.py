"""The products and their stock. Two versions run side by side: v2 lists one more product."""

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

VERSION = os.environ.get("VERSION", "v1")
PRODUCTS = [
    {"id": 1, "name": "Green tea", "cents": 650},
    {"id": 2, "name": "Oolong", "cents": 900},
    {"id": 3, "name": "Teapot", "cents": 2400},
    {"id": 4, "name": "Gift box", "cents": 3500},
]
STOCK = 1_000_000
registry = ssgovern.connect(client_name="catalog")
stock = registry.resource("catalog.stock", database=lambda: database("catalog"))


@stock.do
def take(step: ssgovern.Step, db: sqlite3.Connection) -> None:
    taking = "update stock set items = items - 1 where product = ? and items > 0"
    if not db.execute(taking, (step.json,)).rowcount:
        raise ssgovern.Refused("sold out")


@stock.undo
def put_back(step: ssgovern.Step, db: sqlite3.Connection) -> None:
    db.execute("update stock set items = items + 1 where product = ?", (step.json,))


async def products(_request: Request) -> Response:
    listed = PRODUCTS if VERSION == "v2" else PRODUCTS[:3]
    return JSONResponse({"version": VERSION, "products": listed})


async def product(request: Request) -> Response:
    for article in PRODUCTS:
        if article["id"] == request.path_params["id"]:
            return JSONResponse(article)
    return JSONResponse({"error": "no such product"}, 404)


def sold(_request: Request) -> Response:
    with database("catalog") as db:
        taken = dict(db.execute("select product, ? - items from stock", (STOCK,)))
    cents = sum(article["cents"] * taken[article["id"]] for article in PRODUCTS)
    return JSONResponse({"items": sum(taken.values()), "cents": cents})


@asynccontextmanager
async def lifespan(_app: Starlette) -> AsyncIterator[None]:
    with database("catalog") as db:
        db.execute("create table if not exists stock (product primary key, items)")
        rows = [(article["id"], STOCK) for article in PRODUCTS]
        db.executemany("insert or ignore into stock values (?, ?)", rows)
    async with registry:
        yield


routes = [Route("/products", products), Route("/products/{id:int}", product), Route("/sold", sold)]
app = ssgovern.asgi.govern(
    Starlette(routes=routes, lifespan=lifespan),
    service="catalog",
    port=int(os.environ["UVICORN_PORT"]),
    version=VERSION,
)
