"""Kubeconfigs as people have them, and watches that end badly."""

from __future__ import annotations

import asyncio
import json
import threading
from collections.abc import Iterator
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest
from support.forked import run_forked
from support.waiting import until

from ssgovern.bridges.kubernetes.api import KubeApi, WatchedList
from ssgovern.bridges.kubernetes.credentials import find_access
from ssgovern.bridges.kubernetes.objects import SERVICES
from ssgovern.errors import ConfigError

KUBECONFIG = """
current-context: a
contexts: [{name: a, context: {cluster: a, user: a}}]
clusters: [{name: a, cluster: {server: "SERVER/"}}]
users: [{name: a, user: {tokenFile: token}}]
"""


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("token: 'hush", "no valid kubeconfig"),
        ("- hush", "no valid kubeconfig"),
        (KUBECONFIG.replace("current-context: a", ""), "the kubeconfig has a"),
        (KUBECONFIG.replace("tokenFile: token", "password: hush"), "`password` is not supported"),
        (KUBECONFIG.replace("tokenFile: token", "client-certificate-data: hush"), "is invalid"),
        (KUBECONFIG.replace("tokenFile", "client-certificate"), "No such file"),
    ],
)
def test_a_bad_kubeconfig_is_explained(tmp_path: Path, text: str, message: str) -> None:
    """The error names the cause, and quotes nothing from the file."""
    (tmp_path / "config").write_text(text)
    with pytest.raises(ConfigError, match=message) as raised:
        find_access(str(tmp_path / "config"), None)
    assert "hush" not in str(raised.value)


def test_a_plug_in_is_found_beside_its_kubeconfig(tmp_path: Path) -> None:
    """A relative command does not depend on the working directory."""
    text = KUBECONFIG.replace("tokenFile: token", "exec: {command: ./login}")
    (tmp_path / "config").write_text(text)
    (tmp_path / "login").write_text("""#!/bin/sh\necho '{"status": {"token": "t"}}'\n""")
    (tmp_path / "login").chmod(0o700)
    assert asyncio.run(find_access(str(tmp_path / "config"), None).token()) == "t"


def named(name: str) -> dict[str, object]:
    return {"metadata": {"name": name, "resourceVersion": "2", "labels": {"x": "a\u2028b"}}}


class ScriptedApi(ThreadingHTTPServer):
    """Answers each request with the next lines of `script`, and records the tokens."""

    script: list[list[object]]
    tokens: list[str]


class _Handler(BaseHTTPRequestHandler):
    server: ScriptedApi

    def do_GET(self) -> None:
        self.server.tokens.append(self.headers["authorization"])
        self.send_response(200)
        self.end_headers()
        for event in self.server.script.pop(0) if self.server.script else ():
            self.wfile.write(json.dumps(event, ensure_ascii=False).encode() + b"\n")

    def log_message(self, *_: object) -> None:
        """Keep the test's output clean."""


@pytest.fixture
def server() -> Iterator[ScriptedApi]:
    with ScriptedApi(("127.0.0.1", 0), _Handler) as made:
        made.tokens = []
        thread = threading.Thread(target=made.serve_forever)
        thread.start()
        yield made
        made.shutdown()
        thread.join()


def test_an_expired_watch_lists_again(server: ScriptedApi, tmp_path: Path) -> None:
    """Pages make one list, a missed deletion is found after 410, and a rotated token is used."""
    server.script = [
        [{"metadata": {"continue": "more"}, "items": [named("a")]}],
        [{"metadata": {"resourceVersion": "1"}, "items": [named("b")]}],
        [{"type": "ADDED", "object": named("c")}, {"type": "ERROR", "object": {"code": 410}}],
        [{"metadata": {"resourceVersion": "3"}, "items": [named("c")]}],
    ]
    address = f"http://127.0.0.1:{server.server_port}"
    (tmp_path / "config").write_text(KUBECONFIG.replace("SERVER", address))
    (tmp_path / "token").write_text("first\n")

    async def run() -> None:
        api = KubeApi(find_access(str(tmp_path / "config"), None), 60)
        watched = WatchedList(api, SERVICES, "shop")
        await watched.refresh()
        assert list(watched.current()) == ["a", "b"]
        (tmp_path / "token").write_text("second\n")
        following = asyncio.create_task(watched.follow())
        await until(lambda: list(watched.current()) == ["c"] and len(server.tokens) > 4)
        following.cancel()
        with suppress(asyncio.CancelledError):
            await following
        await api.close()

    asyncio.run(run())
    assert server.tokens[1:3] == ["Bearer first", "Bearer second"]


@pytest.mark.slow
def test_scale_outlasts_a_429_and_a_lost_connection(tmp_path: Path) -> None:
    """It obeys `Retry-After`, and repeats no request that was refused for good."""
    labels = {"labels": {"app": "orders", "version": "v2"}}
    deployment = named("orders-v2") | {"spec": {"template": {"metadata": labels}}}
    statuses = [429, 200, 0, 200, 200, 403]

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            self.rfile.read(int(self.headers.get("content-length", 0)))
            if status := statuses.pop(0):
                self.send_response_only(status)
                self.send_header("retry-after", "1")
                self.end_headers()
                self.wfile.write(json.dumps(named("") | {"items": [deployment]}).encode())

        do_PATCH = do_GET  # noqa: N815

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        thread = threading.Thread(target=server.serve_forever, args=(0.01,))
        thread.start()
        (tmp_path / "token").write_text("t")
        (file := tmp_path / "config").write_text(
            KUBECONFIG.replace("SERVER", f"http://127.0.0.1:{server.server_port}")
        )
        command = "kubernetes", "scale", "orders", "v2", "3", "--kubeconfig", str(file)
        done, refused = run_forked(*command), run_forked(*command)
        server.shutdown()
        thread.join()
    assert (done.returncode, done.stdout) == (0, "scaled default/orders-v2 to 3\n"), done.stderr
    assert "429 to GET" in done.stderr
    assert done.stderr.count("trying again in 1 s") == 2
    assert (refused.returncode, "trying again" in refused.stderr, statuses) == (1, False, [])
