"""Decides who may renew a session, destroy it, or lock a key with it.

A session has no name to which a grant could apply, so it stands for the keys that it holds, and for
those that its creator may write. A replaced token and a colleague's can therefore take it over.
"""

from __future__ import annotations

from ssgovern.capabilities.configuration.items_for import PUBLISH
from ssgovern.model import Demand, Reach, ServiceKey
from ssgovern.protocols.consul import names
from ssgovern.protocols.consul.key_copy import KeyCopy
from ssgovern.server.api.foreign.callers import Caller
from ssgovern.server.service.access import Access
from ssgovern.wire.pb import model_pb2

CREATOR = "creator"
"""The metadata of a session that holds the credential of the client that created it."""


class SessionRights:
    """The rights to the sessions of one port."""

    def __init__(self, access: Access, copy: KeyCopy, every_key: ServiceKey) -> None:
        self._access = access
        self._copy = copy
        self._every_key = every_key

    async def check(self, caller: Caller, session: model_pb2.Instance) -> None:
        """Raise unless the caller may write all keys of the creator, or all that the session holds.

        A session whose creator is not known any more, and which holds no key, is open to all.
        """
        access, principal = self._access, caller.principal
        if access.allows(principal, PUBLISH, self._every_key):
            return
        creators = self._keys_of(session.metadata.get(CREATOR, ""))
        if creators and all(
            access.allows(principal, PUBLISH, service_key) for service_key in creators
        ):
            return
        await self._copy.load()
        held = [
            self._every_key._replace(service=names.escaped(key))
            for key, holder in self._copy.held.items()
            if holder == session.id
        ]
        why = f"session {session.id} belongs to a client with other keys"
        # Items of rules sort first, and are the least likely to be the keys that are meant.
        for key in held or reversed(creators):
            access.check_demand(principal, Demand(why, ((PUBLISH, key),)))

    def _keys_of(self, credential: str) -> list[ServiceKey]:
        """Return the patterns of the keys that a credential may write now."""
        creator = self._access.principal_of(credential) if credential else None
        if creator is None or creator.refusal:
            return []
        if PUBLISH in creator.everywhere:
            return [self._every_key]
        return [
            self._every_key._replace(service=key.service)
            for key in creator.somewhere.get(PUBLISH, Reach(())).patterns
            if Reach([key._replace(service="*")]).matches(self._every_key)
        ]
