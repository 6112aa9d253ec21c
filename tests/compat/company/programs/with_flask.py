"""The service `flask`: it calls any service with requests, directly or from a task of Celery."""

import functools
import logging
from typing import Any

from flask import Flask
from with_celery import call, fetch

import ssgovern

app = Flask("shop")


@functools.cache
def settings() -> Any:
    registry = ssgovern.blocking.connect(cache_dir="kept")
    registry.open()
    return registry.config("shop.properties")


app.get("/to/<service>/<page>")(fetch)


@app.get("/queued/<service>/<page>")
def queued(service: str, page: str) -> tuple[str, int]:
    return tuple(call.delay(service, page).get(60))


@app.get("/guarded")
@ssgovern.guard("redis")
def guarded() -> str:
    call.app.backend.client.ping()
    return "ran"


@app.get("/title")
def title() -> str:
    return settings().value["title"]


@app.get("/fail/<mark>")
def fail(mark: str) -> tuple[str, int]:
    logging.getLogger("cards").error("declined %s", mark)
    return "", 500


app = ssgovern.wsgi.govern(app, service="flask", port=8003, version="v1")
