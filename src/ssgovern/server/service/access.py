"""Authentication and authorization, shared by all of a node's protocols.

Works on the current users, tokens and roles (`controller.access`) and knows nothing of connections,
headers or cookies. Each user and token has one `Principal` object, updated in place when rights
change, so open connections are always checked against current rights. When a user's logins end,
its principal stays invalid for good, and the next login gets a new one.

Invariants: secrets are compared in constant time; an unknown token is indistinguishable from a
wrong secret; everything is allowed while `enforced` is false, and once true it stays true.
"""

from __future__ import annotations

import hashlib
import hmac
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import NamedTuple

from ssgovern import limits
from ssgovern.components import installed, with_component
from ssgovern.core.controller.access import (
    ADMIN,
    ANY,
    BCRYPT_HASH,
    CONVERTED_ROLES,
    EMPTY_ACCESS,
    IMPORTED,
    OF_ITEMS,
    OF_SERVICES,
    AccessState,
    Grant,
    Role,
    is_role_of_nacos,
)
from ssgovern.errors import (
    InvalidArgumentError,
    PermissionDeniedError,
    UnauthenticatedError,
    UnavailableError,
)
from ssgovern.model import Demand, Reach, ServiceKey
from ssgovern.model.names import SYSTEM_NAMESPACE
from ssgovern.model.topics import split_group, topic_of
from ssgovern.server.components import NodeComponents
from ssgovern.server.service.node_tokens import BEGIN, NodeTokens, VerifiedNode
from ssgovern.server.service.roles import ACTIONS, BUILT_IN, role_named
from ssgovern.server.service.token_uses import TokenUseTracker
from ssgovern.wire.pb import model_pb2, native_pb2

TO_READ = {
    components.name: components.reads or ADMIN for components in installed(NodeComponents).values()
}
"""The action required to read a topic, by capability name."""
_ON_STORED_DATA = frozenset(
    action
    for components in installed(NodeComponents).values()
    if components.part
    for action in components.actions
)
"""The actions on what capabilities store, such as configuration items.

No grant extends them to `SYSTEM_NAMESPACE`, where ss-govern keeps its own state. There they belong
to admins, and otherwise only follow from other rights (`Principal.implied`).
"""

ACTIONS_OF_NACOS = (*OF_SERVICES, *OF_ITEMS)
"""The only actions of a principal that `is_from_nacos`, whatever its roles grant."""

ANYBODY = "anybody"
"""The name of a caller without credentials."""
TOKEN_PREFIX = "ssg"
_SECRET_BYTES = 32
TOKEN = "token:"
"""Prefix of a token's credential; the token id follows."""
INTERNAL = "node"
"""The value of `Principal.credential` when the caller is another node. The same word is the id in a
node's token.
"""
_ANYWHERE = ServiceKey("", "", "")
_UNKNOWN_HASH = bytes(32)
_NO_TOKEN = (
    "access control is on and no token was sent: pass one (SDK token=, command line --token, "
    "variable SS_GOVERN_TOKEN, HTTP `Authorization: Bearer`)"
)
_CONVERT = "ss-govern access users convert NAME"
_BAD_TOKEN = "the token is not valid here: unknown or incomplete"


