"""Python services show their SQL statements and Redis commands, with real servers."""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import httpx
import pytest
from support.databases import postgresql
from support.forked import run_forked
from support.ports import free_port
from support.processes import NodeProcess
from support.tutorials import DOCS, Reader, blocks
from support.waiting import wait_until

pytestmark = pytest.mark.slow

PAGE = "guides/monitoring/statements.md"
_REPORTING = {"SS_GOVERN_REPORT": "on", "SS_GOVERN_REPORT_INTERVAL": "0.5"}
_COLLECTOR = {
    "SS_GOVERN_TELEMETRY_START": "auto",
    "SS_GOVERN_TELEMETRY_HTTP_PORT": "0",
    "SS_GOVERN_TELEMETRY_GRPC_PORT": "0",
    "SS_GOVERN_TELEMETRY_FREE_BYTES": "0",
}


def test_the_guide_finds_a_slow_query_in_django(tmp_path: Path) -> None:
    """Its commands print what it shows, and the Chinese guide has the same."""
    assert blocks(f"zh/{PAGE}") == blocks(f"en/{PAGE}")
    Reader(tmp_path).follow(str(DOCS / "en" / PAGE), _REPORTING | _COLLECTOR)


class Shop:
    """A node with access control, PostgreSQL, Redis, and the services that call them."""

    def __init__(self, stack: ExitStack, place: Path) -> None:
        self.stack, self.place, self.http_port = stack, place, free_port()
        self.database, self.redis_port = stack.enter_context(postgresql()), free_port()
        redis = "redis-server", "--port", str(self.redis_port), "--bind", "127.0.0.1"
        self.start(*redis, "--save", "", "--requirepass", "hush")
        init = run_forked("access", "init", "-d", str(place / "data"), "--json")
        self.admin, self.otlp_port = json.loads(init.stdout)["token"], free_port()
        options = f"--http-port={self.http_port}", f"--telemetry-http-port={self.otlp_port}"
        collector = "--telemetry-start=auto", "--telemetry-grpc-port=0", "--telemetry-free-bytes=0"
        self.node = NodeProcess(place / "data", *options, *collector)
        self.node.start()
        stack.callback(self.node.kill, 15)
        self.http = stack.enter_context(httpx.Client(trust_env=False, timeout=120))
        wait_until(lambda: self.run("telemetry status").returncode == 0, self.node.said, 120)

    def start(self, *command: str, **environ: str) -> None:
        with (self.place / "programs.log").open("ab") as log:
            process = subprocess.Popen(
                command, stdout=log, stderr=log, env=os.environ | environ, cwd=Path(__file__).parent
            )
        self.stack.enter_context(process)
        self.stack.callback(process.kill)

    def run(self, words: str, token: str = "", *more: str) -> Any:
        environ = {"SS_GOVERN_SERVER": self.node.address, "SS_GOVERN_TOKEN": token or self.admin}
        return run_forked(*words.split(), *more, env=os.environ | environ)

    def token(self, role: str, *grants: tuple[str, str]) -> str:
        rights = [f"--grant=default default/{service} {action}" for service, action in grants]
        assert self.run(f"access roles set {role}", "", *rights).returncode == 0
        created = self.run(f"access tokens create --role {role} --json")
        return str(json.loads(created.stdout)["token"])

    def ask(self, path: str, token: str = "") -> httpx.Response:
        headers = {"authorization": f"Bearer {token or self.admin}"}
        url = f"http://127.0.0.1:{self.http_port}/{path}"
        return self.http.get(url, headers=headers).raise_for_status()

    def serve(self, service: str, **environ: str) -> str:
        """Start a service with only the rights to register and to read itself; return its URL."""
        port, token = (
            str(free_port()),
            self.token(service, (service, "register"), (service, "read")),
        )
        self.start(
            *(sys.executable, "-m", "uvicorn", "database_programs:app", "--port", port),
            DATABASE=self.database.url.replace("@", ":hush@"),
            REDIS=f"redis://:hush@127.0.0.1:{self.redis_port}",
            SERVICE=service,
            PORT=port,
            SS_GOVERN_SERVER=self.node.address,
            SS_GOVERN_TOKEN=token,
            OTEL_EXPORTER_OTLP_HEADERS=f"Authorization=Bearer%20{token}",
            **_REPORTING | environ,
        )
        wait_until(lambda: port in self.run(f"get {service}").stdout, self.said, 120)
        return f"http://127.0.0.1:{port}"

    def statements(self, options: str, token: str = "") -> dict[str, dict[str, Any]]:
        answer = json.loads(self.run(f"telemetry statements --json {options}", token).stdout)
        return {row["statement"]: row for row in answer["statements"]}

    def said(self) -> str:
        return (self.place / "programs.log").read_text()[-3000:]


