"""The base class `Api` and the decorators with which users declare typed HTTP clients.

Their requests are sent with httpx, and obey the traffic rules.
"""

from __future__ import annotations

import functools
import inspect
import re
import sys
from collections.abc import Callable, Mapping
from types import TracebackType
from typing import Any, Self, TypeVar

from ssgovern.errors import InvalidArgumentError
from ssgovern.model import DEFAULT_GROUP, DEFAULT_NAMESPACE, ServiceKey, check_key
from ssgovern.sdk.hooks import httpx_clients
from ssgovern.sdk.hooks.declared.operation import Declaration, DeclaredOperation
from ssgovern.sdk.hooks.exchange import AnyRegistry
from ssgovern.sdk.hooks.httpx_exchange import IDEMPOTENT, ROUTE
from ssgovern.sdk.hooks.libraries import require

Method = TypeVar("Method", bound=Callable[..., Any])

_DECLARATION = "_ssgovern_declaration"


class Api:
    """The base of a typed client of one service.

        class Orders(ssgovern.Api, service="orders"):
            @ssgovern.get("/orders/{id}")
            async def order(self, id: int) -> Order: ...

    `client` is a client from `ssgovern.httpx` or `ssgovern.httpx2`, and its owner closes it.
    Without one, the object creates its own on first use.
    """

    __module__ = "ssgovern"

    _base_url = ""
    _services = dict[str, str]()  # noqa: RUF012 (an annotation would not resolve in `ssgovern`)

    def __init_subclass__(
        cls, *, service: str = "", group: str = DEFAULT_GROUP, scheme: str = "http", **rest: Any
    ) -> None:
        super().__init_subclass__(**rest)
        if service:
            try:
                check_key(ServiceKey(DEFAULT_NAMESPACE, group, service))
            except InvalidArgumentError as error:
                raise TypeError(f"{cls.__name__}: {error}") from None
            if scheme not in ("http", "https"):
                raise TypeError(f"{cls.__name__}: scheme must be http or https, not {scheme!r}")
            host = re.sub(r"[^a-z0-9_.-]", "-", service.lower())
            cls._base_url = f"{scheme}://{host}"
            cls._services = {host: service if group == DEFAULT_GROUP else f"{group}@@{service}"}
        if not cls._base_url:
            raise TypeError(f'name the service: class {cls.__name__}(Api, service="orders")')
        names = {**sys._getframe(1).f_locals, **vars(cls)}
        for name, member in list(vars(cls).items()):
            declaration = getattr(member, _DECLARATION, None)
            if declaration is None:
                continue
            if name in vars(Api):
                raise TypeError(f"{cls.__name__}.{name}: Api uses this name; choose another")
            # Leave functions out of the names that annotations may use. Otherwise a method called
            # `list` would hide the type `list`.
            types = {
                key: attribute
                for key, attribute in names.items()
                if not inspect.isfunction(attribute)
            }
            operation = DeclaredOperation(member, declaration, types)
            implement = _asynchronous if operation.is_async else _blocking
            setattr(cls, name, functools.wraps(member, updated=())(implement(operation)))

    def __init__(self, registry: AnyRegistry | None = None, *, client: Any = None) -> None:
        if client is not None and registry is not None:
            raise TypeError("pass the registry to the client, not to both")
        self._registry = registry
        self._given = client
        self._owned: dict[bool, Any] = {}
        """The clients that this object created. The key is True for the asynchronous client."""
        if client is None:
            self._library = require("httpx", "httpx2", needed_by="ssgovern.Api")
        else:
            self._library = httpx_clients.library_of(client)

    def __repr__(self) -> str:
        return f"<{type(self).__name__} {self._base_url}>"

    def close(self) -> None:
        """Close the connections of the blocking methods."""
        if (client := self._owned.pop(False, None)) is not None:
            client.close()

    async def aclose(self) -> None:
        """Close the connections of all methods."""
        self.close()
        if (client := self._owned.pop(True, None)) is not None:
            await client.aclose()

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        self.close()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        await self.aclose()

    def _send(self, operation: DeclaredOperation, values: Mapping[str, Any]) -> Any:
        """Return the response; for an asynchronous method, return a coroutine."""
        declaration = operation.declaration
        hints = {
            ROUTE: declaration.path,
            IDEMPOTENT: declaration.idempotent,
            httpx_clients.SERVICES: self._services,
        }
        return self._client(operation).request(
            declaration.method,
            self._base_url + operation.path(values),
            extensions=hints,
            **operation.options(values),
        )

    def _client(self, operation: DeclaredOperation) -> Any:
        is_async = operation.is_async
        if self._given is not None:
            if isinstance(self._given, self._library.AsyncClient) is not is_async:
                wanted = "client()" if is_async else "blocking_client()"
                raise TypeError(f"{operation.name} needs a client from ssgovern.httpx.{wanted}")
            return self._given
        if is_async not in self._owned:
            make = httpx_clients.async_client if is_async else httpx_clients.blocking_client
            # If two threads race, the first client is kept. The second can simply be dropped,
            # because it has not opened a connection yet.
            self._owned.setdefault(is_async, make(self._library, self._registry, None, {}))
        return self._owned[is_async]

    def _may_fall_back(self, operation: DeclaredOperation, error: Exception) -> bool:
        """Whether to call the fallback: there must be one, and `error` must indicate an outage."""
        if operation.declaration.fallback is None:
            return False
        if isinstance(error, self._library.HTTPStatusError):
            status: int = error.response.status_code
            return status == 429 or status >= 500
        is_ours = isinstance(error, self._library.LocalProtocolError)
        return isinstance(error, self._library.TransportError) and not is_ours


def _asynchronous(operation: DeclaredOperation) -> Callable[..., Any]:
    async def call(self: Api, /, *arguments: Any, **keywords: Any) -> Any:
        values = operation.bind((self, *arguments), keywords)
        try:
            return operation.result(await self._send(operation, values))
        except Exception as error:
            if not self._may_fall_back(operation, error):
                raise
            result = operation.fall_back(values, error)
            return await result if inspect.isawaitable(result) else result

    return call


def _blocking(operation: DeclaredOperation) -> Callable[..., Any]:
    def call(self: Api, /, *arguments: Any, **keywords: Any) -> Any:
        values = operation.bind((self, *arguments), keywords)
        try:
            return operation.result(self._send(operation, values))
        except Exception as error:
            if not self._may_fall_back(operation, error):
                raise
            return operation.fall_back(values, error)

    return call


class _Verb:
    """A decorator that declares a method of an `Api` as a request to `path`.

    `fallback` is called when the service is unavailable. It receives the method's arguments and
    `error` as keyword arguments. `idempotent` says whether it is safe to repeat a request that may
    already have reached the service; it overrides the default.
    """

    def __init__(self, method: str) -> None:
        self._method = method

    def __call__(
        self,
        path: str,
        *,
        fallback: Callable[..., Any] | None = None,
        idempotent: bool | None = None,
    ) -> Callable[[Method], Method]:
        if callable(path):
            raise TypeError(f'a path is missing: @{self._method.lower()}("/orders")')

        def declare(function: Method) -> Method:
            if hasattr(function, _DECLARATION):
                raise TypeError(f"{function.__qualname__} is declared twice")
            setattr(function, _DECLARATION, Declaration(self._method, path, fallback, idempotent))
            return function

        return declare


get = _Verb("GET")
head = _Verb("HEAD")
post = _Verb("POST")
put = _Verb("PUT")
patch = _Verb("PATCH")
delete = _Verb("DELETE")
