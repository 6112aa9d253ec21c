"""Applications that allow one origin, in the ways of their frameworks. `/a` notes its calls.

As a program, it takes a site's name, a service and a node's address. It prints what browsers get,
and how often the handler ran.
"""

import asyncio
import json
import sys
from typing import Any

import httpx
from support.waiting import wait_until

import ssgovern
from ssgovern.sdk.calls.governor import governor_of

PAGE, OTHER = "https://shop.example.com", "https://other.example.com"
calls: list[str] = []
urlpatterns: list[Any] = []


def handler() -> str:
    calls.append("call")
    return "ok"


def fastapi_site(way: str) -> Any:
    from fastapi import FastAPI
    from fastapi.middleware.cors import CORSMiddleware

    app, policy = FastAPI(), {"allow_origins": [PAGE], "allow_credentials": True}
    app.api_route("/a", methods=["GET", "OPTIONS"])(handler)
    if way == "added":
        app.add_middleware(CORSMiddleware, **policy)
    return CORSMiddleware(app, **policy) if way == "wrapped" else app


def flask_site(way: str) -> Any:
    from flask import Flask
    from flask_cors import CORS, cross_origin
    from werkzeug.middleware.proxy_fix import ProxyFix

    app, policy = Flask(__name__), {"origins": [PAGE], "supports_credentials": True}
    view = cross_origin(**policy)(handler) if way == "decorated" else handler
    app.route("/a", methods=["GET", "OPTIONS"] if way == "none" else ["GET"])(view)
    if way == "extension":
        CORS(app, **policy)
    app.wsgi_app = ProxyFix(app.wsgi_app)
    return app


def django_site(way: str) -> Any:
    from django.conf import settings
    from django.core.asgi import get_asgi_application
    from django.core.wsgi import get_wsgi_application
    from django.http import HttpResponse
    from django.urls import path

    settings.configure(
        ROOT_URLCONF=__name__,
        ALLOWED_HOSTS=["*"],
        MIDDLEWARE=["corsheaders.middleware.CorsMiddleware"],
        CORS_ALLOWED_ORIGINS=[PAGE],
        CORS_ALLOW_CREDENTIALS=True,
        CORS_URLS_REGEX="^/b" if way == "none" else "^/a",
    )
    urlpatterns.append(path("a", lambda _request: HttpResponse(handler())))
    return get_asgi_application() if way == "asgi" else get_wsgi_application()


def main(site: str, service: str, address: str) -> None:
    framework, way = site.split("-")
    is_asgi = framework == "fastapi" or way == "asgi"
    govern = ssgovern.asgi.govern if is_asgi else ssgovern.wsgi.govern
    app = govern(globals()[f"{framework}_site"](way), service=service, addresses=address)
    governor_of().guard(service)
    wait_until(lambda: bool(governor_of().state().limits))

    def ask(method: str, headers: dict[str, str]) -> list[object]:
        request = httpx.Request(method, "http://api.example.com/a", headers=headers)
        if is_asgi:
            response = asyncio.run(httpx.ASGITransport(app).handle_async_request(request))
        else:
            response = httpx.WSGITransport(app).handle_request(request)
            response.read()
        names = "allow-origin", "allow-credentials", "expose-headers"
        return [
            response.status_code,
            *(response.headers.get(f"access-control-{name}") for name in names),
        ]

    preflight = {"origin": PAGE, "access-control-request-method": "GET"}
    seen = {
        "preflights": [ask("OPTIONS", preflight)[0] for _ in range(3)],
        "first": ask("GET", {})[0],
        "page": ask("GET", {"origin": PAGE}),
        "other": ask("GET", {"origin": OTHER}),
        "disguised": ask("OPTIONS", preflight | {"authorization": "Bearer a"})[0],
    }
    print(json.dumps(seen | {"calls": len(calls)}))


if __name__ == "__main__":
    main(*sys.argv[1:])
