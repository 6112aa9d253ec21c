"""The SDK's entry point: `connect`, the client's lifecycle, and the calls that write instances.

`ClientSession` handles dialling and retries; `Watches` maintains lists. Values are validated before
sending, by the same rules as on the node. Every request has a deadline, and every method may be
called concurrently.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import os
import warnings
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from contextvars import Context
from dataclasses import replace
from functools import partial
from types import TracebackType
from typing import Self
from weakref import WeakSet, WeakValueDictionary

from ssgovern import limits
from ssgovern.errors import ClosedError, NotFoundError, SsGovernError
from ssgovern.model import (
    DEFAULT_GROUP,
    DEFAULT_NAMESPACE,
    Instance,
    LogPosition,
    ServiceKey,
    Status,
    check_instance_id,
    check_name,
    check_text,
    check_weight,
)
from ssgovern.model.health import CheckState, HealthCheck
from ssgovern.runtime import Runtime
from ssgovern.runtime.real import RealRuntime
from ssgovern.sdk.client import arguments
from ssgovern.sdk.client.admin.administration import ClusterCalls
from ssgovern.sdk.client.admin.delivery import OnDelivery, subscribers_of, wait_for_delivery
from ssgovern.sdk.client.admin.sessions_and_events import ActivityCalls
from ssgovern.sdk.client.admin.subscribers import Delivery, Release, ServiceSubscribers
from ssgovern.sdk.client.capability import CapabilityClient
from ssgovern.sdk.client.connections.addresses import parse_addresses
from ssgovern.sdk.client.connections.client_metadata import (
    DEFAULT_CLIENT_NAME,
    PROCESS_SERVICE,
    service_of_run,
)
from ssgovern.sdk.client.connections.credentials import TokenSource
from ssgovern.sdk.client.connections.session import ClientSession
from ssgovern.sdk.client.connections.tls import TlsOption, dialler_of
from ssgovern.sdk.client.registrations.batches import BatchRegistration
from ssgovern.sdk.client.registrations.draining import DrainSteps, drain_instance
from ssgovern.sdk.client.registrations.health_checks import hold_report
from ssgovern.sdk.client.registrations.own_host import OwnHost, why_unreachable
from ssgovern.sdk.client.registrations.owned_instances import OwnedInstances
from ssgovern.sdk.client.registrations.registration import (
    Pending,
    Registration,
    check_pairs,
    checked,
    checked_revision,
)
from ssgovern.sdk.client.registrations.stop_pause import default_pause_s
from ssgovern.sdk.client.subscriptions.cache import Cache
from ssgovern.sdk.client.subscriptions.discovery import DiscoveryCalls
from ssgovern.sdk.client.subscriptions.watches import Watches
from ssgovern.sdk.client.values import ConnectionState
from ssgovern.sdk.configuration.configuration import ConfigCalls
from ssgovern.sdk.configuration.supplied import SUPPLIED
from ssgovern.sdk.election.election import Election
from ssgovern.sdk.transactions.calls import TransactionCalls
from ssgovern.wire.capability import report_request
from ssgovern.wire.codec import (
    instance_from_wire,
    key_to_wire,
    own_from_wire,
)
from ssgovern.wire.frames import MessageType
from ssgovern.wire.pb import model_pb2, native_pb2

_logger = logging.getLogger("ssgovern.client")

CACHE_CLOSE_TIMEOUT_S = 5.0

OnConnection = Callable[[ConnectionState], None]

_OF_PROCESS: WeakValueDictionary[str, OwnedInstances] = WeakValueDictionary()
"""The addresses that this process has registered. Simulated processes keep their own."""
_CLIENTS: WeakSet[Registry] = WeakSet()


def name_process(service: str) -> None:
    """List this process's unnamed clients, open or future, under a service. For any thread."""
    PROCESS_SERVICE[0] = service
    for client in list(_CLIENTS):
        capability = client.capability("registry")
        if (loop := capability.loop) is None:
            capability.introduce()
        else:
            # The loop of a closed client may be closed too.
            with contextlib.suppress(RuntimeError):
                loop.call_soon_threadsafe(capability.introduce)