class Principal:
    """An authenticated user, token or node. Only `Access` modifies it."""

    __slots__ = (
        "credential",
        "everywhere",
        "expires_at_ms",
        "implied",
        "is_converted",
        "is_from_nacos",
        "is_plain",
        "login",
        "name",
        "refusal",
        "roles",
        "somewhere",
    )

    def __init__(self, name: str, credential: str) -> None:
        self.name = name
        """The name shown in messages and in the audit log."""
        self.credential = credential
        self.roles: list[Role] = []
        self.everywhere: tuple[str, ...] = ()
        """Actions allowed for all services of all namespaces."""
        self.somewhere: dict[str, Reach] = {}
        """For each action that is not allowed everywhere, the services on which it is allowed."""
        self.implied: dict[str, Reach] = {}
        """The rights that follow implicitly from the granted rights (`Capability.implied_rights`).

        They are kept apart from `somewhere`, so that they do not satisfy `check_somewhere`. If they
        did, a caller with only an implied right could query other services, and would get an empty
        result instead of a denial.
        """
        self.is_from_nacos = False
        """Whether this is an imported user, or the anonymous client of a Nacos without logins.

        It has no right to `@` items or in `SYSTEM_NAMESPACE`, and no implied rights.
        """
        self.is_converted = False
        """Whether all its roles hold a converted user's rights, which end at `SYSTEM_NAMESPACE`."""
        self.is_plain = False
        """Whether this is the copy for plain connections (`Access.without_admin`)."""
        self.login: tuple[str, int] | None = None
        """For a user, the password hash and `User.login_stamp` with which it has logged in."""
        self.expires_at_ms = 0
        self.refusal = ""
        """Why the principal is no longer valid; empty while it is valid."""

    def __repr__(self) -> str:
        return f"<Principal {self.name} {'/'.join(self.everywhere) or self.somewhere}>"


OnAccess = Callable[[Sequence[Principal]], None]
"""Called with the principals whose rights changed or that became invalid."""


