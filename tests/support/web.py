"""An HTTP port with a fake backend and an optional socket."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Mapping
from functools import partial
from typing import Any, NoReturn, TypeVar

import httpx
from google.protobuf.message import Message

import ssgovern
from ssgovern import limits
from ssgovern.capabilities.checks.service import CheckService
from ssgovern.capabilities.configuration.native import add_changes, published, step_response
from ssgovern.capabilities.configuration.service import ConfigService
from ssgovern.capabilities.configuration.validating.validation import validate
from ssgovern.capabilities.rollouts.service import RolloutService
from ssgovern.capabilities.telemetry.service import TelemetryService
from ssgovern.errors import SsGovernError, UnavailableError
from ssgovern.model import LogPosition, NodeId, Reach, ServiceKey, ShardId, check_name, valid_key
from ssgovern.model.authors import person_of
from ssgovern.runtime.real import RealRuntime
from ssgovern.sdk.client.admin.administration import status_from_wire
from ssgovern.sdk.client.admin.audit import AuditPage
from ssgovern.sdk.client.admin.observed import EventPage, SessionPage
from ssgovern.sdk.client.admin.subscribers import (
    Delivery,
    Doubt,
    ServiceSubscribers,
    Subscriber,
)
from ssgovern.sdk.client.capability import CapabilityClient
from ssgovern.sdk.client.connections.retries import RetrySchedule
from ssgovern.sdk.client.subscriptions.watch import Reader, Target, Watch
from ssgovern.sdk.configuration.content import bytes_of
from ssgovern.server.api.http.port.app import HttpApp
from ssgovern.server.api.native import replies
from ssgovern.server.api.native.services import changes_of, page_of_namespaces
from ssgovern.server.api.remote_changes import RemoteChanges
from ssgovern.server.health.findings import Finding, Health
from ssgovern.server.health.placement import health_of
from ssgovern.server.service import validation
from ssgovern.server.service.access import Access
from ssgovern.server.service.audit import Audit
from ssgovern.server.service.health import TargetPolicy
from ssgovern.server.service.push import PushService
from ssgovern.server.service.registry import RegistryService
from ssgovern.server.service.search import find
from ssgovern.server.service.serving_status import ServingStatus
from ssgovern.transport.shares import Shares
from ssgovern.wire.capability import request_to
from ssgovern.wire.codec import error_from_message, instance_from_wire, key_from_wire, key_to_wire
from ssgovern.wire.frames import MessageType
from ssgovern.wire.pb import configuration_pb2, native_pb2, transactions_pb2
from ssgovern.wire.pb.telemetry_pb2 import CollectorAddress
from support.builders import ORDERS, instance
from support.node_cores import Answer, Places, Rig, Wire
from support.steady_time import InlineWorkerRuntime, WaitOnlyClockLoop

CLUSTER = bytes(range(1, 17))
M = TypeVar("M", bound=Message)


class _Line:
    """The connection on which nodes answer."""

    def __init__(self) -> None:
        self.in_flight = 0
        self._body = b""
        self._error: native_pb2.Error | None = None

    def reply(self, type_: int, request_id: int, body: bytes) -> None:
        self._body = body

    def reply_error(self, type_: int, request_id: int, error: native_pb2.Error) -> None:
        self._error = error

    def said(self) -> bytes:
        if self._error is not None:
            raise error_from_message(self._error)
        return self._body


class _Untold:
    """The cluster client's subscriptions, which receive updates only from the test."""

    def open(self, target: Target, reader: Reader) -> Watch:
        watch = Watch(target, 0)
        watch.readers.append(reader)
        return watch

    def release(self, watch: Watch, reader: Reader) -> None:
        """Do nothing: watches are not stored."""


