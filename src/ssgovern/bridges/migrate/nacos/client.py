"""Logs in to an old Nacos, finds out which interface it has, and sends requests to it."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from typing import Any
from urllib.parse import urlencode

from ssgovern.bridges.migrate.sides.http import OldAnswer, OldRegistryHttp
from ssgovern.bridges.migrate.sides.shapes import object_in, text_in
from ssgovern.bridges.migrate.sides.side import OldRegistryError

_FORM = {"Content-Type": "application/x-www-form-urlencoded; charset=utf-8"}
_LOGINS = ("/v1/auth/login", "/v3/auth/user/login")
_DENIED = (401, 403)
_NO_ROUTE = (404, 405, 410, 501)


class OldNacosClient:
    """A Nacos 1, 2 or 3. Methods raise OldRegistryError, whose message holds no secret."""

    def __init__(
        self, http: OldRegistryHttp, credentials: str, headers: Mapping[str, str] | None = None
    ) -> None:
        self._headers = dict(headers or {})
        self.http = http
        self.requests = 0
        """The number of requests sent so far."""
        self._user, _, self._password = credentials.partition(":")
        http.secrets["password"] = self._password
        self._token = ""
        self._logging_in = asyncio.Lock()
        self._is_v3: bool | None = None

    async def is_v3(self) -> bool:
        """Whether the server has Nacos 3's admin interface. It then needs no route of v1."""
        if self._is_v3 is None:
            answer = await self.send("GET", "/v3/admin/core/namespace/list")
            if answer.status not in _NO_ROUTE:
                self.http.checked(answer)
            self._is_v3 = answer.status not in _NO_ROUTE
        return self._is_v3

    async def get(self, path: str, query: Mapping[str, str] | None = None) -> Any:
        """Return the JSON that a route answers, without its envelope."""
        return self.data_of(await self.send("GET", path, query))

    def data_of(self, answer: OldAnswer) -> Any:
        """Return the JSON of a successful answer, without the envelope that some routes add."""
        document = self.http.json_of(answer)
        if not (isinstance(document, dict) and "code" in document and "data" in document):
            return document
        if document["code"] not in (0, 200):
            # Nacos reports some failures with the status 200.
            self.http.checked(answer._replace(status=500))
        return document["data"]

    async def send(
        self,
        method: str,
        path: str,
        query: Mapping[str, str] | None = None,
        form: Mapping[str, str] | None = None,
        headers: Mapping[str, str] | None = None,
    ) -> OldAnswer:
        """Send a request; log in first, and again if the token has expired."""
        body = urlencode(form or {}).encode()
        fields = {**self._headers, **(_FORM if form else {}), **(headers or {})}
        rejected = ""
        for _ in range(2):
            token = await self._log_in(rejected) if self._user else ""
            if token:
                # A header, because Nacos writes each query to its access log.
                fields["Authorization"] = f"Bearer {token}"
            self.requests += 1
            answer = await self.http.send(method, path, query, body, fields)
            if answer.status not in _DENIED or not token:
                break
            rejected = token
        return answer

    async def _log_in(self, rejected: str) -> str:
        async with self._logging_in:
            if self._token in ("", rejected):
                body = urlencode({"username": self._user, "password": self._password}).encode()
                for path in _LOGINS:
                    self.requests += 1
                    answer = await self.http.send("POST", path, None, body, self._headers | _FORM)
                    if answer.status in (200, 400, *_DENIED):
                        break
                # Nacos 3.0 answers a wrong password with 500.
                if answer.status in (*_DENIED, 500):
                    raise OldRegistryError(
                        f"Nacos rejected the user name or the password ({answer.request});"
                        " correct USER:PASSWORD in --credentials-file"
                    )
                ticket = object_in(self.http.json_of(answer), "token")
                self.http.secrets["token"] = self._token = text_in(ticket.get("accessToken"))
            return self._token
