"""The failing service: its bank fails every tenth payment, and all of them during an outage."""

import itertools
import logging
import os

from starlette.applications import Starlette
from starlette.requests import Request
from starlette.responses import JSONResponse, Response
from starlette.routing import Route

import ssgovern

logger = logging.getLogger("payments")
numbers = itertools.count(1)


async def pay(request: Request) -> Response:
    number = next(numbers)
    if request.app.state.has_outage or number % 10 == 0:
        logger.error("payment %d failed: the bank does not answer", number)
        return JSONResponse({"error": "the bank does not answer"}, 503)
    return JSONResponse({"state": "paid"})


async def outage(request: Request) -> Response:
    """PUT begins an outage of the bank, and DELETE ends it."""
    request.app.state.has_outage = request.method == "PUT"
    return Response(status_code=204)


routes = [
    Route("/payments", pay, methods=["POST"]),
    Route("/outage", outage, methods=["PUT", "DELETE"]),
]
app = ssgovern.asgi.govern(
    Starlette(routes=routes), service="payments", port=int(os.environ["UVICORN_PORT"])
)
app.state.has_outage = False
