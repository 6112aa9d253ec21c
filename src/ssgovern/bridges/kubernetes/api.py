"""Requests to the API server, and lists of objects that a watch keeps up to date.

Invariants: every request has a deadline; a list is whole, or reading it raises.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from contextlib import asynccontextmanager
from typing import Any, NoReturn

import httpx

from ssgovern.bridges.kubernetes.credentials import KubeAccess
from ssgovern.bridges.kubernetes.objects import PODS, KubeObject, ObjectKind, name_of
from ssgovern.bridges.migrate.sides.side import OldRegistryDownError, OldRegistryError
from ssgovern.transport.causes import first_cause
from ssgovern.version import __version__

_PAGE_OBJECTS = 500
_WATCH_S = 30
"""A watch ends this soon, so that a connection that has silently died is noticed."""
_RETRY_S = 2.0
_PAUSES_S, _PAUSE_S_MAX = (0.5, 1.0, 2.0, 4.0, 8.0), 30.0
_MESSAGE_CHARS = 400


class KubeRefusedError(OldRegistryError):
    """The API server refused a request."""

    def __init__(self, message: str, *, is_outdated: bool) -> None:
        super().__init__(message)
        self.is_outdated = is_outdated
        """Whether the object has changed since it was read, so that the next round may succeed."""


class KubeBusyError(OldRegistryDownError):
    """The API server answered 429 or 5xx."""

    def __init__(self, message: str, retry_after: str) -> None:
        super().__init__(message)
        self.retry_after_s = float(retry_after) if retry_after.isdecimal() else 0.0


async def patiently[T](requests: Callable[[], Awaitable[T]], note: Callable[[str], None]) -> T:
    """Run requests that are safe to repeat, again while the API server is busy or away."""
    for pause_s in _PAUSES_S:
        try:
            return await requests()
        except OldRegistryDownError as error:
            asked_s = error.retry_after_s if isinstance(error, KubeBusyError) else 0.0
            wait_s = min(max(asked_s, pause_s), _PAUSE_S_MAX)
            note(f"{error}: trying again in {wait_s:g} s")
        await asyncio.sleep(wait_s)
    return await requests()


class KubeApi:
    """One API server. Requests raise KubeRefusedError or OldRegistryDownError."""

    def __init__(self, access: KubeAccess, timeout_s: float) -> None:
        self.access = access
        self._timeout_s = timeout_s
        self._http = httpx.AsyncClient(
            verify=access.tls,
            proxy=access.cluster.get("proxy-url"),
            trust_env=False,
            timeout=None,
            # Each watch holds a connection.
            limits=httpx.Limits(max_connections=None),
            headers={"User-Agent": f"ss-govern/{__version__}"},
        )

    async def close(self) -> None:
        """Close the connections."""
        await self._http.aclose()

    async def send(self, method: str, path: str, body: object = None) -> KubeObject:
        """Send a request, and return the object in the answer. A PATCH is a JSON merge patch."""
        headers = {"Content-Type": "application/merge-patch+json"} if method == "PATCH" else {}
        async with self._open(method, path, headers, 0, json=body) as answer:
            return _parsed(await answer.aread())

    async def list(self, kind: ObjectKind, namespace: str) -> tuple[dict[str, KubeObject], str]:
        """Return all objects by name, and the version from which to watch them."""
        found: dict[str, KubeObject] = {}
        query = {"limit": str(_PAGE_OBJECTS)}
        while True:
            headers = _accept(kind, "List")
            async with self._open("GET", kind.path(namespace), headers, 0, params=query) as answer:
                page = _parsed(await answer.aread(), "items")
            found |= {name_of(item): _slim(item) for item in page["items"] or ()}
            query["continue"] = page["metadata"].get("continue", "")
            if not query["continue"]:
                return found, page["metadata"]["resourceVersion"]

    async def watch(
        self, kind: ObjectKind, namespace: str, version: str, into: dict[str, KubeObject]
    ) -> str | None:
        """Apply changes to a list for a while; return its version, or None to list again."""
        query = {
            "watch": "true",
            "resourceVersion": version,
            "allowWatchBookmarks": "true",
            "timeoutSeconds": _WATCH_S,
        }
        path, rest = kind.path(namespace), b""
        async with self._open("GET", path, _accept(kind, ""), _WATCH_S, params=query) as answer:
            # Not `aiter_lines`, which also ends a line at separators that JSON text may hold.
            async for piece in answer.aiter_bytes():
                *lines, rest = (rest + piece).split(b"\n")
                for event in (_parsed(line, "object") for line in lines if line):
                    changed = event["object"]
                    if event["type"] == "ERROR":
                        return None
                    if event["type"] == "DELETED":
                        into.pop(name_of(changed), None)
                    elif event["type"] != "BOOKMARK":
                        into[name_of(changed)] = _slim(changed)
                    version = changed["metadata"]["resourceVersion"]
        return version

    @asynccontextmanager
    async def _open(
        self, method: str, path: str, headers: Mapping[str, str], lasts_s: float, **more: Any
    ) -> AsyncIterator[httpx.Response]:
        access = self.access
        if token := await access.token():
            headers = {**headers, "Authorization": f"Bearer {token}"}
        if name := access.cluster.get("tls-server-name"):
            more["extensions"] = {"sni_hostname": name}
        try:
            async with (
                asyncio.timeout(lasts_s + self._timeout_s),
                self._http.stream(method, access.server + path, headers=headers, **more) as answer,
            ):
                if answer.status_code == 401:
                    access.on_rejected(token)
                if not answer.is_success:
                    raise _refusal(method, path, answer, await answer.aread())
                yield answer
        except httpx.LocalProtocolError, httpx.InvalidURL, UnicodeError:
            # Their text would quote the token.
            raise OldRegistryError("the kubeconfig's server or token is malformed") from None
        except (OSError, httpx.RequestError) as error:
            why = "no answer in time" if isinstance(error, TimeoutError) else first_cause(error)
            raise OldRegistryDownError(
                f"Kubernetes at {access.server} does not answer ({why})"
            ) from None


class WatchedList:
    """The objects of one kind in one namespace."""

    def __init__(self, api: KubeApi, kind: ObjectKind, namespace: str) -> None:
        self._api, self._kind, self._namespace = api, kind, namespace
        self._objects: dict[str, KubeObject] = {}
        self._version: str | None = None
        self._failure: OldRegistryError | None = OldRegistryDownError("nothing was read yet")

    def current(self) -> Mapping[str, KubeObject]:
        """Return the objects by name; raise while they cannot be followed."""
        if self._failure is not None:
            raise self._failure.with_traceback(None)
        return self._objects

    async def refresh(self) -> None:
        """List the objects again. `current` raises the error if that fails."""
        try:
            self._objects, self._version = await self._api.list(self._kind, self._namespace)
        except OldRegistryError as error:
            self._failure, self._version = error, None
        else:
            self._failure = None

    async def follow(self) -> NoReturn:
        """Keep the list up to date until cancelled."""
        while True:
            pause = asyncio.get_running_loop().time() + _RETRY_S
            if self._version is None:
                await self.refresh()
            if (version := self._version) is not None:
                try:
                    self._version = await self._api.watch(
                        self._kind, self._namespace, version, self._objects
                    )
                except OldRegistryError as error:
                    self._failure, self._version = error, None
            await asyncio.sleep(pause - asyncio.get_running_loop().time())


def _accept(kind: ObjectKind, suffix: str) -> dict[str, str]:
    # Only the metadata of pods: the rest is large, and their variables may hold secrets.
    partial = f";as=PartialObjectMetadata{suffix};g=meta.k8s.io;v=v1" if kind is PODS else ""
    return {"Accept": f"application/json{partial}"}


def _slim(found: KubeObject) -> KubeObject:
    found["metadata"].pop("managedFields", None)
    return found


def _parsed(body: bytes, needed: str = "metadata") -> KubeObject:
    try:
        found = json.loads(body)
    except ValueError:
        found = None
    if not (isinstance(found, dict) and needed in found):
        raise OldRegistryError("the answer is not from Kubernetes; check the kubeconfig's server")
    return found


def _refusal(method: str, path: str, answer: httpx.Response, body: bytes) -> OldRegistryError:
    status = answer.status_code
    try:
        said = f" ({_parsed(body, 'message')['message'][:_MESSAGE_CHARS]})"
    except OldRegistryError:
        said = ""
    message = f"Kubernetes answered {status} to {method} {path}{said}"
    if status == 429 or status >= 500:
        return KubeBusyError(message, answer.headers.get("retry-after", ""))
    if status in (401, 403):
        message += "; docs/en/operate/kubernetes.md lists the rights that this needs"
    elif status == 404 and method == "GET" and "networking.istio.io" in path:
        message += "; --istio needs Istio 1.22 or newer"
    # A 404 to a POST means that the namespace is missing.
    is_outdated = status == 409 or (status == 404 and method != "POST")
    return KubeRefusedError(message, is_outdated=is_outdated)
