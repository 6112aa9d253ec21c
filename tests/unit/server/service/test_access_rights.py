"""Authentication and permissions."""

from __future__ import annotations

import hmac
import inspect
from typing import Any

import pytest

from ssgovern.core.controller.access import EMPTY_ACCESS, AccessState, Grant, Role, Token, User
from ssgovern.errors import PermissionDeniedError, UnauthenticatedError, UnavailableError
from ssgovern.model import Reach, ServiceKey
from ssgovern.server.service import access as module
from ssgovern.server.service.access import Access, Principal, new_token, token_hash
from ssgovern.server.service.node_tokens import NodeTokens
from ssgovern.server.service.roles import ACTIONS

SECRET = bytes(range(32)).hex()
HASH = token_hash(SECRET)
SHOP = Role("shop", (Grant("prod", "default/shop-*", ("read", "register")),))


class Clock:
    def __init__(self) -> None:
        self.now_ms = 1_000

    def __call__(self) -> int:
        return self.now_ms


def state_of(*tokens: Token, users: tuple[User, ...] = (), roles: tuple[Role, ...] = (SHOP,)):
    return AccessState(
        {user.name: user for user in users},
        {token.id: token for token in tokens},
        {role.name: role for role in roles},
    )


def controlled(*tokens: Token, clock: Clock | None = None, **more: Any) -> Access:
    access = Access(clock or Clock(), NodeTokens(1, lambda: [b"key"], bytes))
    access.replace(state_of(*tokens, **more))
    return access


def shown(id_: str = "t1", secret: str = SECRET) -> str:
    return f"ssg_{id_}_{secret}"


def test_access_is_open_until_it_is_set_up() -> None:
    """Everything is allowed if access control is neither set up nor required."""
    access = Access(Clock())
    assert not access.enforced
    assert access.authenticate("whatever") is None
    access.check(None, "admin", "prod", "default", "orders")
    access.check_everywhere(None, "admin")


def test_required_access_without_setup_rejects_everyone() -> None:
    """If access control is required but not set up, every request is rejected."""
    access = Access(Clock(), required=True)
    with pytest.raises(UnauthenticatedError):
        access.authenticate(shown())
    with pytest.raises(UnauthenticatedError):
        access.check(None, "read", "prod", "default", "orders")


@pytest.mark.parametrize(
    "token",
    [
        "",
        "ssg",
        "ssg_",
        "ssg_t1",
        "ssg_t1_",
        shown("t2"),
        shown(secret=SECRET.upper()),
        shown(secret=SECRET[:-1] + "0"),
        shown(secret=SECRET[:-2]),
        shown(secret=SECRET + "00"),
        shown().replace("ssg", "sss"),
        shown() + " ",
        "x" * 10_000,
        "ssg_node_" + "0" * 64,
        "ssg_t1_令牌",
    ],
)
def test_invalid_tokens_are_rejected(token: str) -> None:
    """A missing, altered or malformed token is rejected without echoing the secret."""
    access = controlled(Token("t1", HASH, roles=("reader",)))
    with pytest.raises(UnauthenticatedError) as caught:
        access.authenticate(token)
    assert SECRET not in str(caught.value)


def test_an_unknown_token_cannot_be_told_from_a_wrong_one() -> None:
    """An unknown token id and a wrong secret give the same error."""
    access = controlled(Token("t1", HASH, roles=("reader",)))
    said = []
    for token in (shown("nosuch"), shown(secret="00" * 32)):
        with pytest.raises(UnauthenticatedError) as caught:
            access.authenticate(token)
        said.append(str(caught.value))
    assert said[0] == said[1]


def test_a_lagging_node_reports_unknown_tokens_as_unavailable() -> None:
    """A node with stale access state answers unavailable to well-formed unknown tokens."""
    access = controlled(Token("t1", HASH, roles=("reader",)))
    access.is_behind = lambda: True
    assert access.authenticate(shown()) is not None
    for token in (shown("nosuch"), shown(secret="00" * 32)):
        with pytest.raises(UnavailableError):
            access.authenticate(token)
    for token in ("", "nonsense"):
        with pytest.raises(UnauthenticatedError):
            access.authenticate(token)


