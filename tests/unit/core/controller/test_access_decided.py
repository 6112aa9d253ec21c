"""The controller's decisions on changes to users, tokens and roles."""

from __future__ import annotations

import pytest

from ssgovern import limits
from ssgovern.core.controller.access import (
    EMPTY_ACCESS,
    LOGIN_NOTE,
    AccessChange,
    AccessCommand,
    AccessState,
    AddToken,
    Grant,
    RemoveRole,
    RemoveUser,
    RevokeToken,
    Role,
    SetRole,
    SetUser,
    Token,
    User,
    decide_access,
)
from ssgovern.core.controller.access_codec import change_to_wire
from ssgovern.errors import InvalidArgumentError, LimitExceededError, NotFoundError
from ssgovern.server.service.roles import BUILT_IN

NOW_MS = 1_000_000
HASH = bytes(range(32))
ANN = User("ann", "$argon2id$", ("admin",))


def governed() -> AccessState:
    return AccessState({"ann": ANN})


def after(state: AccessState, *commands: AccessCommand) -> AccessState:
    for command in commands:
        change = decide_access(state, command, NOW_MS, BUILT_IN).change
        if change is not None:
            state = state.changed(change)
    return state


def test_the_first_principal_must_be_an_admin() -> None:
    """A first user or token without the admin role is rejected, to prevent a lockout."""
    with pytest.raises(InvalidArgumentError, match="access init"):
        decide_access(
            EMPTY_ACCESS, SetUser("ann", create=True, roles=("reader",)), NOW_MS, BUILT_IN
        )
    with pytest.raises(InvalidArgumentError, match="access init"):
        decide_access(
            EMPTY_ACCESS, AddToken(Token("t1", HASH, roles=("reader",))), NOW_MS, BUILT_IN
        )
    with pytest.raises(InvalidArgumentError, match="access init"):
        decide_access(
            EMPTY_ACCESS, SetRole(Role("r", (Grant("*", "*", ("read",)),))), NOW_MS, BUILT_IN
        )
    assert after(EMPTY_ACCESS, AddToken(Token("t1", HASH, roles=("admin",)))).tokens


@pytest.mark.parametrize(
    "command",
    [
        RemoveUser("ann"),
        SetUser("ann", disabled=True),
        SetUser("ann", roles=("reader",)),
        SetUser("ann", password_hash=""),
    ],
)
def test_the_last_admin_stays(command: AccessCommand) -> None:
    """The last admin cannot be removed, disabled or demoted until there is another."""
    state = governed()
    with pytest.raises(InvalidArgumentError):
        decide_access(state, command, NOW_MS, BUILT_IN)
    two = after(state, AddToken(Token("t1", HASH, roles=("admin",))))
    assert decide_access(two, command, NOW_MS, BUILT_IN).change is not None


def test_a_password_that_was_changed_meanwhile_stays() -> None:
    """A password change is rejected if the old password was replaced in the meantime."""
    state = after(governed(), SetUser("ann", password_hash="$reset$"))
    late = SetUser("ann", password_hash="$stolen$", if_password_hash=ANN.password_hash)
    with pytest.raises(InvalidArgumentError, match="meanwhile"):
        decide_access(state, late, NOW_MS, BUILT_IN)
    own = SetUser("ann", password_hash="$own$", if_password_hash="$reset$")
    assert after(state, own).users["ann"].password_hash == "$own$"


def test_an_expiring_token_is_no_last_admin() -> None:
    """An admin token with an expiry date does not count as a remaining admin."""
    state = after(
        governed(), AddToken(Token("t1", HASH, roles=("admin",), expires_at_ms=NOW_MS * 2))
    )
    with pytest.raises(InvalidArgumentError):
        decide_access(state, RemoveUser("ann"), NOW_MS, BUILT_IN)


def test_removing_a_user_removes_its_tokens() -> None:
    """Removing a user also removes the tokens that the user owns."""
    state = after(
        governed(),
        SetUser("bob", create=True, roles=("reader",)),
        AddToken(Token("t1", HASH, owner="bob")),
        RemoveUser("bob"),
    )
    assert (dict(state.users), dict(state.tokens)) == ({"ann": ANN}, {})


def test_a_token_has_no_role_that_its_owner_lost() -> None:
    """A token's roles are limited to its owner's current roles."""
    state = after(
        governed(),
        SetUser("bob", create=True, roles=("reader", "operator")),
        AddToken(Token("t1", HASH, owner="bob", roles=("operator",))),
        AddToken(Token("t2", HASH, owner="bob")),
    )
    assert state.roles_of(state.tokens["t1"]) == ("operator",)
    state = after(state, SetUser("bob", roles=("reader",)))
    assert state.roles_of(state.tokens["t1"]) == ()
    assert state.roles_of(state.tokens["t2"]) == ("reader",)
    state = after(state, SetUser("bob", disabled=True))
    assert state.roles_of(state.tokens["t2"]) == ()


