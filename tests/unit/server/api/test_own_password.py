"""Users who change their own password in the console, over HTTP."""

from __future__ import annotations

from typing import Any

import httpx
import pytest
from support.access_site import Guarded, bearer

from ssgovern import limits
from ssgovern.core.controller.access import AccessChange, User, decide_access
from ssgovern.core.controller.access_codec import command_from_wire
from ssgovern.errors import ErrorCode
from ssgovern.server.api.http.console.console import Console
from ssgovern.server.api.http.port.app import HttpApp
from ssgovern.server.service.roles import BUILT_IN
from ssgovern.wire.pb import native_pb2

PATH = "/do/me/password"
OLD, NEW = "correct horse", "battery staple"
OURS = {"x-ss-govern-console": "1", "content-type": "application/x-www-form-urlencoded"}


class Desk(Guarded):
    """A console site that applies access changes as the controller would."""

    def __init__(self) -> None:
        super().__init__()
        self.front = HttpApp(self, pages=Console(self, lambda: 0, self.gate), gate=self.gate)
        self.cluster_client: Any = self
        self._session = self

    async def registry(self) -> Any:
        return self

    async def call(
        self, _type: int, request: native_pb2.AccessRequest, *_: object, **__: object
    ) -> native_pb2.AccessResponse:
        # Hashes are the passwords themselves here.
        request.user.password_hash = request.user.password
        decision = decide_access(
            self.access.state, command_from_wire(request, BUILT_IN).command, 0, BUILT_IN
        )
        assert decision.change is not None
        self.access.replace(self.access.state.changed(decision.change))
        return native_pb2.AccessResponse(sentence=decision.sentence)

    def change(self, headers: dict[str, str], current: str = OLD, new: str = NEW) -> httpx.Response:
        form = httpx.QueryParams(user="ann", current=current, password=new)
        return self.ask(PATH, "POST", {**OURS, **headers}, content=str(form).encode())

    def logged_in(self, password: str = OLD) -> dict[str, str]:
        """Log in as ann and return the headers for a write."""
        cookie = {"cookie": self.log_in("ann", password).headers["set-cookie"].partition(";")[0]}
        return {**cookie, "x-csrf-token": self.gate.csrf(cookie)}


@pytest.fixture
def context() -> Desk:
    return Desk()


def test_a_new_password_ends_every_log_in(context: Desk) -> None:
    """A password change needs no right, ends all the user's logins, and is audited without
    secrets."""
    context.access.replace(context.access.state.changed(AccessChange(users=(User("ann", OLD),))))
    here, elsewhere = context.logged_in(), context.logged_in()
    assert context.ask("/me/password", headers=here).status_code == 200
    assert context.change(here).status_code == 204
    for headers in (here, elsewhere):
        assert context.ask("/me/password", headers=headers).status_code == 401
    assert context.log_in("ann", OLD).status_code == 401
    assert context.log_in("ann", NEW).status_code == 303
    page = context.audit.page(native_pb2.AuditRequest())
    entry = next(audit_entry for audit_entry in page.entries if audit_entry.target == PATH)
    assert (entry.who, entry.outcome) == ("ann", "ok")
    assert [(field.name, field.after) for field in entry.changes] == [("password", "a new one")]
    assert not any(word in page.SerializeToString() for word in (b"horse", b"staple"))


@pytest.mark.parametrize(
    ("shown", "status"),
    [
        ({}, 401),
        (bearer("reader"), 403),
        (bearer("admin"), 403),
        ({"x-csrf-token": ""}, 403),
        ({"x-ss-govern-console": "1", "origin": "http://evil.example"}, 403),
    ],
    ids=["nobody", "a token", "a token of an admin", "a cookie alone", "another site"],
)
def test_a_password_change_requires_a_login(
    shown: dict[str, str], status: int, context: Desk
) -> None:
    """Neither a token nor a cross-site request can change a password."""
    is_user = shown.keys() & {"x-csrf-token", "origin"}
    assert (
        context.change({**(context.logged_in() if is_user else {}), **shown}).status_code == status
    )
    assert context.access.password_hash("ann") == OLD


def test_the_current_password_has_to_be_right(context: Desk) -> None:
    """A wrong current password is rejected and counts towards login throttling."""
    headers = context.logged_in()
    for _ in range(limits.HTTP_LOGIN_FAILURES_MAX):
        answer = context.change(headers, current="a guess")
        assert (answer.status_code, answer.json()["fields"]["field"]) == (400, "current")
    assert context.change(headers).json()["code"] == ErrorCode.TOO_MANY_ATTEMPTS
    assert context.log_in().status_code == 429
    context.now_ms += limits.HTTP_LOGIN_PAUSE_MS_MAX
    assert context.change(headers).status_code == 204


@pytest.mark.parametrize("new", ["", "short", "x" * 300])
def test_the_new_one_obeys_the_rules(new: str, context: Desk) -> None:
    """The new password is validated before the current one is checked."""
    answer = context.change(context.logged_in(), new=new)
    assert (answer.status_code, answer.json()["fields"]["field"]) == (400, "password")
    assert context.passwords.asked == 1
