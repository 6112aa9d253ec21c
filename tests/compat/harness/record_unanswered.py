"""Record the spans that real senders emit for calls that get no response.

Usage, after installers/telemetry.py:
`PYTHONPATH=tests:tests/compat python -m harness.record_unanswered`,
optionally with the names of some senders. It rewrites tests/unit/collector/unanswered/, which
test_unanswered_calls.py reads. Run it when a sender gets a new version.
"""

from __future__ import annotations

import json
import os
import socket
import struct
import sys
import tempfile
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import grpc
from google.protobuf.json_format import MessageToDict
from installers.telemetry import ROOT, SENDERS, TOOLS
from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import ExportTraceServiceRequest
from support.ports import free_port
from support.waiting import wait_until

from harness.programs import START_S_MAX, Program, is_listening
from ssgovern.wire.pb.skywalking_pb2 import SwSegment

RECORDINGS, _PROGRAMS = ROOT / "tests/unit/collector/unanswered", SENDERS / "unanswered"
_JAVA = (
    f"java -XX:TieredStopAtLevel=1 '-javaagent:{TOOLS}/java/opentelemetry-javaagent.jar'"
    f" -Duser.home=. -cp '{TOOLS}/unanswered/target/classes:{TOOLS}/unanswered/target/dependency/*'"
)
_SPRING = "--server.address=127.0.0.1 --server.port=$PORT"
_CALLS = {
    "answered": ("/call/ok", ""),
    "timed out": ("/call/hang", ""),
    "reset by the callee": ("/call/reset", ""),
    "left during a call": ("/call/hang", "close"),
}
"""The path of each situation, and how its caller leaves after 1.5 s."""
_ALL = _CALLS | {"left": ("/hang", "close"), "reset by the caller": ("/hang", "reset")}
_SENDERS = {
    "java-servlets": (
        f"{_JAVA} unanswered.Servlets {_SPRING}",
        _ALL | {"left an asynchronous handler": ("/hang-async", "reset")},
    ),
    "java-webflux": (f"{_JAVA} unanswered.Reactive {_SPRING}", _ALL),
    "java-gateway": (
        f"{_JAVA} unanswered.Reactive {_SPRING}",
        {name: (f"/gateway{path}", how) for name, (path, how) in _CALLS.items()},
    ),
    "java-dubbo": (
        f"{_JAVA} unanswered.Dubbo $PORT $OTHER_PORT",
        {name: call for name, call in _CALLS.items() if not call[1]},
    ),
    "go": (f"(cd '{TOOLS}/go' && go build -o $HOME/go '{_PROGRAMS}/main.go') && ./go $PORT", _ALL),
    "node": (f"node '{_PROGRAMS}/node.js' $PORT opentelemetry", _ALL),
    "skywalking-node": (f"node '{_PROGRAMS}/node.js' $PORT skywalking", _ALL),
    "skywalking-python": (f"sw-python run python '{_PROGRAMS}/flask_app.py' $PORT", _ALL),
}
_RESET = struct.pack("ii", 1, 0)
_TEXT_CHARS_MAX = 120
_received: list[tuple[float, dict[str, Any]]] = []
"""Each span or segment, with the time of its start in seconds."""


class _Handler(BaseHTTPRequestHandler):
    """The called service, and the receiver of OTLP."""

    def do_GET(self) -> None:
        if self.path == "/ok":
            self._answer()
        elif self.path == "/hang":
            time.sleep(5)
        else:
            self.connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _RESET)
            os.close(self.connection.detach())

    def do_POST(self) -> None:
        body = b""
        if "content-length" in self.headers:
            body = self.rfile.read(int(self.headers["content-length"]))
        while "transfer-encoding" in self.headers and (size := int(self.rfile.readline(), 16)):
            body += self.rfile.read(size + 2)[:-2]
        for resource in ExportTraceServiceRequest.FromString(body).resource_spans:
            for scope in resource.scope_spans:
                for span in scope.spans:
                    whole = {"scope": scope.scope.name, "span": MessageToDict(span)}
                    _received.append((span.start_time_unix_nano / 1e9, whole))
        self._answer()

    def _answer(self) -> None:
        self.wfile.write(b"HTTP/1.0 200 OK\r\ncontent-length: 0\r\n\r\n")


