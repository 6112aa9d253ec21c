"""Consul's key-value routes (`kv`, `txn`): access checks, blocking queries and keys as JSON.

Invariants: a caller sees only the keys that it may read, and sees a secret value only if it may
read secrets. The index returned for a single key is its `ModifyIndex`, which is the same on every
node.
"""

from __future__ import annotations

import asyncio
from base64 import b64encode
from collections.abc import Iterable, Mapping
from functools import partial
from typing import NamedTuple

from ssgovern.capabilities.configuration import guards
from ssgovern.capabilities.configuration.items_for import PUBLISH, READ, READ_SECRET, ItemsFor
from ssgovern.capabilities.election.labels import FLAGS, LOCK_INDEX
from ssgovern.capabilities.election.lock_store import StoredKey
from ssgovern.capabilities.election.locks import KeyState, KeyWrite
from ssgovern.errors import (
    InvalidArgumentError,
    LimitExceededError,
    PermissionDeniedError,
    SsGovernError,
    UnavailableError,
)
from ssgovern.model import topics
from ssgovern.protocols.consul.calls import (
    FALSE,
    TRUE,
    BlockingQuery,
    ConsulCall,
    ConsulRoute,
    EqualQueries,
    SpanningIndex,
    cached,
    indexed,
    json_response,
    rejected,
)
from ssgovern.protocols.consul.store import KeyStore, UnknownSessionError
from ssgovern.protocols.consul.transactions import WRITES, TransactionPlan, read_operations
from ssgovern.server.api.foreign.context import ProtocolContext
from ssgovern.server.api.foreign.http import JSON, Response, json_bytes
from ssgovern.server.api.topics.copies import ItemCopy
from ssgovern.server.service.guards import SOMEWHERE, Guard


class _KeyQuery(NamedTuple):
    key: str
    is_prefix: bool
    values: bool
    is_stale: bool


class _KeyListing(NamedTuple):
    """The result of one read, shared by the requests that waited for it."""

    keys: list[StoredKey]
    rendered: dict[object, bytes]