class FarNodes:
    """A fake cluster client that answers as the nodes holding the shards would."""

    def __init__(self, rig: Rig) -> None:
        self._rig = rig
        self.asked: list[MessageType] = []
        self.together: asyncio.Barrier | None = None
        """Requests wait here for each other before any is carried out."""
        self.fails: SsGovernError | None = None
        """If set, the error raised instead of a reply."""
        self.subscribers: tuple[Subscriber, ...] = ()
        self.lacking: tuple[Subscriber, ...] = ()
        self.doubts: tuple[Doubt, ...] = ()
        """The subscribers that have not applied a drain."""
        self.meanwhile: Callable[[], object] = tuple
        """Called while a drain waits."""
        self.sessions = SessionPage((), "", 0)
        self.events = EventPage(())
        self.reach: Reach | None = None
        """The reach of the last request for events."""
        self.audited = AuditPage(())
        self.audit_asked = ("", "", 0)
        self.drains: Shares[str] = Shares(limits.HTTP_DRAINS_MAX)
        self.news_of: list[RemoteChanges] = []
        """The subscribers to remote changes."""

    async def call(
        self,
        type_: int,
        request: Message,
        answer: type[M],
        *,
        repeatable: bool,
        key: ServiceKey | None = None,
        timeout_ms: int = 0,
    ) -> M:
        self.asked.append(MessageType(type_))
        if self.fails is not None:
            raise self.fails
        if self.together is not None:
            await self.together.wait()
        registry = self._rig.registry
        here, registry.placement = registry.placement, Places()
        try:
            return self._answer(MessageType(type_), request, answer)
        finally:
            registry.placement = here

    def _answer(self, type_: MessageType, request: Any, answer: type[M]) -> M:
        registry = self._rig.registry
        found: Any
        match type_:
            case MessageType.GET:
                found = answer.FromString(registry.get(request))
            case MessageType.LIST_SERVICES:
                found = registry.list_services(request, validation.reach(request.reach))
            case MessageType.CHANGES:
                found = changes_of(registry, request, validation.reach(request.reach))
            case MessageType.NAMESPACES:
                reach = validation.reach(request.reach)
                found = page_of_namespaces(registry.directory, request, reach)
            case MessageType.FIND_INSTANCES:
                found = find(registry, request, validation.reach(request.reach))
            case MessageType.REGISTER:
                found = self._register(request)
            case MessageType.UPDATE:
                reply = partial(replies.UpdateReply, request=request, events=registry.events)
                found = self._change(registry.update, reply, request, answer)
            case MessageType.DEREGISTER:
                reply = partial(replies.DeregisterReply, return_previous=request.return_previous)
                found = self._change(registry.deregister, reply, request, answer)
            case MessageType.RENEW:
                found = registry.leases.renew(request, self._rig.now_ms)
            case MessageType.CAPABILITY:
                found = self._of_configuration(request.operation, request.body)
            case MessageType.CLUSTER_COMMAND:
                found = native_pb2.ClusterCommandResponse(
                    sentence=f"decided: {request.WhichOneof('command')}"
                )
            case _:
                raise AssertionError(f"nobody said what {type_!r} is answered with")
        return found  # type: ignore[no-any-return]

    def _register(self, request: native_pb2.RegisterRequest) -> native_pb2.RegisterResponse:
        line = _Line()
        waiter = replies.RegisterBatchReply(line, 0, return_previous=request.return_previous)
        registry = self._rig.registry
        waiter.expect(registry.leases.register(request, waiter, Answer(), self._rig.now_ms))
        self._rig.commit()
        return native_pb2.RegisterResponse.FromString(line.said())

    def _of_configuration(self, operation: str, body: bytes) -> Any:
        configuration = self._rig.configuration
        match operation:
            case "publish":
                return self._publish(configuration_pb2.PublishConfigRequest.FromString(body))
            case "check":
                wanted = configuration_pb2.PublishConfigRequest.FromString(body)
                found = configuration.draft(wanted, "", 0.0)
                if found.validation is not None:
                    validate(found.validation)
                return configuration_pb2.PublishConfigResponse()
            case "proposals":
                waiting = configuration_pb2.ConfigProposalsRequest.FromString(body)
                reach = validation.reach(waiting.reach)
                return configuration.proposals.page(waiting, reach, person_of(waiting.author))
            case "groups":
                of = configuration_pb2.ListConfigGroupsRequest.FromString(body)
                groups = configuration.groups(of.namespace, validation.reach(of.reach))
                return configuration_pb2.ListConfigGroupsResponse(groups=groups)
            case "find":
                search = configuration_pb2.FindConfigRequest.FromString(body)
                return configuration.find_items(search, validation.reach(search.reach))
            case "count":
                count = configuration_pb2.CountConfigRequest.FromString(body)
                return configuration.count_items(count, validation.reach(count.reach))
            case "proposal":
                one = configuration_pb2.ReadConfigProposalRequest.FromString(body)
                return configuration.proposals.read(one)
            case "decide":
                return self._decide(configuration_pb2.DecideConfigRequest.FromString(body))
            case "begin_release" | "prepare_release" | "decide_release" | "settle_release":
                return self._step(configuration, operation, body)
            case "read_release":
                request = configuration_pb2.ReadConfigReleaseRequest.FromString(body)
                return configuration.releases.read(request)
            case "purge":
                heard = Answer()
                configuration.purge(configuration_pb2.ConfigPurged.FromString(body), heard)
                self._rig.commit()
                [(_, outcome)] = heard.outcomes
                if outcome.error is not None:
                    raise outcome.error
                return configuration_pb2.PurgeConfigResponse.FromString(outcome.encoded)
            case "read":
                return configuration.read(configuration_pb2.ReadConfigRequest.FromString(body))
            case _:
                wanted = configuration_pb2.ListConfigRequest.FromString(body)
                return configuration.list_items(wanted, validation.reach(wanted.reach))

    def _step(self, configuration: ConfigService, step: str, body: bytes) -> Any:
        """Take a step of a release."""
        heard = Answer()
        match step:
            case "begin_release":
                configuration.releases.begin(configuration_pb2.ConfigBegun.FromString(body), heard)
            case "prepare_release":
                prepared = configuration_pb2.PrepareConfigRequest.FromString(body)
                wanted = configuration.draft(prepared.publish, prepared.publish.version.author, 0.0)
                configuration.prepare(prepared, wanted, heard)
            case "decide_release":
                decided = configuration_pb2.ConfigReleaseDecided.FromString(body)
                configuration.releases.decide(decided, decided.author, heard)
            case _:
                configuration.releases.settle(
                    configuration_pb2.ConfigSettled.FromString(body), heard
                )
        self._rig.commit()
        [(proposal, outcome)] = heard.outcomes
        if outcome.error is not None:
            raise outcome.error
        return step_response(proposal, outcome)

    def _publish(
        self, request: configuration_pb2.PublishConfigRequest
    ) -> configuration_pb2.PublishConfigResponse:
        heard = Answer()
        configuration = self._rig.configuration
        wanted = configuration.draft(request, request.version.author, 0.0)
        if wanted.validation is not None:
            validate(wanted.validation)
        configuration.publish(request, wanted, heard)
        self._rig.commit()
        [(proposal, outcome)] = heard.outcomes
        if outcome.error is not None:
            raise outcome.error
        response = published(proposal, outcome)
        if not response.unchanged:
            changes = self._rig.configuration.changes_of(key_from_wire(request.item), outcome)
            add_changes(response, changes)
        return response

    def _decide(
        self, request: configuration_pb2.DecideConfigRequest
    ) -> configuration_pb2.PublishConfigResponse:
        heard = Answer()
        self._rig.configuration.decide(request, request.author, heard)
        self._rig.commit()
        [(proposal, outcome)] = heard.outcomes
        if outcome.error is not None:
            raise outcome.error
        response = published(proposal, outcome)
        if not request.refused:
            changes = self._rig.configuration.changes_of(key_from_wire(request.item), outcome)
            add_changes(response, changes)
        return response

    def _change(
        self, ask: Callable[..., None], reply: Callable[..., Any], request: Any, answer: type[M]
    ) -> M:
        line = _Line()
        session, _, _ = self._rig.hello("cluster_client", Wire("cluster_client"))
        ask(session, request, reply(line, 0))
        self._rig.commit()
        return answer.FromString(line.said())

    async def applications(self, topic: ServiceKey, _timeout_s: float) -> ServiceSubscribers:
        return ServiceSubscribers(topic, None, self.subscribers, ())

    async def registry(self, namespace: str = "", reach: Reach | None = None) -> FarClient:
        if namespace:
            check_name("namespace", namespace)
        self.reach = reach
        return FarClient(self, namespace)

    async def ask(
        self, node: NodeId, type_: int, request: Message, answer: type[M], *, timeout_ms: int = 0
    ) -> M:
        if getattr(request, "operation", "") == "item_changes":
            return answer(answer_json=b'{"changes": []}')
        return await self.call(type_, request, answer, repeatable=True)

    def separate(self, namespace: str, client_name: str, address: str = "") -> FarClient:
        return FarClient(self, namespace)

    async def events_of(self, namespace: str, only: object, timeout_ms: int) -> EventPage:
        return self.events

    async def ask_all(
        self, type_: int, request: Message, answer: type[M], *, timeout_ms: int = 0
    ) -> dict[NodeId, M | SsGovernError]:
        try:
            return {NodeId(2): await self.ask(NodeId(2), type_, request, answer)}
        except SsGovernError as error:
            return {NodeId(2): error}

    async def notifications(self, target: Target, reach: Reach | None = None) -> RemoteChanges:
        self.news_of.append(RemoteChanges(_Untold(), target, reach))
        return self.news_of[-1]

    async def audit(
        self, who: str, after: str, limit: int, before_ms: int = 0, **_filters: object
    ) -> AuditPage:
        self.audit_asked = who, after, limit
        return self.audited

    def known_primary(self, shard: ShardId) -> NodeId:
        return NodeId(0)

    async def primaries_of(self, shards: Iterable[ShardId]) -> dict[NodeId, list[ShardId]]:
        found: dict[NodeId, list[ShardId]] = {}
        for shard in shards:
            found.setdefault(NodeId(2 + shard % 2), []).append(shard)
        return found

    async def live_nodes(self) -> list[NodeId]:
        return [NodeId(2), NodeId(3)]


