"""How long the governed HTTP clients reuse an idle connection."""

from __future__ import annotations

import time
from contextlib import ExitStack, closing

from support.callees import FACES, HttpCallee, RpcCallee, publish_rules

import ssgovern

_PAUSE_S = 1.05
"""Just longer than the default idle time."""


def test_only_http_1_to_an_instance_reconnects_after_a_second(
    registry: ssgovern.blocking.Registry, service: str
) -> None:
    """A rule's `idle`, an outside host and HTTP/2 keep their connections."""
    with ExitStack() as stack:
        callees = {case: HttpCallee("a", 200) for case in ("usual", "ruled", "outside")}
        rpc = RpcCallee("a", 200)
        for callee in (*callees.values(), rpc):
            stack.callback(callee.stop)
        hosts = {case: f"{service}-{case}" for case in ("usual", "ruled")}
        for case, host in hosts.items():
            registry.register(host, host="127.0.0.1", port=callees[case].port)
        hosts["outside"] = f"127.0.0.1:{callees['outside'].port}"
        registry.register(service, host="127.0.0.1", port=rpc.port)
        rule = "{connections: {idle: 1m}}"
        publish_rules(registry, f"kind: call\nservice: {hosts['ruled']}\nrules: [{rule}]")
        faces = {
            name: stack.enter_context(closing(make(registry)))
            for name, make in FACES.items()
            if "grpc" not in name
        }
        http2 = ssgovern.httpx.blocking_client(registry, http1=False, http2=True)
        stack.enter_context(http2)

        def stream_of_http2() -> object:
            headers = {"content-type": "application/grpc", "te": "trailers"}
            return http2.post(f"http://{service}/a/b", headers=headers).extensions["network_stream"]

        def connects(name: str, case: str) -> bool:
            before = set(callees[case].connections)
            assert faces[name].call(hosts[case], "/post", body=b"17") == (200, b"a")
            return bool(callees[case].connections - before)

        stream, calls = stream_of_http2(), [(name, case) for case in hosts for name in faces]
        assert all(connects(*call) for call in calls)
        time.sleep(_PAUSE_S)
        assert {call for call in calls if connects(*call)} == {(name, "usual") for name in faces}
        assert stream_of_http2() is stream
