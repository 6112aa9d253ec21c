"""Log-in tickets: what it takes to make one, and how long it lasts."""

from __future__ import annotations

import asyncio
import hmac
from base64 import urlsafe_b64encode
from pathlib import Path

import pytest
from support.foreign import GUARDED, Served, with_protocols
from support.nacos_clients import nacos_port

from ssgovern.errors import ConfigError, UnauthenticatedError
from ssgovern.runtime.real import RealRuntime
from ssgovern.sdk.client.admin.access import AccessAdministration
from ssgovern.server.api.foreign.tickets import LIFE_MS, LIFE_MS_MAX, Tickets
from ssgovern.server.node.access.ticket_keys import FILE, TicketKeys
from ssgovern.server.service.access import Access, new_token
from ssgovern_sim.world.disk import DiskImage, SimDisk

HASH = "$argon2id$of ann"


def from_the_hash(hashed: str, until_ms: int, user: str = "ann") -> str:
    """Make a ticket from nothing but what a backup holds."""
    claim = f"sst.{urlsafe_b64encode(user.encode()).decode().rstrip('=')}.{until_ms}"
    return f"{claim}.{hmac.digest(hashed.encode(), claim.encode(), 'sha256').hex()}"


class OnlyAnn(Access):
    def password_hash(self, name: str) -> str:
        return HASH if name == "ann" else ""


class Issuer:
    """The tickets of a node whose clock and secrets a test sets."""

    def __init__(self, *secrets: bytes) -> None:
        self.now_ms = 1_000_000
        self.secrets = secrets
        self.disk = SimDisk(DiskImage(), lambda _: asyncio.sleep(0))
        self.restart()

    def restart(self) -> None:
        runtime = RealRuntime()
        runtime.wall_ms = lambda: self.now_ms
        self._keys = keys = TicketKeys(self.disk, runtime, lambda: self.secrets)
        self._tickets = Tickets(
            OnlyAnn(runtime.wall_ms), runtime.wall_ms, keys.current, keys.accepted
        )
        self.wait(0)

    def wait(self, ms: int) -> None:
        self.now_ms += ms
        asyncio.run(self._keys.refresh())

    def issue(self, user: str = "ann") -> str:
        return self._tickets.issue(user, LIFE_MS)

    def accepts(self, ticket: str) -> bool:
        try:
            return self._tickets.user_of(ticket) == "ann"
        except UnauthenticatedError:
            return False

    def accepts_forged(self) -> bool:
        return self.accepts(from_the_hash(HASH, self.now_ms + 1000))


@pytest.mark.parametrize("secrets", [(), (b"one",)])
def test_a_ticket_survives_a_restart_and_then_expires(secrets: tuple[bytes, ...]) -> None:
    """With or without a cluster secret, a ticket lasts exactly as long as it was issued for."""
    node = Issuer(*secrets)
    ticket = node.issue()
    node.restart()
    node.wait(LIFE_MS - 1)
    assert node.accepts(ticket)
    node.wait(1)
    assert not node.accepts(ticket)


def test_a_sealed_token_needs_no_key_and_cannot_be_extended() -> None:
    """Any node that knows the token opens it until its end; a changed ticket opens wrongly."""
    token, now_ms = new_token(lambda count: b"\x07" * count), 1_000_000
    access = Access(lambda: now_ms, admin_tokens={token.id: token.hash})
    tickets = Tickets(access, lambda: now_ms, list, list)
    ticket = tickets.seal(token.text, 1000)
    assert token.text[-16:] not in ticket
    assert tickets.token_of(ticket) == token.text
    assert tickets.token_of(ticket.replace(".1001000.", ".1002000.")) != token.text
    now_ms += 1000
    for wrong in (ticket, tickets.seal(token.text, LIFE_MS_MAX + 1), "ssk.", f"ssk.é.{ticket}"):
        with pytest.raises(UnauthenticatedError):
            tickets.token_of(wrong)


def test_a_login_does_not_return_the_token(tmp_path: Path) -> None:
    """Nacos's clients log their ticket. It has the token's rights until the token is revoked."""

    async def body(served: Served) -> None:
        access, http = AccessAdministration(served.registry), served.http["nacos"]
        made = await access.create_token(roles=["reader"])
        login = {"username": "any", "password": made.token}
        answer = await http.post("/nacos/v1/auth/login", data=login)
        assert made.token[-16:] not in answer.text
        query = {"accessToken": answer.json()["accessToken"], "pageNo": 1, "pageSize": 1}
        assert (await http.get("/nacos/v1/ns/service/list", params=query)).status_code == 200
        await access.revoke_token(made.token.split("_")[1])
        assert (await http.get("/nacos/v1/ns/service/list", params=query)).status_code == 403

    with_protocols(tmp_path, "nacos", body, GUARDED | {"nacos.port": str(nacos_port())})