class Registry(ClusterCalls, ConfigCalls, TransactionCalls, DiscoveryCalls, ActivityCalls):
    """A client of the registry. Made by `connect`, used with `async with`.

    Entering it does not wait for a node: the first request does, up to its deadline.
    """

    __module__ = "ssgovern"

    def __init__(
        self,
        addresses: str | Sequence[str] | None,
        *,
        namespace: str,
        client_name: str,
        cache_dir: str | os.PathLike[str] | None,
        zone: str,
        timeout: float,
        on_connection: OnConnection | None,
        runtime: Runtime,
        tls: TlsOption | None = None,
        token: TokenSource | None = None,
    ) -> None:
        check_name("namespace", arguments.text("namespace", namespace))
        client_name = arguments.text("client_name", client_name)
        check_text("client_name", client_name, limits.CLIENT_NAME_BYTES_MAX)
        if arguments.text("zone", zone):
            check_text("zone", zone, limits.ZONE_BYTES_MAX)
        arguments.function("on_connection", on_connection)
        self._addresses = parse_addresses(addresses)
        # An empty string, as from an unset variable, disables the cache.
        self._cache_dir = arguments.path("cache_dir", cache_dir) if cache_dir else None
        timeout_s = arguments.seconds("timeout", timeout)
        self._on_connection = on_connection
        self._owned_instances = OwnedInstances(
            _OF_PROCESS if isinstance(runtime, RealRuntime) else None
        )
        self._own_host = OwnHost(
            self._owned_instances, runtime, self._register_at, self._deregister_at
        )
        self._warned_of_loopback = False
        watches = Watches(runtime)
        session = ClientSession(
            self._addresses,
            runtime=runtime,
            client_name=client_name,
            owned_instances=self._owned_instances,
            watches=watches,
            on_state=self._on_state,
            on_moved=self._own_host.on_moved,
            tls=dialler_of(tls),
            token=token,
        )
        super().__init__(
            session,
            watches,
            namespace=namespace,
            client_name=client_name,
            zone=zone,
            timeout_s=timeout_s,
        )
        session.introduce(service=ServiceKey(namespace, DEFAULT_GROUP, service_of_run()))
        if isinstance(runtime, RealRuntime):
            _CLIENTS.add(self)
        self._pending: dict[Pending, None] = {}
        self._keeping: asyncio.Task[None] | None = None

    def __repr__(self) -> str:
        return f"<Registry namespace={self.namespace} {self._session!r}>"

    # --- lifecycle -------------------------------------------------------------------------

    @property
    def is_open(self) -> bool:
        """Whether the client has been opened and not closed. It need not be connected."""
        return self._upkeep is not None and self._closed is None

    async def open(self) -> None:
        """Start to connect. `async with` calls it."""
        if self._upkeep is not None:
            raise ClosedError("a client can be opened only once; connect again")
        loop = asyncio.get_running_loop()
        if SUPPLIED.is_on:
            self._session.close(ClosedError("after ssgovern.testing.supply, no client connects"))
        elif self._cache_dir is not None:
            await self._open_cache(self._cache_dir)
        self._session.start()
        # The client outlives the request that opens it, so its tasks get an empty context.
        self._upkeep = loop.create_task(
            self._session.run(), name="ssgovern upkeep", context=Context()
        )
        self._upkeep.add_done_callback(self._on_upkeep_ended)
        for start in self._on_open:
            start()

    async def close(self) -> None:
        """End the session, which removes its ephemeral instances. Takes about a second at most.

        Before that, running handlers of transactions may finish within their resource's `timeout`.
        Subscribed lists stay readable; pending calls raise ClosedError.
        """
        if self._upkeep is not None and self._upkeep.get_loop().is_closed():
            # The client's event loop is closed, so there is nothing left to shut down.
            return
        try:
            if self._closed is None:
                await self._let_work_finish()
        finally:
            await self._close()

    async def _let_work_finish(self) -> None:
        for finish, seconds_max in list(self._finishing.items()):
            try:
                async with asyncio.timeout(seconds_max):
                    await finish()
            except TimeoutError:
                _logger.warning("closing, although handlers still run after %g s", seconds_max)

    async def _close(self) -> None:
        if self._closed is not None:
            await self._closed.wait()
            return
        self._closed = asyncio.Event()
        error = ClosedError("the client was closed")
        try:
            for pending in list(self._pending):
                await pending.cancel()
            await self._session.send_goodbye()
        finally:
            self._session.close(error)
            self._watches.close(error)
            if self._watches.cache is not None:
                self._watches.cache.stop()
            try:
                await self._end_tasks()
            finally:
                # Set even if this task was cancelled, so that other callers return.
                self._closed.set()

    async def _end_tasks(self) -> None:
        for task in list(self._capability_tasks):
            task.cancel()
            await _ended(task)
        if self._own_host.task is not None:
            self._own_host.task.cancel()
            await _ended(self._own_host.task)
        if self._upkeep is not None:
            self._upkeep.cancel()
            await _ended(self._upkeep)
        if self._keeping is not None:
            try:
                async with asyncio.timeout(CACHE_CLOSE_TIMEOUT_S):
                    await asyncio.shield(self._keeping)
            except TimeoutError:
                _logger.warning("the disk is slow: the latest lists were not cached")
                self._keeping.cancel()
                await _ended(self._keeping)

    async def _open_cache(self, path: str) -> None:
        runtime = self._runtime
        try:
            try:
                cache = Cache(runtime.open_disk(path), runtime)
            except BlockingIOError:
                _logger.info(
                    "another client writes the cache in %s: this client only reads it", path
                )
                cache = Cache(runtime.open_disk(path, read_only=True), runtime, read_only=True)
            await cache.open()
        except OSError as error:
            _logger.warning("cannot cache service lists in %s: %s", path, error)
            return
        self._watches.cache = cache
        keeping = cache.run(lambda: runtime.open_disk(path))
        self._keeping = asyncio.create_task(keeping, name="ssgovern lists", context=Context())

    def _on_upkeep_ended(self, task: asyncio.Task[None]) -> None:
        if task.cancelled() and self._closed is None:
            error = ClosedError("the client ended with its event loop, and was not closed")
            self._session.close(error)
            self._watches.close(error)
            message = f"{self!r} was not closed"
            warnings.warn(message, ResourceWarning, stacklevel=1, source=self)
        if not task.cancelled() and (failure := task.exception()) is not None:
            # A bug in the SDK. Fail the waiting callers so that they do not hang.
            _logger.critical("the client stopped", exc_info=failure)
            error = ClosedError(f"the client stopped: {failure!r}")
            self._session.close(error)
            self._watches.close(error)

    async def __aenter__(self) -> Self:
        await self.open()
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        await self.close()

    @property
    def connection(self) -> ConnectionState:
        """Whether a node is connected, and since when."""
        return self._session.state

    @property
    def session_id(self) -> str:
        """The session id, in hexadecimal."""
        return self._session.id.hex()

    async def wait_connected(self, *, timeout: float | None = None) -> ConnectionState:
        """Wait until a node is connected. Raises UnavailableError."""
        await self._session.connected(self._deadline(timeout))
        return self._session.state

    def _on_state(self, state: ConnectionState) -> None:
        if self._on_connection is not None:
            # Run the callback from the loop, so that its exceptions do not reach the SDK.
            asyncio.get_running_loop().call_soon(self._on_connection, state)

    # --- registering -----------------------------------------------------------------------

    async def register(
        self,
        service: str,
        *,
        port: int,
        host: str | None = None,
        instance_id: str | None = None,
        group: str = DEFAULT_GROUP,
        ephemeral: bool = True,
        weight: float = 100.0,
        zone: str | None = None,
        version: str = "",
        metadata: Mapping[str, str] | None = None,
        status: Status = Status.UP,
        checks: Iterable[HealthCheck] = (),
        wait: bool = True,
        timeout: float | None = None,
    ) -> Registration:
        """Register an instance of this process and keep it registered until `close`.

        `host` defaults to the local address of the connection; if that address changes, the
        instance moves to the new one. `zone` defaults to the client's zone, and `instance_id` to
        `host:port`. An existing instance with the same id is replaced.

        With `wait=False`, return immediately and keep retrying in the background; see
        `Registration.is_registered`. The instance is unhealthy while one of `checks` is critical.
        """
        instance = Instance(
            id="" if instance_id is None else instance_id,
            host="" if host is None else host,
            port=port,
            weight=weight,
            status=status,
            ephemeral=ephemeral,
            zone=self._zone if zone is None else zone,
            version=version,
            metadata=arguments.pairs("metadata", metadata),
            checks=arguments.checks("checks", checks) if checks else (),
        )
        key = self._key(service, group)
        if not wait:
            return self._register_later(key, instance, self._seconds(timeout))
        return await self._register_one(key, instance, self._deadline(timeout))

    async def _register_one(
        self, key: ServiceKey, instance: Instance, deadline: float
    ) -> Registration:
        [outcome] = await self._register([(key, instance)], deadline)
        if isinstance(outcome, SsGovernError):
            raise outcome
        return outcome

    def _register_later(
        self, key: ServiceKey, instance: Instance, timeout_s: float
    ) -> Registration:
        self._session.check_started()
        # Validate now, with a placeholder if the host is not known yet.
        known = checked(instance if instance.host else replace(instance, host="localhost"))
        instance = replace(known, id=instance.id, host=instance.host)
        registration = Registration(self, key, instance, 0)
        pending = Pending(self._session, self._register_one, registration)
        self._pending[pending] = None

        def on_ended() -> None:
            del self._pending[pending]
            if not instance.host and registration.is_registered:
                self._own_host.follow(registration)

        registration._begin(pending, timeout_s, on_ended)
        return registration

    async def _register_at(self, key: ServiceKey, instance: Instance) -> Registration:
        return await self._register_one(key, instance, self._deadline(None))

    async def _deregister_at(self, key: ServiceKey, instance_id: str) -> object:
        return await self._deregister(key, instance_id, self._deadline(None))

    async def register_all(
        self,
        instances: Iterable[tuple[str, Instance]],
        *,
        group: str = DEFAULT_GROUP,
        timeout: float | None = None,
    ) -> list[Registration | SsGovernError]:
        """Register pairs of service and instance in few requests.

        Returns one outcome for each pair, in the same order. A rejected instance does not affect
        the others. An empty `id` or `host` is filled in as in `register`.
        """
        wanted = [
            (self._key(service, group), instance)
            for service, instance in arguments.instances("instances", instances)
        ]
        return await self._register(wanted, self._deadline(timeout))

    async def _register(
        self, wanted: Sequence[tuple[ServiceKey, Instance]], deadline: float
    ) -> list[Registration | SsGovernError]:
        chosen = [index for index, (_, instance) in enumerate(wanted) if not instance.host]
        if chosen:
            local = (await self._session.connected(deadline)).local_host
            wanted = [
                (key, instance if instance.host else replace(instance, host=local))
                for key, instance in wanted
            ]
        wanted = [(key, checked(instance)) for key, instance in wanted]
        if len({key.service for key, _ in wanted}) == 1:
            self._session.introduce(service=wanted[0][0])
        outcomes = await BatchRegistration(self._session, self._owned_instances).register(
            wanted, deadline
        )
        found = [
            outcome
            if isinstance(outcome, SsGovernError)
            else Registration(self, key, replace(instance, revision=outcome), outcome)
            for (key, instance), outcome in zip(wanted, outcomes, strict=True)
        ]
        for outcome in map(found.__getitem__, chosen):
            if isinstance(outcome, Registration):
                self._own_host.follow(outcome)
        self._warn_of_loopback(wanted)
        return found

    def _warn_of_loopback(self, registered: Sequence[tuple[ServiceKey, Instance]]) -> None:
        """Warn once if callers on other machines cannot reach an instance."""
        if self._warned_of_loopback:
            return
        for host in dict.fromkeys(instance.host for _, instance in registered):
            if why := why_unreachable(host, self._session.map):
                self._warned_of_loopback = True
                _logger.warning(why)
                return

    async def deregister(
        self,
        service: str,
        instance_id: str,
        *,
        group: str = DEFAULT_GROUP,
        any_owner: bool = False,
        if_revision: int = 0,
        timeout: float | None = None,
    ) -> bool:
        """Remove an instance; return whether it existed.

        With `any_owner`, remove it even if another client registered it. With `if_revision`, remove
        it only if it was last changed at that revision, and raise RevisionConflictError otherwise.
        A conditional request is not retried after a lost connection: it raises UnavailableError,
        and its outcome is unknown.
        """
        answer = await self._remove(
            service, instance_id, group, if_revision, any_owner=any_owner, timeout=timeout
        )
        return answer.removed

    async def _remove(
        self,
        service: str,
        instance_id: str,
        group: str,
        if_revision: int,
        *,
        any_owner: bool,
        timeout: float | None = None,
    ) -> native_pb2.DeregisterResponse:
        key = self._key(service, group)
        check_instance_id(arguments.text("instance_id", instance_id))
        if_revision = checked_revision(if_revision)
        return await self._deregister(
            key,
            instance_id,
            self._deadline(timeout),
            any_owner=any_owner,
            if_revision=if_revision,
            repeatable=not if_revision,
        )

    async def _deregister(
        self,
        key: ServiceKey,
        instance_id: str,
        deadline: float,
        *,
        any_owner: bool = False,
        if_revision: int = 0,
        repeatable: bool = True,
    ) -> native_pb2.DeregisterResponse:
        if not if_revision:
            # Forget the instance before sending: even if the request fails, the instance must not
            # be registered again after a lost session.
            self._owned_instances.drop(key, instance_id)
            self._own_host.forget(key, instance_id)
        request = native_pb2.DeregisterRequest(
            service=key_to_wire(key),
            instance_id=instance_id,
            any_owner=any_owner,
            if_revision=if_revision,
        )
        response = await self._session.call(
            MessageType.DEREGISTER,
            request,
            native_pb2.DeregisterResponse,
            deadline,
            repeatable=repeatable,
            key=key,
        )
        self._owned_instances.drop(key, instance_id)
        self._session.on_acknowledged(key, response.epoch, response.revision)
        return response

    async def update(
        self,
        service: str,
        instance_id: str,
        *,
        group: str = DEFAULT_GROUP,
        weight: float | None = None,
        status: Status | None = None,
        enabled: bool | None = None,
        metadata: Mapping[str, str] | None = None,
        metadata_set: Mapping[str, str] | None = None,
        metadata_remove: Iterable[str] = (),
        reset: bool = False,
        any_owner: bool = False,
        if_revision: int = 0,
        timeout: float | None = None,
    ) -> Instance:
        """Change the given fields of an instance and return the updated instance.

        `metadata` replaces all pairs; `metadata_remove` and `metadata_set` change some. `enabled`
        lets an operator take the instance out of traffic. That setting survives re-registration. A
        weight or metadata set by a client other than the owner also survives re-registration, until
        `reset` discards it.

        `any_owner` and `if_revision` are as in `deregister`. For another client's instance, a
        caller without read permission gets only `id`, `revision` and `lease_ms`.
        """
        key = self._key(service, group)
        check_instance_id(arguments.text("instance_id", instance_id))
        if_revision = checked_revision(if_revision)
        if weight is not None:
            weight = arguments.number("weight", weight)
            check_weight(weight)
        if status is not None:
            status = arguments.choice("status", Status, status)
        pairs = arguments.pairs("metadata", metadata)
        pairs |= arguments.pairs("metadata_set", metadata_set)
        check_pairs(pairs)
        change = native_pb2.InstanceChange(
            weight=weight,
            status=None if status is None else model_pb2.Status.Name(status),
            out_of_service=None if enabled is None else not enabled,
            metadata_clear=metadata is not None,
            metadata_remove=arguments.texts("metadata_remove", metadata_remove),
            metadata_set=pairs,
            reset=reset,
        )
        request = native_pb2.UpdateRequest(
            service=key_to_wire(key),
            instance_id=instance_id,
            any_owner=any_owner,
            if_revision=if_revision,
            change=change,
        )
        deadline = self._deadline(timeout)
        response = await self._call_update(request, key, deadline)
        return instance_from_wire(response.instance)

    async def _call_update(
        self, request: native_pb2.UpdateRequest, key: ServiceKey, deadline: float
    ) -> native_pb2.UpdateResponse:
        try:
            return await self._send_update(request, key, deadline)
        except NotFoundError:
            held = self._owned_instances.held(key, request.instance_id)
            if held is None or request.if_revision or self._session.map.is_single:
                raise
            # Our session expired while the primary was unreachable, and the instance has not been
            # registered again yet. Register it now and retry the update.
            [outcome] = await self._register([(key, held)], deadline)
            if isinstance(outcome, SsGovernError):
                raise outcome from None
            return await self._send_update(request, key, deadline)

    async def _send_update(
        self, request: native_pb2.UpdateRequest, key: ServiceKey, deadline: float
    ) -> native_pb2.UpdateResponse:
        response = await self._session.call(
            MessageType.UPDATE,
            request,
            native_pb2.UpdateResponse,
            deadline,
            repeatable=not request.if_revision,
            key=key,
        )
        self._session.on_acknowledged(key, response.epoch, response.revision)
        if (held := self._owned_instances.held(key, request.instance_id)) is not None:
            # Keep the checks as they were registered: a response lacks their headers and body.
            self._owned_instances.hold(
                key, replace(own_from_wire(response.instance), checks=held.checks)
            )
        return response

    async def report_check(
        self,
        service: str,
        instance_id: str,
        state: CheckState = CheckState.PASSING,
        output: str = "",
        *,
        check_id: str = "ttl",
        group: str = DEFAULT_GROUP,
        timeout: float | None = None,
    ) -> Instance:
        """Set the result of a TTL check, restart its timer, and return the instance.

        Any client that may register in the service may report. Raises NotFoundError for an unknown
        instance or check. A caller without read permission gets only `id` and `revision`.
        """
        key = self._key(service, group)
        check_instance_id(arguments.text("instance_id", instance_id))
        check_text("check_id", arguments.text("check_id", check_id), limits.CHECK_ID_BYTES_MAX)
        state = arguments.choice("state", CheckState, state)
        request = report_request(
            key, instance_id, check_id, state, arguments.text("output", output)
        )
        deadline = self._deadline(timeout)

        async def send() -> Instance:
            kind, answer = MessageType.CAPABILITY, model_pb2.Instance
            return instance_from_wire(
                await self._session.call(kind, request, answer, deadline, repeatable=True, key=key)
            )

        hold_report(self._owned_instances, key, instance_id, check_id, state)
        try:
            return await send()
        except NotFoundError:
            held = hold_report(self._owned_instances, key, instance_id, check_id, state)
            if held is None or self._session.map.is_single:
                raise
            # This client owns the instance, but has not yet registered it again with the shard's
            # current primary. Do that now and retry, as `_call_update` does.
            await self._register_one(key, held, deadline)
            return await send()

    # --- draining --------------------------------------------------------------------------

    async def subscribers(
        self, service: str, *, group: str = DEFAULT_GROUP, timeout: float | None = None
    ) -> ServiceSubscribers:
        """List the subscribers of a service on all nodes, with the position each has applied.

        Subscribers report with their heartbeats, so a position may be a second old.
        """
        return await subscribers_of(
            self._session, self._key(service, group), self._deadline(timeout)
        )

    async def await_applied(
        self,
        service: str,
        position: LogPosition,
        *,
        group: str = DEFAULT_GROUP,
        timeout: float | None = None,
        on_progress: OnDelivery | None = None,
    ) -> Delivery:
        """Wait until every live subscriber of a service has applied a position.

        A timeout is not an error: check `complete` and `lacking` in the result. `on_progress` is
        called about once a second.
        """
        key = self._key(service, group)
        return await wait_for_delivery(
            self._session, key, position, self._deadline(timeout), on_progress
        )

    async def release(
        self,
        service: str,
        instance_id: str,
        *,
        group: str = DEFAULT_GROUP,
        any_owner: bool = False,
        timeout: float | None = None,
        on_progress: OnDelivery | None = None,
    ) -> Release:
        """Remove an instance and wait until every live subscriber knows that it is gone.

        Raises the same errors as `deregister`. Subscribers that are too slow cause no error.
        """
        key = self._key(service, group)
        check_instance_id(arguments.text("instance_id", instance_id))
        deadline = self._deadline(timeout)
        response = await self._deregister(key, instance_id, deadline, any_owner=any_owner)
        return await self._released(key, instance_id, None, response, deadline, on_progress)

    async def drain(
        self,
        service: str,
        instance_id: str,
        *,
        group: str = DEFAULT_GROUP,
        any_owner: bool = False,
        deregister: bool = False,
        grace: float | None = None,
        timeout: float | None = None,
        on_progress: OnDelivery | None = None,
    ) -> Release:
        """Take an instance out of traffic and wait until every live subscriber knows.

        The call then pauses for `grace` seconds, which do not count against the timeout. By default
        it pauses only for callers at other registries' ports, whose caches need 40 or 70 s. An
        owner's pause ends before its supervisor would kill it. `on_progress` gets the complete
        delivery before a pause.

        If `deregister` is true, the call then removes the instance, and waits for the subscribers
        again. The instance is not removed if a subscriber was too slow, or if its id was registered
        again in the meantime.

        If this client owns the instance, draining sets its status to stopping, until it is
        registered again. With `any_owner`, draining sets `enabled=False` instead. That lasts until
        you call `update(enabled=True)`. A removal with `any_owner` ends it too, unless the instance
        is of another registry's client: see `Release.stays_disabled`.
        """
        key = self._key(service, group)
        check_instance_id(arguments.text("instance_id", instance_id))
        grace = None if grace is None else arguments.seconds("grace", grace)
        deadline = self._deadline(timeout)

        async def pause(delivery: Delivery) -> None:
            nonlocal deadline
            pause_s = default_pause_s(delivery, not any_owner) if grace is None else grace
            if pause_s and on_progress is not None:
                on_progress(delivery)
            deadline += pause_s
            await asyncio.sleep(pause_s)

        steps = self._drain_steps(key, instance_id, any_owner, lambda: deadline, pause, on_progress)
        drained, removal = await drain_instance(
            steps, as_owner=not any_owner, deregister=deregister
        )
        if removal is None:
            return Release(key, instance_id, drained, removed=False, gone=None)
        return await self._released(key, instance_id, drained, removal, deadline, on_progress)

    def _drain_steps(
        self,
        key: ServiceKey,
        instance_id: str,
        any_owner: bool,
        deadline: Callable[[], float],
        pause: Callable[[Delivery], Awaitable[None]],
        on_progress: OnDelivery | None,
    ) -> DrainSteps:
        async def update(change: native_pb2.InstanceChange) -> native_pb2.UpdateResponse:
            request = native_pb2.UpdateRequest(
                service=key_to_wire(key),
                instance_id=instance_id,
                any_owner=any_owner,
                change=change,
            )
            return await self._call_update(request, key, deadline())

        async def wait(position: LogPosition) -> Delivery:
            return await wait_for_delivery(self._session, key, position, deadline(), on_progress)

        async def remove(revision: int) -> native_pb2.DeregisterResponse | None:
            if any_owner:
                # This conditional delete is safe to retry, because revisions are never reused.
                return await self._deregister(
                    key, instance_id, deadline(), any_owner=True, if_revision=revision
                )
            # Do not remove an instance that was registered again during the drain. This client owns
            # the instance, so it can tell that from its own record of registrations, and
            # needs no revision check on the node.
            held = self._owned_instances.held(key, instance_id)
            if held is not None and held.status in (Status.UP, Status.STARTING):
                return None
            return await self._deregister(key, instance_id, deadline())

        async def read() -> Instance | None:
            left_s = max(0.0, deadline() - asyncio.get_running_loop().time())
            instances = await self.get(key.service, group=key.group, timeout=left_s)
            return next((instance for instance in instances if instance.id == instance_id), None)

        return DrainSteps(update, wait, pause, remove, read)

    async def _released(
        self,
        key: ServiceKey,
        instance_id: str,
        drained: Delivery | None,
        response: native_pb2.DeregisterResponse,
        deadline: float,
        on_progress: OnDelivery | None,
    ) -> Release:
        position = LogPosition(response.epoch, response.revision)
        # Wait even if this response says that nothing was removed. An earlier attempt may have
        # removed the instance, and its response may have been lost.
        gone = await wait_for_delivery(self._session, key, position, deadline, on_progress)
        afterwards = response.may_return, response.stays_disabled
        return Release(key, instance_id, drained, response.removed, gone, *afterwards)

    # --- electing --------------------------------------------------------------------------

    def election(
        self, service: str, *, group: str = DEFAULT_GROUP, lease: float = 15.0
    ) -> Election:
        """Return this process's part in electing a service's leader, to be used with `async with`.

        If the leader dies, another process takes over within `lease` seconds, which may be 3 to 60.
        """
        key = self._key(service, group)
        return Election(self.capability("election"), key, lease, partial(self._own_instance, key))

    def _own_instance(self, key: ServiceKey) -> Instance | None:
        # `govern` registers through a client of its own.
        others = list(_CLIENTS) if isinstance(self._runtime, RealRuntime) else []
        held = (
            client._owned_instances.first_of(key) for client in (self, *others) if client.is_open
        )
        return next(filter(None, held), None)

    # --- capabilities ----------------------------------------------------------------------

    def capability(self, name: str) -> CapabilityClient:
        """Return the low-level client of a capability, such as one from an installed package."""
        return CapabilityClient(name, self)