class KeyRoutes:
    """Answers the requests for keys."""

    def __init__(self, context: ProtocolContext, store: KeyStore) -> None:
        self._context = context
        self._access = context.access
        self._store = store
        self._equals = EqualQueries()
        self._joinable: dict[_KeyQuery, asyncio.Future[_KeyListing | SsGovernError]] = {}
        """The shared reads that have not started yet.

        A request must not join a read that has already started, because that read could miss a
        write that was made before the request arrived.
        """

    def routes(self) -> list[ConsulRoute]:
        """Return the routes."""
        return [
            ("GET", "kv/{key...}", self._get),
            ("PUT", "kv/{key...}", self._put),
            ("DELETE", "kv/{key...}", self._delete),
            ("PUT", "txn", self._transact),
        ]

    def _check(self, call: ConsulCall, action: str | Guard, key: str) -> None:
        if not key:
            raise InvalidArgumentError("Missing key name", field="key")
        ItemsFor.client(self._context, call.caller).check(action, self._store.item_of(key))

    def _allows(self, call: ConsulCall, action: str, key: str) -> bool:
        return self._access.allows(call.caller.principal, action, self._store.item_of(key))

    # --- reading ---------------------------------------------------------------------------

    async def _get(self, call: ConsulCall) -> Response:
        given = call.request.query
        wanted = _KeyQuery(
            _key_of(call),
            "recurse" in given or "keys" in given,
            "keys" not in given,
            "stale" in given,
        )
        check = partial(self._check, call, READ, wanted.key)
        if wanted.is_prefix:
            under = self._store.prefix_of(wanted.key)
            check = partial(self._access.check_somewhere, call.caller.principal, READ, under)
        query = BlockingQuery(call, check, self._context.backend.runtime.rng.random())
        if wanted.is_prefix:
            call.request.topics = (ItemCopy.topic(topics.under(under)),)
            return await self._get_prefix(call, wanted, query)
        call.request.topics = (ItemCopy.topic(self._store.item_of(wanted.key)),)
        return await self._get_one(call, wanted, query)

    async def _get_one(self, call: ConsulCall, wanted: _KeyQuery, query: BlockingQuery) -> Response:
        copy, kind = self._store.copy, (wanted, call.variant(), query.index)
        while True:
            if query.index or wanted.is_stale:
                await copy.load()
            mark = self._context.service_cache.clock.now()
            listing = await self._read(wanted)
            [found] = listing.keys
            if wanted.is_stale and found.state.modify_index < query.index:
                # The client has already seen a higher index than this node's copy has. Either the
                # copy lags, or that index came from another cluster. Read from the primary instead.
                wanted = wanted._replace(is_stale=False)
                continue
            if query.is_over or found.state.modify_index != query.index:
                break
            change = partial(copy.changed, wanted.key, mark, is_prefix=False)
            await self._equals.wait(kind, query, change)
        if not found.state.exists:
            return self._shared(kind, query, indexed(Response(404), found.state.modify_index))
        if "raw" in call.request.query:
            response = Response(200, found.state.value, "text/plain")
        else:
            body = cached(listing.rendered, None, partial(_encoded, listing.keys))
            response = Response(200, body, JSON)
        response = indexed(response, found.state.modify_index)
        if not found.is_secret:
            return self._shared(kind, query, response)
        self._admit_to_secrets(call, [found])
        return response

    def _shared(self, kind: object, query: BlockingQuery, response: Response) -> Response:
        return response if query.is_over else self._equals.answer(kind, query, response)

    async def _get_prefix(
        self, call: ConsulCall, wanted: _KeyQuery, query: BlockingQuery
    ) -> Response:
        copy, given = self._store.copy, call.request.query
        separator = given.get("separator") or given.get("seperator", "")
        index = SpanningIndex(self._context.service_cache.clock, query.index)
        kind = wanted, call.variant(), index.digest, call.caller.principal
        known: bytes | None = None
        while True:
            await copy.load()
            mark = index.mark()
            listing = await self._read(wanted)
            found = self._visible(call, listing.keys, values=wanted.values)
            render = partial(_encoded, found)
            if not wanted.values:
                render = partial(_encoded_names, found, wanted.key, separator)
            is_whole = len(found) == len(listing.keys)
            body = cached(listing.rendered, separator, render) if is_whole else render()
            # As in Consul, a change beside an empty prefix ends the wait. Spring watches its
            # contexts in turn, and relies on this to get past the empty ones.
            watched = wanted.key if found else _parent_of(wanted.key)
            is_first = known is None and index.is_known(body)
            if is_first and not copy.has_changed(watched, index.since, is_prefix=True):
                known = body
            is_new = body != known or (
                not found and copy.has_changed(watched, index.since, is_prefix=True)
            )
            if is_new or query.is_over:
                break
            change = partial(copy.changed, watched, mark, is_prefix=True)
            await self._equals.wait(kind, query, change)
        number = index.of(body, mark) if is_new else query.index
        if wanted.values:
            self._admit_to_secrets(call, found)
        is_found = bool(found) or not (wanted.values or wanted.key)
        response = Response(200, body, JSON) if is_found else Response(404)
        response = indexed(response, number, is_current=copy.is_current or not wanted.is_stale)
        # Do not share a response that contains a secret: each reader needs its own audit entry.
        if known is None or any(key.is_secret for key in found):
            return response
        return self._shared(kind, query, response)

    def _visible(self, call: ConsulCall, keys: list[StoredKey], *, values: bool) -> list[StoredKey]:
        if not self._access.enforced:
            return keys
        return [
            key
            for key in keys
            if self._allows(call, READ, key.key)
            and (not (values and key.is_secret) or self._allows(call, READ_SECRET, key.key))
        ]

    def _admit_to_secrets(self, call: ConsulCall, keys: Iterable[StoredKey]) -> None:
        items = ItemsFor.client(self._context, call.caller)
        for key in keys:
            if key.is_secret:
                items.admit_to_secret(self._store.item_of(key.key))

    async def _read(self, wanted: _KeyQuery) -> _KeyListing:
        """Read the keys once for all the requests that were woken by the same change."""
        shared = self._joinable.get(wanted)
        if shared is None:
            shared = self._joinable[wanted] = asyncio.get_running_loop().create_future()
            outcome: _KeyListing | SsGovernError = UnavailableError("the read failed: try again")
            try:
                try:
                    # Yield, so that the other requests woken by the same change can join this read.
                    await asyncio.sleep(0)
                finally:
                    del self._joinable[wanted]
                outcome = _KeyListing(await self._read_now(wanted), {})
            except SsGovernError as error:
                outcome = error
            finally:
                shared.set_result(outcome)
        else:
            outcome = await asyncio.shield(shared)
        if isinstance(outcome, SsGovernError):
            raise outcome
        return outcome

    async def _read_now(self, wanted: _KeyQuery) -> list[StoredKey]:
        store, key = self._store, wanted.key
        if not wanted.is_prefix:
            return [await (store.read_copied(key) if wanted.is_stale else store.read(key))]
        if wanted.is_stale:
            return await store.read_stale(key)
        return await store.read_prefix(key, values=wanted.values)

    # --- writing ---------------------------------------------------------------------------

    async def _put(self, call: ConsulCall) -> Response:
        key, given = _key_of(call), call.request.query
        self._check(call, guards.PUBLISH, key)
        _check_exclusive(call, "cas", "acquire", "release")
        for name in ("acquire", "release"):
            if given.get(name) == "":
                raise InvalidArgumentError(f"Missing session for {name}", field=name)
        write = KeyWrite(
            call.request.body,
            call.number("flags") or 0,
            call.number("cas"),
            release=given.get("release", ""),
        )
        try:
            is_done = await self._store.write(call.caller, key, write, given.get("acquire", ""))
        except UnknownSessionError:
            raise rejected(500, f'invalid session "{given["acquire"]}"') from None
        return TRUE if is_done else FALSE

    async def _delete(self, call: ConsulCall) -> Response:
        key = _key_of(call)
        _check_exclusive(call, "recurse", "cas")
        if "recurse" not in call.request.query:
            self._check(call, guards.DELETE, key)
            write = KeyWrite(None, cas=call.number("cas"))
            return TRUE if await self._store.write(call.caller, key, write) else FALSE
        guards.DELETE.check(self._context.actor(call.caller), SOMEWHERE)
        keys = await self._store.read_prefix(key, values=False)
        if not all(self._allows(call, PUBLISH, stored_key.key) for stored_key in keys):
            raise PermissionDeniedError(f"not all keys under {key!r} may be deleted")
        for name in self._store.deletable(call.caller, key, keys):
            # There may be very many keys, so extend the request's deadline for each deletion.
            async with call.request.waiting(0, lambda: None):
                await self._store.write(call.caller, name, KeyWrite(None))
        return TRUE

    async def _transact(self, call: ConsulCall) -> Response:
        try:
            operations = read_operations(call.request.body)
        except LimitExceededError as error:
            raise rejected(413, error.message) from None
        for operation in operations:
            action = PUBLISH if operation.verb in WRITES else READ
            if operation.is_tree:
                self._access.check_somewhere(call.caller.principal, action)
            else:
                self._check(call, action, operation.key)
        asked = {
            operation.key for operation in operations if operation.verb in ("get", "get-or-empty")
        }

        def admit(plan: TransactionPlan, found: Mapping[str, StoredKey]) -> TransactionPlan:
            if not all(self._allows(call, PUBLISH, key) for key in plan.changes):
                raise PermissionDeniedError("not all keys of a tree may be deleted")
            read = {result.key: found[result.key] for result in plan.results if result.shows_value}
            shown = asked | {key.key for key in self._visible(call, [*read.values()], values=True)}
            self._admit_to_secrets(
                call, (stored_key for key, stored_key in read.items() if key in shown)
            )
            results = [
                result for result in plan.results if not result.shows_value or result.key in shown
            ]
            return plan._replace(results=results)

        plan = await self._store.transact(call.caller, operations, admit)
        if plan.errors:
            errors = [{"OpIndex": at, "What": what} for at, what in plan.errors.items()]
            return json_response({"Results": None, "Errors": errors}, 409)
        results = [
            {"KV": _document(key, state if shows_value else state._replace(value=b""))}
            for key, state, shows_value in plan.results
        ]
        return json_response({"Results": results, "Errors": None})