def test_only_nodes_with_the_same_secret_accept_a_ticket() -> None:
    """Equal users and passwords, as after a restore, do not make another node's ticket valid."""
    ticket = Issuer(b"one").issue()
    assert Issuer(b"one").accepts(ticket)
    assert not Issuer(b"two").accepts(ticket)
    assert not Issuer().accepts(Issuer().issue())


def test_a_ticket_that_claims_a_longer_life_is_rejected() -> None:
    """A signed ticket may come from a clock that is minutes ahead, but not from next year."""
    issuer, node = Issuer(b"one"), Issuer(b"one")
    issuer.wait(LIFE_MS_MAX - LIFE_MS)
    assert node.accepts(issuer.issue())
    issuer.wait(1)
    assert not node.accepts(issuer.issue())


def test_a_user_without_a_password_has_no_ticket() -> None:
    """An empty hash is no secret, so nothing that is signed with it counts."""
    node = Issuer()
    with pytest.raises(UnauthenticatedError):
        node._tickets.user_of(node.issue("bob"))


def test_tickets_survive_a_rotation_of_the_secret() -> None:
    """Nodes at neighbouring steps accept each other's tickets; the old key ends with its last."""
    node, thief = Issuer(b"one"), Issuer(b"one")
    before = node.issue()
    node.secrets = (b"one", b"two")
    node.wait(0)
    during = node.issue()
    assert Issuer(b"one").accepts(during)
    assert Issuer(b"two").accepts(during)
    node.secrets = (b"two",)
    node.restart()
    node.wait(LIFE_MS - 1)
    node.restart()
    assert node.accepts(before)
    node.wait(LIFE_MS_MAX - LIFE_MS + 1)
    thief.wait(LIFE_MS_MAX)
    assert not node.accepts(thief.issue())


def test_tickets_survive_when_a_single_node_founds_a_cluster() -> None:
    """The node's own key stays accepted, and new tickets are valid at the other nodes."""
    node = Issuer()
    before = node.issue()
    node.secrets = (b"one",)
    node.restart()
    assert node.accepts(before)
    assert Issuer(b"one").accepts(node.issue())


def test_a_damaged_file_of_keys_stops_the_start() -> None:
    """The error says what to do and quotes no key."""
    node = Issuer()
    asyncio.run(node.disk.append(FILE, [b"x"], sync=True))
    with pytest.raises(ConfigError, match="ticket-keys in the data directory is damaged: delete"):
        node.restart()


def test_what_a_backup_holds_makes_no_ticket(tmp_path: Path) -> None:
    """No port accepts a ticket from the password hash, also after a restart."""
    issued: list[str] = []

    async def statuses(served: Served, ticket: str) -> list[int]:
        nacos = served.http["nacos"].get(
            "/nacos/v1/ns/service/list", params={"accessToken": ticket, "pageNo": 1, "pageSize": 1}
        )
        consul = served.http["consul"].get("/v1/catalog/services", params={"token": ticket})
        return [(await coroutine).status_code for coroutine in (nacos, consul)]

    def forged(served: Served, life_ms: int) -> str:
        user = served.node.access.state.users["ann"]
        hashed = f"{user.password_hash}{user.login_stamp}"
        return from_the_hash(hashed, RealRuntime().wall_ms() + life_ms)

    async def fresh(served: Served) -> None:
        access = AccessAdministration(served.registry)
        await access.set_user("ann", create=True, password="long enough", roles=["reader"])
        form = {"username": "ann", "password": "long enough"}
        answer = await served.http["nacos"].post("/nacos/v1/auth/login", data=form)
        issued.append(answer.json()["accessToken"])
        assert await statuses(served, issued[0]) == [200, 200]
        assert await statuses(served, forged(served, 60_000)) == [403, 403]

    async def restarted(served: Served) -> None:
        assert await statuses(served, issued[0]) == [200, 200]
        assert await statuses(served, forged(served, LIFE_MS)) == [403, 403]

    with_protocols(tmp_path, "nacos consul", fresh, GUARDED | {"nacos.port": str(nacos_port())})
    with_protocols(tmp_path, "nacos consul", restarted, GUARDED | {"nacos.port": str(nacos_port())})