def _on_segments(segments: Iterator[bytes], _context: object) -> bytes:
    for segment in map(SwSegment.FromString, segments):
        start_ms = min(span.start_ms for span in segment.spans)
        _received.append((start_ms / 1000, {"segment": MessageToDict(segment)}))
    return b""


def _request(port: int, path: str, leaving: str) -> None:
    with socket.create_connection(("127.0.0.1", port)) as caller, suppress(TimeoutError):
        caller.sendall(f"GET {path} HTTP/1.1\r\nhost: 127.0.0.1:{port}\r\n\r\n".encode())
        if leaving == "reset":
            caller.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _RESET)
        caller.settimeout(1.5 if leaving else 30)
        caller.recv(65_536)


def _shortened(value: Any) -> Any:
    """Cut stack traces, which are long and name the machine's paths."""
    if isinstance(value, dict):
        return {key: _shortened(element) for key, element in value.items()}
    if isinstance(value, list):
        return [_shortened(element) for element in value]
    return value.partition("\n")[0][:_TEXT_CHARS_MAX] if isinstance(value, str) else value


def _record(name: str, place: Path, http_port: int, skywalking_port: int) -> None:
    (command, situations), port = _SENDERS[name], free_port()
    env = {
        "PATH": f"{TOOLS}/skywalking-python/bin:{os.environ['PATH']}",
        "HOME": str(place),
        "GOPATH": str(Path.home() / "go"),
        "GOCACHE": str(Path.home() / ".cache/go-build"),
        "NODE_PATH": f"{TOOLS}/node/node_modules:{TOOLS}/skywalking-node/node_modules",
        "PORT": str(port),
        "OTHER_PORT": str(free_port()),
        "CALLEE": f"http://127.0.0.1:{http_port}",
        "OTEL_EXPORTER_OTLP_ENDPOINT": f"http://127.0.0.1:{http_port}",
        "OTEL_BSP_SCHEDULE_DELAY": "200",
        "OTEL_LOGS_EXPORTER": "none",
        "OTEL_METRICS_EXPORTER": "none",
        "OTEL_NODE_RESOURCE_DETECTORS": "env",
        "SW_AGENT_COLLECTOR_BACKEND_SERVICES": f"127.0.0.1:{skywalking_port}",
    }
    program, periods = Program(command, place, env, place / f"{name}.log"), {}
    try:
        wait_until(partial(is_listening, port), program.log.read_text, START_S_MAX)
        _request(port, *situations["answered"])
        for situation, asked in situations.items():
            time.sleep(1)
            began_s = time.time()
            _request(port, *asked)
            time.sleep(2.5)
            periods[situation] = began_s - 0.5, time.time()
        time.sleep(3)
    finally:
        program.kill()
    lines = [
        json.dumps({"situation": situation, **_shortened(message)})
        for situation, (since_s, until_s) in periods.items()
        for at_s, message in _received
        if since_s <= at_s < until_s
    ]
    (RECORDINGS / f"{name}.jsonl").write_text("".join(f"{line}\n" for line in lines))
    print(f"{name}: {len(lines)} spans or segments")


def main() -> None:
    http = ThreadingHTTPServer(("127.0.0.1", 0), _Handler)
    threading.Thread(target=http.serve_forever, daemon=True).start()
    methods = {"collect": grpc.stream_unary_rpc_method_handler(_on_segments)}
    handler = grpc.method_handlers_generic_handler(
        "skywalking.v3.TraceSegmentReportService", methods
    )
    skywalking = grpc.server(ThreadPoolExecutor(4), [handler])
    skywalking_port = skywalking.add_insecure_port("127.0.0.1:0")
    skywalking.start()
    with tempfile.TemporaryDirectory() as place:
        for name in sys.argv[1:] or _SENDERS:
            _record(name, Path(place), http.server_port, skywalking_port)
    skywalking.stop(0)


if __name__ == "__main__":
    main()
