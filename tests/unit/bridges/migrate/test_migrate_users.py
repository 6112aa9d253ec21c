"""Reading Nacos's users, planning their import, and choosing the key of its tokens."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from time import time

import pytest
from support.nacos_users import SECRET, WRITTEN_KEY, accounts, dump, hashed, old_token

from ssgovern.bridges.migrate.nacos.users.accounts import NacosAccounts, NacosPermission, read_dump
from ssgovern.bridges.migrate.nacos.users.grants import grants_of
from ssgovern.bridges.migrate.nacos.users.plan import ImportPlan, plan_import
from ssgovern.bridges.migrate.nacos.users.tokens import KEY_SETTING, KeyChoice, choose_key
from ssgovern.core.controller.access import (
    AccessChange,
    AccessState,
    Grant,
    Role,
    SetRole,
    SetUser,
    User,
    decide_access,
)
from ssgovern.core.controller.access_codec import change_to_wire, state_to_show
from ssgovern.errors import InvalidArgumentError
from ssgovern.protocols.nacos.old_tokens import TokenKey, is_forgeable, secrets_of
from ssgovern.server.service.access_audit import grants_text
from ssgovern.server.service.roles import BUILT_IN

OURS = AccessState({"admin": User("admin", "$argon2id$own", ("admin",))})
DEFAULT_KEY = "SecretKey012345678901234567890123456789012345678901234567890123456789"


def _read(tmp_path: Path, raw: bytes) -> NacosAccounts:
    (tmp_path / "dump.sql").write_bytes(raw)
    return read_dump(tmp_path / "dump.sql")


def _planned(theirs: NacosAccounts, state: AccessState = OURS) -> ImportPlan:
    return plan_import(theirs, change_to_wire(state.whole()))


def _applied(plan: ImportPlan, state: AccessState = OURS) -> AccessState:
    """Pass a plan through the controller, which raises if it is invalid."""
    users = [
        SetUser(user.name, user.step == "add", user.password_hash, user.roles)
        for user in plan.users
    ]
    for command in (*(SetRole(role.role) for role in plan.roles), *users):
        state = state.changed(decide_access(state, command, 0, BUILT_IN).change or AccessChange())
    return state


def _refused(plan: ImportPlan) -> list[str]:
    return [remark.subject for remark in plan.remarks if remark.is_refusal]


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "gbk"])
def test_a_dump_is_read_as_people_save_it(tmp_path: Path, encoding: str) -> None:
    """Byte order marks, CRLF and other tables' encodings make no difference."""
    assert _read(tmp_path, dump().replace("\n", "\r\n").encode(encoding)) == accounts()


def test_a_dump_that_is_cut_off_anywhere_is_refused(tmp_path: Path) -> None:
    """No prefix of a dump passes for a smaller dump, and no error quotes a hash."""
    raw = dump().encode()
    for size in range(raw.index(b"-- Dump completed")):
        with pytest.raises(InvalidArgumentError, match="Nothing was changed") as raised:
            _read(tmp_path, raw[:size])
        assert "$2a$" not in raised.value.message


def test_a_script_without_a_footer_must_end_its_last_statement(tmp_path: Path) -> None:
    """Nacos's own schema file can be read, but not if it ends after a row."""
    script = (
        "INSERT INTO roles (username, role) VALUES ('nacos', 'ROLE_ADMIN');\n"
        f"INSERT INTO users (username, password, enabled) VALUES ('nacos', '{hashed('x')}', TRUE)"
    )
    assert list(_read(tmp_path, f"{script}; -- done\n".encode()).users) == ["nacos"]
    with pytest.raises(InvalidArgumentError, match="cut off"):
        _read(tmp_path, script.encode())


def test_a_deleted_users_role_does_not_make_a_dump_cut_off(tmp_path: Path) -> None:
    """Regression: Nacos keeps such roles. Navicat's last line shows whether its dump is whole."""
    script = (
        "/*\n Navicat Premium Data Transfer\n*/\nSET FOREIGN_KEY_CHECKS = 0;\n"
        "INSERT INTO `roles` VALUES ('zoe', 'r');\n"
        f"INSERT INTO `users` VALUES ('nacos', '{hashed('x')}', 1);\n"
    )
    whole = _read(tmp_path, f"{script}SET FOREIGN_KEY_CHECKS = 1;\n".encode())
    assert "user zoe" in [remark.subject for remark in plan_import(whole, None, "default").remarks]
    with pytest.raises(InvalidArgumentError, match="cut off"):
        _read(tmp_path, script.encode())


@pytest.mark.parametrize(
    ("resource", "action", "grants"),
    [
        (":*:*", "r", "main */* read,config-read"),
        ("public:*:*", "w", "main */* register,write,config-publish"),
        ("*", "r", "* */* read,config-read"),
        (
            "prod:DEFAULT_GROUP:config/shop-*",
            "rw",
            "prod default/shop-* config-read,config-publish",
        ),
        ("prod:SHOP:naming/*", "r", "prod SHOP/* read"),
        ("p*:G:naming/a", "r", "p* G/a read; main G/a read"),
        ("prod:d*:*", "r", ""),
        ("(dev|test):*:*", "r", ""),
        ("prod", "r", ""),
        ("console/users", "rw", ""),
        ("prod:*:*", "x", ""),
    ],
)
def test_a_permission_becomes_its_exact_grants_or_none(
    resource: str, action: str, grants: str
) -> None:
    """Default names are translated, and nothing is granted that Nacos did not grant."""
    assert grants_text(grants_of(NacosPermission("role", resource, action), "main")) == grants


