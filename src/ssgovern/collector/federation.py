"""Answers a query from the data of all collectors, by merging their partial answers."""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Callable
from concurrent.futures import Executor
from contextlib import AbstractContextManager, nullcontext
from typing import Any, TypeVar, TypeVarTuple

from pydantic import ValidationError

from ssgovern.capabilities.telemetry import limits
from ssgovern.capabilities.telemetry.answers import (
    CollectorState,
    MissingCollector,
    TelemetryAnswer,
    TelemetryTotals,
)
from ssgovern.capabilities.telemetry.exchange import PARTIAL_PATH, AnswerBytes, post
from ssgovern.capabilities.telemetry.queries import (
    QUERIES,
    CollectorsQuery,
    Question,
    TelemetryQuery,
    TotalsQuery,
)
from ssgovern.collector.exposition import exposition_of
from ssgovern.collector.membership import CollectorMembership
from ssgovern.collector.merging import follow_up, merged
from ssgovern.collector.notable import NotableQuery
from ssgovern.collector.partials import PartialAnswer, read_partial
from ssgovern.collector.store.database import QueryScope
from ssgovern.collector.writer import TelemetryWriter
from ssgovern.errors import (
    InvalidArgumentError,
    LimitExceededError,
    OverloadedError,
    SsGovernError,
    UnavailableError,
    UnsupportedTypeError,
)
from ssgovern.sdk.telemetry.limits import TELEMETRY_CONNECT_MS
from ssgovern.transport.tls import TlsDialler
from ssgovern.wire.pb.telemetry_pb2 import CollectorAddress

A = TypeVar("A", bound=TelemetryAnswer)
T = TypeVar("T")
Ts = TypeVarTuple("Ts")

_SWITCH_S, _QUERY_SWITCH_S = sys.getswitchinterval(), 0.001
"""A query takes the interpreter's lock many times, and waits this long while others hold it."""


