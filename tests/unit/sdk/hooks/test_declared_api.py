"""`ssgovern.Api` builds requests from signatures, and reports mistakes at class definition."""

from __future__ import annotations

import asyncio
import datetime
import json
import subprocess
import sys
import uuid
from dataclasses import dataclass
from pathlib import Path
from typing import Annotated, Any
from urllib.parse import unquote

import httpx
import pydantic
import pytest
from hypothesis import given
from hypothesis import strategies as st

import ssgovern
from ssgovern import Api, InBody, InHeader, InQuery, delete, get, post, put


@dataclass
class Line:
    id: uuid.UUID
    at: datetime.datetime


class Order(pydantic.BaseModel):
    id: int


def remember(order: Order, error: Exception) -> Order:
    return Order(id=-order.id if isinstance(error, httpx.HTTPError) else 0)


class Orders(Api, service="orders"):
    @get("/orders/{id}")
    def order(self, id: int | str) -> Order | None: ...  # noqa: A002

    @get("/orders")
    def search(
        self,
        tag: list[str],
        size: Annotated[int, InQuery("page-size")] = 10,
        paid: bool | None = None,
        x_user: Annotated[str | None, InHeader] = None,
    ) -> list[Order]: ...

    @post("/orders", fallback=remember, idempotent=True)
    def place(self, order: Order) -> Order: ...

    @put("/lines")
    async def replace(self, lines: list[Line]) -> list[Line]: ...

    @put("/files/{name:path}")
    def upload(self, name: str, content: bytes) -> str: ...

    @delete("/orders")
    def cancel(self, ids: Annotated[list[int], InBody]) -> None: ...

    @get("/raw")
    def raw(self) -> httpx.Response: ...


class Server:
    """Records requests; answers with `status` and `body`, or by default with the request's body."""

    def __init__(self, status: int = 200, body: bytes | None = None) -> None:
        self.status, self.body = status, body
        self.orders = Orders(client=httpx.Client(transport=httpx.MockTransport(self)))

    def __call__(self, request: httpx.Request) -> httpx.Response:
        self.last = request
        if not self.status:
            raise httpx.ConnectError("refused")
        return httpx.Response(self.status, content=self.body or request.content)


def test_arguments_go_where_they_are_declared() -> None:
    """Scalars go into path and query, marked ones into headers, and models into the body."""
    server = Server(body=b'[{"id": 1}]')
    assert server.orders.search(["a b", "c&d"], paid=True, x_user="7") == [Order(id=1)]
    url = str(server.last.url).replace("%20", "+")  # as httpx before 0.28 writes a space
    assert url == "http://orders/orders?tag=a+b&tag=c%26d&page-size=10&paid=true"
    assert server.last.headers["x-user"] == "7"
    server.body = None
    assert server.orders.place(Order(id=2)) == Order(id=2)
    assert server.last.headers["content-type"] == "application/json"
    assert server.last.extensions["ssgovern.idempotent"] is True
    assert server.orders.upload("a/b c", b"text") == "text"
    assert server.last.url.raw_path == b"/files/a/b%20c"
    assert server.last.extensions["ssgovern.route"] == "/files/{name:path}"
    assert server.orders.cancel([1, 2]) is None
    assert (server.last.method, json.loads(server.last.content)) == ("DELETE", [1, 2])


def test_asynchronous_methods_convert_dataclasses() -> None:
    """Dataclasses with dates and ids survive the way there and back."""
    lines = [Line(uuid.UUID(int=7), datetime.datetime(2026, 1, 2, tzinfo=datetime.UTC))]
    orders = Orders(client=httpx.AsyncClient(transport=httpx.MockTransport(Server())))
    assert asyncio.run(orders.replace(lines)) == lines
    with pytest.raises(TypeError, match=r"blocking_client\(\)"):
        orders.raw()


@given(st.text() | st.text("./%?#\\a", max_size=4))
def test_a_path_parameter_stays_one_segment(text: str) -> None:
    """No value can reach another route: it arrives as one segment, or is rejected."""
    server = Server(404)
    if not text or {".", ".."} & set(text.split("/")):
        with pytest.raises(ValueError, match="path parameter id"):
            server.orders.order(text)
    else:
        assert server.orders.order(text) is None
        _, collection, segment = server.last.url.raw_path.decode().split("/")
        assert (collection, unquote(segment)) == ("orders", text)


