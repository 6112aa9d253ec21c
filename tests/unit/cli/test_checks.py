"""Readiness checks for a program started by `run`."""

from __future__ import annotations

import asyncio

import click
import pytest
from support.ports import free_port
from support.waiting import until

from ssgovern.cli.run.checks import CheckSchedule, HttpCheck, Readiness, follow, parse_check


@pytest.mark.parametrize(
    ("text", "check"),
    [
        ("/healthz?deep=1", HttpCheck("", 8000, "/healthz?deep=1")),
        ("http://127.0.0.1:9000/healthz", HttpCheck("127.0.0.1", 9000, "/healthz")),
        ("https://[::1]", HttpCheck("::1", 443, "/", is_tls=True)),
    ],
)
def test_a_check_is_a_path_or_a_url(text: str, check: HttpCheck) -> None:
    """A check is a URL, or a path on the program's own port."""
    assert parse_check(text, 8000) == check


@pytest.mark.parametrize("text", ["healthz", "ftp://x/", "http://x:y/", "/a b", "/a\r\nX: y"])
def test_an_invalid_check_is_rejected(text: str) -> None:
    """A check that is not a valid path or URL is rejected."""
    with pytest.raises(click.BadParameter, match="give a path such as /healthz"):
        parse_check(text, 8000)


def test_an_invalid_host_only_fails_the_check() -> None:
    """A host name with an empty or overlong label fails the check without raising."""
    for host in ("my..host", f"{'a' * 64}.example"):
        readiness = Readiness(80, None, parse_check(f"http://{host}/", 80), timeout_s=5.0)
        assert asyncio.run(readiness.fault()) == f"{host!r} is not a valid host name"


def test_a_program_that_does_not_answer_is_reported_once() -> None:
    """An unresponsive program is reported once, and is ready as soon as it responds."""

    async def program() -> None:
        port = free_port()
        said: list[str] = []
        schedule = CheckSchedule(interval_s=0.01, failures=1, first_s=0.01, patience_s=0.05)
        following = asyncio.create_task(
            follow(
                Readiness(port, None, None, timeout_s=5.0),
                schedule,
                lambda fault: said.append(fault or "ready"),
                lambda fault: said.append(f"silent: {fault}"),
            )
        )
        await until(lambda: bool(said))
        closed = asyncio.Event()

        async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            assert await reader.read() == b""
            writer.close()
            await writer.wait_closed()
            closed.set()

        server = await asyncio.start_server(serve, "127.0.0.1", port)
        await until(lambda: len(said) > 1)
        await closed.wait()
        assert said == [f"silent: port {port}: Connection refused", "ready"]
        following.cancel()
        server.close()
        await server.wait_closed()

    asyncio.run(program())