class Access:
    """A node's access control. Use it only from the node's event loop."""

    def __init__(
        self,
        wall_ms: Callable[[], int],
        nodes: NodeTokens | None = None,
        *,
        required: bool = False,
        admin_tokens: Mapping[str, bytes] | None = None,
    ) -> None:
        """Set up access control.

        `admin_tokens` holds the hashes of the configured admin tokens, by token id. `nodes`
        verifies the tokens of cluster nodes; if it is None, all node tokens are rejected.
        """
        self._wall_ms = wall_ms
        self.nodes = nodes
        self._admin_tokens = dict(admin_tokens or {})
        self.required = required
        self.is_behind: Callable[[], bool] = lambda: False
        """A function that tells whether this node's copy of the users and tokens may be out of
        date.
        """
        self.state = EMPTY_ACCESS
        self.listeners: list[OnAccess] = []
        self._principals: dict[str, Principal] = {}
        self._expiring: dict[str, Principal] = {}
        self._plain: dict[str, Principal] = {}
        self.has_imported_users = False
        self.enforced = required or bool(self._admin_tokens)
        self.uses = TokenUseTracker(wall_ms)
        self._nodes: dict[VerifiedNode, Principal] = {}
        self.describe_secrets: Callable[[], native_pb2.AcceptedSecrets] = native_pb2.AcceptedSecrets
        """A function that describes the cluster secrets that this node accepts, for an admin."""

    def __repr__(self) -> str:
        return f"<Access {'on' if self.enforced else 'off'} {self.state!r}>"

    @property
    def has_admin(self) -> bool:
        """Whether an admin has been set up."""
        return bool(self.state or self._admin_tokens)

    # --- updates ---------------------------------------------------------------------------

    def replace(self, state: AccessState) -> None:
        """Switch to a new access state and update all principals."""
        if state is self.state:
            return
        self.state = state
        self.uses.forget(state.tokens)
        self.has_imported_users = any(user.is_as_in_nacos for user in state.users.values())
        was_enforced = self.enforced
        self.enforced = was_enforced or bool(state)
        changed = [principal for principal in self._principals.values() if self._update(principal)]
        self._notify(changed, always=self.enforced != was_enforced)

    def expire_tokens(self) -> None:
        """Invalidate expired tokens and outdated node tokens. Call about once a second."""
        if self._expiring:
            now_ms = self._wall_ms()
            over = [
                principal
                for principal in self._expiring.values()
                if principal.expires_at_ms <= now_ms
            ]
            self._notify([principal for principal in over if self._update(principal)])
        if self.nodes is not None and self._nodes:
            gone = [verified for verified in self._nodes if not self.nodes.holds(verified)]
            for verified in gone:
                self._nodes[verified].refusal = "the cluster secret was changed: connect again"
            self._notify([self._nodes.pop(verified) for verified in gone])

    def _notify(self, changed: Sequence[Principal], *, always: bool = False) -> None:
        copies = [
            self._plain[changed_principal.credential]
            for changed_principal in changed
            if changed_principal.credential in self._plain
        ]
        changed = [*changed, *filter(self._update, copies)]
        for principal in changed:
            if principal.refusal:
                self._plain.pop(principal.credential, None)
                self._principals.pop(principal.credential, None)
                self._expiring.pop(principal.credential, None)
        if changed or always:
            for listener in self.listeners:
                listener(changed)

    def _update(self, principal: Principal) -> bool:
        """Recompute a principal's rights; return whether they changed."""
        before = _rights_of(principal)
        kind, _, name = principal.credential.partition(":")
        roles: tuple[str, ...] = ()
        principal.refusal = ""
        if kind == "config":
            roles = (ADMIN,)
        elif kind == "roles":
            roles = tuple(name.split(","))
            principal.is_from_nacos = any(map(is_role_of_nacos, roles))
        elif kind == "user":
            roles = self._roles_of_user(principal, name)
        else:
            roles = self._roles_of_token(principal, name)
        held = list(
            filter(None, (role_named(self.state, acknowledgement) for acknowledgement in roles))
        )
        # Each service may have a role, so a change must not recompute the rights of all the others.
        if held == principal.roles and before == _rights_of(principal):
            return False
        principal.roles = held
        granted, own = (
            _granted(held),
            [role for role in held if not role.name.startswith(CONVERTED_ROLES)],
        )
        principal.is_converted = bool(held) and not own
        if principal.is_plain:
            granted.pop(ADMIN, None)
        if principal.is_from_nacos:
            granted = {action: granted[action] for action in ACTIONS_OF_NACOS if action in granted}
        principal.implied = {} if principal.is_from_nacos else _implied_by(_granted(own))
        everywhere = [action for action in ACTIONS if _EVERYTHING in granted.get(action, ())]
        principal.everywhere = tuple(everywhere)
        principal.somewhere = {
            action: Reach(patterns)
            for action, patterns in granted.items()
            if action not in everywhere
        }
        return before != _rights_of(principal)

    def _roles_of_user(self, principal: Principal, name: str) -> tuple[str, ...]:
        user = self.state.users.get(name)
        if user is None or user.disabled:
            principal.refusal = f"user {name} is disabled" if user else f"no user {name}"
            return ()
        login = user.password_hash.removeprefix(IMPORTED), user.login_stamp
        if principal.login not in (None, login):
            principal.refusal = f"the login of user {name} has ended: log in again"
            return ()
        principal.login, principal.is_from_nacos = login, user.is_imported
        return user.roles

    def _roles_of_token(self, principal: Principal, id_: str) -> tuple[str, ...]:
        token = self.state.tokens.get(id_)
        owner = None if token is None else self.state.users.get(token.owner)
        if token is None:
            principal.refusal = f"token {id_} was removed"
        elif token.revoked:
            principal.refusal = f"token {id_} was revoked"
        elif token.is_over(self._wall_ms()):
            principal.refusal = f"token {id_} has expired"
        elif token.owner and (owner is None or owner.disabled):
            principal.refusal = f"user {token.owner}, the owner of token {id_}, is disabled"
        else:
            principal.expires_at_ms = token.expires_at_ms
            return self.state.roles_of(token)
        return ()

    # --- authentication --------------------------------------------------------------------

    def authenticate(
        self, token: str, session_id: bytes = b"", nonce: bytes = b""
    ) -> Principal | None:
        """Return a token's principal, or None while access control is off.

        `session_id` is the client's session, if any, and `nonce` the challenge issued on its
        connection. Raises UnauthenticatedError, or UnavailableError if this node is lagging.
        """
        if not self.enforced:
            return None
        if not token:
            raise UnauthenticatedError(_NO_TOKEN)
        if len(token) > limits.ACCESS_TOKEN_BYTES_MAX:
            raise UnauthenticatedError(_BAD_TOKEN)
        prefix, _, rest = token.partition("_")
        id_, _, secret = rest.partition("_")
        if prefix != TOKEN_PREFIX:
            raise UnauthenticatedError(_BAD_TOKEN)
        if id_ == INTERNAL:
            return self._authenticate_node(token, session_id, nonce)
        known = self.state.tokens.get(id_)
        # Compare even for an unknown token, so that timing does not reveal which ids exist.
        if not hmac.compare_digest(self.hash_of_token(id_), token_hash(secret)):
            raise self.refusal(_BAD_TOKEN)
        if id_ in self._admin_tokens:
            return self._principal(f"token {id_}", f"config:{id_}")
        assert known is not None, "a matching hash implies a known token"
        if known.is_over(self._wall_ms()):
            self.uses.note_refused(id_)
        owner = f" of {known.owner}" if known.owner else ""
        principal = self._principal(f"token {id_}{owner}", f"{TOKEN}{id_}")
        self.uses.note(id_)
        return principal

    def hash_of_token(self, id_: str) -> bytes:
        """Return the hash of a token's secret. An unknown id has a hash that no secret matches."""
        known = self.state.tokens.get(id_)
        return self._admin_tokens.get(id_, _UNKNOWN_HASH if known is None else known.hash)

    def refusal(self, reason: str) -> UnauthenticatedError | UnavailableError:
        """Return the error with which to reject unknown credentials.

        The error is retryable if this node is lagging, because the credentials may be new.
        """
        return _behind() if self.is_behind() else UnauthenticatedError(reason)

    def wrong_login(self, password: str) -> UnauthenticatedError | UnavailableError:
        """Return the error for a failed login. It is the same for every name."""
        reason = "name or password is wrong"
        if any(user.is_imported for user in self.state.users.values()):
            reason += (
                ". A user from Nacos works only at the Nacos port, until an administrator converts"
                f" it: {_CONVERT}"
            )
            return _behind() if self.is_behind() else UnauthenticatedError(reason, convert=_CONVERT)
        if password == "nacos":
            reason += (
                ": Nacos's default login does not exist here, unless `ss-govern migrate"
                " import-users` brings it to the Nacos port. Or use a user of ss-govern, such as"
                " that of access.app_user"
            )
        return self.refusal(reason)

    def needs_new_password(self, user: str, password: str) -> bool:
        """Whether a converted user's correct password came from Nacos, and is weak."""
        is_old = BCRYPT_HASH.fullmatch(self.password_hash(user))
        return bool(is_old) and is_weak_password(user, password)

    def check_up_to_date(self) -> None:
        """Raise UnavailableError if this node's access state may be stale."""
        if self.is_behind():
            raise _behind()

    def user(self, name: str) -> Principal:
        """Return a logged-in user's principal. Raises UnauthenticatedError for an unknown user."""
        return self._principal(name, f"user:{name}")

    def anonymous(self, roles: str) -> Principal:
        """Return the principal of clients without credentials, given comma-separated roles."""
        return self._principal(ANYBODY, f"roles:{roles}")

    def without_admin(self, principal: Principal) -> Principal:
        """Return a copy of a valid principal, which follows its rights except `admin`."""
        if principal.credential == INTERNAL:
            raise UnauthenticatedError(_BAD_TOKEN)
        found = self._plain.get(principal.credential)
        if found is None:
            found = self._plain[principal.credential] = Principal(
                principal.name, principal.credential
            )
            found.is_plain = True
            self._update(found)
        return found

    def principal_of(self, credential: str, name: str = "") -> Principal:
        """Return the present rights of a `Principal.credential`; check `refusal` in the result.

        This authenticates nobody, so the credential must come from a node.
        """
        found = self._principals.get(credential)
        if found is None:
            found = Principal(name, credential)
            self._update(found)
        return found

    def principal_named(self, name: str) -> Principal:
        """Like `principal_of`, for the name of a user or a token, such as a version's author."""
        if not name.startswith("token "):
            return self.principal_of(f"user:{name}", name)
        id_ = name.split()[1]
        return self.principal_of(f"{'config:' if id_ in self._admin_tokens else TOKEN}{id_}", name)

    def password_hash(self, name: str) -> str:
        """Return a user's password hash, or "" if the user is unknown, disabled or imported."""
        user = self.state.users.get(name)
        return "" if user is None or user.disabled or user.is_imported else user.password_hash

    def login_stamp(self, name: str) -> int:
        """Return `User.login_stamp`, or 0 if the user is unknown."""
        user = self.state.users.get(name)
        return 0 if user is None else user.login_stamp

    def login_token_of(self, principal: Principal | None) -> str:
        """Return the id of a caller's token. Raises InvalidArgumentError unless it is a login."""
        token = self.state.tokens.get(principal.credential.removeprefix(TOKEN) if principal else "")
        if token is None or not token.is_login:
            raise InvalidArgumentError(
                "this token is not a login: an admin can end it with `ss-govern access tokens"
                " revoke`",
                field="token",
            )
        return token.id

    def imported_hash(self, name: str) -> str:
        """Like `password_hash`, for a user that `is_as_in_nacos`. Only for the Nacos port."""
        user = self.state.users.get(name)
        if user is None or user.disabled or not user.is_as_in_nacos:
            return ""
        return user.password_hash.removeprefix(IMPORTED)

    def _principal(self, name: str, credential: str) -> Principal:
        found = self._principals.get(credential)
        if found is None:
            found = Principal(name, credential)
            self._update(found)
        if found.expires_at_ms and found.expires_at_ms <= self._wall_ms():
            self._update(found)
        if found.refusal:
            raise UnauthenticatedError(found.refusal)
        self._principals[credential] = found
        if found.expires_at_ms:
            self._expiring[credential] = found
        return found

    # --- nodes -----------------------------------------------------------------------------

    def node_of(self, token: str, session_id: bytes, nonce: bytes) -> VerifiedNode | None:
        """Return the node that a token authenticates, if any. Works with access control off too."""
        return None if self.nodes is None else self.nodes.check(token, session_id, nonce)

    def takes_for_node(self, token: str) -> bool:
        """Whether a node's token needs no proof: there is no access control and no secret."""
        is_open = self.nodes is not None and self.nodes.are_unprovable and not self.enforced
        return is_open and token.startswith(BEGIN)

    def _authenticate_node(self, token: str, session_id: bytes, nonce: bytes) -> Principal:
        verified = self.node_of(token, session_id, nonce)
        if verified is None:
            raise UnauthenticatedError(_BAD_TOKEN)
        found = self._nodes.get(verified)
        if found is None:
            name = f"node {verified.node_id}" if verified.node_id else "a node"
            found = self._nodes[verified] = Principal(name, INTERNAL)
            found.everywhere = ACTIONS
        return found

    # --- authorization ---------------------------------------------------------------------

    def check(
        self, principal: Principal | None, action: str, namespace: str, group: str, service: str
    ) -> None:
        """Raise unless an action is allowed for a service.

        Raises UnauthenticatedError if the principal is missing or invalid. If it only lacks the
        right, raises a PermissionDeniedError that names that right.
        """
        if not self.allows(principal, action, ServiceKey(namespace, group, service)):
            raise _denied(_authenticated(principal), action, namespace, f"{group}/{service}")

    def check_demand(self, principal: Principal | None, demand: Demand) -> None:
        """Like `check`, for the right on a thing that a request names."""
        if not any(self.allows(principal, *right) for right in demand.rights):
            action, (namespace, group, service) = demand.rights[0]
            error = _denied(_authenticated(principal), action, namespace, f"{group}/{service}")
            raise PermissionDeniedError(f"{demand.why}, and {error.message}", **error.fields)

    def check_instance(
        self, principal: Principal | None, key: ServiceKey, instance: model_pb2.Instance
    ) -> None:
        """Raise unless a principal may use the other names that a registration gives itself."""
        owner = installed(NodeComponents).get(instance.foreign.protocol) if self.enforced else None
        if owner is not None and owner.instance_demands is not None:
            for demand in owner.instance_demands()(key, instance):
                self.check_demand(principal, demand)

    def allows(self, principal: Principal | None, action: str, key: ServiceKey) -> bool:
        """Whether an action is allowed for a service. Raises UnauthenticatedError."""
        if not self.enforced:
            return True
        caller = _authenticated(principal)
        if _is_reserved(caller, action, key.namespace):
            return _is_implied(caller, action, key)
        if caller.is_from_nacos and _is_own_item(action, key.service):
            return False
        if action in caller.everywhere:
            return True
        reach = caller.somewhere.get(action)
        return (reach is not None and reach.matches(key)) or _is_implied(caller, action, key)

    def is_admin(self, principal: Principal | None) -> bool:
        """Whether the caller may do everything."""
        return not self.enforced or (
            principal is not None and not principal.refusal and "admin" in principal.everywhere
        )

    def implies(self, principal: Principal | None, action: str, key: ServiceKey) -> bool:
        """Whether a right follows from the principal's other rights (`Principal.implied`)."""
        return _is_implied(principal, action, key)

    def is_granted(self, action: str, key: ServiceKey) -> bool:
        """Whether any custom role grants an action for a service.

        The role need not be assigned to anyone. Callers use this to find out whether an optional
        step, such as approving changes, is required for the service.
        """
        return self.enforced and any(
            action in grant.actions and Reach([_services_of(grant)]).matches(key)
            for role in self.state.roles.values()
            for grant in role.grants
        )

    def check_topic(self, principal: Principal | None, topic: ServiceKey) -> None:
        """Raise unless the principal may read a topic of any capability."""
        capability, group = split_group(topic.group)
        action = TO_READ.get(capability, ADMIN)
        self.check(principal, action, topic.namespace, group, topic.service)

    def reach_like(
        self,
        principal: Principal | None,
        group: str,
        forwarded: Reach | None = None,
        *,
        under: tuple[str, str] = ("", ""),
    ) -> Reach | None:
        """Return the topics that a principal may read, or None if it may read all.

        The result covers only the capability that `group` belongs to.

        If another node forwards the request for a client, `forwarded` holds the topics that this
        client may access (see the method `reach`).

        `under` is the namespace and name prefix that the request asks for. The result is also None
        if one of the principal's implied rights covers all names with that prefix.
        """
        capability, plain = split_group(group)
        action, (namespace, prefix) = TO_READ.get(capability, ADMIN), under
        if prefix and _is_implied(principal, action, ServiceKey(namespace, plain, prefix)):
            return None
        self.check_somewhere(principal, action, ServiceKey(namespace, plain, prefix))
        reach = self.reach(principal, action, forwarded, namespace=namespace)
        if not capability or reach is None or reach is forwarded:
            return reach
        return Reach(topic_of(capability, pattern) for pattern in reach.patterns)

    def check_everywhere(self, principal: Principal | None, action: str) -> None:
        """Raise unless an action is allowed for all services."""
        if not self.enforced:
            return
        caller = _authenticated(principal)
        if action not in caller.everywhere:
            raise _denied(caller, action, ANY, ANY)

    def check_somewhere(
        self, principal: Principal | None, action: str, under: ServiceKey = _ANYWHERE
    ) -> None:
        """Raise unless an action is allowed for at least one service.

        `under` is only for the error: the request's namespace, group and name prefix, if any.
        """
        if not self.enforced:
            return
        caller = _authenticated(principal)
        if action not in caller.everywhere and action not in caller.somewhere:
            raise denied_under(caller, action, under)

    def reach(
        self,
        principal: Principal | None,
        action: str,
        forwarded: Reach | None = None,
        *,
        namespace: str = "",
    ) -> Reach | None:
        """Return the services for which an action is allowed, or None for all.

        If another node forwards the request for a client, `forwarded` holds the services that this
        client may access. That restriction applies even if this node has not yet learned that
        access control is on. If the principal is a user or a token, `forwarded` is ignored. Raises
        the same errors as `check_somewhere`.

        For an action on stored data, pass the `namespace` of the query, and use the result only
        there: it does not express that the system's namespace is closed.
        """
        self.check_somewhere(principal, action, ServiceKey(namespace, "", ""))
        if principal is not None and _is_reserved(principal, action, namespace):
            raise _denied(principal, action, namespace, ANY)
        if principal is None or principal.credential == INTERNAL:
            return forwarded
        return principal.somewhere.get(action)


