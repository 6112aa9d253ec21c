"""Administration of users, tokens and roles.

Any node accepts these requests. Invariant: a request that creates something is never retried after
a lost response.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from typing import NamedTuple

from ssgovern.errors import UnsupportedTypeError
from ssgovern.sdk.client.admin.all_nodes import ask_all
from ssgovern.sdk.client.base import RegistryBase
from ssgovern.wire.frames import MessageType
from ssgovern.wire.pb import access_pb2, native_pb2

_TIMEOUT_S = 15.0


class TokenUse(NamedTuple):
    """The recent use of one token."""

    minutes_ago: int
    sessions: int
    """Sessions currently connected with the token. HTTP requests have no session."""


class TokenUses(NamedTuple):
    """Token usage as recorded by the nodes."""

    by_token: dict[str, TokenUse]
    minutes: int
    """How many minutes back the records of all nodes reach, or 0 if that is unknown.

    Tokens missing from `by_token` were not used in that period.
    """


def merged_uses(answers: Iterable[native_pb2.AccessResponse], *, is_whole: bool) -> TokenUses:
    """Merge the token usage of several nodes. `is_whole` says whether every node responded."""
    found: dict[str, TokenUse] = {}
    ids: dict[str, dict[bytes, None]] = {}
    known = []
    for answer in answers:
        known.append(answer.uses_minutes)
        for use in answer.uses:
            before = found.get(use.token_id, TokenUse(use.minutes_ago, 0))
            named = ids.setdefault(use.token_id, {})
            named.update(dict.fromkeys(use.session_ids))
            found[use.token_id] = TokenUse(
                min(before.minutes_ago, use.minutes_ago),
                # Count distinct session ids, because a session may be connected to several nodes. A
                # node with many sessions reports only their number and omits the ids, so the result
                # must also be at least each node's count.
                max(before.sessions, use.sessions, len(named)),
            )
    return TokenUses(found, min(known, default=0) if is_whole else 0)


class AccessAdministration:
    """Access control calls over an open client.

    Every method may raise UnauthenticatedError and PermissionDeniedError.
    """

    def __init__(self, registry: RegistryBase) -> None:
        self._session = registry._session

    async def show(self) -> native_pb2.AccessResponse:
        """Return all users, tokens and roles, the caller, and whether access control is on."""
        request = native_pb2.AccessRequest(question=native_pb2.AccessQuestion())
        return await self._ask(request, repeatable=True)

    async def notes_of(self, token_ids: Iterable[str]) -> dict[str, str]:
        """Return the notes of some tokens by id. Unlike the other calls, it needs no admin."""
        request = native_pb2.AccessRequest(question=native_pb2.AccessQuestion(notes_of=token_ids))
        response = await self._ask(request, repeatable=True)
        return {token.id: token.note for token in response.state.tokens}

    async def for_backup(self) -> native_pb2.AccessResponse:
        """Like `show`, but include the hashes of passwords and tokens."""
        question = native_pb2.AccessQuestion(for_backup=True)
        return await self._ask(native_pb2.AccessRequest(question=question), repeatable=True)

    async def uses(self) -> TokenUses:
        """Return when each token was used last, as all live nodes remember it."""
        deadline = asyncio.get_running_loop().time() + _TIMEOUT_S
        request = native_pb2.AccessRequest(question=native_pb2.AccessQuestion(uses=True))
        answers, failed = await ask_all(
            self._session, MessageType.ACCESS, request, native_pb2.AccessResponse, deadline
        )
        return merged_uses(answers, is_whole=not failed)

    async def secrets(self) -> dict[int, native_pb2.AcceptedSecrets]:
        """Return the cluster secrets that each node accepts.

        Nodes that fail to answer, or that run a release without this query, are left out.
        """
        deadline = asyncio.get_running_loop().time() + _TIMEOUT_S
        request = native_pb2.AccessRequest(question=native_pb2.AccessQuestion(secrets=True))
        answers, _ = await ask_all(
            self._session, MessageType.ACCESS, request, native_pb2.AccessResponse, deadline
        )
        reports = [answer.secrets for answer in answers if answer.HasField("secrets")]
        return {accepted.node_id: accepted for accepted in reports}

    async def set_user(
        self,
        name: str,
        *,
        create: bool = False,
        password: str | None = None,
        roles: Iterable[str] | None = None,
        disabled: bool | None = None,
        if_password_hash: str | None = None,
    ) -> str:
        """Create or change a user; None leaves a field unchanged. Return a summary message.

        With `if_password_hash`, the change applies only if the user's password still has that hash.
        """
        change = native_pb2.AccessUserChange(
            name=name,
            create=create,
            password=password,
            set_roles=roles is not None,
            roles=() if roles is None else roles,
            disabled=disabled,
            if_password_hash=if_password_hash,
        )
        return (await self._ask(native_pb2.AccessRequest(user=change))).sentence

    async def import_user(
        self, name: str, password_hash: str, roles: Iterable[str], stored_hash: str | None
    ) -> str:
        """Store a user from Nacos, unless its stored hash has changed; None for a new user."""
        change = native_pb2.AccessUserChange(
            name=name,
            create=stored_hash is None,
            password_hash=None if password_hash == stored_hash else password_hash,
            set_roles=True,
            roles=roles,
            if_password_hash=stored_hash,
        )
        return (await self._ask(native_pb2.AccessRequest(user=change))).sentence

    async def convert_user(self, name: str) -> str:
        """Turn a user from Nacos into an ordinary one with the same rights. Return a summary."""
        change = native_pb2.AccessUserChange(name=name, convert=True)
        sentence = (await self._ask(native_pb2.AccessRequest(user=change))).sentence
        if sentence == f"User {name} is unchanged.":
            raise UnsupportedTypeError("the controller cannot convert users: upgrade all nodes")
        return sentence

    async def remove_user(self, name: str) -> str:
        """Remove a user and all its tokens."""
        return (await self._ask(native_pb2.AccessRequest(remove_user=name))).sentence

    async def create_token(
        self,
        *,
        owner: str = "",
        roles: Iterable[str] = (),
        note: str = "",
        expires_at_ms: int = 0,
    ) -> native_pb2.AccessResponse:
        """Create a token. The response contains its secret, which is not stored anywhere."""
        token = access_pb2.AccessToken(
            owner=owner, roles=roles, note=note, expires_at_ms=expires_at_ms
        )
        return await self._ask(native_pb2.AccessRequest(token=token))

    async def revoke_token(self, id_: str) -> str:
        """Revoke a token."""
        request = native_pb2.AccessRequest(revoke_token=id_)
        return (await self._ask(request, repeatable=True)).sentence

    async def log_out(self) -> str:
        """Revoke this client's own token, which must be a login. The node then disconnects it."""
        return (await self._ask(native_pb2.AccessRequest(log_out=True), repeatable=True)).sentence

    async def set_role(self, name: str, grants: Iterable[tuple[str, str, Iterable[str]]]) -> str:
        """Create or replace a role. A grant is (namespace pattern, service pattern, actions)."""
        role = access_pb2.AccessRole(
            name=name,
            grants=[
                access_pb2.AccessGrant(namespace=namespace, service=service, actions=actions)
                for namespace, service, actions in grants
            ],
        )
        request = native_pb2.AccessRequest(role=role)
        return (await self._ask(request, repeatable=True)).sentence

    async def remove_role(self, name: str) -> str:
        """Remove a role that is not assigned."""
        return (await self._ask(native_pb2.AccessRequest(remove_role=name))).sentence

    async def _ask(
        self, request: native_pb2.AccessRequest, *, repeatable: bool = False
    ) -> native_pb2.AccessResponse:
        deadline = asyncio.get_running_loop().time() + _TIMEOUT_S
        return await self._session.call(
            MessageType.ACCESS,
            request,
            native_pb2.AccessResponse,
            deadline,
            repeatable=repeatable,
        )
