"""The access log, and the second comparison of `migrate check`."""

from __future__ import annotations

import asyncio
import gzip
from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, cast

import pytest

from ssgovern.bridges.migrate.check.comparison import lasting
from ssgovern.bridges.migrate.check.report import Observation, SideClient, _client_lines, by_kind
from ssgovern.bridges.migrate.nacos.check.access_log import AccessLog
from ssgovern.errors import InvalidArgumentError
from ssgovern.protocols.nacos.http.routes import dialect_of
from ssgovern.protocols.nacos.http.served import SERVED
from ssgovern.server.api.foreign.http import Router
from ssgovern.server.node.config.load import load_config


def line(request: str, status: int = 200, agent: str = "Nacos-Java-Client:v1.4.1") -> str:
    return (
        f'10.0.0.5 - - [31/Dec/2026:11:51:54 +0800] "{request} HTTP/1.1" {status} 9 2 {agent} -\r\n'
    )


LOG = "".join(
    (
        line("POST /nacos/v1/auth/users/login?username=ann"),
        line("PUT /nacos//v1/ns/instance/beat/?accessToken=hunter2"),
        line("GET /nacos/v1/cs/configs?dataId=a&tag=&ids="),
        line("GET /nacos/v1/cs/configs?dataId=a&tag=blue&accessToken=hunter2"),
        line("GET /nacos/actuator/prometheus", agent="Prometheus/2.53 (linux)") * 2,
        line("GET /nacos/wp-login.php", 404),
        line("GET /nacos/v2/ns/client/list", agent="ss-govern-migrate/0.7.0"),
        line("GET /nacos/v1/cs/communication/configWatchers", agent="Java/17"),
        line("POST /nacos/v1/ns/service/status", agent="Nacos-Server:2.0.4"),
        line("GET /nacos/js/main.js", agent="Mozilla/5.0 (X11)"),
        '::1 - - [31/Dec/2026] "GET /nacos/v1/ns/health/server HTTP/1.1" 200 9 "-" "x"\n',
    )
)


@pytest.mark.parametrize(
    "content",
    [LOG.encode(), LOG.encode("utf-8-sig"), LOG.encode("utf-16"), gzip.compress(LOG.encode())],
    ids=["plain", "bom", "utf-16", "gzip"],
)
def test_only_successful_requests_of_programs_count(tmp_path: Path, content: bytes) -> None:
    """A parameter that we reject counts as a route, and no query reaches the report."""
    (tmp_path / "log").write_bytes(content)
    log = AccessLog("/nacos")
    log.read(tmp_path / "log")
    found = list(log.observations())
    assert [observation.subject for observation in found] == [
        "GET /nacos/actuator/prometheus",
        "GET /nacos/v1/cs/configs?tag",
        "GET /nacos/v1/ns/health/server",
        "Nacos's console",
    ]
    assert "2 requests, last from 10.0.0.5 (Prometheus/2.53 (linux))" in found[0].problem
    assert "hunter2" not in str(found)
    assert (log.logins, log.agents) == ({"10.0.0.5"}, {"10.0.0.5": "Nacos-Java-Client:v1.4.1"})


@pytest.mark.parametrize("content", [b"INFO started\n", gzip.compress(LOG.encode())[:-20]])
def test_a_wrong_or_truncated_file_is_an_error(tmp_path: Path, content: bytes) -> None:
    """It must not pass as a log without unserved routes."""
    (tmp_path / "log").write_bytes(content)
    with pytest.raises(InvalidArgumentError, match=r"no line of an access log|cut off"):
        AccessLog("/nacos").read(tmp_path / "log")
    assert [observation.level for observation in AccessLog("/nacos").observations()] == [
        "unchecked"
    ]


@pytest.mark.parametrize(("minute", "agents", "fresh"), [(52, "ab", 1), (59, "ab", 0), (62, "", 0)])
def test_recent_callers_are_clients(tmp_path: Path, minute: int, agents: str, fresh: int) -> None:
    """Health checks and metrics make no client. Subfolders are read, but a loop is not followed."""
    (folder := tmp_path / "nacos-1").mkdir()
    (folder / "loop").symlink_to(tmp_path)
    (folder / "access_log.log").write_text(
        line("GET /nacos/v1/ns/instance/list", agent="a")
        + line("GET /nacos/v1/cs/configs?dataId=missing", 404, "b")
        + line("GET /nacos/v1/ns/operator/metrics", agent="c")
        + line("GET /nacos/actuator/prometheus", agent="d")
    )
    log = AccessLog("/nacos", datetime(2026, 12, 31, 3, tzinfo=UTC).timestamp() + 60 * minute)
    log.read(tmp_path)
    assert ([agent for _, agent in log.recent], log.fresh_files) == ([*agents], fresh)


def test_the_number_of_routes_is_bounded(tmp_path: Path) -> None:
    """The rest is still counted."""
    (tmp_path / "log").write_text("".join(line(f"GET /nacos/{n}") for n in range(3000)))
    log = AccessLog("/nacos")
    log.read(tmp_path / "log")
    assert (len(log.unserved), log.unserved.total()) == (1001, 3000)


def test_the_list_of_served_routes_is_the_ports() -> None:
    """Only the routes of users are left out, because they reject every request."""

    def routes(router: Router, path: str) -> Iterator[tuple[str, str]]:
        for method, (handler, _) in router._here.items():
            if method != "HEAD" and getattr(handler, "__name__", "") != "_no_users":
                yield method, path
        for segment, inner in router._fixed.items():
            yield from routes(inner, f"{path}/{segment}")

    config = load_config(None, {}, {"http.port": "7421"})
    assert set(routes(dialect_of(cast("Any", None), config).routes, "")) == SERVED


def test_a_difference_must_be_found_twice() -> None:
    """One that has gone, or has just appeared, is a change on its way."""
    gone, stays, new = (Observation("difference", "c", name, "", "") for name in "abc")

    async def second() -> list[Observation]:
        return [stays, new]

    assert asyncio.run(lasting([gone, stays], second, 0.001)) == [stays]


def test_the_most_used_versions_are_shown() -> None:
    """Regression: versions with one client each hid the version that most applications use."""
    rare = [SideClient("a", f"rare-{n}", True, (f"10.0.0.{n}",)) for n in range(9)]
    usual = [SideClient(f"z{n}", "usual", True, (f"10.0.1.{n}",)) for n in range(9)]
    assert "usual" in [*_client_lines("Nacos", [*rare, *usual])][1]


def test_routes_with_different_remedies_are_not_folded_together() -> None:
    """Regression: routes of beta releases and instances got the remedy for users."""
    remedies = ["common"] * 4 + ["users", "other", "other"]
    found = [
        Observation("blocker", "route", f"/{n}", "unserved", remedy)
        for n, remedy in enumerate(remedies)
    ]
    assert by_kind(found)[4:] == ["/4: unserved; users", "/5 (and 1 more): unserved; other"]
