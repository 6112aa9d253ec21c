"""Users, tokens and roles, and the commands that change them.

Pure: a command comes in and a change comes out. The caller supplies random ids, hashes and the
time. Passwords and tokens are stored only as hashes.

Invariants: once access control is set up, at least one admin remains (`check_governed`), so no
change can lock everyone out. The change that replaces a password or disables a user also revokes
that user's login tokens, and gives it a new `login_stamp`, on which all other logins depend.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import NamedTuple

from ssgovern import limits
from ssgovern.errors import InvalidArgumentError, LimitExceededError, NotFoundError
from ssgovern.model import check_text
from ssgovern.model.reach import NOT_OWN

ADMIN = "admin"
ANY = "*"
SIGNED_ON = "sso:"
"""The start of `password_hash` for a person who uses single sign-on; no password matches it."""
IMPORTED = "nacos:"
"""The start of `password_hash` for a user from Nacos."""
BCRYPT_HASH = re.compile(r"\$2[aby]\$(0[4-9]|1[0-4])\$[./A-Za-z0-9]{21}[.Oeu][./A-Za-z0-9]{31}")
"""The hashes that can be imported. A higher cost would hold a thread for seconds."""
ROLES_OF_NACOS = "from-nacos."
"""The start of the name of a role that was imported from Nacos."""
CONVERTED_ROLES = "ex-nacos."
"""The start of the name of a role that holds a converted user's rights from Nacos."""
OF_SERVICES, OF_ITEMS = ("read", "register", "write"), ("config-read", "config-publish")
"""The only actions that an imported user has, whatever its roles grant."""
ANONYMOUS_OF_NACOS = "from-nacos-anonymous"
"""The role of all clients of a Nacos that had no logins."""
LOGIN_NOTE = "ss-govern login"
"""The note of the tokens that this command gets."""
TOKEN_HASH_BYTES = 32
_PER_PART = 100
"""The maximum number of users or tokens in one log entry. Each takes at most 2 KiB."""
_ROLES_BYTES_PER_PART = 192 << 10


@dataclass(frozen=True, slots=True)
class Grant:
    """Permits actions on the services that match a namespace pattern and a service pattern."""

    namespace: str
    service: str
    actions: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class Role:
    name: str
    grants: tuple[Grant, ...]

    @property
    def pattern_bytes(self) -> int:
        """The total size of the namespace and service patterns in this role's grants."""
        return sum(len(grant.namespace.encode() + grant.service.encode()) for grant in self.grants)

    @property
    def size_bytes(self) -> int:
        """An upper bound on the role's encoded size."""
        actions = sum(len(action) + 2 for grant in self.grants for action in grant.actions)
        return len(self.name.encode()) + self.pattern_bytes + actions + 9 * (len(self.grants) + 1)


@dataclass(frozen=True, slots=True)
class User:
    name: str
    password_hash: str = field(default="", repr=False)
    roles: tuple[str, ...] = ()
    disabled: bool = False
    created_at_ms: int = 0
    logins_ended_at_ms: int = 0
    """Like `created_at_ms`, this is recorded only from format 11 on."""

    @property
    def login_stamp(self) -> int:
        """A value that changes when the logins end, and differs for a later user of this name."""
        return self.logins_ended_at_ms or self.created_at_ms

    @property
    def is_imported(self) -> bool:
        """Whether the user came from Nacos, and so works only at the Nacos port."""
        return self.password_hash.startswith(IMPORTED)

    @property
    def is_as_in_nacos(self) -> bool:
        """Whether the user is imported, or was converted and has no new password or role yet."""
        is_same = all(role.startswith(CONVERTED_ROLES) for role in self.roles)
        return self.is_imported or (is_same and bool(BCRYPT_HASH.fullmatch(self.password_hash)))


def is_role_of_nacos(name: str) -> bool:
    """Whether a role is only for Nacos's users, or for its clients without a login."""
    return name.startswith(ROLES_OF_NACOS) or name == ANONYMOUS_OF_NACOS