class FarCapability(CapabilityClient):
    """The transport used by the SDK's configuration API."""

    def __init__(self, nodes: FarNodes, namespace: str) -> None:
        self.name = "config"
        self._nodes = nodes
        self._namespace = namespace

    def key(self, name: str, group: str = "default") -> ServiceKey:
        return valid_key(self._namespace, group, name)

    @property
    def runtime(self) -> RealRuntime:
        return RealRuntime()

    def seconds(self, timeout: float | None) -> float:
        return 1.0

    def tries(self, deadline: float) -> RetrySchedule:
        return RetrySchedule(asyncio.Event, RealRuntime().rng, deadline)

    async def ask(self, operation: str, request: Message, answer: type[M], **said: Any) -> M:
        wanted = request_to(self.name, operation, request)
        return await self._nodes.call(MessageType.CAPABILITY, wanted, answer, repeatable=True)

    @property
    def namespace(self) -> str:
        return self._namespace

    async def ask_for_all(
        self, operation: str, request: Any, answer: Any, *more: Any, **_: Any
    ) -> Any:
        lines, _key = more
        return list(lines(await self.ask(operation, request("", b""), answer)))

    async def callers(self, service: ServiceKey) -> ServiceSubscribers:
        return ServiceSubscribers(service, None, self._nodes.subscribers, ())

    async def followers(self, key: ServiceKey, **_: Any) -> ServiceSubscribers:
        return ServiceSubscribers(key, None, self._nodes.subscribers, ())

    def note_written(self, key: ServiceKey, epoch: int, revision: int) -> None:
        """Do nothing: there are no subscriptions."""