def _key_of(call: ConsulCall) -> str:
    return call.request.path["key"].lstrip("/")


def _parent_of(prefix: str) -> str:
    """Return `a/` for `a/b` and for `a/b/`."""
    return prefix[: prefix.removesuffix("/").rfind("/") + 1]


def _check_exclusive(call: ConsulCall, *parameters: str) -> None:
    given = [parameter for parameter in parameters if parameter in call.request.query]
    if len(given) > 1:
        raise InvalidArgumentError(f"Conflicting flags: {', '.join(given)}", field=given[1])


def _encoded(keys: Iterable[StoredKey]) -> bytes:
    return json_bytes([_document(key.key, key.state) for key in keys])


def _document(key: str, state: KeyState) -> dict[str, object]:
    return {
        "LockIndex": state.number(LOCK_INDEX),
        "Key": key,
        "Flags": state.number(FLAGS),
        "Value": b64encode(state.value).decode() or None,
        **({"Session": state.session} if state.session else {}),
        "CreateIndex": state.create_index if state.exists else 0,
        "ModifyIndex": state.modify_index if state.exists else 0,
    }


def _encoded_names(keys: Iterable[StoredKey], prefix: str, separator: str) -> bytes:
    def shortened(key: str) -> str:
        at = key.find(separator, len(prefix)) if separator else -1
        return key if at < 0 else key[: at + len(separator)]

    return json_bytes(list(dict.fromkeys(shortened(key.key) for key in keys)))