@dataclass(frozen=True, slots=True)
class Token:
    id: str
    hash: bytes = field(repr=False)
    owner: str = ""
    roles: tuple[str, ...] = ()
    note: str = ""
    created_at_ms: int = 0
    expires_at_ms: int = 0
    revoked: bool = False

    @property
    def is_login(self) -> bool:
        """Whether `ss-govern login` got this token. Other tokens outlast their owner's password."""
        return self.note == LOGIN_NOTE and bool(self.owner and self.expires_at_ms)

    def is_over(self, now_ms: int) -> bool:
        """Whether the token is revoked or expired."""
        return self.revoked or bool(self.expires_at_ms and now_ms >= self.expires_at_ms)


BuiltIn = Mapping[str, Role]
"""The predefined roles of a node. The admin's has every right that exists."""


@dataclass(frozen=True, slots=True)
class AccessChange:
    """The users, tokens and roles to store or remove. Stored values are replaced in full."""

    users: tuple[User, ...] = ()
    tokens: tuple[Token, ...] = ()
    roles: tuple[Role, ...] = ()
    removed_users: tuple[str, ...] = ()
    removed_tokens: tuple[str, ...] = ()
    removed_roles: tuple[str, ...] = ()


class AccessState:
    """All users, tokens and roles. Immutable: `changed` returns a new state."""

    __slots__ = ("roles", "tokens", "users")

    def __init__(
        self,
        users: Mapping[str, User] | None = None,
        tokens: Mapping[str, Token] | None = None,
        roles: Mapping[str, Role] | None = None,
    ) -> None:
        self.users: Mapping[str, User] = users or {}
        self.tokens: Mapping[str, Token] = tokens or {}
        self.roles: Mapping[str, Role] = roles or {}

    def __repr__(self) -> str:
        return f"<AccessState {len(self.users)} users, {len(self.tokens)} tokens>"

    def __bool__(self) -> bool:
        """Whether any user or token exists."""
        return bool(self.users or self.tokens)

    def changed(self, change: AccessChange) -> AccessState:
        """Return the state after a change. Never fails."""
        return AccessState(
            _merged(self.users, {user.name: user for user in change.users}, change.removed_users),
            _merged(
                self.tokens, {token.id: token for token in change.tokens}, change.removed_tokens
            ),
            _merged(self.roles, {role.name: role for role in change.roles}, change.removed_roles),
        )

    def whole(self) -> AccessChange:
        """Return the change that rebuilds this state from an empty one."""
        return AccessChange(
            tuple(self.users[name] for name in sorted(self.users)),
            tuple(self.tokens[id_] for id_ in sorted(self.tokens)),
            tuple(self.roles[name] for name in sorted(self.roles)),
        )

    def roles_of(self, token: Token) -> tuple[str, ...]:
        """Return a token's effective roles. A token never has more rights than its owner."""
        if not token.owner:
            return token.roles
        owner = self.users.get(token.owner)
        if owner is None or owner.disabled:
            return ()
        if not token.roles:
            return owner.roles
        if ADMIN in owner.roles:
            return token.roles
        return tuple(role for role in token.roles if role in owner.roles)

    def in_parts(self) -> Iterator[AccessChange]:
        """Yield the whole state as changes that each fit into one metadata log entry."""
        whole = self.whole()
        roles: list[Role] = []
        size_bytes = 0
        for role in whole.roles:
            role_bytes = role.size_bytes
            if roles and size_bytes + role_bytes > _ROLES_BYTES_PER_PART:
                yield AccessChange(roles=tuple(roles))
                roles, size_bytes = [], 0
            roles.append(role)
            size_bytes += role_bytes
        if roles:
            yield AccessChange(roles=tuple(roles))
        for start in range(0, len(whole.users), _PER_PART):
            yield AccessChange(users=whole.users[start : start + _PER_PART])
        for start in range(0, len(whole.tokens), _PER_PART):
            yield AccessChange(tokens=whole.tokens[start : start + _PER_PART])


