"""Access changes made in the console: requests, rejections and audit entries."""

from __future__ import annotations

import asyncio
import re
from typing import Any

import pytest

from ssgovern import limits
from ssgovern.bilingual import LANGUAGES, Language
from ssgovern.core.controller.access import (
    EMPTY_ACCESS,
    AccessState,
    Grant,
    Role,
    User,
)
from ssgovern.errors import InvalidArgumentError, NotFoundError
from ssgovern.server.api.http.console.access_forms import (
    AccessForm,
    FormResult,
    change,
    check_namespaces,
    sheet_of,
)
from ssgovern.server.api.http.console.presets import PRESETS, role_of
from ssgovern.server.api.http.console.rendering import renderers
from ssgovern.server.service.access import Access
from ssgovern.server.service.access_audit import admit_to_access
from ssgovern.server.service.guards import Actor
from ssgovern.server.service.roles import ACTIONS, BUILT_IN
from ssgovern.wire.pb import native_pb2

STATE = AccessState(
    {"ann": User("ann", "hash", ("admin",)), "bob": User("bob", "hash", ("reader",))},
    roles={"shop": Role("shop", (Grant("prod", "shop-*", ("read",)),))},
)


class Administration:
    """Accepts and records every request."""

    def __init__(self) -> None:
        self.asked: list[tuple[str, tuple[Any, ...], dict[str, Any]]] = []

    def __getattr__(self, name: str) -> Any:
        async def asking(*args: Any, **said: Any) -> native_pb2.AccessResponse:
            self.asked.append((name, args, said))
            return native_pb2.AccessResponse(token="ssg_abc_secret")

        return asking


def ask(
    kind: str, action: str, form: dict[str, list[str]], name: str = ""
) -> tuple[FormResult, Administration]:
    """Send a request as the admin ann."""
    administration = Administration()
    wanted = AccessForm(kind, name, action, form, "ann")
    asked: Any = administration
    done = asyncio.run(change(wanted, asked, renderers()["en"], 1_000, lambda n: bytes(n)))
    return done, administration


def test_an_omitted_password_is_generated_and_shown_once() -> None:
    """A generated password is shown to the admin; a typed one is not."""
    done, asked = ask("users", "add", {"name": ["eve"], "roles": ["reader"]})
    assert len(done.secret) >= limits.ACCESS_PASSWORD_CHARS_MIN
    assert asked.asked == [
        ("set_user", ("eve",), {"create": True, "password": done.secret, "roles": ["reader"]})
    ]
    done, asked = ask("users", "password", {"password": ["chosen by an admin"]}, "bob")
    assert done.secret == ""
    assert asked.asked[0][2]["password"] == "chosen by an admin"
    assert asked.asked[0][2]["roles"] is None


@pytest.mark.parametrize("action", ["disable", "remove", "roles"])
def test_nobody_locks_themselves_out(action: str) -> None:
    """Admins cannot remove their own admin access."""
    with pytest.raises(InvalidArgumentError, match="another admin"):
        ask("users", action, {"roles": ["reader"]}, "ann")
    _, asked = ask("users", action, {"roles": ["reader"]}, "bob")
    assert len(asked.asked) == 1
    _, asked = ask("users", "roles", {"roles": ["reader", "admin"]}, "ann")
    assert len(asked.asked) == 1


def test_a_token_needs_a_time_and_a_right() -> None:
    """A token form without a lifetime or a right shows an error beside the missing field."""
    for form, field in (
        ({"roles": ["reader"]}, "days"),
        ({"roles": ["reader"], "days": ["100000"]}, "days"),
        ({"days": ["30"]}, "roles"),
    ):
        with pytest.raises(InvalidArgumentError) as refused:
            ask("tokens", "add", form)
        assert refused.value.fields["field"] == field
    done, asked = ask("tokens", "add", {"days": ["30"], "roles": ["reader"], "note": ["ci"]})
    assert done.secret == "ssg_abc_secret"
    assert "ssg_" not in done.message
    assert asked.asked[0][2]["expires_at_ms"] == 1_000 + 30 * 86_400_000


def test_a_role_is_made_of_the_lines_that_allow_something() -> None:
    """The role form ignores rows without an action and rejects an empty pattern."""
    form = {
        "name": ["team"],
        "namespace.0": ["prod"],
        "service.0": ["shop-*"],
        "actions.0": ["read", "register"],
        "namespace.1": ["dev"],
        "actions.2": ["read"],
    }
    with pytest.raises(InvalidArgumentError, match="needs a namespace and a service"):
        ask("roles", "add", form)
    _, asked = ask("roles", "add", form | {"namespace.2": ["*"], "service.2": ["*"]})
    grants = [("prod", "shop-*", ("read", "register")), ("*", "*", ("read",))]
    assert asked.asked == [("set_role", ("team", grants), {})]