def token_hash(secret: str) -> bytes:
    """Hash a token's secret. A malformed secret gets a hash that matches no token."""
    try:
        raw = bytes.fromhex(secret)
    except ValueError:
        raw = b""
    if len(raw) != _SECRET_BYTES or raw.hex() != secret:
        return hashlib.sha256(b"not a secret").digest()
    return hashlib.sha256(raw).digest()


class NewToken(NamedTuple):
    """A new token. Its text is shown once and never stored."""

    id: str
    text: str
    hash: bytes


def new_token(random_bytes: Callable[[int], bytes]) -> NewToken:
    """Generate a token with a random id and secret."""
    id_, secret = random_bytes(5).hex(), random_bytes(_SECRET_BYTES).hex()
    return NewToken(id_, f"{TOKEN_PREFIX}_{id_}_{secret}", token_hash(secret))


def check_password(password: str) -> None:
    """Raise InvalidArgumentError if a password is too short, or too long to hash."""
    least, most = limits.ACCESS_PASSWORD_CHARS_MIN, limits.ACCESS_PASSWORD_BYTES_MAX
    if len(password) < least or len(password.encode()) > most:
        raise InvalidArgumentError(
            f"a password must have at least {least} characters and at most {most} bytes",
            field="password",
            chars_min=least,
            bytes_max=most,
        )


