"""A site with access control, and its users' credentials."""

from __future__ import annotations

import httpx

from ssgovern.core.controller.access import AccessState, Grant, Role, Token, User
from ssgovern.server.api.http.port.app import HttpApp
from ssgovern.server.api.http.port.auth import Gate
from ssgovern.server.service.access import Access, token_hash
from ssgovern.server.service.audit import Audit
from ssgovern.server.service.roles import ACTIONS
from support.web import Site

SECRET = bytes(range(32)).hex()
HASH = token_hash(SECRET)
ORDERS = "/api/v1/namespaces/prod/services/default/orders"
ROLES = {
    "reader": {"read"},
    "registrar": {"read", "register"},
    "operator": {"read", "register", "write"},
    "config-reader": {"config-read"},
    "config-publisher": {"config-read", "config-publish"},
    "admin": set(ACTIONS),
}
BODY = {"content-type": "application/json"}


class PlainPasswords:
    """A hasher that leaves passwords unchanged and counts its calls."""

    def __init__(self) -> None:
        self.asked = 0

    async def verify(self, hashed: str, password: str) -> bool:
        self.asked += 1
        return bool(hashed) and hashed == password


class Guarded(Site):
    """A site whose access is controlled: one token for each role, and a user ann."""

    def __init__(self, *, secure: bool = False) -> None:
        super().__init__()
        self.now_ms = 1_000_000
        self.access = Access(lambda: self.now_ms)
        self.set_up()
        self.passwords = PlainPasswords()
        self.audit = Audit(lambda: self.now_ms)
        self.gate = Gate(
            self.access,
            self.passwords,
            lambda: self.now_ms,
            self.runtime.random_bytes,
            secure=secure,
            audit=self.audit,
        )
        self.front = HttpApp(self, hosts=("site.example",), gate=self.gate)

    def set_up(self, **changed: object) -> None:
        tokens = [Token(role, HASH, roles=(role,)) for role in (*ROLES, "shop")]
        rights = tuple(action for action in ACTIONS if action != "admin")
        shop = Role("shop", (Grant("prod", "default/shop-*", rights),))
        users = [User("ann", "correct horse", ("operator",)), User("bob", "", ("reader",))]
        state = AccessState(
            {user.name: user for user in users},
            {token.id: token for token in tokens},
            {"shop": shop},
        )
        self.access.replace(state)

    def log_in(self, user: str = "ann", password: str = "correct horse") -> httpx.Response:
        return self.ask(
            "/login",
            "POST",
            headers={"content-type": "application/x-www-form-urlencoded"},
            content=httpx.QueryParams(user=user, password=password).__str__().encode(),
        )

    def cookie(self) -> str:
        return self.log_in().headers["set-cookie"].partition(";")[0]


def bearer(role: str) -> dict[str, str]:
    return {"authorization": f"Bearer ssg_{role}_{SECRET}"}