def test_passwords_are_not_audited() -> None:
    """The audit records old and new roles, but only the fact that a password changed."""
    access = Access(int)
    access.replace(STATE)
    request = native_pb2.AccessRequest()
    request.user.MergeFrom(
        native_pb2.AccessUserChange(
            name="bob", password="correct horse", set_roles=True, roles=["operator"]
        )
    )
    permit = admit_to_access(Actor(access, access.anonymous("admin")), request)
    assert permit.changes == [("roles", "reader", "operator"), ("password", "", "a new one")]


def test_forms_exist_only_for_valid_targets() -> None:
    """The first user's form proposes an admin, and there is no form for an unknown target."""
    assert sheet_of(EMPTY_ACCESS, "users", "", "add").chosen == ("admin",)
    assert sheet_of(STATE, "users", "", "add").chosen == ()
    assert sheet_of(STATE, "users", "bob", "roles").chosen == ("reader",)
    assert sheet_of(STATE, "roles", "shop", "set").grants[0].namespace == "prod"
    for kind, name, action in (
        ("users", "nobody", "roles"),
        ("users", "ann", "add"),
        ("roles", "bob", "set"),
        ("cats", "", "add"),
    ):
        with pytest.raises(NotFoundError):
            sheet_of(STATE, kind, name, action)


@pytest.mark.parametrize("language", LANGUAGES)
def test_every_role_and_right_there_is_can_be_chosen(language: Language) -> None:
    """Forms offer all roles and rights, including those of capabilities, and describe built-in
    roles."""
    renderer = renderers()[language]
    assert renderer.piece("roles", BUILT_IN.values(), [])
    for kind in ("users", "roles"):
        sheet = sheet_of(STATE, kind, "", "add")
        choices = {"built_in": BUILT_IN, "actions": ACTIONS, "presets": PRESETS, "namespaces": ()}
        form = renderer.page("sheet", s=sheet, lifetimes=(), grants_max=9, **choices)
        for value in BUILT_IN if kind == "users" else ACTIONS:
            assert f'value="{value}"' in form


def test_a_preset_makes_a_role_for_each_namespace() -> None:
    """A new user gets only the preset's roles, not those that were ticked and then hidden."""
    form = {"name": ["eve"], "preset": ["developer"], "namespaces": ["a, b"], "roles": ["admin"]}
    *roles, user = ask("users", "add", form)[1].asked
    assert [(role[1][0], role[1][1][0][:2]) for role in roles] == [
        ("a-developer", ("a", "*")),
        ("b-developer", ("b", "*")),
    ]
    assert user[2]["roles"] == ["a-developer", "b-developer"]


@pytest.mark.parametrize("namespace", ["prod", "*", "a/b", "生产" * 30])
@pytest.mark.parametrize("preset", PRESETS)
def test_presets_have_valid_roles_that_turn_on_no_approval(preset: str, namespace: str) -> None:
    """Any namespace gives a valid role name, and no preset administers or approves."""
    role = role_of(preset, namespace)
    assert re.fullmatch(r"[\w.-]{1,64}", role.name, re.ASCII)
    assert {*role.grants[0].actions} == {*PRESETS[preset]} - {"admin", "config-approve"}


def test_a_preset_does_not_use_a_role_that_was_changed() -> None:
    """A role of the preset's name with other rights is neither given nor overwritten."""
    state = AccessState(roles={"a-viewer": Role("a-viewer", (Grant("*", "*", ("admin",)),))})
    form = {"name": ["eve"], "preset": ["viewer"], "namespaces": ["a"]}
    wanted = AccessForm("users", "", "add", form, "ann")
    asked: Any = Administration()
    with pytest.raises(InvalidArgumentError, match="other rights"):
        asyncio.run(change(wanted, asked, renderers()["en"], 0, bytes, state))
    assert asked.asked == []


def test_a_mistyped_namespace_of_a_preset_is_questioned() -> None:
    """Only a name that resembles a known one needs the tick."""

    def check(names: str, **more: list[str]) -> None:
        form = {"preset": ["viewer"], "namespaces": [names], **more}
        check_namespaces(AccessForm("users", "", "add", form, "ann"), ["test"], renderers()["en"])

    check("test, shop, test*")
    check("tset", new_namespace=["yes"])
    with pytest.raises(InvalidArgumentError, match="Did you mean test"):
        check("tset")