def is_weak_password(user: str, password: str) -> bool:
    """Whether an imported password is shorter than ours may be, or trivial."""
    rest = password.lower().replace(user.lower(), "").replace("nacos", "")
    return len(password) < limits.ACCESS_PASSWORD_CHARS_MIN or len(set(rest)) < 4 or rest.isdigit()


def role_names(state: AccessState) -> list[str]:
    """Return all role names, built-in roles first."""
    return [*BUILT_IN, *sorted(state.roles)]


def has_by_role(principal: Principal, action: str, key: ServiceKey, *, of_nacos: bool) -> bool:
    """Whether a role that came from Nacos, or else one that did not, grants an action."""
    roles = [role for role in principal.roles if _came_from_nacos(role) == of_nacos]
    return Reach(_granted(roles).get(action, ())).matches(key)


def has_only_from_nacos(principal: Principal | None, action: str, key: ServiceKey) -> bool:
    """Whether a principal's right, which has been checked, rests only on roles from Nacos."""
    if principal is None or not any(map(_came_from_nacos, principal.roles)):
        return False
    return not has_by_role(principal, action, key, of_nacos=False)


def _came_from_nacos(role: Role) -> bool:
    return is_role_of_nacos(role.name) or role.name.startswith(CONVERTED_ROLES)