EMPTY_ACCESS = AccessState()


def _merged[T](
    before: Mapping[str, T], upserted: Mapping[str, T], removed: Sequence[str]
) -> Mapping[str, T]:
    if not upserted and not removed:
        return before
    after = {**before, **upserted}
    for name in removed:
        after.pop(name, None)
    return after


# --- commands -------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class SetUser:
    """Create or update a user. Fields that are None keep their value."""

    name: str
    create: bool = False
    password_hash: str | None = field(default=None, repr=False)
    roles: tuple[str, ...] | None = None
    disabled: bool | None = None
    if_password_hash: str | None = field(default=None, repr=False)
    """If set, the command applies only if the user's current password hash equals this value."""
    convert: bool = False
    """Turns an imported user into an ordinary one. The other fields are then ignored."""


@dataclass(frozen=True, slots=True)
class RemoveUser:
    name: str


@dataclass(frozen=True, slots=True)
class AddToken:
    token: Token
    if_password_hash: str = field(default="", repr=False)
    """For a login, the hash that the node has verified. That node may have missed a change."""


@dataclass(frozen=True, slots=True)
class RevokeToken:
    id: str


@dataclass(frozen=True, slots=True)
class SetRole:
    role: Role


@dataclass(frozen=True, slots=True)
class RemoveRole:
    name: str


AccessCommand = SetUser | RemoveUser | AddToken | RevokeToken | SetRole | RemoveRole


@dataclass(frozen=True, slots=True)
class ChangeAccess:
    """An access command as a request to the controller."""

    command: AccessCommand
    time_ms: int
    built_in: BuiltIn


class AccessDecision(NamedTuple):
    """The change that a command makes (None for a no-op), with a one-sentence summary."""

    change: AccessChange | None
    sentence: str


def decide_access(
    state: AccessState,
    command: AccessCommand,
    now_ms: int,
    built_in: BuiltIn,
    *,
    has_older_nodes: bool = False,
) -> AccessDecision:
    """Validate an access command and return the change that it would make.

    `now_ms` is the wall time, used to find expired tokens. Raises InvalidArgumentError,
    NotFoundError or LimitExceededError if the command is rejected.
    """
    decision = _decide(state, command, now_ms, built_in)
    if isinstance(command, SetUser) and not command.convert and decision.change is not None:
        # An older node would drop the stamp, and so reject the tickets that depend on it.
        (user,) = decision.change.users
        change = _ending_logins(state, user, now_ms, may_stamp=not has_older_nodes)
        decision = decision._replace(change=change)
    if decision.change is not None:
        if not state and not _has_admin(state.changed(decision.change)):
            raise InvalidArgumentError(
                "access control is not set up: run `ss-govern access init` to create an admin "
                "token; after that, every program and command needs a token. If you have only a "
                "cluster's initial token, first run `ss-govern access tokens create --role admin`",
                field="roles",
                needed=ADMIN,
            )
        check_governed(state.changed(decision.change))
    return decision


def _decide(
    state: AccessState, command: AccessCommand, now_ms: int, built_in: BuiltIn
) -> AccessDecision:
    match command:
        case SetUser(convert=True):
            return _convert_user(state, command.name, built_in)
        case SetUser():
            return _set_user(state, command, built_in)
        case RemoveUser():
            return _remove_user(state, command.name)
        case AddToken():
            _check_login(state, command)
            return _add_token(state, command.token, now_ms, built_in)
        case RevokeToken():
            return _revoke_token(state, command.id)
        case SetRole():
            return _set_role(state, command.role, built_in)
        case RemoveRole():
            return _remove_role(state, command.name, now_ms, built_in)


