"""One open poll: its caller's rights, its deadline, and the changes that it can send.

Invariants: only a program's latest poll sends anything; a change of rights applies before anything
more is sent.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Sequence

from ssgovern import limits
from ssgovern.capabilities.configuration.items_for import ItemsFor
from ssgovern.capabilities.polling.items.bodies import ItemsState
from ssgovern.capabilities.polling.items.follower import ItemsFollower, Secret
from ssgovern.capabilities.polling.leases import PolledLease
from ssgovern.capabilities.polling.programs import Program, session_id_of
from ssgovern.capabilities.polling.requested import requested_by
from ssgovern.capabilities.polling.service import PollingService
from ssgovern.capabilities.polling.services.bodies import (
    FollowQuery,
    PolledServiceRequest,
    ServicesState,
)
from ssgovern.capabilities.polling.services.follower import ServicesFollower
from ssgovern.capabilities.polling.stream_leases import ProgramStream
from ssgovern.capabilities.polling.subscriber import PollingSubscriber
from ssgovern.errors import (
    InvalidArgumentError,
    OverloadedError,
    PermissionDeniedError,
    SsGovernError,
    UnavailableError,
)
from ssgovern.model import ServiceKey, check_name, valid_key
from ssgovern.model.hosts import Address
from ssgovern.sdk.rules.language.items import check_service
from ssgovern.server.api.http.context import ApiContext
from ssgovern.server.api.http.endpoints.service_watches import seconds_of
from ssgovern.server.api.http.request import ADMITTED_EXTENSION, WHO, ApiRequest, actor_of
from ssgovern.server.service.access import Principal
from ssgovern.server.service.offline_subscribers import Cause
from ssgovern.server.service.receiver import SubscriberIdentity
from ssgovern.transport.signal import Signal

_TICK_S, _ALIGNED_FROM_S = 0.05, 1.0
"""Idle polls end together, because waking for a single one costs a node more than answering it."""


class Poll:
    """A request of `pollAll`, `pollServices` or `pollItems`, or each poll of a stream in turn.

    Close it once it has been opened.
    """

    __slots__ = (
        "_applied_ago_s",
        "_body",
        "_context",
        "_open",
        "_request",
        "_signal",
        "_wait_s",
        "deadline_s",
        "held_until_s",
        "is_first",
        "lease",
        "problem",
        "program_id",
        "programs",
        "session_id",
        "stream",
    )

    def __init__(
        self,
        context: ApiContext,
        request: ApiRequest,
        program_id: str,
        stream: ProgramStream | None = None,
    ) -> None:
        """Raises UnavailableError while the node starts or stops."""
        query, path = request.query, request.path
        assert isinstance(query, FollowQuery), "parsed as the operation declares"
        service: PollingService = context.backend.services["polling"]
        self.programs = service.programs(context.backend)
        self.session_id = session_id_of(
            request.caller, path["namespace"], path["group"], program_id
        )
        self._wait_s = seconds_of(query.wait or "0")
        request.give_time(int(self._wait_s * 1000) + limits.HTTP_REQUEST_MS)
        self._context = context
        self._request = request
        self.program_id = program_id
        self.stream = stream
        self._signal = stream or Signal()
        self._open: tuple[PollingSubscriber, ...] = ()
        self.lease: PolledLease | None = None
        self.is_first = False
        """Whether the node did not know the program before this poll."""
        self.begin(request.body)

    def begin(self, body: object, applied_ago_s: float = 0.0) -> None:
        """Begin a poll with this body. The program has applied what it confirms so long ago."""
        self._body, self._applied_ago_s = body, applied_ago_s
        self.deadline_s = asyncio.get_running_loop().time() + self._wait_s
        if self._wait_s >= _ALIGNED_FROM_S:
            self.deadline_s -= self.deadline_s % _TICK_S
        self.held_until_s = math.inf
        """When to send the additions that are being held back."""
        self.problem: SsGovernError | None = None
        """Why the program could not have its items at the last attempt."""
        offline_subscribers = self.programs.applied.offline_subscribers
        if self.session_id in offline_subscribers:
            topics = requested_by(body, self.key_of(""))
            if topics is not None and not (topics.services or topics.items):
                offline_subscribers.forget(self.session_id)

    # --- the program -----------------------------------------------------------------------

    @property
    def program(self) -> Program | None:
        """The program, if the node serves it."""
        return self.programs.find(self.session_id)

    @property
    def caller(self) -> Principal | None:
        """The user or token that polls."""
        principal: Principal | None = self._request.scope.get(WHO)
        return principal

    @property
    def lacks_items(self) -> bool:
        """Whether the program has asked for items that the node cannot give it."""
        program = self.program
        items = None if program is None else program.joint_items
        return self.problem is not None or (items is not None and not items.is_loaded)

    @property
    def is_awaited(self) -> bool:
        """Whether a wait needs to know which lists the program has applied."""
        program = self.program
        return program is not None and program.services is not None and program.services.is_awaited

    def reporting(self) -> bytes:
        """Return the tag of the program's report settings; empty if it is unknown."""
        program = self.program
        if program is None or program.services is None:
            return b""
        return self.programs.reporting.tag_of(program.services.own)

    def check_serving(self) -> None:
        """Raise UnavailableError if the program should poll another node."""
        backend = self._context.backend
        if not backend.serving_status.evicts_clients and (why := backend.not_ready()):
            self._note_refusal("moving")
            raise UnavailableError(f"this node is not ready: {why}")
        if self.programs.evictions.is_due(self.session_id):
            self._note_refusal("moving")
            raise backend.serving_status.error()

    async def admit(self) -> Program:
        """Return the program, as `Programs.admit` does."""
        if self.programs.find(self.session_id) is None:
            check_name("namespace", self._request.path["namespace"])
            check_name("group", self._request.path["group"])
        is_admitted = self._request.scope.get("extensions", {}).get(ADMITTED_EXTENSION)
        until_s = None if is_admitted else self.deadline_s
        try:
            return await self.programs.admit(self.session_id, self._request.caller, until_s)
        except OverloadedError as error:
            self._note_refusal("full" if "limit" in error.fields else "overloaded")
            raise

    def _note_refusal(self, cause: Cause) -> None:
        """Let waits count the program, which keeps using what it has."""
        if (topics := requested_by(self._body, self.key_of(""))) is not None:
            name = topics.program.encode()[: limits.CLIENT_NAME_BYTES_MAX].decode(errors="ignore")
            who = SubscriberIdentity(self.session_id, name, self._address())
            now_s = asyncio.get_running_loop().time()
            self.programs.applied.offline_subscribers.add(who, [topics], cause, now_s)

    def key_of(self, service: str) -> ServiceKey:
        """Return the key of a name in the poll's group."""
        return ServiceKey(self._request.path["namespace"], self._request.path["group"], service)

    def follow_services(self, program: Program, state: ServicesState) -> ServicesFollower:
        """Give a program the services that the poll names. Raises OverloadedError."""
        services = program.services or self.programs.services_of(
            program, self.key_of(""), self._address()
        )
        try:
            services.update(state, self.program_id, self._problem_of)
        except SsGovernError as error:
            if isinstance(error, OverloadedError):
                self._note_refusal("full")
            self.programs.end(program, services)
            raise
        return services

    def change_services(self, program: Program, changed: Sequence[PolledServiceRequest]) -> None:
        """Add some services to a program's, or note their applied tags. Raises OverloadedError."""
        assert program.services is not None, "`pollAll` gives every program its services"
        try:
            program.services.change(changed, self._problem_of)
        except SsGovernError:
            self.programs.end(program, program.services)
            raise

    def follow_items(self, program: Program, state: ItemsState) -> ItemsFollower:
        """Give a program the items that the poll names. Raises if it may not follow one."""
        items = program.items or self.programs.items_of(program, self.key_of(""), self._address())
        try:
            items.update(state, self.program_id, self._reader())
        except SsGovernError as error:
            if isinstance(error, OverloadedError):
                self._note_refusal("full")
            self.programs.end(program, items)
            raise
        return items

    # --- waiting ---------------------------------------------------------------------------

    def open(self, *subscribers: PollingSubscriber | None) -> None:
        """Become the latest poll of some subscriptions, which ends the one before."""
        self._open, self._body = tuple(filter(None, subscribers)), None
        for subscriber in self._open:
            subscriber.wake_poll()
            subscriber.poll = self._signal
            subscriber.on_poll()

    def close(self) -> None:
        """Note that the program has no open poll, unless a later one has come."""
        for subscriber in self._open:
            if subscriber.poll is self._signal:
                subscriber.poll, subscriber.polled_s = None, asyncio.get_running_loop().time()
        self._open = ()

    @property
    def is_latest(self) -> bool:
        """Whether no later poll has come, and the node still serves the program."""
        return all(subscriber.poll is self._signal for subscriber in self._open)

    async def wait(self) -> bool:
        """Wait for news. Return False if the poll must end without looking for more."""
        assert isinstance(self._signal, Signal), "a stream is woken without a task"
        now_s = asyncio.get_running_loop().time()
        if self.deadline_s <= now_s:
            return False
        serving_status = self._context.backend.serving_status
        was_sending_away = serving_status.evicts_clients
        is_woken = await self._signal.wait(min(self.deadline_s, self.held_until_s) - now_s)
        self._signal.clear()
        if serving_status.evicts_clients and not was_sending_away:
            return False
        return (is_woken or self.held_until_s < self.deadline_s) and self.is_latest

    # --- changes ---------------------------------------------------------------------------

    def changed_services(self, services: ServicesFollower, *, as_deltas: bool) -> list[bytes]:
        """Return the services that the program lacks, each as JSON."""
        if services.rights_seen != self.programs.rights_revision:
            services.check_rights(self._problem_of)
            services.rights_seen = self.programs.rights_revision
        if not services.is_due:
            return []
        merge_s, latest_s = self.programs.batching(
            self.deadline_s - _TICK_S, is_stream=self.stream is not None
        )
        changed = services.changes(merge_s, latest_s, as_deltas=as_deltas)
        self.held_until_s = services.held_until_s
        self._note_progress(services, is_behind=services.is_due)
        return changed

    def changed_items(self, program: Program, items: ItemsFollower) -> list[bytes | Secret]:
        """Return the items that the program lacks. Raises if it may no longer follow one."""
        if items.rights_seen != self.programs.rights_revision:
            try:
                items.check_rights(self._reader())
            except PermissionDeniedError:
                self.programs.end(program, items)
                raise
            items.rights_seen = self.programs.rights_revision
        if not items.is_due:
            return []
        changed = items.changes(self._reader())
        self._note_progress(items, is_behind=items.is_behind)
        return changed

    async def with_secrets(self, changed: Sequence[bytes | Secret]) -> list[bytes]:
        """Return items as JSON, reading the secret ones with the caller's rights."""
        return [
            secret if isinstance(secret, bytes) else await secret.read(self._reader())
            for secret in changed
        ]

    def _note_progress(self, subscriber: PollingSubscriber, *, is_behind: bool) -> None:
        applied, since_s = self.programs.applied, subscriber.lagging_since_s
        applied.on_relayed_progress(subscriber)
        if since_s is not None and not is_behind:
            subscriber.lagging_since_s = None
            applied_s = asyncio.get_running_loop().time() - self._applied_ago_s
            applied.on_delay(max(0.0, applied_s - since_s))

    def _reader(self) -> ItemsFor:
        return ItemsFor(self._context.backend, actor_of(self._context.access, self._request.scope))

    def _address(self) -> str:
        client = self._request.scope.get("client")
        return "?" if client is None else str(Address(*client))

    def _problem_of(self, key: ServiceKey, is_own: bool) -> str:
        """Return why one service cannot be followed, which must not stop the others."""
        access, principal = self._context.access, self.caller
        try:
            valid_key(*key)
            check_service(key.service)
            if access is not None and not (is_own and access.allows(principal, "register", key)):
                access.check(principal, "read", *key)
        except (InvalidArgumentError, PermissionDeniedError) as error:
            return error.message
        return ""
