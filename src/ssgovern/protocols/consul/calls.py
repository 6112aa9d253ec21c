"""An authenticated Consul request, its common parameters, and the wait of a blocking query."""

from __future__ import annotations

import asyncio
import zlib
from collections.abc import Awaitable, Callable, Mapping
from typing import Any, NamedTuple

from ssgovern.errors import InvalidArgumentError, SsGovernError
from ssgovern.protocols.consul import limits
from ssgovern.protocols.consul.fields import parse_duration_ms
from ssgovern.protocols.consul.filters import Predicate, compile_filter
from ssgovern.server.api.foreign.callers import Caller
from ssgovern.server.api.foreign.http import (
    JSON,
    RejectedError,
    Request,
    Response,
    answer_together,
    json_bytes,
    text_response,
)
from ssgovern.server.api.foreign.port_topics import ChangeClock
from ssgovern.server.api.http.cancellation import ListenerLeft
from ssgovern.text import parse_unsigned

TRUE, FALSE = Response(200, b"true", JSON), Response(200, b"false", JSON)
_TRUTH = dict.fromkeys(("", "1", "t", "true"), True) | dict.fromkeys(("0", "f", "false"), False)
_NOT_OF_THE_QUERY = frozenset(("index", "wait", "token", "stale", "consistent", "cached", "dc"))
_INDEX = "x-consul-index"
_DIGESTS = 1024


def json_response(value: object, status: int = 200) -> Response:
    """Return a JSON response without the `X-Consul-Index` header."""
    return Response(status, json_bytes(value), JSON)


def rejected(status: int, text: str) -> RejectedError:
    """Return an error that the client receives with exactly this HTTP status and text."""
    return RejectedError(text_response(text, status))


def indexed(response: Response, index: int, *, is_current: bool = True) -> Response:
    """Return a response with Consul's index and leader headers.

    Pass `is_current=False` while this node's copy of the data receives no updates.
    """
    headers = {
        _INDEX: str(index),
        "x-consul-knownleader": "true" if is_current else "false",
        "x-consul-lastcontact": "0",
    }
    return Response(response.status, response.body, response.media_type, headers)


def cached(rendered: dict[object, Any], variant: object, render: Callable[[], bytes]) -> bytes:
    """Return the response body cached for `variant`, calling `render` only if there is none."""
    found: bytes | None = rendered.get(variant)
    if found is None:
        found = render()
        if len(rendered) >= limits.CONSUL_RENDERED_MAX:
            del rendered[next(iter(rendered))]
        rendered[variant] = found
    return found


class ConsulCall(NamedTuple):
    """An authenticated request. The methods that read parameters raise InvalidArgumentError."""

    request: Request
    caller: Caller

    def flag(self, name: str) -> bool:
        """Return a boolean parameter. A name without a value means true."""
        value = _TRUTH.get(self.request.query.get(name, "0").lower())
        if value is None:
            raise InvalidArgumentError(f"Invalid value for ?{name}", field=name)
        return value

    def number(self, name: str) -> int | None:
        """Return an unsigned parameter, or None if it is absent."""
        text = self.request.query.get(name)
        value = None if text is None else parse_unsigned(text)
        if text is not None and value is None:
            raise InvalidArgumentError(f"Invalid {name}", field=name)
        return value

    def every(self, name: str) -> list[str]:
        """Return the values of a repeatable parameter, without empty ones."""
        return [value for key, value in self.request.pairs if key == name and value]

    def filter(self, sample: Mapping[str, object]) -> Predicate | None:
        """Compile the request's `filter` parameters into a predicate; return None if it has none.

        `sample` is an example of the documents that will be filtered.
        """
        texts = [expression for expression in self.every("filter") if expression.strip()]
        if not texts:
            return None
        whole = texts[0] if len(texts) == 1 else " and ".join(f"({text})" for text in texts)
        return compile_filter(whole, sample)

    def node_filter(self) -> Callable[[Mapping[str, Any]], bool] | None:
        """Return a predicate for nodes from the `node-meta` parameters, or None without any."""
        wanted = [pair.partition(":")[::2] for pair in self.every("node-meta")]
        if not wanted:
            return None
        return lambda node: all(node["Meta"].get(name) == value for name, value in wanted)

    def variant(self) -> tuple[object, ...]:
        """Return a cache key made of the path and the parameters that affect the response body.

        The key does not cover the caller's rights.
        """
        pairs = (pair for pair in self.request.pairs if pair[0] not in _NOT_OF_THE_QUERY)
        return (self.request.raw_path, *pairs)


type ConsulHandler = Callable[[ConsulCall], Awaitable[Response]]
type ConsulRoute = tuple[str, str, ConsulHandler]
"""A route: its HTTP methods, its path after `/v1/`, and its handler."""