class FarTransactions(FarCapability):
    """A coordinator in which every id names the same stuck transaction."""

    async def ask(self, operation: str, request: Message, answer: type[M], **said: Any) -> M:
        pb = transactions_pb2
        seen = pb.Seen(
            status=pb.Status(id="a", state=pb.UNDOING, stuck=True),
            transaction=pb.Transaction(id="a", state=pb.UNDOING, began_ms=1),
        )
        seen.transaction.branches.add(number=1, resource="bank", payload=b"\xff", rows=["t:1"])
        lock = pb.Lock(resource="bank", row="t:1", holder="a", holder_state=pb.UNDOING)
        listing = pb.Listing(transactions=[seen], locks=[lock], total=1)
        return next(
            candidate for candidate in (seen, seen.status, listing) if isinstance(candidate, answer)
        )


class FarClient:
    """A fake of the cluster client's `Registry`, for operations beyond single requests."""

    def __init__(self, nodes: FarNodes, namespace: str) -> None:
        self._nodes = nodes
        self._namespace = self.namespace = namespace

    async def get(self, service: str, *, group: str) -> tuple[ssgovern.Instance, ...]:
        key = valid_key(self._namespace, group, service)
        request = native_pb2.GetRequest(service=key_to_wire(key))
        kind = native_pb2.GetResponse
        found = await self._nodes.call(MessageType.GET, request, kind, repeatable=True)
        return tuple(map(instance_from_wire, found.instances))

    @property
    def configuration(self) -> ssgovern.Configuration:
        return ssgovern.Configuration(FarCapability(self._nodes, self._namespace))

    def capability(self, name: str) -> FarCapability:
        kind = FarTransactions if name == "transactions" else FarCapability
        return kind(self._nodes, self._namespace)

    async def sessions(self, **query: Any) -> SessionPage:
        return self._nodes.sessions

    def _filtered(self, only: object) -> FarClient:
        return self

    async def events(self, service: str = "", **query: Any) -> EventPage:
        return self._nodes.events

    async def subscribers(
        self, service: str, *, group: str, timeout: float = 0.0
    ) -> ServiceSubscribers:
        key = ServiceKey(self._namespace, group, service)
        return ServiceSubscribers(key, None, self._nodes.subscribers, ())

    async def await_applied(
        self, service: str, position: LogPosition, *, group: str, timeout: float
    ) -> Delivery:
        self._nodes.asked.append(MessageType.AWAIT_APPLIED)
        self._nodes.meanwhile()
        key, lacking = ServiceKey(self._namespace, group, service), self._nodes.lacking
        complete = not (lacking or self._nodes.doubts)
        return Delivery(
            key, position, complete, 3, lacking, len(lacking), (), 0, (), doubts=self._nodes.doubts
        )