def connect(
    addresses: str | Sequence[str] | None = None,
    *,
    namespace: str = DEFAULT_NAMESPACE,
    client_name: str | None = None,
    cache_dir: str | os.PathLike[str] | None = None,
    zone: str = "",
    timeout: float = 10.0,
    on_connection: OnConnection | None = None,
    runtime: Runtime | None = None,
    tls: TlsOption | None = None,
    token: TokenSource | None = None,
) -> Registry:
    """Return a client of the registry, to be used with `async with`.

    `addresses` are the nodes to start from, each as `host:port`. The default is the environment's
    SS_GOVERN_SERVER, or 127.0.0.1:7420. `cache_dir` is a directory for the last good lists; if
    several clients share it, the first one writes and all read. `zone` is where this process runs.
    `timeout` is the limit in seconds for requests that do not set their own; the default is long
    enough for a failover. `on_connection` is called with each new state of the connection.

    `tls` is True for the system's CAs, the path of a CA's file, a `Tls`, or False for plain text.
    By default it follows SS_GOVERN_TLS_CA and the command's other variables for TLS. An unusable
    file raises InvalidArgumentError.

    `token` identifies the caller where access is controlled. It defaults to the environment's
    SS_GOVERN_TOKEN, or the content of the file SS_GOVERN_TOKEN_FILE, which may be replaced.
    """
    return Registry(
        addresses,
        namespace=namespace,
        client_name=DEFAULT_CLIENT_NAME if client_name is None else client_name,
        cache_dir=cache_dir,
        zone=zone,
        timeout=timeout,
        on_connection=on_connection,
        runtime=RealRuntime() if runtime is None else runtime,
        tls=tls,
        token=token,
    )


async def _ended(task: asyncio.Task[None]) -> None:
    """Wait for a cancelled task to finish. Its failure, if any, is reported elsewhere."""
    done = asyncio.Event()
    task.add_done_callback(lambda _: done.set())
    await done.wait()