def test_a_repeated_import_changes_only_what_changed_in_nacos() -> None:
    """It keeps passwords and roles that were set here, and users that Nacos no longer has."""
    state = _applied(_planned(accounts()))
    for ours in (change_to_wire(state.whole()), state_to_show(state)):
        again = plan_import(accounts(), ours)
        assert {planned.step for planned in (*again.users, *again.roles)} == {"keep"}
    shop = replace(state.users["shop"], password_hash="nacos:$argon2id$new", roles=("reader",))
    state = state.changed(AccessChange(users=(shop,)))
    plan = _planned(
        replace(accounts(), users={"shop": hashed("other")}, roles=accounts().roles[1:]), state
    )
    after = _applied(plan, state)
    assert after.users["shop"] == replace(shop, roles=("reader", "from-nacos.readers"))
    assert after.users["nacos"] == state.users["nacos"]
    assert [remark.subject for remark in plan.remarks] == ["user shop", "user nacos"]


def test_an_import_names_what_it_leaves_out_and_never_touches_our_users() -> None:
    """Neither a user's name nor a role's name lets an import change one of our own users."""
    own = Role("from-nacos.readers", (Grant("a", "b", ("read",)),))
    state = OURS.changed(
        AccessChange(users=(User("ann", "$argon2id$a", (own.name,)),), roles=(own,))
    )
    theirs = accounts()
    users = {**theirs.users, "admin": hashed("x"), "a b": hashed("x"), "hidden": "******"}
    users["LDAP_x"] = hashed("nacos")
    plan = _planned(replace(theirs, users=users, roles=[*theirs.roles, ("deleted", "r")]), state)
    assert _refused(plan) == [
        "user LDAP_x",
        "user a b",
        "user admin",
        "user hidden",
        "role readers",
    ]
    after = _applied(plan, state)
    assert (after.users["admin"], after.roles[own.name]) == (OURS.users["admin"], own)
    with pytest.raises(InvalidArgumentError, match="did not come from Nacos"):
        decide_access(state, SetUser("ann", password_hash=f"nacos:{hashed('x')}"), 0, BUILT_IN)


def test_large_roles_and_any_role_names_fit_our_limits() -> None:
    """A role with 70 permissions is split, and names that we cannot store stay distinct."""
    names = ["订单 团队" * 9, "订单/团队" * 9]
    permissions = [NacosPermission(name, f"ns{n}:*:*", "r") for name in names for n in range(70)]
    plan = _planned(NacosAccounts({"u": hashed("x")}, [("u", name) for name in names], permissions))
    state = _applied(plan)
    assert not plan.remarks
    assert sum(len(state.roles[name].grants) for name in state.users["u"].roles) == 140


def _chosen(text: str, sample: str, stored: TokenKey | None = None, ms: int = 0) -> TokenKey | None:
    return choose_key(KeyChoice(text, sample, stored, ms), int(time() * 1000))


def test_the_key_is_found_in_nacos_settings_and_checked_against_its_token() -> None:
    """A key that has not signed the server's token is refused, and a longer life is noticed."""
    settings = f"#{KEY_SETTING}=old\r\nserver.port=8848\r\n{KEY_SETTING} = {WRITTEN_KEY}\r\n"
    for text in (WRITTEN_KEY, settings, f"export NACOS_AUTH_TOKEN='{WRITTEN_KEY}'"):
        assert _chosen(text, old_token("nacos")) == TokenKey(SECRET)
    assert _chosen(WRITTEN_KEY, old_token("nacos", 86_400)) == TokenKey(SECRET, 86_400)
    assert _chosen("", old_token("nacos")) is None
    with pytest.raises(InvalidArgumentError, match="has not signed"):
        _chosen(WRITTEN_KEY, old_token("nacos", secret=b"another" * 8))
    for text in (f"{KEY_SETTING}=\n", f"{KEY_SETTING}=${{NACOS_AUTH_TOKEN:}}"):
        with pytest.raises(InvalidArgumentError, match="must hold"):
            _chosen(text, "")


def test_a_well_known_key_needs_the_option_and_ends_with_it() -> None:
    """Without the option it is refused, whether it was given or only seen in a token."""
    token = old_token("nacos", secret=secrets_of(DEFAULT_KEY)[0], bits=256)
    assert is_forgeable(token)
    assert not is_forgeable(old_token("nacos"))
    for text, sample in ((DEFAULT_KEY, ""), ("", token)):
        with pytest.raises(InvalidArgumentError, match="--accept-well-known-key"):
            _chosen(text, sample)
    key = _chosen("", token, ms=60_000)
    assert key is not None
    assert key.accepted(token, key.expires_at_ms - 1)
    assert not key.accepted(token, key.expires_at_ms)
    assert not key.is_issuing(key.expires_at_ms)
    assert _chosen("", token, key) == key


def test_an_import_does_not_undo_the_finish() -> None:
    """The same key is never used again to issue tokens."""
    finished = TokenKey(SECRET, issuing_until_ms=1)
    assert _chosen(WRITTEN_KEY, old_token("nacos"), finished) == finished
