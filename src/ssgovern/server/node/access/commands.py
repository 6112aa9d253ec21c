"""Handles operators' changes to users, tokens and roles, one at a time in arrival order.

No secret is forwarded or stored: passwords are hashed here, and tokens are generated here and
returned to the caller only once. `decide` commits the change, through the controller or locally on
a single node.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable
from typing import NamedTuple, Protocol

from ssgovern import limits
from ssgovern.core.controller.access import BCRYPT_HASH, IMPORTED, LOGIN_NOTE
from ssgovern.errors import InvalidArgumentError, OverloadedError, SsGovernError
from ssgovern.runtime import Runtime
from ssgovern.server.node.access.passwords import Passwords
from ssgovern.server.service.access import Access, new_token
from ssgovern.server.service.guards import Permit
from ssgovern.wire.codec import error_to_wire
from ssgovern.wire.frames import MessageType
from ssgovern.wire.pb import access_pb2, native_pb2

Decide = Callable[[native_pb2.AccessRequest], Awaitable[str]]
"""Validates and commits a change; returns a description of it."""


class Requester(Protocol):
    """The connection that receives the response."""

    in_flight: int

    def reply(self, type_: int, request_id: int, body: bytes) -> None: ...

    def reply_error(self, type_: int, request_id: int, error: native_pb2.Error) -> None: ...

    def flush(self) -> None: ...


class _Waiting(NamedTuple):
    requester: Requester
    request_id: int
    request: native_pb2.AccessRequest
    permit: Permit


class AccessCommands:
    """The queue of access changes. Run `run` as a task to process it."""

    def __init__(self, decide: Decide, runtime: Runtime) -> None:
        self._decide = decide
        self._runtime = runtime
        self.passwords = Passwords()
        self._waiting: deque[_Waiting] = deque()
        self._woken = asyncio.Event()
        self._lock = asyncio.Lock()

    def administer(
        self,
        requester: Requester,
        request_id: int,
        request: native_pb2.AccessRequest,
        permit: Permit,
    ) -> None:
        """Queue a request; the response is sent later. Raises OverloadedError."""
        if len(self._waiting) >= limits.ACCESS_COMMANDS_MAX:
            raise OverloadedError(
                "too many access changes are queued", limit=limits.ACCESS_COMMANDS_MAX
            )
        self._waiting.append(_Waiting(requester, request_id, request, permit))
        self._woken.set()

    async def run(self) -> None:
        """Process queued requests until cancelled."""
        while True:
            await self._woken.wait()
            self._woken.clear()
            while self._waiting:
                await self._answer(self._waiting.popleft())

    async def _answer(self, waiting: _Waiting) -> None:
        requester, request_id, request, permit = waiting
        try:
            response = await self.ask(request)
        except SsGovernError as error:
            permit.end(error)
            requester.reply_error(MessageType.ACCESS, request_id, error_to_wire(error))
        else:
            permit.subject = permit.subject or response.sentence
            permit.end()
            requester.reply(MessageType.ACCESS, request_id, response.SerializeToString())
        finally:
            requester.in_flight -= 1
        requester.flush()

    async def ask(self, request: native_pb2.AccessRequest) -> native_pb2.AccessResponse:
        """Commit a change. A new token's text is returned only in this response.

        Raises SsGovernError if the change is invalid or cannot be committed.
        """
        wanted = native_pb2.AccessRequest()
        wanted.CopyFrom(request)
        wanted.time_ms = self._runtime.wall_ms()
        text = ""
        kind = wanted.WhichOneof("command")
        if kind in (None, "question"):
            raise InvalidArgumentError("unknown command", field="command")
        if kind == "user":
            await self._hash(wanted.user)
        elif kind == "token":
            made = new_token(self._runtime.random_bytes)
            text = made.text
            wanted.token.id, wanted.token.hash = made.id, made.hash
            wanted.token.created_at_ms = wanted.time_ms
            wanted.token.revoked = False
        return native_pb2.AccessResponse(sentence=await self.commit(wanted), token=text)

    async def replace_password(self, user: str, password: str, old_hash: str) -> None:
        """Store the password of a user who has just proven the old one."""
        change = native_pb2.AccessUserChange(
            name=user, password=password, if_password_hash=old_hash
        )
        await self.ask(native_pb2.AccessRequest(user=change))

    async def issue_login_token(
        self, access: Access, owner: str, hashed: str, until_ms: int
    ) -> str:
        """Make a token for `ss-govern login`. A user's oldest ones end, so none fills the table."""
        now_ms, tokens = self._runtime.wall_ms(), access.state.tokens.values()
        own = [
            old for old in tokens if old.owner == owner and old.is_login and not old.is_over(now_ms)
        ]
        own.sort(key=lambda old: -old.created_at_ms)
        for old in own[limits.HTTP_LOGINS_PER_USER_MAX - 1 :]:
            await self.revoke_token(old.id)
        token = access_pb2.AccessToken(owner=owner, note=LOGIN_NOTE, expires_at_ms=until_ms)
        return (
            await self.ask(native_pb2.AccessRequest(token=token, if_password_hash=hashed))
        ).token

    async def revoke_token(self, id_: str) -> None:
        """Revoke a token on the whole cluster."""
        await self.ask(native_pb2.AccessRequest(revoke_token=id_))

    async def commit(self, request: native_pb2.AccessRequest) -> str:
        """Commit a change that this node has made itself, hashes included; return its summary."""
        async with self._lock:
            return await self._decide(request)

    async def _hash(self, user: native_pb2.AccessUserChange) -> None:
        kind, _, imported = user.password_hash.partition(IMPORTED)
        if user.HasField("password_hash") and (kind or not BCRYPT_HASH.fullmatch(imported)):
            raise InvalidArgumentError("send the password, not a hash", field="password_hash")
        if user.HasField("password"):
            hashed = await self.passwords.hash(user.password) if user.password else ""
            user.ClearField("password")
            user.password_hash = hashed
