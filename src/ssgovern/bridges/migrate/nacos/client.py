"""The one client of an old Nacos: it logs in, finds the version, and sends requests."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Mapping
from copy import copy
from dataclasses import dataclass, field, replace
from typing import Any
from urllib.parse import parse_qsl, urlencode

from ssgovern.bridges.migrate.nacos.api_versions import (
    API_V1,
    API_V3,
    NO_ROUTE,
    NacosApi,
    NacosRoute,
)
from ssgovern.bridges.migrate.sides.http import OldAnswer, OldRegistryHttp, OldServer
from ssgovern.bridges.migrate.sides.shapes import number_in, object_in, text_in, unexpected
from ssgovern.bridges.migrate.sides.side import OldRegistryError

_FORM = {"Content-Type": "application/x-www-form-urlencoded; charset=utf-8"}
_DENIED = (401, 403)
_VERSION = re.compile(rb'"version"\s*:\s*"(\d{1,4})\.(\d{1,4})\.(\d{1,4})')
_PAGES_MAX = 5_000
Parameters = Mapping[str, str]
_NONE: Parameters = {}


class MissingRouteError(OldRegistryError):
    """This Nacos does not have a route, or has turned it off."""


@dataclass(slots=True)
class _Session:
    token: str = field(default="", repr=False)
    requests: int = 0
    lock: asyncio.Lock = field(default_factory=asyncio.Lock)


@dataclass
class OldNacosClient:
    """Methods raise OldRegistryError, whose message has Nacos's reason and no secret."""

    http: OldRegistryHttp
    credentials: str = field(repr=False)
    headers: Parameters = field(default_factory=dict)
    api: NacosApi = API_V1
    version: tuple[int, ...] = ()
    """Set by `connect`, as is `api`."""
    session: _Session = field(default_factory=_Session)

    def at(self, server: OldServer) -> OldNacosClient:
        """Return a client of only one server, with the same login."""
        return replace(self, http=self.http.only(server))

    async def connect(self, *, any_version: bool = False) -> None:
        """Find the version, once. Refuse one that the move of a whole Nacos would harm."""
        if self.version:
            return
        await self.find_context_path()
        answer = await replace(self, api=API_V3).send(NacosRoute.NAMESPACES)
        if answer.status not in NO_ROUTE:
            self.http.checked(answer)
        self.api, version = (API_V1, [2]) if answer.status in NO_ROUTE else (API_V3, [3])
        if stated := _VERSION.search((await self.send(NacosRoute.STATE)).body):
            version = list(map(int, stated.groups()))
        if version[0] not in (2, 3) and not any_version:
            raise OldRegistryError(
                f"this is Nacos {'.'.join(map(str, version))}, and this command supports only Nacos"
                " 2 and 3; upgrade a Nacos 1 first, or move with `ss-govern migrate from-nacos`"
            )
        self.version = tuple(version)

    async def find_context_path(self) -> None:
        """Let a URL that ends in a bare slash mean `/`, if Nacos is there and not at `/nacos`."""

        async def has_nacos(http: OldRegistryHttp) -> bool:
            clients = (OldNacosClient(http, "", self.headers, api) for api in (API_V1, API_V3))
            return {(await client.send(NacosRoute.STATE)).status for client in clients} != {404}

        if self.http.servers[0].may_be_at_root:
            (root := copy(self.http)).settle_path(is_root=True)
            self.http.settle_path(is_root=not await has_nacos(self.http) and await has_nacos(root))

    async def get(self, route: NacosRoute, query: Parameters = _NONE) -> Any:
        """Return the JSON that a route answers."""
        return self.data_of(await self.send(route, query))

    async def find(self, route: NacosRoute, query: Parameters = _NONE) -> Any:
        """Like `get`, but return None if the requested thing does not exist."""
        answer = await self.send(route, query)
        return None if self.api.is_missing(route, answer) else self.data_of(answer)

    async def pages(self, route: NacosRoute, query: Parameters, size: int = 500) -> list[object]:
        """Return the rows of all pages of a list."""
        rows: list[object] = []
        for number in range(1, _PAGES_MAX):
            paged = {**query, "pageNo": str(number), "pageSize": str(size)}
            page = object_in(await self.get(route, paged), "page")
            if not isinstance(more := page.get("pageItems", page.get("doms")), list):
                break
            # Beyond the end, some versions repeat a page.
            if more in (rows[: len(more)], rows[-len(more) :]):
                return rows
            rows += more
            # Some versions report the page's size as the total.
            total = number_in(page.get("totalCount", page.get("count")), 0)
            if len(more) < size or size < total <= len(rows):
                return rows
        raise unexpected("page")

    async def change(self, route: NacosRoute, *parts: Parameters) -> None:
        """Like `send`, but raise unless Nacos has carried the request out."""
        self.confirm(await self.send(route, *parts))

    def confirm(self, answer: OldAnswer) -> None:
        """Raise unless an answer confirms a write."""
        # Some routes answer a bare word, and some report a failure as `false`.
        if self.http.checked(answer).body != b"ok" and self.data_of(answer) is False:
            raise OldRegistryError(f"Nacos did not carry out {answer.request}; see its log")

    def data_of(self, answer: OldAnswer) -> Any:
        """Return the JSON of a successful answer, without the envelope that some routes add."""
        if answer.status in NO_ROUTE:
            raise MissingRouteError(self.http.described(answer))
        document = self.http.json_of(answer)
        if not (isinstance(document, dict) and "code" in document and "data" in document):
            return document
        if document["code"] not in (0, 200):
            # Nacos reports some failures with the status 200.
            self.http.checked(answer._replace(status=500))
        return document["data"]

    async def send(
        self,
        route: NacosRoute,
        query: Parameters = _NONE,
        form: Parameters = _NONE,
        headers: Parameters = _NONE,
    ) -> OldAnswer:
        """Send a request; log in first, and again if the token has expired."""
        method, target = self.api.request(route).split()
        path, _, fixed = target.partition("?")
        query = dict(parse_qsl(fixed)) | self.api.spelled(route, query)
        body = urlencode(self.api.spelled(route, form)).encode()
        fields, token = {**self.headers, **(_FORM if form else {}), **headers}, ""
        for _ in range(2):
            if token := await self.log_in(rejected=token):
                # A header, because Nacos writes each query to its access log.
                fields["Authorization"] = f"Bearer {token}"
            self.session.requests += 1
            answer = await self.http.send(method, path, query, body, fields)
            if answer.status not in _DENIED or not token:
                break
        return answer

    async def log_in(self, rejected: str = "") -> str:
        """Return a token other than `rejected`; empty if there are no credentials."""
        user, _, password = self.credentials.partition(":")
        if not user:
            return ""
        async with self.session.lock:
            if self.session.token in ("", rejected):
                # Only a login can echo the password. Other errors may well have the word `nacos`.
                http, form = copy(self.http), {"username": user, "password": password}
                http.secrets = {"password": password}
                for api in (API_V1, API_V3):
                    anonymous = replace(self, http=http, credentials="", api=api)
                    answer = await anonymous.send(NacosRoute.LOGIN, form=form)
                    if answer.status in (200, 400, *_DENIED):
                        break
                # Nacos 3.0 answers a wrong password with 500.
                if answer.status in (*_DENIED, 500):
                    raise OldRegistryError(
                        f"Nacos rejected the user name or the password in {answer.request}"
                        f"{http.reason_in(answer.body)}; correct them in --credentials-file"
                    )
                ticket = object_in(http.json_of(answer), "token")
                self.http.secrets["token"] = self.session.token = text_in(ticket.get("accessToken"))
            return self.session.token