def _granted(roles: Iterable[Role]) -> dict[str, list[ServiceKey]]:
    granted: dict[str, list[ServiceKey]] = {}
    for grant in (grant for role in roles for grant in role.grants):
        for action in grant.actions:
            granted.setdefault(action, []).append(_services_of(grant))
    return granted


def _authenticated(principal: Principal | None) -> Principal:
    if principal is None:
        raise UnauthenticatedError(_NO_TOKEN)
    if principal.refusal:
        raise UnauthenticatedError(principal.refusal)
    return principal


def _rights_of(principal: Principal) -> object:
    limited = principal.is_from_nacos, principal.is_converted
    return principal.somewhere, principal.everywhere, principal.refusal, limited


def _is_own_item(action: str, name: str) -> bool:
    """Whether an action is on one of a service's own items, such as its rules."""
    return name.startswith("@") and action in _ON_STORED_DATA


def _is_reserved(principal: Principal, action: str, namespace: str) -> bool:
    """Whether a principal's grants of an action do not count in a namespace."""
    return (
        namespace == SYSTEM_NAMESPACE
        and (action in _ON_STORED_DATA or principal.is_from_nacos or principal.is_converted)
        and ADMIN not in principal.everywhere
    )


def denied_under(
    principal: Principal | None, action: str, under: ServiceKey
) -> PermissionDeniedError:
    """Return the refusal of a request for which a right on one name with a prefix is enough."""
    caller, prefix = _authenticated(principal), under.service
    namespace, group = under.namespace or ANY, under.group or ANY
    if not prefix:
        service = ANY if group == ANY else f"{group}/{ANY}"
        place = "" if namespace == ANY else f" in {namespace}/{group}".removesuffix("/*")
        return _denied(caller, action, namespace, service, f"any name{place}")
    # A caller follows a service's rules by its right on the service, so that is the missing one.
    # The namespace's rules come with any service, for which the empty name stands.
    for owner in ("", prefix.removeprefix("@").rpartition("/")[0]):
        implied = _implied_by({"read": [under._replace(service=owner)]}).get(action)
        if implied is not None and implied.matches(under) and not caller.is_from_nacos:
            if owner:
                return _denied(caller, "read", namespace, f"{group}/{owner}")
            return denied_under(caller, "read", ServiceKey(namespace, "", ""))
    return _denied(caller, action, namespace, f"{group}/{prefix}{ANY}")


