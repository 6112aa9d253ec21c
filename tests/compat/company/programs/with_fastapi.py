"""The service `fastapi`: it calls any service with httpx or gRPC, and reads configuration."""

import logging
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from fastapi import FastAPI, Response
from google.protobuf.wrappers_pb2 import StringValue
from pydantic import BaseModel

import ssgovern


class Prices(BaseModel):
    net: int
    gross: int


@asynccontextmanager
async def lifespan(app: FastAPI) -> AsyncIterator[None]:
    async with ssgovern.connect() as registry, ssgovern.grpc.channel("stock") as stock:
        app.state.title = await registry.config("shop.properties")
        app.state.prices = await registry.config_layers(["net.yaml", "gross.yaml"], Prices)
        app.state.stock = stock.unary_unary("/shop.Stock/Get")
        yield


app = FastAPI(lifespan=lifespan)
http = ssgovern.httpx.client(services={"127.0.0.1:9001": "api.pay.example"})


@app.get("/to/{service}/{page}")
async def call(service: str, page: str) -> Response:
    response = await http.get(f"http://{service}/{page}")
    return Response(response.content, response.status_code)


@app.get("/grpc")
async def grpc() -> Response:
    return Response(StringValue.FromString(await app.state.stock(b"")).value)


@app.get("/title")
async def title() -> Response:
    return Response(app.state.title.value["title"])


@app.get("/prices")
async def prices() -> Prices:
    return app.state.prices.value


@app.get("/fail/{mark}")
async def fail(mark: str) -> Response:
    logging.getLogger("cards").error("declined %s", mark)
    return Response(status_code=500)


@app.get("/search")
async def search() -> str:
    return "found"


@app.get("/broken")
async def broken() -> Response:
    return Response(status_code=500)


app = ssgovern.asgi.govern(app, service="fastapi", port=8002, version="v1")