def check_governed(state: AccessState) -> None:
    """Raise InvalidArgumentError if the state has no admin."""
    if not state:
        raise InvalidArgumentError(
            "cannot remove the last user or token: this does not turn access control off"
        )
    if not _has_admin(state):
        raise InvalidArgumentError(
            "nobody would be left with the role admin (a user with a password, or a token that "
            "does not expire): give it to somebody first",
            field="roles",
            needed=ADMIN,
        )


def _has_admin(state: AccessState) -> bool:
    """Whether an admin exists whose credentials do not expire."""
    users = (
        ADMIN in user.roles and user.password_hash and not user.disabled
        for user in state.users.values()
        # The provider may be down, and an imported user cannot administer.
        if not user.password_hash.startswith((SIGNED_ON, IMPORTED))
    )
    tokens = (
        ADMIN in state.roles_of(token) and not token.revoked and not token.expires_at_ms
        for token in state.tokens.values()
    )
    return any(users) or any(tokens)


def _set_user(state: AccessState, wanted: SetUser, built_in: BuiltIn) -> AccessDecision:
    check_access_name("user", wanted.name)
    before = state.users.get(wanted.name)
    # Each password hash has a random salt, so an equal hash means that this command is a retry.
    is_retry = before is not None and before.password_hash == (wanted.password_hash or None)
    if wanted.create and before is not None and not is_retry:
        raise InvalidArgumentError(
            f"there is a user {wanted.name} already", field="name", exists=wanted.name
        )
    if not wanted.create and before is None:
        raise NotFoundError(f"there is no user {wanted.name}", user=wanted.name)
    _check_capacity("users", state.users, wanted.name, limits.ACCESS_USERS_MAX)
    user = before or User(wanted.name)
    if wanted.if_password_hash not in (None, user.password_hash):
        raise InvalidArgumentError(
            f"the password of {wanted.name} was changed meanwhile", field="if_password_hash"
        )
    if wanted.password_hash is not None:
        check_text("password_hash", wanted.password_hash, limits.ACCESS_PASSWORD_HASH_BYTES_MAX)
        user = replace(user, password_hash=_hash_to_store(before, wanted.password_hash))
    if wanted.roles is not None:
        _check_roles(state, wanted.roles, built_in, is_imported=user.is_imported)
        user = replace(user, roles=wanted.roles)
    if wanted.disabled is not None:
        user = replace(user, disabled=wanted.disabled)
    if user == before:
        return AccessDecision(None, f"User {user.name} is unchanged.")
    sentence = f"{'Changed' if before else 'Made'} user {user.name}."
    old_hash = before.password_hash if before else ""
    if old_hash.startswith(SIGNED_ON) and old_hash != user.password_hash:
        sentence += " The password replaces single sign-on; to undo that, remove the user."
    return AccessDecision(AccessChange(users=(user,)), sentence)


def _ending_logins(state: AccessState, user: User, now_ms: int, *, may_stamp: bool) -> AccessChange:
    """Return the change that stores a user, and ends its logins if that is due."""
    before = state.users.get(user.name)
    if before is None:
        return AccessChange(users=(replace(user, created_at_ms=now_ms) if may_stamp else user,))
    # Enabling counts too, because an older controller may have done the disabling.
    if (before.password_hash, before.disabled) == (user.password_hash, user.disabled):
        return AccessChange(users=(user,))
    if may_stamp:
        user = replace(user, logins_ended_at_ms=max(now_ms, before.login_stamp + 1))
    own = (token for token in state.tokens.values() if token.owner == user.name)
    logins = [token for token in own if token.is_login and not token.revoked]
    # A revoked token gets a clearer error than a removed one, but not all may fit into the entry.
    return AccessChange(
        users=(user,),
        tokens=tuple(replace(token, revoked=True) for token in logins[-_PER_PART:]),
        removed_tokens=tuple(token.id for token in logins[:-_PER_PART]),
    )


