"""Builders of telemetry, and collectors without a process or in one of their own."""

from __future__ import annotations

import atexit
import itertools
import math
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from contextlib import ExitStack, suppress
from functools import cache
from pathlib import Path
from typing import Any

import httpx
import psutil
from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import ExportTraceServiceRequest

from ssgovern.capabilities.telemetry.answers import CollectorState
from ssgovern.capabilities.telemetry.queries import CollectorsQuery, Question, TelemetryQuery
from ssgovern.capabilities.telemetry.settings import TelemetrySettings
from ssgovern.collector.federation import encoded_answer, parse_question
from ssgovern.collector.ingest.deliveries import Signal, TelemetryDelivery
from ssgovern.collector.merging import follow_up, merged
from ssgovern.collector.partials import PartialAnswer, read_partial
from ssgovern.collector.store.claims import RequestClaims
from ssgovern.collector.store.counts import CountStore
from ssgovern.collector.store.database import QueryScope
from ssgovern.collector.store.segments import DuckRecords
from ssgovern.collector.writer import Stored, TelemetryWriter
from ssgovern.errors import SsGovernError
from ssgovern.sdk.telemetry.collectors import PROTOBUF, REPORT_PATH
from ssgovern.wire.pb import telemetry_pb2 as pb
from support.processes import EXIT_S_MAX, NodeProcess, free_port
from support.waiting import wait_until

NOW_MS = 1_800_000_000_000
"""A whole hour."""
SERVER, CLIENT = 2, 3
_numbers = itertools.count(1)


def calls(peer: str, seconds: Iterable[float], time_ms: int = NOW_MS, **fields: Any) -> Any:
    """Return successful outgoing calls with these durations, unless `fields` say otherwise."""
    cells = Counter(math.floor(16 * math.log2(second)) for second in seconds)
    fields = {"status_class": 2, **fields}
    return pb.ReportedCalls(
        time_ms=time_ms, peer=peer, cells=list(cells), counts=list(cells.values()), **fields
    )


def report(service: str, **fields: Any) -> bytes:
    """Return a report, by default the first of a new reporter."""
    defaults = {"reporter": next(_numbers).to_bytes(16), "sequence": 1, "namespace": "default"}
    return pb.TelemetryReport(service=service, **{**defaults, **fields}).SerializeToString()


def key_values(attributes: Mapping[str, str | int]) -> list[dict[str, Any]]:
    """Return OTLP's form of attributes."""
    return [
        {"key": key, "value": {"int_value" if isinstance(value, int) else "string_value": value}}
        for key, value in attributes.items()
    ]


def span(
    kind: int = SERVER,
    attributes: Mapping[str, str | int] = {},
    *,
    ms: float = 10,
    at_ms: int = NOW_MS - 1000,
    **fields: Any,
) -> dict[str, Any]:
    """Return an OTLP span, by default the root of a new trace."""
    number = next(_numbers)
    return {
        "trace_id": number.to_bytes(16),
        "span_id": number.to_bytes(8),
        "name": "work",
        "kind": kind,
        "start_time_unix_nano": at_ms * 10**6,
        "end_time_unix_nano": at_ms * 10**6 + int(ms * 1e6),
        "attributes": key_values(attributes),
        **fields,
    }


def spans_of(service: str, *spans: dict[str, Any], resource: Mapping[str, str] = {}) -> bytes:
    """Return an OTLP request."""
    attributes = key_values({"service.name": service, **resource})
    group = {"resource": {"attributes": attributes}, "scope_spans": [{"spans": spans}]}
    return ExportTraceServiceRequest(resource_spans=[group]).SerializeToString()


