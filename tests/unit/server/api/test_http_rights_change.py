"""Rights changes and disconnects during HTTP streams and long polls."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Awaitable, Callable

import httpx
import pytest
from support.access_site import HASH, Guarded, bearer
from support.builders import BILLING, ORDERS
from support.streams import SERVICE, Events, Port, serving
from support.waiting import until
from support.web import in_loop

from ssgovern.core.controller.access import AccessState, Grant, Role, Token, User
from ssgovern.errors import ErrorCode
from ssgovern.server.api.http.console.console import Console
from ssgovern.server.api.http.port.app import HttpApp

CHANGES = "/api/v1/namespaces/prod/changes"
AT_ONCE_S = 4.0
"""Less than the time after which a stream without news looks around by itself."""


def shown(role: str) -> str:
    return f"authorization: {bearer(role)['authorization']}"


def change_rights(site: Guarded, roles: dict[str, str], *grants: Grant) -> None:
    """Install these tokens with their roles, and the role `some`."""
    users = {"zoe": User("zoe", "x", ("admin",))}
    tokens = {id_: Token(id_, HASH, roles=(role,)) for id_, role in roles.items()}
    site.access.replace(AccessState(users, tokens, {"some": Role("some", grants)}))


def on_port(body: Callable[[Guarded, Port], Awaitable[None]]) -> None:
    async def run() -> None:
        site = Guarded()
        async with serving(site) as port:
            await body(site, port)

    in_loop(run)


@pytest.mark.parametrize(
    ("roles", "code"),
    [
        ({"operator": "operator"}, ErrorCode.UNAUTHENTICATED),
        ({"operator": "operator", "reader": "some"}, ErrorCode.PERMISSION_DENIED),
    ],
    ids=["token revoked", "role changed"],
)
def test_a_stream_ends_with_the_right_to_it(roles: dict[str, str], code: ErrorCode) -> None:
    """Revoking a right ends even an idle stream immediately with a reason; other streams
    continue."""

    async def body(site: Guarded, port: Port) -> None:
        port.change("a")
        listening = await port.stream(shown("reader"))
        other = await port.stream(shown("operator"))
        for events in (listening, other):
            assert (await events.next())[0] == "snapshot"
        change_rights(site, roles, Grant("test", "default/*", ("read",)))
        async with asyncio.timeout(AT_ONCE_S):
            name, _, told = await listening.next()
            assert (name, told["code"]) == ("error", code)
            assert await listening.ended()
        port.change("b")
        assert (await other.next())[0] == "delta"

    on_port(body)


def test_a_lagging_node_ends_streams_of_unknown_tokens() -> None:
    """A lagging node ends an unknown token's stream as retryable and still applies rights
    changes."""

    async def body(site: Guarded, port: Port) -> None:
        port.change("a")
        listening = await port.stream(shown("reader"))
        await listening.next()
        site.access.is_behind = lambda: True
        change_rights(site, {"operator": "operator"})
        async with asyncio.timeout(AT_ONCE_S):
            name, _, told = await listening.next()
            assert (name, told["code"]) == ("error", ErrorCode.UNAVAILABLE)
            assert await listening.ended()

    on_port(body)


def test_a_long_poll_fails_when_its_right_is_revoked() -> None:
    """A long poll is denied when its right is revoked, and reveals no later change."""

    async def body(site: Guarded, port: Port) -> None:
        port.change("a")
        at = site.rig.registry.state_of(ORDERS).position
        target = f"{SERVICE}?after={at.epoch}.{at.revision}&wait=30s"
        waiting = asyncio.ensure_future(port.ask(target, shown("reader")))
        await until(lambda: len(site.front.context.watches) == 1)
        change_rights(site, {})
        async with asyncio.timeout(AT_ONCE_S):
            said = json.loads(await (await waiting).read())
        assert (port.status, said["code"]) == (401, ErrorCode.UNAUTHENTICATED)

    on_port(body)


def test_a_stream_of_many_services_begins_again_with_other_rights() -> None:
    """A rights change ends a multi-service stream, and resuming gets a snapshot of the new
    scope."""

    async def body(site: Guarded, port: Port) -> None:
        async def begin(*services: str, position: str = "") -> tuple[Events, str]:
            """Grant read access to these services, stream until caught up, and return the
            position."""
            grants = [Grant("prod", f"default/{service}", ("read",)) for service in services]
            change_rights(site, {"reader": "some"}, *grants)
            last = f"last-event-id: {position}"
            events = await port.stream(shown("reader"), last, target=CHANGES)
            assert (await events.next())[0] == "reset"
            assert {(await events.next())[2]["service"] for _ in services} == set(services)
            name, position, _ = await events.next()
            assert name == "current"
            return events, position

        port.change("a", key=ORDERS)
        port.change("a", key=BILLING)
        first, position = await begin("orders")
        second, position = await begin("billing", "orders", position=position)
        third, _ = await begin("billing", position=position)
        async with asyncio.timeout(AT_ONCE_S):
            for ended in (first, second):
                name, _, told = await ended.next()
                assert (name, told["code"]) == ("error", ErrorCode.UNAVAILABLE)
                assert await ended.ended()
        port.change("b", key=ORDERS)
        port.change("b", key=BILLING)
        assert (await third.next())[2]["service"] == "billing"

    on_port(body)


def test_a_rights_change_restarts_a_multi_service_poll() -> None:
    """A rights change fails a multi-service long poll with a retryable error."""

    async def body(site: Guarded, port: Port) -> None:
        change_rights(site, {"reader": "some"}, Grant("prod", "default/orders", ("read",)))
        first = json.loads(await (await port.ask(CHANGES, shown("reader"))).read())
        again = f"{CHANGES}?wait=30s&after={first['position']}"
        waiting = asyncio.ensure_future(port.ask(again, shown("reader")))
        await until(lambda: len(site.front.context.prefix_watches) == 1)
        port.change("a", key=BILLING)
        change_rights(site, {"reader": "some"}, Grant("prod", "default/*", ("read",)))
        async with asyncio.timeout(AT_ONCE_S):
            said = json.loads(await (await waiting).read())
        assert (port.status, said["retry"]) == (503, "after_refresh")
        then = json.loads(await (await port.ask(again, shown("reader"))).read())
        assert [service["service"] for service in then["services"]] == ["billing"]

    on_port(body)


def test_a_disconnect_cancels_a_long_poll() -> None:
    """Disconnecting cancels a long poll and frees its slot."""

    async def body(site: Guarded, port: Port) -> None:
        target = f"{SERVICE}?after=1.0&wait=30s"
        waiting = asyncio.ensure_future(port.ask(target, shown("reader")))
        async with asyncio.timeout(AT_ONCE_S):
            await until(lambda: len(site.front.context.watches) == 1)
            port.hang_up()
            await until(lambda: len(site.front.context.watches) == 0)
        with pytest.raises(asyncio.IncompleteReadError):
            await waiting

    on_port(body)


def test_logout_ends_streams() -> None:
    """Logging out ends the streams opened with that cookie."""

    async def body(site: Guarded, port: Port) -> None:
        async with httpx.AsyncClient(
            base_url=f"http://127.0.0.1:{port.port}", timeout=60.0
        ) as browser:
            form = {"user": "ann", "password": "correct horse"}
            answer = await browser.post("/login", data=form)
            cookie = answer.headers["set-cookie"].partition(";")[0]
            listening = await port.stream(f"cookie: {cookie}")
            await listening.next()
            said = {"cookie": cookie, "x-csrf-token": site.gate.csrf({"cookie": cookie})}
            assert (await browser.post("/logout", headers=said)).status_code == 204
        async with asyncio.timeout(AT_ONCE_S):
            assert (await listening.next())[0] == "error"

    on_port(body)


async def services_in(page: Events) -> list[str]:
    """Return the services listed in the page's next update."""
    while True:
        _, _, told = await page.next()
        if "services" in told.get("lists", {}):
            return list(told["lists"]["services"])


def test_a_page_of_the_console_shows_less_when_less_may_be_read() -> None:
    """An open page drops services that become unreadable, and its stream ends with the last
    right."""

    async def body(site: Guarded, port: Port) -> None:
        site.register("a", key=BILLING)
        port.change("a")
        both = Grant("prod", "default/*", ("read",))
        change_rights(site, {"reader": "some"}, both)
        page = await port.stream(shown("reader"), target="/live/services")
        assert len(await services_in(page)) == 2
        change_rights(site, {"reader": "some"}, Grant("prod", "default/orders", ("read",)))
        assert len(await services_in(page)) == 1
        change_rights(site, {})
        async with asyncio.timeout(AT_ONCE_S):
            while not await page.ended():
                pass

    async def run() -> None:
        site = Guarded()
        console = Console(site, lambda: site.now_ms, site.gate)
        site.front = HttpApp(site, pages=console, gate=site.gate)
        async with serving(site) as port:
            await body(site, port)

    in_loop(run)