def test_failures_raise_or_fall_back() -> None:
    """A fallback replaces an unavailable service, but does not hide a wrong request or answer."""
    for status in (0, 429, 503):
        assert Server(status).orders.place(Order(id=2)) == Order(id=-2)
    with pytest.raises(httpx.HTTPStatusError):
        Server(400).orders.place(Order(id=2))
    with pytest.raises(httpx.HTTPStatusError):
        Server(503).orders.order(1)
    for body in (b"<html>", b'{"id": "x"}', b"\xff"):
        with pytest.raises(ssgovern.InvalidArgumentError, match=r"answer to Orders\.place"):
            Server(body=body).orders.place(Order(id=2))
    assert Server(500).orders.raw().status_code == 500


async def later() -> None: ...


@pytest.mark.parametrize(
    ("decorator", "parameters", "message"),
    [
        ("get('/a/{id}')", "self", "no such parameter"),
        ("get('a')", "self", "not a path"),
        ("get('/a?b=1')", "self", "declare a query"),
        ("get('/a/{id')", "self, id: int", "not a path"),
        ("get", "self", "a path is missing"),
        ("get('/a')", "id: int", "must be self"),
        ("get('/a')", "self, **rest", "name each parameter"),
        ("get('/a')", "self, order: Order", "GET has none"),
        ("get('/a/{order}')", "self, order: Order", "must be a scalar"),
        ("get('/a')", "self, order: 'Odrer'", "Odrer.*before the class"),
        ("get('/a')", "self, a: Annotated[str, InHeader('a b')]", "not a header name"),
        ("post('/a')", "self, a: Order, b: dict", "both a and b"),
        ("post('/a')", "self, a: Annotated[Order, InQuery]", "scalar or a list"),
        ("post('/a', fallback=remember)", "self, id: int", "the fallback needs order"),
        ("post('/a', fallback='remember')", "self", "must be a function"),
        ("post('/a', fallback=later)", "self", "asynchronous fallback"),
    ],
)
def test_mistakes_fail_at_class_definition(decorator: str, parameters: str, message: str) -> None:
    """Each mistake raises when the class is defined, with a message that names it."""
    source = f"class A(Api, service='a'):\n @{decorator}\n def f({parameters}): ..."
    with pytest.raises(TypeError, match=message):
        exec(source, dict(globals()))


@pytest.mark.parametrize("named", [{}, {"service": "a b"}, {"service": "a", "scheme": "ftp"}])
def test_a_class_needs_a_valid_service(named: dict[str, Any]) -> None:
    """A missing or invalid service is reported with the class's name."""
    with pytest.raises(TypeError, match="Wrong"):
        type("Wrong", (Api,), {}, **named)


def test_a_missing_library_says_what_to_install() -> None:
    """With protobuf alone, the SDK imports, and each hook names the package that it needs."""
    program = """
import sys
for name in ("httpx", "httpx2", "aiohttp", "requests", "grpc", "yaml", "pydantic"):
    sys.modules[name] = None
from ssgovern import *
import ssgovern
class A(Api, service="a"): ...
for use in "ssgovern.httpx ssgovern.httpx2 ssgovern.aiohttp ssgovern.requests ssgovern.grpc A()".split():
    try:
        eval(use)
    except ModuleNotFoundError as error:
        print(str(error).split("pip install ")[1].strip("'").split(">")[0])
"""  # noqa: E501
    said = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True)
    assert said.stdout.split() == ["httpx", "httpx2", "aiohttp", "requests", "grpcio", "httpx"], (
        said
    )


@pytest.mark.parametrize("language", ["en", "zh"])
def test_the_manuals_web_passes_the_user_on(language: str) -> None:
    """The guide to rules routes this example's calls by `x-user`."""
    page = Path(__file__).parents[4] / "docs" / language / "guides/services/python-calls.md"
    example = page.read_text("utf-8").split("```python")[1].partition("app = ssgovern")[0]
    names: dict[str, Any] = {"__name__": __name__}
    exec(example, names)
    echo = httpx.MockTransport(lambda request: httpx.Response(200, json=dict(request.headers)))
    names["http"] = httpx.AsyncClient(transport=echo)
    assert asyncio.run(names["checkout"](17, "42"))["x-user"] == "42"


@pytest.mark.parametrize(
    "page", ["en/guides/services/python-calls.md", "zh/guides/services/python-calls.md"]
)
def test_the_manuals_example_works(page: str) -> None:
    """The declared client in the manual can be defined and called as written."""
    text = (Path(__file__).parents[4] / "docs" / page).read_text("utf-8")
    [example] = [part for part in text.split("```") if "class Orders(Api" in part]
    names: dict[str, Any] = {"__name__": __name__}
    exec(example.removeprefix("python"), names)
    server = Server(body=b'[{"id": 1}]')
    orders = names["Orders"](client=httpx.Client(transport=httpx.MockTransport(server)))
    assert orders.search(paid=True, x_user="7") == [names["Order"](1)]
