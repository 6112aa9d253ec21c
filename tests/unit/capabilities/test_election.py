"""Leader election at a real node: rights, lanes, bad input and the SDK's calls."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from pathlib import Path

import httpx
import pytest
from support.foreign import ADMIN, GUARDED, Served, with_protocols
from support.ports import free_port

import ssgovern
from ssgovern.capabilities.election.terms import election_of
from ssgovern.errors import ClosedError, InvalidArgumentError, PermissionDeniedError
from ssgovern.model import ServiceKey
from ssgovern.sdk.client.admin.access import AccessAdministration
from ssgovern.sdk.client.capability import in_namespace

BILLING = election_of(ServiceKey("default", "default", "billing"))


class Site:
    """A node with access control, and clients with the rights of one service."""

    def __init__(self, served: Served, api: httpx.AsyncClient) -> None:
        self.admin, self.node, self.api = served.registry, served.node, api

    async def token_of(self, service: str) -> str:
        access = AccessAdministration(self.admin)
        await access.set_role(service, [("default", f"default/{service}", ["register"])])
        return (await access.create_token(roles=[service])).token

    @asynccontextmanager
    async def client(self, service: str = "billing") -> AsyncIterator[ssgovern.Registry]:
        address, token = f"127.0.0.1:{self.node.server.address[1]}", await self.token_of(service)
        async with ssgovern.connect(address, token=token) as registry:
            yield registry

    async def step(
        self, token: str, step: str, service: str = "billing", lease: str = "", **fields: object
    ) -> httpx.Response:
        headers = {"authorization": f"Bearer {token}"} | ({"lease": lease} if lease else {})
        path = f"/api/v1/namespaces/default/services/default/{service}/election"
        return await self.api.post(path, json={"step": step, **fields}, headers=headers)

    async def page(self, service: str) -> str:
        headers = {"authorization": f"Bearer {ADMIN.text}"}
        page = await self.api.get(f"/services/default/default/{service}", headers=headers)
        return page.raise_for_status().text


type Play = Callable[[Callable[[Site], Awaitable[None]]], None]


@pytest.fixture
def play(tmp_path: Path) -> Play:
    def run(body: Callable[[Site], Awaitable[None]]) -> None:
        port = free_port()

        async def main(served: Served) -> None:
            url = f"http://127.0.0.1:{port}"
            async with httpx.AsyncClient(
                base_url=url, trust_env=False, verify=False, timeout=60
            ) as api:
                await body(Site(served, api))

        with_protocols(tmp_path, "", main, GUARDED | {"http.port": str(port)})

    return run


def test_both_interfaces_share_one_election_and_leave_no_audit_entry(play: Play) -> None:
    """The right `register` suffices, even if all items need approval."""

    async def body(site: Site) -> None:
        await AccessAdministration(site.admin).set_role("ok", [("*", "*", ["config-approve"])])
        token, entries = await site.token_of("billing"), []
        async with site.client() as registry:
            site.node.audit.on_entry = entries.append
            first = (await site.step(token, "acquire", process="spring")).json()
            assert (await site.step(token, "renew", lease=first["lease"])).json()["valid_ms"]
            async with registry.election("billing") as election:
                assert not (await site.step(token, "acquire")).json()["valid_ms"]
                assert election.token is None
                await site.step(token, "resign", lease=first["lease"])
                async with election.lead() as second:
                    assert election.token == second > first["token"]
                assert not (await site.step(token, "renew", lease=first["lease"])).json()[
                    "valid_ms"
                ]
        assert entries == []

    play(body)


def test_a_service_cannot_touch_the_election_of_another(play: Play) -> None:
    """Neither directly, nor with its own lease, nor through the item and the session."""

    async def body(site: Site) -> None:
        own, other = await site.token_of("billing"), await site.token_of("stock")
        lease = (await site.step(own, "acquire")).json()["lease"]
        for step in ("wait", "acquire", "renew", "resign"):
            assert (await site.step(other, step, lease=lease)).status_code == 403
        await site.step(other, "resign", "stock", lease)
        async with site.client("stock") as registry:
            with pytest.raises(PermissionDeniedError):
                async with registry.election("billing") as election, election.lead():
                    pass
            system = in_namespace(registry, BILLING.namespace)
            with pytest.raises(PermissionDeniedError):
                await system.configuration.delete(BILLING.service, group=BILLING.group)
            with pytest.raises(PermissionDeniedError):
                await system.register(BILLING.service, group=BILLING.group, port=1)
        assert (await site.step(own, "renew", lease=lease)).json()["valid_ms"]

    play(body)


def test_the_node_names_why_an_instance_must_not_lead(play: Play) -> None:
    """A lane may select its members by another label than `lane`."""

    async def body(site: Site) -> None:
        lane = "kind: lane\nname: next\nmembers: {version: '2.*'}"
        await site.admin.configuration.publish("@ssg-all/ssg-rules.lane.next.yaml", lane)
        for name, fields in {
            "gray": {"metadata": {"lane": "gray"}},
            "next": {"version": "2.0"},
            "down": {"status": ssgovern.Status.DOWN},
            "fit": {"version": "1.0"},
        }.items():
            await site.admin.register("billing", port=80, instance_id=name, **fields)
        for name, obstacle in {
            "gray": "it is in a lane",
            "next": "it is in a lane",
            "down": "its instance is out of traffic",
            "gone": "its instance gone is not registered",
            "fit": "",
        }.items():
            result = (await site.step(ADMIN.text, "acquire", instance=name)).json()
            assert (result["obstacle"], bool(result["valid_ms"])) == (obstacle, not obstacle)

    play(body)


def test_a_process_that_drains_itself_hands_over(play: Play) -> None:
    """Its instance may belong to another of its clients, as under `govern`. The page names it."""

    async def body(site: Site) -> None:
        async with site.client() as serving, site.client() as registry:
            mine = await serving.register("billing", port=80, instance_id="<b>one")
            await serving.register("billing", port=81, instance_id="two")
            assert "Fencing token" not in await site.page("stock")
            async with registry.election("billing") as election:
                async with election.lead() as token:
                    while str(token) not in (page := await site.page("billing")):
                        await asyncio.sleep(0.1)
                    assert '<dd class="mono">&lt;b&gt;one</dd>' in page
                await mine.drain(deregister=False, grace=0)
                assert (await site.step(ADMIN.text, "wait")).json()["is_vacant"]
                assert not election.is_leader

    play(body)


def test_closing_the_client_resigns_and_ends_the_waits(play: Play) -> None:
    """A program need not close its election first."""

    async def body(site: Site) -> None:
        async with site.client() as registry:
            leader, follower = registry.election("billing"), registry.election("billing")
            await leader.open()
            async with leader.lead():
                await follower.open()
            with pytest.raises(TimeoutError):
                await follower.lead(timeout=0).__aenter__()
            waiting = asyncio.create_task(follower.lead().__aenter__())
            await follower.close()
            with pytest.raises(ClosedError):
                await waiting
        assert not leader.is_leader
        assert (await site.step(ADMIN.text, "acquire")).json()["valid_ms"]

    play(body)


def test_bad_input_is_refused(play: Play) -> None:
    """Nothing is stored for it."""

    async def body(site: Site) -> None:
        for lease in (2.9, 61, float("nan"), "soon"):
            with pytest.raises(InvalidArgumentError, match="lease"):
                site.admin.election("billing", lease=lease)
        for step, fields in (
            ("lead", {}),
            ("renew", {}),
            ("acquire", {"lease_ms": 61_000}),
            ("acquire", {"process": "a\nb"}),
            ("acquire", {"instance": "a b"}),
        ):
            assert (await site.step(ADMIN.text, step, **fields)).status_code == 400
        system = in_namespace(site.admin, BILLING.namespace)
        assert not await system.configuration.items(group=BILLING.group)

    play(body)


def test_names_with_slashes_have_elections_of_their_own() -> None:
    """The longest names fit too."""
    keys = ServiceKey("a", "b/c", "d"), ServiceKey("a", "b", "c/d"), ServiceKey(*["x" * 512] * 3)
    assert len({ssgovern.model.valid_key(*election_of(key)) for key in keys}) == 3