def test_secrets_are_compared_in_constant_time() -> None:
    """Every token check uses `hmac.compare_digest`."""
    assert module.hmac is hmac
    names = Access.authenticate.__code__.co_names
    assert "compare_digest" in names
    assert "hmac.compare_digest(expected, proof)" in inspect.getsource(NodeTokens.check)


def test_revocation_takes_effect_immediately() -> None:
    """Revoking a token rejects its existing and new users, and notifies listeners."""
    access = controlled(Token("t1", HASH, roles=("reader",)))
    principal = access.authenticate(shown())
    assert principal is not None
    told: list[Principal] = []
    access.listeners.append(told.extend)
    access.check(principal, "read", "prod", "default", "orders")
    access.replace(state_of(Token("t1", HASH, roles=("reader",), revoked=True)))
    assert told == [principal]
    with pytest.raises(UnauthenticatedError, match="revoked"):
        access.check(principal, "read", "prod", "default", "orders")
    with pytest.raises(UnauthenticatedError, match="revoked"):
        access.authenticate(shown())


def test_an_expired_token_is_rejected() -> None:
    """`expire_tokens` invalidates an expired token even for authenticated clients."""
    clock = Clock()
    access = controlled(Token("t1", HASH, roles=("reader",), expires_at_ms=2_000), clock=clock)
    principal = access.authenticate(shown())
    told: list[Principal] = []
    access.listeners.append(told.extend)
    access.expire_tokens()
    assert told == []
    clock.now_ms = 2_000
    access.expire_tokens()
    assert told == [principal]
    with pytest.raises(UnauthenticatedError, match="expired"):
        access.authenticate(shown())
    with pytest.raises(UnauthenticatedError, match="expired"):
        access.check(principal, "read", "prod", "default", "orders")


def test_a_role_change_applies_immediately() -> None:
    """A change to a role applies to clients that are already authenticated."""
    access = controlled(Token("t1", HASH, roles=("shop",)))
    principal = access.authenticate(shown())
    access.check(principal, "register", "prod", "default", "shop-cart")
    only_read = Role("shop", (Grant("prod", "default/shop-*", ("read",)),))
    access.replace(state_of(Token("t1", HASH, roles=("shop",)), roles=(only_read,)))
    access.check(principal, "read", "prod", "default", "shop-cart")
    with pytest.raises(PermissionDeniedError):
        access.check(principal, "register", "prod", "default", "shop-cart")


def test_a_disabled_user_ends_with_all_its_tokens() -> None:
    """Disabling a user invalidates both the user and the user's tokens."""
    bob = User("bob", "hash", ("reader",))
    token = Token("t1", HASH, owner="bob")
    access = controlled(token, users=(bob,))
    principals = [access.user("bob"), access.authenticate(shown())]
    access.replace(state_of(token, users=(User("bob", "hash", ("reader",), disabled=True),)))
    for principal in principals:
        with pytest.raises(UnauthenticatedError, match="disabled"):
            access.check(principal, "read", "prod", "default", "orders")
    assert access.password_hash("bob") == ""


@pytest.mark.parametrize(
    ("action", "namespace", "group", "service", "allowed"),
    [
        ("read", "prod", "default", "shop-cart", True),
        ("register", "prod", "default", "shop-", True),
        ("write", "prod", "default", "shop-cart", False),
        ("admin", "prod", "default", "shop-cart", False),
        ("read", "test", "default", "shop-cart", False),
        ("read", "prod", "other", "shop-cart", False),
        ("read", "prod", "default", "cart", False),
        ("read", "prod2", "default", "shop-cart", False),
    ],
)
def test_a_right_is_for_its_namespace_group_and_names(
    action: module.Action, namespace: str, group: str, service: str, allowed: bool
) -> None:
    """A grant covers only its actions and patterns, and a denial names the missing right."""
    access = controlled(Token("t1", HASH, roles=("shop",)))
    principal = access.authenticate(shown())
    if allowed:
        access.check(principal, action, namespace, group, service)
    else:
        with pytest.raises(PermissionDeniedError, match=f"'{action}'") as caught:
            access.check(principal, action, namespace, group, service)
        assert caught.value.fields == {
            "action": action,
            "namespace": namespace,
            "service": f"{group}/{service}",
        }