@pytest.fixture(scope="module")
def shop(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Shop]:
    if not shutil.which("redis-server"):
        pytest.skip("redis-server is not installed: apt-get install redis-server")
    with ExitStack() as stack:
        yield Shop(stack, tmp_path_factory.mktemp("statements"))


def test_sqlalchemy_and_redis_show_in_traces_without_values(shop: Shop) -> None:
    """Every call counts once, spans are bounded, and only readers of the caller's traces see it."""
    url = shop.serve("cart", SS_GOVERN_REPORT_TRACE_SHARE="0")
    paths = "/blocking", "/awaiting?count=10000"
    slow, long = (shop.http.get(url + path).raise_for_status().json() for path in paths)
    reader = shop.token("cart-reader", ("cart", "telemetry-read"))
    expected = {
        "select pg_sleep(?), ?": (1, 0),
        "select cast(? as integer)": (1, 1),
        "select upper(?)": (10_000, 0),
        **dict.fromkeys(("SET", "GET", "PIPELINE"), (1, 0)),
    }

    def figures() -> dict[str, tuple[int, int]]:
        rows = shop.statements("--caller cart", reader)
        return {text: (row["calls"], row["errors"]) for text, row in rows.items()}

    wait_until(lambda: figures() == expected, lambda: (figures(), shop.said()), 120)
    assert shop.statements("--frequent --top 1", reader)["select upper(?)"]["trace_id"] == long
    assert shop.statements("--caller cart")["select pg_sleep(?), ?"]["trace_id"] == slow

    def spans_of(trace: str) -> list[dict[str, Any]]:
        answer = shop.ask(f"api/v1/telemetry/traces/{trace}", reader)
        assert "hush" not in answer.text
        return sorted(answer.json()["spans"], key=lambda span: span["start_us"])

    wait_until(lambda: spans_of(long)[0]["kind"] == "server", shop.said)
    request, *calls = spans_of(long)
    assert request["attributes"]["ssg.statements"] == "10001"
    assert 100 < len(calls) <= 120
    request, *calls = spans_of(slow)
    assert [(span["name"], span["parent_id"], span["failed"]) for span in calls] == [
        (name, request["span_id"], "cast" in name)
        for name in ("select pg_sleep(?), ?", "select cast(? as integer)", "SET", "PIPELINE")
    ]

    databases = f"postgresql@127.0.0.1:{shop.database.port}", f"redis@127.0.0.1:{shop.redis_port}"
    topology = shop.run("telemetry topology").stdout
    assert all(re.search(f"cart +{name}", topology) for name in databases), topology
    outsider = shop.token("outsider", ("postgresql*", "telemetry-read"))
    assert shop.statements(databases[0], outsider) == {}
    assert "a report failed" not in shop.said()


def test_nothing_counts_twice_beside_opentelemetry(shop: Shop) -> None:
    """It records psycopg and Redis, and the SDK adds asyncpg's statements to its traces."""
    endpoint = f"http://127.0.0.1:{shop.otlp_port}/v1/traces"
    url = shop.serve("traced", OTEL_EXPORTER_OTLP_TRACES_ENDPOINT=endpoint)
    paths = "/blocking", "/awaiting?count=7"
    _, trace = (shop.http.get(url + path).raise_for_status().json() for path in paths)

    def figures() -> dict[str, tuple[int, bool]]:
        rows = json.loads(shop.run("telemetry statements --json --caller traced").stdout)
        wanted = ("select pg_sleep", "select upper", "GET ?")
        found = [row for row in rows["statements"] if row["statement"].startswith(wanted)]
        assert len(found) == len({row["statement"] for row in found}), found
        return {row["statement"]: (row["calls"], bool(row["route"])) for row in found}

    expected = {"select pg_sleep(?), ?": (1, False), "select upper(?)": (7, True)}
    wait_until(lambda: expected.items() < figures().items(), lambda: (figures(), shop.said()), 120)
    assert not shop.statements("--caller traced").keys() & {"GET", "SET", "PIPELINE"}

    def queries() -> list[dict[str, Any]]:
        spans = shop.ask(f"api/v1/telemetry/traces/{trace}").json()["spans"]
        requests = {span["span_id"] for span in spans if span["kind"] == "server"}
        return [span for span in spans if span["parent_id"] in requests and "upper" in span["name"]]

    wait_until(lambda: len(queries()) == 7, queries)
