"""A governed FastAPI application."""

from fastapi import FastAPI
from fastapi.responses import PlainTextResponse
from site_common import PLACE, answer

import ssgovern

app = FastAPI()
app.get("/", response_class=PlainTextResponse)(answer)
app = ssgovern.asgi.govern(app, **PLACE)
