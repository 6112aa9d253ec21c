"""Routing, credentials and the copy of services that the foreign protocols share."""

from __future__ import annotations

import asyncio
import json
from contextlib import suppress
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st
from support.foreign import GUARDED, Served, with_protocols

from ssgovern import limits
from ssgovern.errors import (
    ConfigError,
    InvalidArgumentError,
    OverloadedError,
    TooManyAttemptsError,
    UnauthenticatedError,
)
from ssgovern.model import ServiceKey
from ssgovern.runtime.real import RealRuntime
from ssgovern.sdk.client.admin.access import AccessAdministration
from ssgovern.server.api.foreign.callers import Callers
from ssgovern.server.api.foreign.http import Router, json_bytes, parse_json, parse_pairs
from ssgovern.server.api.foreign.port_topics import ChangeClock, PortTopics
from ssgovern.server.api.foreign.tickets import Tickets
from ssgovern.server.api.http.port.auth import PasswordVerifier
from ssgovern.server.api.topics.copies import ServiceCopy


@pytest.mark.parametrize(
    ("path", "found"),
    [
        ("/apps/delta", {"GET": ("delta", {}), "POST": ("app", {"app": "delta"})}),
        ("//apps/a%2Fb%253A/", dict.fromkeys(("GET", "POST"), ("app", {"app": "a/b%3A"}))),
        ("/kv/a//b%2Fc/", {"PUT": ("kv", {"key": "a//b/c/"})}),
        ("/kv", {"PUT": ("kv", {"key": ""})}),
        ("/apps/a/b", {}),
    ],
)
def test_routes(path: str, found: dict) -> None:
    """Fixed segments win, segments are decoded once, and the rest of a path keeps its slashes."""
    router = Router()
    router.add("GET", "/apps/delta", "delta")
    router.add("GET POST", "/apps/{app}", "app")
    router.add("PUT", "/kv/{key...}", "kv")
    assert router.find(path) == found


@given(
    st.binary()
    | st.sampled_from(
        [b'"\\ud800"', b'"\xed\xa0\x80"', b"NaN", b"[" * 100_000, b"a=%ff", b"1" * 5000]
    )
)
def test_parsed_input_can_always_be_encoded(body: bytes) -> None:
    """JSON and forms are rejected, or hold only text that UTF-8 can express."""
    for parse in (parse_json, parse_pairs):
        with suppress(InvalidArgumentError):
            assert json.dumps(parse(body), ensure_ascii=False).encode()


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "utf-16-be", "utf-32"])
def test_json_is_read_in_every_unicode_encoding(encoding: str) -> None:
    """A BOM, UTF-16 or CRLF gives the same value, and writing it again gives compact UTF-8."""
    value = parse_json('{"名":\r\n["é", 1.5]}'.encode(encoding))
    assert json_bytes(value) == '{"名":["é",1.5]}'.encode()
    assert json_bytes([value, "\ud800"]) == '[{"名":["é",1.5]},"?"]'.encode()


def test_json_is_not_nested_deeply() -> None:
    """Many values side by side are accepted, but no nesting that could overflow the stack later."""
    assert parse_json(json.dumps([[{}]] * 100)) == [[{}]] * 100
    with pytest.raises(InvalidArgumentError, match="nested deeper"):
        parse_json('{"a":[' * 20 + "]}" * 20)


def test_the_change_clock_never_goes_back() -> None:
    """Numbers rise past the wall clock, earlier numbers and plausible numbers of other nodes."""
    wall = [1_000]
    clock = ChangeClock(lambda: wall[0])
    assert [clock.now(), clock.tick(), clock.tick(), clock.now()] == [1_000, 1_001, 1_002, 1_002]
    wall[0] = 500
    assert (clock.observe(2_000), clock.tick()) == (True, 2_001)
    assert (clock.observe(10**12), clock.now()) == (False, 2_001)


def callers_of(
    served: Served, passwords: PasswordVerifier | None = None, runtime: RealRuntime | None = None
) -> Callers:
    node, runtime = served.node, runtime or RealRuntime()
    tickets = Tickets(node.access, runtime.wall_ms, lambda: [b"key"], lambda: [b"key"])
    passwords = passwords or node.access_commands.passwords
    return Callers("test", node.access, passwords, tickets, runtime, "")


def test_tickets_and_passwords(tmp_path: Path) -> None:
    """A ticket is valid at any node until it expires or the password changes; guessing is slow."""

    async def body(served: Served) -> None:
        access = AccessAdministration(served.registry)
        here, there = callers_of(served), callers_of(served)
        await access.set_user("a.n", create=True, password="long enough", roles=["reader"])
        ticket = await here.log_in("a.n", "long enough", "::1", 60_000)
        assert there.by_token(ticket, "::1").principal.name == "a.n"
        expired = await here.log_in("a.n", "long enough", "::1", -1)
        for wrong in ("", expired, ticket[:-1], "sst.", "sst.é.1.2"):
            with pytest.raises(UnauthenticatedError):
                there.by_token(wrong, "::1")
        await access.set_user("a.n", password="another password")
        with pytest.raises(UnauthenticatedError):
            there.by_token(ticket, "::1")
        guesses = [here.by_password("a.n", f"guess {n}", "::1") for n in range(6)]
        failures = await asyncio.gather(*guesses, return_exceptions=True)
        assert [type(failure) for failure in failures] == [
            *[UnauthenticatedError] * 5,
            TooManyAttemptsError,
        ]

    with_protocols(tmp_path, "", body, GUARDED)