def _denied(
    principal: Principal, action: str, namespace: str, service: str, what: str = ""
) -> PermissionDeniedError:
    what = what or ("everything" if namespace == service == ANY else f"{namespace}/{service}")
    is_beyond_nacos = action not in ACTIONS_OF_NACOS or _is_own_item(
        action, service.partition("/")[2]
    )
    if _is_reserved(principal, action, namespace):
        advice = "that namespace holds ss-govern's own state, and is open only to admins"
        advice += " who use TLS" if principal.is_plain else ""
    elif principal.is_plain and action == ADMIN:
        advice = "a plain connection never has it: use TLS"
    elif principal.is_from_nacos and is_beyond_nacos:
        advice = (
            "rights from Nacos cover only instances, ordinary items and Nacos's own secrets. Use a"
            " user or token of ss-govern"
        )
    elif principal.credential.startswith("roles:"):
        advice = (
            "the client sent no credentials. Send those of a user or token with that right, or add"
            f" {_role_with(action)} to this port's anonymous_roles"
        )
    else:
        advice = "ask an admin for a role with that right"
    return PermissionDeniedError(
        f"{principal.name} lacks the right {action!r} for {what}: {advice}",
        action=action,
        namespace=namespace,
        service=service,
    )


def _role_with(action: str) -> str:
    """Name the narrowest built-in role with an action, but never the admin's."""
    roles = [
        role
        for role in BUILT_IN.values()
        if role.name != ADMIN and action in role.grants[0].actions
    ]
    narrowest = min(roles, key=lambda role: len(role.grants[0].actions), default=None)
    return f"the role {narrowest.name}" if narrowest else "a role that has it"


_EVERYTHING = ServiceKey(ANY, ANY, ANY)


def _implied_by(granted: Mapping[str, list[ServiceKey]]) -> dict[str, Reach]:
    found: dict[str, list[ServiceKey]] = {}
    for _, implied_rights in with_component(
        NodeComponents, lambda components: components.implied_rights
    ):
        for action, patterns in granted.items():
            for pattern in patterns:
                for implied, services in implied_rights(action, pattern):
                    found.setdefault(implied, []).append(services)
    return {action: Reach(patterns) for action, patterns in found.items()}


def _is_implied(principal: Principal | None, action: str, key: ServiceKey) -> bool:
    reach = None if principal is None or principal.refusal else principal.implied.get(action)
    return reach is not None and reach.matches(key)


def _services_of(grant: Grant) -> ServiceKey:
    """Return the pattern of the services that a grant is for."""
    names = grant.service if "/" in grant.service else f"{ANY}/{grant.service}"
    group, _, service = names.partition("/")
    return ServiceKey(grant.namespace, group, service)


def _behind() -> UnavailableError:
    return UnavailableError(
        "this node's access data is not up to date yet: retry, or try another node"
    )