def _check_login(state: AccessState, command: AddToken) -> None:
    owner = state.users.get(command.token.owner)
    current = owner.password_hash if owner is not None and not owner.disabled else ""
    if command.if_password_hash not in ("", current):
        raise InvalidArgumentError(
            f"user {command.token.owner} was changed meanwhile: log in again",
            field="if_password_hash",
        )


def _convert_user(state: AccessState, name: str, built_in: BuiltIn) -> AccessDecision:
    """Give an imported user roles that spell out the limits which it has had as a principal."""
    if (user := state.users.get(name)) is None:
        raise NotFoundError(f"there is no user {name}", user=name)
    if not user.is_imported:
        return AccessDecision(None, f"User {name} is an ordinary user already.")
    held = (built_in.get(role_name) or state.roles[role_name] for role_name in user.roles)
    roles = tuple(role for role in map(_converted, held) if role.grants)
    for role in roles:
        if state.roles.get(role.name, role) != role:
            raise InvalidArgumentError(
                f"role {role.name} has other grants than {name} has from Nacos: make the two equal,"
                " or move its users to another role and remove it",
                field="roles",
            )
        state = state.changed(_set_role(state, role, built_in).change or AccessChange())
    names = tuple(held_role.name for held_role in roles)
    user = replace(user, password_hash=user.password_hash.removeprefix(IMPORTED), roles=names)
    sentence = f"Converted user {name}, with the roles: {', '.join(names) or 'none'}."
    return AccessDecision(AccessChange(users=(user,), roles=roles), sentence)


def _converted(role: Role) -> Role:
    grants = []
    for grant in role.grants:
        group, _, name = (
            grant.service if "/" in grant.service else f"{ANY}/{grant.service}"
        ).partition("/")
        if actions := tuple(service for service in OF_SERVICES if service in grant.actions):
            grants.append(replace(grant, actions=actions))
        if (actions := tuple(item for item in OF_ITEMS if item in grant.actions)) and name[
            :1
        ] != "@":
            name = NOT_OWN + name if name.startswith(ANY) else name
            grants.append(Grant(grant.namespace, f"{group}/{name}", actions))
    # An admin may have given an imported user one of our own roles too.
    theirs = role.name.removeprefix(ROLES_OF_NACOS)
    return Role(CONVERTED_ROLES + (f"@{theirs}" if theirs == role.name else theirs), tuple(grants))


def _hash_to_store(before: User | None, hashed: str) -> str:
    """Keep an imported user imported, and never let an import take over another user."""
    if before is None or before.is_imported == hashed.startswith(IMPORTED):
        return hashed
    if before.is_imported:
        return IMPORTED + hashed
    raise InvalidArgumentError(
        f"user {before.name} did not come from Nacos, and an import never changes it", field="name"
    )


def _remove_user(state: AccessState, name: str) -> AccessDecision:
    if name not in state.users:
        raise NotFoundError(f"there is no user {name}", user=name)
    tokens = tuple(token.id for token in state.tokens.values() if token.owner == name)
    and_tokens = f" and {len(tokens)} of its tokens" if tokens else ""
    return AccessDecision(
        AccessChange(removed_users=(name,), removed_tokens=tokens),
        f"Removed user {name}{and_tokens}.",
    )