def test_a_remembered_password_is_throttled_too(tmp_path: Path) -> None:
    """A throttled address cannot tell a right guess from a wrong one; other addresses go on."""

    async def body(served: Served) -> None:
        access = AccessAdministration(served.registry)
        runtime = RealRuntime()
        runtime.wall_ms = lambda: 1_000
        callers = callers_of(served, runtime=runtime)
        await access.set_user("ann", create=True, password="long enough", roles=["reader"])
        await callers.by_password("ann", "long enough", "127.0.0.1")
        for number in range(limits.HTTP_LOGIN_FAILURES_MAX):
            with pytest.raises(UnauthenticatedError):
                await callers.by_password("ann", f"wrong {number}", "127.0.0.2")
        with pytest.raises(TooManyAttemptsError):
            await callers.by_password("ann", "long enough", "127.0.0.2")
        assert (await callers.by_password("ann", "long enough", "127.0.0.3")).principal

    with_protocols(tmp_path, "", body, GUARDED)


def test_a_password_that_changes_during_a_log_in_gets_no_ticket(tmp_path: Path) -> None:
    """The old password does not earn a ticket that is signed with the new one's hash."""

    async def body(served: Served) -> None:
        node, access = served.node, AccessAdministration(served.registry)

        class SlowVerifier:
            async def verify(self, hashed: str, password: str) -> bool:
                await access.set_user("ann", password="another password")
                return await node.access_commands.passwords.verify(hashed, password)

        await access.set_user("ann", create=True, password="long enough", roles=["reader"])
        callers = callers_of(served, SlowVerifier())
        with pytest.raises(UnauthenticatedError):
            await callers.log_in("ann", "long enough", "::1", 60_000)

    with_protocols(tmp_path, "", body, GUARDED)


def test_the_copy_is_bounded(tmp_path: Path) -> None:
    """At the limit, the least recently read service is dropped, but never one in use."""

    async def body(served: Served) -> None:
        cache = PortTopics(served.node.topics, ServiceCopy, RealRuntime().wall_ms)
        a, b, c, d = (ServiceKey("default", "default", name) for name in "abcd")
        for key in (a, b, a, c):
            await cache.read(key)
        assert [cache.peek(key) is not None for key in (a, b, c)] == [True, False, True]
        for key in (a, c):
            (await cache.follow(key)).listeners[print] = None
        with pytest.raises(OverloadedError):
            await cache.read(d)

    with_protocols(tmp_path, "", body, {"limits.followed_max": "2"})


def test_the_copy_outgrows_one_session(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A node follows more services than one session may, and sees a change of each."""
    monkeypatch.setattr(limits, "SUBSCRIPTIONS_PER_SESSION_MAX", 2)

    async def body(served: Served) -> None:
        cache = PortTopics(served.node.topics, ServiceCopy, RealRuntime().wall_ms)
        keys = [ServiceKey("default", "default", name) for name in "abcde"]
        topics = await asyncio.gather(
            *(cache.for_port(service_key.service).follow(service_key) for service_key in keys)
        )
        for key, topic in zip(keys, topics, strict=True):
            await served.registry.register(key.service, host="127.0.0.2", port=1)
            while topic.copy_of(key).is_empty:
                await topic.changed()
        assert served.node.push.subscriptions.count == len(keys)

    with_protocols(tmp_path, "", body)


def test_web_pages_are_turned_away(tmp_path: Path) -> None:
    """A page can neither post across origins nor read through a name that it points here."""

    async def body(served: Served) -> None:
        for headers, status in (
            ({"origin": "http://page.example"}, 403),
            ({"sec-fetch-site": "cross-site"}, 403),
            ({"accept-language": "en", "host": "page.example:8761"}, 403),
            ({"accept-language": "en", "sec-fetch-site": "none"}, 200),
            ({"host": "registry.example:8761"}, 200),
        ):
            response = await served.http["eureka"].get("/eureka/apps", headers=headers)
            assert response.status_code == status, headers

    with_protocols(tmp_path, "eureka", body)


def test_a_port_beyond_loopback_needs_access_control(tmp_path: Path) -> None:
    """A node without an admin refuses to start before it opens such a port."""
    with pytest.raises(ConfigError, match="no admin is set up"):
        with_protocols(tmp_path, "eureka", None, {"eureka.host": "0.0.0.0"})