@pytest.mark.parametrize(
    "command",
    [
        SetUser("bob", create=True, password_hash="$argon2id$salt$", roles=("reader",)),
        AddToken(Token("t1", HASH, roles=("reader",))),
    ],
)
def test_a_retried_create_is_idempotent(command: AccessCommand) -> None:
    """Retrying the creation of a user or token succeeds and changes nothing."""
    state = after(governed(), command)
    assert decide_access(state, command, NOW_MS + 5_000, BUILT_IN).change is None


def test_revoking_twice_is_revoking_once() -> None:
    """Revoking a revoked token changes nothing."""
    state = after(governed(), AddToken(Token("t1", HASH, roles=("reader",))), RevokeToken("t1"))
    assert state.tokens["t1"].revoked
    assert decide_access(state, RevokeToken("t1"), NOW_MS, BUILT_IN).change is None


def test_revoking_a_configured_token_names_the_setting() -> None:
    """Revoking a token from the configuration fails with an error that names the setting."""
    with pytest.raises(NotFoundError, match=r"access\.admin_token_hash"):
        decide_access(governed(), RevokeToken("first"), NOW_MS, BUILT_IN)


def test_revoked_tokens_are_evicted_at_the_limit() -> None:
    """At the token limit, a new token evicts a revoked one, or is rejected if there is none."""
    tokens = {
        f"t{n}": Token(f"t{n}", HASH, roles=("reader",)) for n in range(limits.ACCESS_TOKENS_MAX)
    }
    state = AccessState({"ann": ANN}, tokens)
    new = AddToken(Token("new", HASH, roles=("reader",)))
    with pytest.raises(LimitExceededError):
        decide_access(state, new, NOW_MS, BUILT_IN)
    state = after(state, RevokeToken("t7"), new)
    assert "new" in state.tokens
    assert "t7" not in state.tokens
    assert len(state.tokens) == limits.ACCESS_TOKENS_MAX


@pytest.mark.parametrize(
    ("command", "error"),
    [
        (SetUser("ann", create=True, roles=("admin",)), InvalidArgumentError),
        (SetUser("bob", roles=()), NotFoundError),
        (SetUser("b/b", create=True), InvalidArgumentError),
        (SetUser("", create=True), InvalidArgumentError),
        (SetUser("x" * 65, create=True), LimitExceededError),
        (SetUser("bob", create=True, roles=("nosuch",)), NotFoundError),
        (SetUser("bob", create=True, roles=("reader",) * 17), LimitExceededError),
        (RemoveUser("bob"), NotFoundError),
        (RevokeToken("t1"), NotFoundError),
        (AddToken(Token("t1", HASH)), InvalidArgumentError),
        (AddToken(Token("t1", b"short", roles=("reader",))), InvalidArgumentError),
        (AddToken(Token("t1", HASH, owner="bob")), NotFoundError),
        (AddToken(Token("t1", HASH, roles=("reader",), expires_at_ms=1)), InvalidArgumentError),
        # Beyond the year 9999: listing tokens with their dates would fail.
        (
            AddToken(Token("t1", HASH, roles=("reader",), expires_at_ms=1 << 50)),
            InvalidArgumentError,
        ),
        (AddToken(Token("t_1", HASH, roles=("reader",))), InvalidArgumentError),
        (AddToken(Token("t1", HASH, roles=("reader",), note="a\nb")), InvalidArgumentError),
        (SetRole(Role("admin", (Grant("*", "*", ("read",)),))), InvalidArgumentError),
        (SetRole(Role("r", ())), LimitExceededError),
        (SetRole(Role("r", (Grant("*", "*", ("fly",)),))), InvalidArgumentError),
        (SetRole(Role("r", (Grant("*", "*", ()),))), InvalidArgumentError),
        (SetRole(Role("r", (Grant("", "*", ("read",)),))), InvalidArgumentError),
        (RemoveRole("reader"), InvalidArgumentError),
        (RemoveRole("r"), NotFoundError),
    ],
)
def test_refusals(command: AccessCommand, error: type[Exception]) -> None:
    """Each invalid command raises the matching error."""
    with pytest.raises(error):
        decide_access(governed(), command, NOW_MS, BUILT_IN)


def test_a_role_in_use_stays() -> None:
    """A role cannot be removed while a user has it."""
    role = Role("shop", (Grant("prod", "default/shop-*", ("read",)),))
    state = after(governed(), SetRole(role), SetUser("bob", create=True, roles=("shop",)))
    with pytest.raises(InvalidArgumentError, match="bob"):
        decide_access(state, RemoveRole("shop"), NOW_MS, BUILT_IN)
    state = after(state, RemoveUser("bob"), RemoveRole("shop"))
    assert not state.roles