@pytest.mark.parametrize(
    ("pattern", "within", "beyond"),
    [
        ("default/shop-*", "default/shop-cart", "other/shop-cart"),
        ("shop-*", "other/shop-cart", "other/cart"),
        ("default/*", "default/cart", "other/cart"),
        ("*/cart", "other/cart", "default/shop-cart"),
    ],
)
def test_reach_is_the_union_of_grants(pattern: str, within: str, beyond: str) -> None:
    """The reach of a permission is the union of its grants."""
    grants = (Grant("prod", pattern, ("read",)), Grant("test", "*", ("read", "write")))
    access = controlled(Token("t1", HASH, roles=("r",)), roles=(Role("r", grants),))
    reach = access.reach(access.authenticate(shown()), "read")
    assert reach is not None
    for name, is_within in ((within, True), (beyond, False)):
        group, _, service = name.partition("/")
        assert reach.matches(ServiceKey("prod", group, service)) is is_within
        assert reach.matches(ServiceKey("test", group, service))
        assert not reach.matches(ServiceKey("stage", group, service))


def test_a_global_permission_needs_no_filter() -> None:
    """A global permission has no reach filter, and a principal without any grant is denied."""
    everywhere, nowhere = Token("t1", HASH, roles=("shop", "reader")), Token("t2", HASH, owner="z")
    access = controlled(everywhere, nowhere, users=(User("z", "x", ()),))
    assert access.reach(access.authenticate(shown()), "read") is None
    assert access.reach(access.authenticate(shown()), "register") is not None
    with pytest.raises(PermissionDeniedError, match="'read'"):
        access.reach(access.authenticate(shown("t2")), "read")
    with pytest.raises(UnauthenticatedError):
        access.reach(None, "read")


def test_only_a_node_may_forward_a_reach() -> None:
    """A reach in a request is honoured only from a node, or if access control is off."""
    asked = Reach([ServiceKey("prod", "*", "shop-*")])
    access = controlled(Token("t1", HASH, roles=("shop", "reader")))
    assert access.nodes is not None
    node = access.authenticate(access.nodes.answer(bytes(16), b"n", 1), bytes(16), b"n")
    assert access.reach(node, "read", asked) is asked
    assert access.reach(access.authenticate(shown()), "read", asked) is None
    assert Access(Clock()).reach(None, "read", asked) is asked


def test_built_in_roles() -> None:
    """Each built-in role grants exactly its own actions, in every namespace."""
    may = {
        "reader": {"read"},
        "registrar": {"read", "register"},
        "operator": {"read", "register", "write"},
        "config-reader": {"config-read"},
        "config-publisher": {"config-read", "config-publish"},
        "admin": set(ACTIONS),
    }
    for role, actions in may.items():
        access = controlled(Token("t1", HASH, roles=(role,)))
        principal = access.authenticate(shown())
        assert principal is not None
        assert set(principal.everywhere) == actions
        assert principal.somewhere == {}


def test_the_admin_of_the_configuration_is_there_before_anything_else() -> None:
    """The admin token from the configuration works without any stored access state."""
    token = new_token(lambda count: bytes(range(count)))
    access = Access(Clock(), admin_tokens={token.id: token.hash})
    assert access.enforced
    principal = access.authenticate(token.text)
    access.check_everywhere(principal, "admin")
    access.replace(EMPTY_ACCESS)
    access.check_everywhere(principal, "admin")
    assert token.text.split("_")[2] not in repr(access) + repr(principal)