def _add_token(state: AccessState, token: Token, now_ms: int, built_in: BuiltIn) -> AccessDecision:
    check_access_name("token id", token.id)
    if "_" in token.id:
        raise InvalidArgumentError("a token id must not contain '_'", field="id")
    if len(token.hash) != TOKEN_HASH_BYTES:
        raise InvalidArgumentError(f"a token's hash has {TOKEN_HASH_BYTES} bytes", field="hash")
    before = state.tokens.get(token.id)
    if before == token:
        return AccessDecision(None, f"Made token {token.id}.")
    if before is not None:
        raise InvalidArgumentError(f"there is a token {token.id} already", field="id")
    if token.note:
        check_text("note", token.note, limits.ACCESS_NOTE_BYTES_MAX)
    _check_roles(state, token.roles, built_in)
    if token.owner and token.owner not in state.users:
        raise NotFoundError(f"there is no user {token.owner}", user=token.owner)
    if token.owner and state.users[token.owner].is_imported:
        raise InvalidArgumentError(
            f"user {token.owner} came from Nacos and works only at the Nacos port, so it cannot own"
            " a token: give the token a role instead",
            field="owner",
        )
    if not token.owner and not token.roles:
        raise InvalidArgumentError(
            "a token needs a role, or an owner whose roles it has", field="roles"
        )
    if token.expires_at_ms and token.expires_at_ms <= now_ms:
        raise InvalidArgumentError("the token would have expired already", field="expires_at_ms")
    if token.expires_at_ms > now_ms + limits.ACCESS_TOKEN_LIFE_MS_MAX:
        raise InvalidArgumentError(
            "a token must expire within a hundred years, or have no expiry",
            field="expires_at_ms",
        )
    over: tuple[str, ...] = ()
    if len(state.tokens) >= limits.ACCESS_TOKENS_MAX:
        over = tuple(old.id for old in state.tokens.values() if old.is_over(now_ms))
        if not over:
            raise LimitExceededError(
                f"the limit of {limits.ACCESS_TOKENS_MAX} tokens is reached: revoke some",
                limit=limits.ACCESS_TOKENS_MAX,
            )
    elif token.owner and (
        token.is_login or state.users[token.owner].password_hash.startswith(SIGNED_ON)
    ):
        # Every `ss-govern login` adds a token, so the old ones would bury those of programs.
        own = (old for old in state.tokens.values() if old.owner == token.owner)
        over = tuple(old.id for old in own if old.is_over(now_ms))
    over = over[: limits.ACCESS_TOKENS_FORGOTTEN_MAX]
    return AccessDecision(
        AccessChange(tokens=(token,), removed_tokens=over), f"Made token {token.id}."
    )


def _revoke_token(state: AccessState, id_: str) -> AccessDecision:
    token = state.tokens.get(id_)
    if token is None:
        # A token from the node's configuration is valid although it is not stored here. The error
        # mentions this, so that an operator who tries to revoke a leaked token does not conclude
        # that it no longer works.
        raise NotFoundError(
            f"there is no token {id_} to revoke: a token set by access.admin_token_hash stays "
            "valid until you remove that key from every node's configuration and restart the "
            "nodes",
            token=id_,
        )
    if token.revoked:
        return AccessDecision(None, f"Token {id_} was revoked before.")
    return AccessDecision(
        AccessChange(tokens=(replace(token, revoked=True),)), f"Revoked token {id_}."
    )


def _set_role(state: AccessState, role: Role, built_in: BuiltIn) -> AccessDecision:
    check_access_name("role", role.name)
    _check_not_built_in(role.name, built_in)
    _check_capacity("roles", state.roles, role.name, limits.ACCESS_ROLES_MAX)
    if not 1 <= len(role.grants) <= limits.ACCESS_GRANTS_MAX:
        raise LimitExceededError(
            f"a role has 1 to {limits.ACCESS_GRANTS_MAX} grants",
            field="grants",
            limit=limits.ACCESS_GRANTS_MAX,
        )
    actions = built_in[ADMIN].grants[0].actions
    for grant in role.grants:
        _check_pattern("namespace", grant.namespace)
        _check_pattern("service", grant.service)
        unknown = [action for action in grant.actions if action not in actions]
        if unknown or not grant.actions or len(grant.actions) > len(actions):
            raise InvalidArgumentError(
                f"actions {', '.join(unknown) or '(none)'}: allowed are {', '.join(actions)}",
                field="actions",
            )
    if state.roles.get(role.name) == role:
        return AccessDecision(None, f"Role {role.name} is unchanged.")
    if role.pattern_bytes > limits.ACCESS_ROLE_BYTES_MAX:
        raise LimitExceededError(
            f"the patterns of role {role.name} have {role.pattern_bytes} bytes, and one role may "
            f"have {limits.ACCESS_ROLE_BYTES_MAX}: shorten them with {ANY}, or make several roles",
            field="grants",
            limit=limits.ACCESS_ROLE_BYTES_MAX,
        )
    before, most = state.roles.get(role.name), limits.ACCESS_ROLES_BYTES_MAX
    added_bytes = role.size_bytes - (before.size_bytes if before else 0)
    if added_bytes > max(0, most - sum(held_role.size_bytes for held_role in state.roles.values())):
        raise LimitExceededError(
            f"all roles together may have {most} bytes: remove some, or let services share a role",
            limit=most,
        )
    verb = "Changed" if before else "Made"
    return AccessDecision(AccessChange(roles=(role,)), f"{verb} role {role.name}.")