class NearCollector(TelemetryService):
    """Answers queries from the stores of `telemetry.sample_stores`, without a collector."""

    async def send(self, cluster_client: Any, question: bytes) -> bytes:
        # Imported here, because most tests of a site do not need DuckDB.
        from support.telemetry import sample_stores

        return sample_stores().answer(question)

    async def collectors(self, cluster_client: Any) -> list[CollectorAddress]:
        return [CollectorAddress(id="near", is_available=True)]

    async def post(self, collector: Any, path: str, body: bytes, timeout_ms: int) -> bytes:
        """Answer the test of a receiver, as a collector without receivers does."""
        return b'{"collector": "near", "status": "failed", "error": "there is no such receiver"}'


async def _no_such_host(host: str) -> NoReturn:
    raise OSError(f"{host} is not looked up in tests")


class Site:
    """A backend whose registry is a rig's; `why_not` keeps it from being ready."""

    def __init__(self) -> None:
        self.rig = Rig()
        self.is_starting = False
        self.why_not = ""
        self.cluster_client = FarNodes(self.rig)
        self.runtime = InlineWorkerRuntime()
        checks = CheckService(self.rig.registry)
        checks.resolve = _no_such_host
        checks.attach(TargetPolicy((), is_one_machine=True), self.runtime)
        self.telemetry = NearCollector(self.rig.registry)
        self.telemetry.runtime = self.runtime
        self.telemetry.access = Access(self.runtime.wall_ms, required=False)
        self.rollouts = RolloutService(self.rig.registry)
        audit = Audit(self.runtime.wall_ms)
        self.rollouts.attach(self.cluster_client, self.services, self.runtime, audit)
        self.front = HttpApp(self, hosts=("site.example",))
        self._session, _, _ = self.rig.hello("app", Wire("app"))

    def register(self, *ids: str, key: ServiceKey = ORDERS, **fields: Any) -> None:
        """Register instances."""
        for name in ids:
            request = native_pb2.RegisterRequest()
            request.registrations.add(service=key_to_wire(key), instance=instance(name, **fields))
            self.rig.register(self._session, request, Answer())
        self.rig.commit()

    def publish(self, content: str | bytes, key: ServiceKey = ORDERS, type_: str = "text") -> None:
        """Publish this content to a configuration item."""
        version = configuration_pb2.ConfigVersion(type=type_, content=bytes_of(content))
        request = configuration_pb2.PublishConfigRequest(item=key_to_wire(key), version=version)
        here, self.rig.registry.placement = self.rig.registry.placement, Places()
        configuration = self.rig.configuration
        configuration.publish(request, configuration.draft(request, "", 0.0), Answer())
        self.rig.registry.placement = here
        self.rig.commit()

    def remove(self, name: str, key: ServiceKey = ORDERS) -> None:
        """Remove an instance."""
        request = native_pb2.DeregisterRequest(service=key_to_wire(key), instance_id=name)
        self.rig.registry.deregister(self._session, request, Answer())
        self.rig.commit()

    # --- api.http.backend.Backend ----------------------------------------------------------

    node_id = 1

    @property
    def registry(self) -> RegistryService:
        if self.is_starting:
            raise UnavailableError("still starting")
        return self.rig.registry

    @property
    def push(self) -> PushService:
        return self.rig.push

    @property
    def services(self) -> Mapping[str, Any]:
        return {
            "config": self.rig.configuration,
            "telemetry": self.telemetry,
            "rollouts": self.rollouts,
        }

    @property
    def serving_status(self) -> ServingStatus:
        return ServingStatus(float)

    def has_caught_up(self) -> bool:
        return True

    def not_ready(self) -> str:
        return self.why_not

    def status(self, lately_ms: int = 0) -> native_pb2.StatusResponse:
        services, instances = self.registry.totals()
        return native_pb2.StatusResponse(
            node_name="site", services=services, instances=instances, cluster_id=CLUSTER
        )

    def cluster_status(self, *, shards: bool) -> native_pb2.ClusterStatusResponse:
        status = native_pb2.ClusterStatusResponse(
            cluster_id=CLUSTER, node_id=1, map_version=7, shards_total=256
        )
        status.nodes.add(node_id=1, name="site", live=True, primaries=256)
        if shards:
            for shard in range(256):
                status.shards.add(shard=shard, epoch=1, primary=1, holders=[1], in_sync=[1])
        return status

    findings: tuple[Finding, ...] = ()
    """The findings from the nodes' facts."""

    async def health(self, **_how: object) -> Health:
        status = status_from_wire(self.cluster_status(shards=True))
        return health_of(status, self.findings, {1: "1.0"})

    def metrics(self, accept: str) -> tuple[bytes, str]:
        return b"up 1\n", "text/plain"

    # --- requests --------------------------------------------------------------------------

    def ask(
        self,
        target: str,
        method: str = "GET",
        headers: Mapping[str, str | bytes] | None = None,
        base: str = "http://127.0.0.1:7421",
        json: Any = None,
        content: bytes | None = None,
    ) -> httpx.Response:
        """Send a request without a socket."""

        async def front(scope: Any, receive: Any, send: Any) -> None:
            # httpx 0.25 leaves the query in `raw_path`, which no server does.
            scope["raw_path"] = scope["raw_path"].partition(b"?")[0]
            await self.front(scope, receive, send)

        async def asking() -> httpx.Response:
            transport = httpx.ASGITransport(app=front)
            async with httpx.AsyncClient(transport=transport, base_url=base) as client:
                return await client.request(
                    method, target, headers=headers, json=json, content=content
                )

        return asyncio.run(asking(), loop_factory=WaitOnlyClockLoop)


def in_loop[T](body: Callable[[], Awaitable[T]], seconds_max: float = 30.0) -> T:
    """Run a test's coroutine with a time limit."""

    async def bounded() -> T:
        async with asyncio.timeout(seconds_max):
            return await body()

    return asyncio.run(bounded())