class Federation:
    """Answers queries from the data of all collectors.

    Use it only from the collector's event loop. The reading and merging run in `threads`.
    """

    def __init__(
        self,
        writer: TelemetryWriter,
        membership: CollectorMembership,
        threads: Executor,
        state: Callable[[], CollectorState],
        tls: TlsDialler | None,
        wall_ms: Callable[[], int],
    ) -> None:
        self._writer = writer
        self._membership = membership
        self._threads = threads
        self._state = state
        self._tls = tls
        self._wall_ms = wall_ms
        self._waiting = 0
        self._answers = AnswerBytes()
        self.origins: list[str] = []

    async def ask(self, query: TelemetryQuery[A]) -> A:
        """Answer a query that the collector itself asks, with no limit on what it may see.

        Raises SsGovernError.
        """
        return await self._answer(query, query.question(self._wall_ms(), None), lambda value: value)

    async def answer_json(self, body: bytes) -> bytes:
        """Answer a node's question."""
        query, question = parse_question(body)
        with self._priority_of(query):
            return await self._answer(query, question, lambda answer: encoded_answer(query, answer))

    async def partial_json(self, body: bytes) -> bytes:
        """Answer another collector's question from the local stores."""
        query, question = parse_question(body)
        with self._priority_of(query):
            return await self._in_thread(_json_of, await self._own_partial(query, question))

    def _priority_of(self, query: TelemetryQuery[Any]) -> AbstractContextManager[None]:
        return self._writer.priority.query() if query.focus.is_interactive else nullcontext()

    async def _yield_to_pages(self, query: TelemetryQuery[Any]) -> None:
        # The status is cheap, and a late one would make this collector look dead.
        if not (query.focus.is_interactive or isinstance(query, CollectorsQuery)):
            await self._writer.priority.resumed()

    async def _answer(
        self, query: TelemetryQuery[A], question: Question, finish: Callable[[A], T]
    ) -> T:
        # All of this is one job, because each job waits for the event loop and for a free thread.
        def conclude(now_ms: int) -> TelemetryQuery[A] | T:
            return follow_up(query, partials) or finish(merged(query, partials, missing, now_ms))

        missing: list[MissingCollector] = []
        with self._answers.share() as reserve:
            while True:
                await self._yield_to_pages(query)
                partials, also = await self._gather(query, question, reserve)
                missing = list({collector.id: collector for collector in missing + also}.values())
                await self._yield_to_pages(query)
                outcome = await self._in_thread(conclude, self._wall_ms())
                if not isinstance(outcome, TelemetryQuery):
                    return outcome
                query = outcome
                changes = {"kind": query.kind, "query": query.model_dump(exclude_defaults=True)}
                question = question.model_copy(update={**changes, "focus": query.focus})

    async def _gather(
        self, query: TelemetryQuery[Any], question: Question, reserve: Callable[[int], None]
    ) -> tuple[list[PartialAnswer], list[MissingCollector]]:
        outcomes: dict[str, PartialAnswer | SsGovernError] = {}

        async def fetch(peer: CollectorAddress | None) -> None:
            id_ = (peer or self._membership.own).id
            try:
                partial = (
                    self._own_partial(query, question)
                    if peer is None
                    else self._partial_of(peer, question, reserve)
                )
                outcomes[id_] = await partial
            except SsGovernError as error:
                outcomes[id_] = error

        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(fetch(None))
            shared = self._membership.own.store if query.action == "telemetry-read" else ""
            for peer in await self._membership.peers():
                # Skip a peer that uses the same store as this collector: the local partial already
                # includes that peer's spans and logs.
                if not shared or peer.store != shared:
                    tasks.create_task(fetch(peer))
        holders: dict[str, str] = {}
        for id_, outcome in sorted(outcomes.items()):
            origins = outcome.origins if isinstance(outcome, PartialAnswer) else ()
            if twins := {holders.setdefault(origin, id_) for origin in origins} - {id_}:
                why = f"it holds the same counts as {min(twins)}, from a backup: stop one of them"
                outcomes[id_] = UnavailableError(why)
        partials = [answer for answer in outcomes.values() if isinstance(answer, PartialAnswer)]
        if not partials:
            own = outcomes[self._membership.own.id]
            assert isinstance(own, SsGovernError), "there is no partial"
            raise own
        missing = [
            MissingCollector(id=id_, reason=outcome.message)
            for id_ in sorted(outcomes)
            if isinstance(outcome := outcomes[id_], SsGovernError)
        ]
        return partials, missing

    async def _own_partial(self, query: TelemetryQuery[Any], question: Question) -> PartialAnswer:
        scope = QueryScope(query.namespace, question.since_ms, question.until_ms, question.visible)
        partial = await self._in_thread(read_partial, self._writer, self._state(), scope, query)
        partial.origins = [] if query.action == "telemetry-read" else self.origins
        return partial

    async def _partial_of(
        self, peer: CollectorAddress, question: Question, reserve: Callable[[int], None]
    ) -> PartialAnswer:
        if not peer.is_available:
            raise UnavailableError("it is down or disabled")
        trust = None if self._tls is None else self._tls.trust(peer.host, peer.port)
        key, body = self._membership.query_key, question.model_dump_json().encode()
        timeout_ms = limits.TELEMETRY_QUERY_MS + TELEMETRY_CONNECT_MS
        encoded = await post(peer, trust, PARTIAL_PATH, key, body, timeout_ms, reserve)
        try:
            return await self._in_thread(PartialAnswer.model_validate_json, encoded)
        except ValidationError:
            raise UnavailableError(
                "its answer is not understood: does it run another version?"
            ) from None

    async def _in_thread(self, function: Callable[[*Ts], T], *args: *Ts) -> T:
        if self._waiting >= limits.TELEMETRY_QUERIES_MAX + limits.TELEMETRY_COLLECTORS_MAX:
            raise OverloadedError("too many queries are waiting in the collector: try again")
        self._waiting += 1
        sys.setswitchinterval(_QUERY_SWITCH_S)
        try:
            return await asyncio.get_running_loop().run_in_executor(self._threads, function, *args)
        finally:
            self._waiting -= 1
            if not self._waiting:
                sys.setswitchinterval(_SWITCH_S)


def parse_question(body: bytes) -> tuple[TelemetryQuery[Any], Question]:
    """Parse the JSON message (a `Question`) that carries a query; return the query and the message.

    Raises InvalidArgumentError, UnsupportedTypeError.
    """
    try:
        question = Question.model_validate_json(body)
        kind = NotableQuery if question.kind == NotableQuery.kind else QUERIES.get(question.kind)
        if kind is None:
            raise UnsupportedTypeError(f"this collector has no query {question.kind!r}: upgrade it")
        query = kind.model_validate(question.query)
        return query.focused(**dict(question.focus)), question
    except ValidationError as error:
        name = ".".join(map(str, error.errors()[0]["loc"]))[:100] or "body"
        raise InvalidArgumentError(
            f"this collector does not understand {name}", field=name
        ) from None


def encoded_answer(query: TelemetryQuery[Any], answer: TelemetryAnswer) -> bytes:
    """Return an answer as JSON, or as Prometheus's text if the query asks for that."""
    if isinstance(query, TotalsQuery) and query.raw:
        assert isinstance(answer, TelemetryTotals), "the query declares this type"
        return _bounded(exposition_of(answer, query.namespace))
    return _json_of(answer)


def _json_of(answer: TelemetryAnswer | PartialAnswer) -> bytes:
    return _bounded(answer.model_dump_json().encode())


def _bounded(encoded: bytes) -> bytes:
    if len(encoded) > (most := limits.TELEMETRY_ANSWER_BYTES_MAX):
        raise LimitExceededError(f"the answer exceeds {most} bytes: ask for less", limit=most)
    return encoded