class BlockingQuery:
    """A read that may wait for a change: the index that the client knows, and the deadline.

    If `index` is 0, the read does not wait.
    """

    __slots__ = ("_check", "_loop", "_request", "_until_s", "index", "is_consistent", "is_over")

    def __init__(self, call: ConsulCall, check: Callable[[], None], jitter: float) -> None:
        """Read the query's index and wait time, and check the caller's right.

        `check` must raise if the caller may not read. It is called now and whenever rights change.
        `jitter`, from 0 to 1, extends the wait by up to a sixteenth, so that clients do not all
        time out together.
        """
        query = call.request.query
        self.index = (call.number("index") or 0) if query.get("index") else 0
        wait_ms = parse_duration_ms(query.get("wait") or "0")
        if wait_ms is None:
            raise InvalidArgumentError("Invalid wait time", field="wait")
        self.is_consistent = "consistent" in query
        if "stale" in query and self.is_consistent:
            raise InvalidArgumentError(
                "Cannot specify ?stale with ?consistent, conflicting semantics.", field="stale"
            )
        check()
        wait_ms = min(wait_ms or limits.CONSUL_WAIT_MS_DEFAULT, limits.CONSUL_WAIT_MS_MAX)
        self._request, self._check = call.request, check
        self._loop = asyncio.get_running_loop()
        self._until_s = self._loop.time() + wait_ms * (1 + jitter / 16) / 1000.0
        self.is_over = not self.index
        """Whether the response must be sent now, even if nothing changed."""

    def shorten(self, wait_ms: int) -> None:
        """Limit the remaining wait to `wait_ms`."""
        self._until_s = min(self._until_s, self._loop.time() + wait_ms / 1000.0)

    async def wait(self, change: Callable[[], Awaitable[object]]) -> None:
        """Wait for a change, or set `is_over` at the deadline. Raises as `Request.waiting`."""
        left_ms = max(0, int((self._until_s - self._loop.time()) * 1000))
        async with self._request.waiting(left_ms, self._check):
            try:
                async with asyncio.timeout_at(self._until_s):
                    await change()
            except TimeoutError:
                self.is_over = True
        if self._request.is_answered:
            raise ListenerLeft

    def permitted(self) -> Request | None:
        """Return the HTTP request, or None if its caller has since lost the right to read."""
        try:
            self._check()
        except SsGovernError:
            return None
        return self._request


class EqualQueries:
    """Groups identical waiting queries, so that the first to see a change answers them all."""

    def __init__(self) -> None:
        self._waiting: dict[object, dict[BlockingQuery, None]] = {}

    async def wait(
        self, kind: object, query: BlockingQuery, change: Callable[[], Awaitable[object]]
    ) -> None:
        """Wait for a change, together with the other queries that have the same `kind`.

        One query's response may be sent to all of them, so queries may share a `kind` only if they
        accept the same response.
        """
        equals = self._waiting.setdefault(kind, {})
        equals[query] = None
        try:
            await query.wait(change)
        finally:
            del equals[query]
            if not equals and self._waiting.get(kind) is equals:
                del self._waiting[kind]

    def answer(self, kind: object, query: BlockingQuery, response: Response) -> Response:
        """Send a new response to the queries that wait under `kind`, and return the response."""
        if equals := self._waiting.pop(kind, None):
            index = int(response.headers[_INDEX])
            requests = (
                blocking_query.permitted()
                for blocking_query in (query, *equals)
                if blocking_query.index < index
            )
            answer_together(filter(None, requests), response)
        return response


class SpanningIndex:
    """The Consul index of a list that spans shards, and so has no single revision.

    The index has two parts: a reading of the `ChangeClock`, and a checksum of the response. The
    reading alone is not enough, because a lagging node may return an old list with a recent
    reading. When the client later sends that index to another node, the checksum reveals that its
    list is out of date.
    """

    __slots__ = ("_clock", "digest", "since")

    def __init__(self, clock: ChangeClock, known: int) -> None:
        """`known` is the client's index."""
        number, self.digest = divmod(known, _DIGESTS)
        self._clock = clock
        self.since = number if clock.observe(number) else 0
        """The value that the `ChangeClock` had when the client received its index.

        It is 0 if that value cannot have come from this cluster.
        """

    def is_known(self, body: bytes) -> bool:
        """Whether the client probably has this response already, judging by its checksum."""
        return self.since > 0 and zlib.crc32(body) % _DIGESTS == self.digest

    def mark(self) -> int:
        """Return the clock value for a new response's index. Call it before reading the list."""
        now = self._clock.now()
        return now if now > self.since else self._clock.tick()

    def of(self, body: bytes, mark: int) -> int:
        """Return the Consul index of a new response.

        The index combines `mark`, a reading of the change clock, with a checksum of `body`.
        """
        return mark * _DIGESTS + zlib.crc32(body) % _DIGESTS