def test_a_revoked_token_holds_no_role() -> None:
    """A token's role can be removed only after the token is revoked."""
    state = after(
        governed(),
        SetRole(Role("shop", (Grant("prod", "*", ("read",)),))),
        AddToken(Token("t1", HASH, roles=("shop",))),
    )
    with pytest.raises(InvalidArgumentError, match="revoke"):
        decide_access(state, RemoveRole("shop"), NOW_MS, BUILT_IN)
    assert not after(state, RevokeToken("t1"), RemoveRole("shop")).roles


def test_whole_rebuilds_the_state() -> None:
    """Applying `whole()` to the empty state reproduces the state."""
    state = after(
        governed(),
        SetRole(Role("shop", (Grant("prod", "*", ("read",)),))),
        AddToken(Token("t1", HASH, roles=("shop",))),
    )
    again = EMPTY_ACCESS.changed(state.whole())
    assert again.whole() == state.whole()
    assert EMPTY_ACCESS.changed(AccessChange()).whole() == AccessChange()


def test_secrets_are_not_shown() -> None:
    """Password and token hashes do not appear in a repr."""
    assert "argon2id" not in repr(ANN)
    assert HASH.hex() not in repr(Token("t1", HASH)).encode().hex()
    assert "\\x" not in repr(Token("t1", HASH))


def test_role_size_is_limited() -> None:
    """A new oversized role is rejected, but one that is already stored remains usable."""
    grants = tuple(Grant("prod", f"default/{n:02}{'x' * 2000}", ("read",)) for n in range(32))
    stored = Role("large", grants)
    state = AccessState({"ann": ANN}, roles={"large": stored})
    with pytest.raises(LimitExceededError, match="make several roles"):
        decide_access(state, SetRole(Role("more", grants)), NOW_MS, BUILT_IN)
    assert decide_access(state, SetRole(stored), NOW_MS, BUILT_IN).change is None
    state = after(
        state, SetRole(Role("more", grants[:16])), SetUser("ann", roles=("admin", "large"))
    )
    assert state.roles["large"] == stored


def login(id_: str, owner: str = "bob") -> Token:
    return Token(id_, HASH, owner, note=LOGIN_NOTE, expires_at_ms=NOW_MS + 1)


@pytest.mark.parametrize("has_older_nodes", [False, True])
def test_a_new_password_ends_any_number_of_logins_in_one_entry(has_older_nodes: bool) -> None:
    """Other tokens stay, and the stamp is stored only if every node would keep it."""
    kept = [login("ann", "ann"), Token("ci", HASH, "bob"), Token("x", HASH, "bob", note=LOGIN_NOTE)]
    tokens = [*kept, *(login(f"{number:010}") for number in range(limits.HTTP_LOGINS_PER_USER_MAX))]
    state = AccessState(
        {"ann": ANN, "bob": User("bob", "old")}, {token.id: token for token in tokens}
    )
    command = SetUser("bob", password_hash="new")
    change = decide_access(state, command, NOW_MS, BUILT_IN, has_older_nodes=has_older_nodes).change
    assert change is not None
    assert change_to_wire(change).ByteSize() < 64 << 10
    state = state.changed(change)
    assert [token for token in state.tokens.values() if not token.revoked] == kept
    assert state.users["bob"].login_stamp == (0 if has_older_nodes else NOW_MS)


def test_a_login_stamp_changes_only_when_logins_end() -> None:
    """It grows although the clock stands still, and new roles or a retry leave it alone."""
    state, stamps = governed(), []
    for command in (
        SetUser("bob", create=True, password_hash="a"),
        SetUser("bob", roles=("reader",)),
        *(SetUser("bob", disabled=True), SetUser("bob", disabled=True)),
        SetUser("bob", disabled=False),
    ):
        state = after(state, command)
        stamps.append(state.users["bob"].login_stamp - NOW_MS)
    assert stamps == [0, 0, 1, 1, 2]


@pytest.mark.parametrize(
    "change", [SetUser("bob", password_hash="b"), SetUser("bob", disabled=True)]
)
def test_a_lagging_node_gets_no_login_token(change: SetUser) -> None:
    """The controller rejects a login that a node has verified against an outdated user."""
    state = after(governed(), SetUser("bob", create=True, password_hash="a"))
    assert "t1" in after(state, AddToken(login("t1"), "a")).tokens
    with pytest.raises(InvalidArgumentError, match="log in again"):
        after(state, change, AddToken(login("t1"), "a"))