class Stores:
    """A collector's writer and stores with a clock that the test sets. Use with `closing`."""

    def __init__(
        self,
        directory: Path,
        now_ms: int = NOW_MS,
        records: Any = None,
        forwarder: Any = None,
        claims: RequestClaims | None = None,
        **settings: Any,
    ) -> None:
        directory.mkdir(exist_ok=True)
        self.now_ms, self.started_ms = now_ms, 0
        self.free_bytes = 1 << 40
        chosen = TelemetrySettings.model_construct(**settings)
        self.writer = TelemetryWriter(
            CountStore(directory, 128 << 20, chosen.series),
            records or DuckRecords(directory / "records", 128 << 20),
            chosen,
            lambda: self.free_bytes,
            forwarder,
            claims,
        )
        self.maintain()

    def close(self) -> None:
        self.writer.close()

    def maintain(self, later_s: int = 0) -> None:
        """Let time pass, and run the upkeep."""
        self.now_ms += later_s * 1000
        self.writer.maintain(self.now_ms // 1000)

    def send(self, signal: Signal, body: bytes, **options: Any) -> Stored:
        """Store one request, or raise its error."""
        [outcome] = self.writer.write([TelemetryDelivery(signal, body, **options)], self.now_ms)
        if isinstance(outcome, SsGovernError):
            raise outcome
        return outcome

    def part(self, query: TelemetryQuery[Any], question: Question) -> PartialAnswer:
        """Return this collector's part as another collector receives it."""
        scope = QueryScope(query.namespace, question.since_ms, question.until_ms, question.visible)
        state = CollectorState(
            **dict.fromkeys(("id", "version", "http_address", "grpc_address", "problem"), ""),
            **dict.fromkeys(("queued_bytes", "disk_bytes", "resident_bytes"), 0),
            started_ms=self.started_ms,
            **self.writer.records.history._asdict(),
            stored={},
            losses=[],
        )
        part = read_partial(self.writer, state, scope, query)
        return PartialAnswer.model_validate_json(part.model_dump_json())

    def ask(self, query: TelemetryQuery[Any], *others: Stores, visible: Any = None) -> Any:
        """Answer a query for this collector and others."""
        question = query.question(self.now_ms, visible)
        return self._merged(query, question, (self, *others))

    def _merged(self, query: TelemetryQuery[Any], question: Question, every: Any) -> Any:
        partials = [store.part(query, question) for store in every]
        if (second := follow_up(query, partials)) is not None:
            return self._merged(second, question, every)
        return merged(query, partials, [], self.now_ms)

    def answer(self, encoded: bytes) -> bytes:
        """Answer a node's question."""
        query, question = parse_question(encoded)
        return encoded_answer(query, self._merged(query, question, [self]))

    def losses(self) -> dict[tuple[str, str], int]:
        """Return the counted losses by what and why."""
        found: Counter[tuple[str, str]] = Counter()
        for loss in self.ask(CollectorsQuery()).collectors[0].losses:
            found[loss.what, loss.why] += loss.count
        return dict(found)


@cache
def sample_stores() -> Stores:
    """Return stores with a little of everything from now, in the trace 111…1. Do not write."""
    directory = tempfile.mkdtemp()
    atexit.register(shutil.rmtree, directory)
    stores = Stores(Path(directory))
    stores.now_ms = at_ms = now_ms() - 1000
    one = {"trace_id": b"\x11" * 16, "span_id": b"\x01" * 8}
    body = report(
        "web",
        calls=[calls("orders", [0.01], at_ms)],
        spans=[{**one, "start_us": at_ms * 1000}],
        logs=[{**one, "time_us": at_ms * 1000}],
        samples=[{"time_ms": at_ms, "name": name} for name in ("system.load", "process.threads")],
    )
    stores.send("report", body)
    return stores


class CollectorProcess:
    """`ss-govern telemetry`; may be killed and started again."""

    def __init__(self, directory: Path, node: str, *arguments: str, log: Path) -> None:
        # The ports after the first are for further processes.
        self.port, self.grpc_port, self.log = free_port(4), free_port(), log
        self._command = [
            *(sys.executable, "-m", "ssgovern.cli.main", "telemetry", "-s", node),
            *("--dir", str(directory), "--free-bytes", "0"),
            *("--http-port", str(self.port), "--grpc-port", str(self.grpc_port), *arguments),
        ]
        self.process: subprocess.Popen[bytes] | None = None

    def start(self, **environ: str) -> None:
        """Start it without waiting until it serves."""
        with self.log.open("ab") as log:
            self.process = subprocess.Popen(
                self._command, stdout=log, stderr=log, env={**os.environ, **environ}
            )

    def kill(self, number: signal.Signals = signal.SIGKILL) -> int | None:
        """Send a signal and wait for its end; return its exit code."""
        process, self.process = self.process, None
        if process is None:
            return None
        process.send_signal(number)
        return process.wait(EXIT_S_MAX)


class Watched:
    """A node with an HTTP port, and the telemetry that it serves."""

    def __init__(self, stack: ExitStack, place: Path, *arguments: str, **client: Any) -> None:
        port = free_port()
        self.node = NodeProcess(place / "data", "--http-port", str(port), *arguments)
        self.url = f"http{'s' * ('verify' in client)}://127.0.0.1:{port}/api/v1/telemetry/"
        self.http = stack.enter_context(httpx.Client(trust_env=False, timeout=60, **client))
        self.headers: dict[str, str] = {}
        self.node.start()
        stack.callback(self.node.kill, signal.SIGTERM)

    def get(self, path: str) -> Any:
        return self.http.get(self.url + path, headers=self.headers).json()

    def collectors(self, count: int) -> list[Any]:
        """Wait until so many collectors answer."""
        found: list[Any] = []

        def answer() -> bool:
            with suppress(httpx.TransportError):
                found[:] = self.get("status").get("collectors", ())
            return len(found) == count

        wait_until(answer, self.node.said, seconds=120)
        return found

    def edges(self) -> dict[tuple[str, str], int]:
        return {
            (edge["caller"], edge["callee"]): edge["calls"]
            for edge in self.get("topology")["edges"]
        }

    def child(self) -> psutil.Process:
        assert self.node._process is not None
        [child] = psutil.Process(self.node._process.pid).children()
        return child


def post_report(http: httpx.Client, base_url: str, body: bytes, token: str = "") -> int:
    """Send a report; return the status, or 0 if there is no answer."""
    headers = {"content-type": PROTOBUF, **({"authorization": f"Bearer {token}"} if token else {})}
    try:
        return http.post(base_url + REPORT_PATH, content=body, headers=headers).status_code
    except httpx.TransportError:
        return 0


def edges_in(graph: Any) -> dict[Sequence[str], int]:
    """Return the number of calls of each edge of a topology."""
    return {(edge.caller, edge.callee): edge.calls for edge in graph.edges}


def now_ms() -> int:
    """Return the real time."""
    return int(time.time() * 1000)