def _remove_role(state: AccessState, name: str, now_ms: int, built_in: BuiltIn) -> AccessDecision:
    _check_not_built_in(name, built_in)
    if name not in state.roles:
        raise NotFoundError(f"there is no role {name}", role=name)
    users = [user.name for user in state.users.values() if name in user.roles]
    tokens = [
        f"token {token.id}"
        for token in state.tokens.values()
        if name in token.roles and not token.is_over(now_ms)
    ]
    if users or tokens:
        holders = ", ".join([*users, *tokens][:5])
        raise InvalidArgumentError(
            f"role {name} is assigned to {holders}: remove it from users and revoke tokens first",
            field="name",
            holders=holders,
        )
    return AccessDecision(AccessChange(removed_roles=(name,)), f"Removed role {name}.")


# --- rules ----------------------------------------------------------------------------------


def check_access_name(what: str, name: str) -> None:
    """Raise InvalidArgumentError unless a user, token or role may have this name."""
    check_text(what, name, limits.ACCESS_NAME_BYTES_MAX)
    if not name or not all(char.isalnum() or char in "-_.@" for char in name):
        raise InvalidArgumentError(
            f"{what} {name!r}: letters, digits, '-', '_', '.' and '@' are allowed",
            field=what,
            allowed="- _ . @",
        )


def _check_pattern(field_name: str, pattern: str) -> None:
    check_text(field_name, pattern, 2 * limits.NAME_BYTES_MAX + 1)
    if not pattern:
        raise InvalidArgumentError(
            f"{field_name}: empty pattern; use {ANY} to match everything", field=field_name
        )


def _check_not_built_in(name: str, built_in: BuiltIn) -> None:
    if name in built_in:
        raise InvalidArgumentError(
            f"role {name} is built in and cannot be changed", field="name", built_in=name
        )


def _check_roles(
    state: AccessState, roles: Sequence[str], built_in: BuiltIn, *, is_imported: bool = False
) -> None:
    if len(roles) > limits.ACCESS_ROLES_EACH_MAX:
        raise LimitExceededError(
            f"at most {limits.ACCESS_ROLES_EACH_MAX} roles for one user or token",
            field="roles",
            limit=limits.ACCESS_ROLES_EACH_MAX,
        )
    for name in roles:
        if name not in built_in and name not in state.roles:
            there = ", ".join([*built_in, *sorted(state.roles)][:20])
            raise NotFoundError(f"there is no role {name}: there are {there}", role=name)
        if is_role_of_nacos(name) and not is_imported:
            raise InvalidArgumentError(
                f"role {name} is only for users from Nacos: make a role with the grants that you"
                " need, with `ss-govern access roles set`",
                field="roles",
            )
        if name == ADMIN and is_imported:
            raise InvalidArgumentError(
                "a user from Nacos cannot be an admin: convert it first", field="roles"
            )


def _check_capacity(what: str, there: Mapping[str, object], name: str, most: int) -> None:
    if name not in there and len(there) >= most:
        raise LimitExceededError(f"at most {most} {what} are allowed", limit=most)
