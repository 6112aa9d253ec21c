"""Accepts the tokens of the Nacos that this port replaces, and issues tokens that it accepts.

Every node follows the secret item with the key, so the move starts and ends without a restart.
Invariant: such a token stands only for an imported user who still has its password from Nacos, and
whose logins have not ended since it was issued.
"""

from __future__ import annotations

import asyncio
import logging
from contextlib import suppress

from ssgovern import limits
from ssgovern.capabilities.configuration.items_for import ItemsFor
from ssgovern.core.controller.access import BCRYPT_HASH
from ssgovern.errors import SsGovernError, UnauthenticatedError, UnavailableError
from ssgovern.protocols.nacos.old_tokens import KEY_ITEM, OldClaim, TokenKey, is_old_token
from ssgovern.server.api.foreign.callers import Caller
from ssgovern.server.api.foreign.context import ProtocolContext
from ssgovern.server.api.foreign.tickets import TicketHolder

_logger = logging.getLogger("ssgovern.nacos")

_CHECK_S = 0.5
_LIFE_S_MIN = 60


class OldLogins:
    """The old server's tokens at one node."""

    def __init__(self, context: ProtocolContext) -> None:
        self._context = context
        self._wall_ms = context.backend.runtime.wall_ms
        self._key: TokenKey | None = None
        self._loaded = asyncio.Event()
        self._version = 0
        self._fault = ""
        context.callers.holder_of_old_token = self._holder_of

    async def start(self) -> None:
        """Follow the key, and wait a while for it, so that returning clients are not refused."""
        self._context.start(self._follow(), "nacos-token-key")
        if self._context.access.has_imported_users:
            with suppress(TimeoutError):
                async with asyncio.timeout(limits.FOREIGN_LOAD_MS / 1000.0):
                    await self._loaded.wait()

    def issue(self, caller: Caller, life_s: int) -> tuple[str, int] | None:
        """Return a token that both servers accept, and its life; None if the caller gets none."""
        key, now_ms = self._key, self._wall_ms()
        user, is_weak = self._context.callers.login_of(caller)
        # A token of a converted user may have fewer rights than its owner.
        is_user = caller.principal is not None and caller.principal.name == user
        if key is None or not (is_user and key.is_issuing(now_ms) and self._has_old_password(user)):
            return None
        # The client logs in again before a well-known key ends, and then gets a ticket.
        life_s = min(life_s, (key.expires_at_ms - now_ms) // 1000)
        if life_s < _LIFE_S_MIN:
            return None
        stamp = self._context.access.login_stamp(user)
        return key.sign(OldClaim(user, now_ms + life_s * 1000, is_weak, stamp)), life_s

    def _holder_of(self, token: str) -> TicketHolder | None:
        if not is_old_token(token):
            return None
        if self._context.access.has_imported_users and not self._loaded.is_set():
            raise UnavailableError("this node has not loaded Nacos's token key yet: ask another")
        if self._key is None:
            raise self._context.access.refusal(
                "this is a token of a Nacos server, whose key this cluster lacks: log in again, or"
                " run `ss-govern migrate import-users` with --token-key-file"
            )
        claim = self._key.accepted(token, self._wall_ms())
        if claim is None or not self._has_old_password(claim.user):
            raise UnauthenticatedError(
                "this token of a Nacos server has expired, has another key, or is not of an"
                " imported user: log in again"
            )
        user = self._context.access.state.users[claim.user]
        if claim.login_stamp is None:
            # Nacos has issued it, perhaps before the import, and states only when it expires.
            has_ended = claim.until_ms - self._key.life_s * 1000 < user.logins_ended_at_ms
        else:
            has_ended = claim.login_stamp != user.login_stamp
        if has_ended:
            raise self._context.access.refusal(f"the login of {user.name} has ended: log in again")
        return TicketHolder(claim.user, claim.has_weak_password)

    def _has_old_password(self, user: str) -> bool:
        """Nacos still gives out tokens for the old password after it was replaced here."""
        return BCRYPT_HASH.fullmatch(self._context.access.imported_hash(user)) is not None

    async def _follow(self) -> None:
        while True:
            try:
                if self._context.access.has_imported_users:
                    await self._load()
            except (SsGovernError, ValueError) as error:
                if self._fault != (fault := str(error)):
                    _logger.warning("cannot load Nacos's token key: %s", fault)
                self._fault = fault
            await asyncio.sleep(_CHECK_S)

    async def _load(self) -> None:
        """Look at the node's copy of the item, and read its content if it has a new version."""
        present = (await self._context.item_cache.read(KEY_ITEM)).find("")
        if present is None or present.deleted:
            self._key, self._version = None, 0
        elif present.version != self._version:
            items = ItemsFor.client(self._context, Caller(None, "")).unrestricted()
            whole = await items.whole(KEY_ITEM, present.version, present.revision)
            self._key, self._version = TokenKey.decoded(whole.content), present.version
        self._fault = ""
        self._loaded.set()
