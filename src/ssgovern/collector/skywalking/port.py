"""A collector's gRPC port for SkyWalking's agents.

Invariant: a call fails only if the agent's settings are wrong, so that its log shows the mistake.
Every other call gets an empty answer, also for the services that a collector does not provide.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Sequence
from dataclasses import dataclass, field
from functools import partial

import grpc

from ssgovern.collector.ingest.batch import LossName
from ssgovern.collector.ingest.deliveries import Signal
from ssgovern.collector.intake import Intake
from ssgovern.collector.membership import CollectorMembership
from ssgovern.collector.responses import HEALTH_CHECK, health_of
from ssgovern.collector.skywalking import limits
from ssgovern.collector.skywalking.agents import AgentName
from ssgovern.collector.skywalking.backlog import AgentBacklog
from ssgovern.collector.skywalking.listener import GrpcListener, sender_of
from ssgovern.collector.skywalking.registrations import RegistryCopy
from ssgovern.errors import (
    InvalidArgumentError,
    LimitExceededError,
    NotFoundError,
    PermissionDeniedError,
    SsGovernError,
    UnauthenticatedError,
    UnavailableError,
)
from ssgovern.model import DEFAULT_GROUP, Reach, ServiceKey, check_name
from ssgovern.server.node.tls.ports import NodeTls
from ssgovern.wire.codec import decode
from ssgovern.wire.pb import skywalking_pb2 as pb

_NO_TOKEN = "access control is on and no token was sent: set SW_AGENT_AUTHENTICATION to a token"
_REVOKED = "the token of this agent or of the collector is no longer valid"
_NO_COMMANDS = b""


@dataclass(slots=True)
class _Call:
    """The state of one call, which may be a stream of messages."""

    sender: str
    token: str = field(repr=False)
    writable: Reach | None = None
    names: tuple[str, str] = ("", "")
    """The service and instance of the stream's previous log record."""

    def admitted(self, service: str, instance: str) -> AgentName:
        """Return an agent's name. Raises if the sender may not write under it."""
        name = AgentName.parse(service, instance)
        try:
            check_name("namespace", name.namespace)
        except SsGovernError as error:
            raise PermissionDeniedError(f"change SW_AGENT_NAMESPACE: {error.message}") from None
        key = ServiceKey(name.namespace, DEFAULT_GROUP, name.service)
        if self.writable is not None and not self.writable.matches(key):
            raise PermissionDeniedError(
                f"the token lacks the right 'telemetry-write' for {'/'.join(key)}"
            )
        return name


_Reader = Callable[[_Call, bytes], None]


class SkyWalkingPort(grpc.GenericRpcHandler):
    """The port on which a collector receives from SkyWalking's agents.

    Call `start` until it succeeds, run `backlog` and `registrations`, and call `stop` at the end,
    all on the collector's event loop.
    """

    def __init__(
        self, intake: Intake, membership: CollectorMembership, *, is_shared: bool = False
    ) -> None:
        self._intake = intake
        self._membership = membership
        self._listener = GrpcListener([self], is_shared=is_shared)
        self.registrations = RegistryCopy(membership.registry)
        self.backlog = AgentBacklog(intake, self.registrations)
        self._readers: dict[str, _Reader] = {
            "TraceSegmentReportService/collect": self._on_segment,
            "TraceSegmentReportService/collectInSync": self._on_segment_list,
            "LogReportService/collect": self._on_log,
            "JVMMetricReportService/collect": self._on_jvm_samples,
            "ManagementService/reportInstanceProperties": self._on_properties,
            "MeterReportService/collect": self._on_other_metrics,
            "MeterReportService/collectBatch": self._on_other_metrics,
            "CLRMetricReportService/collect": self._on_other_metrics,
        }

    async def start(self, hosts: Sequence[str], port: int, tls: NodeTls | None) -> int:
        """Listen, and return the port. Raises OSError."""
        return await self._listener.start(hosts, port, tls)

    async def stop(self) -> None:
        """Close all connections, and store the messages that still wait."""
        await self._listener.stop()
        await self.backlog.flush()

    def service(
        self, handler_call_details: grpc.HandlerCallDetails
    ) -> grpc.RpcMethodHandler[bytes, bytes] | None:
        """Return the handler of any method of SkyWalking's. Older agents name no package."""
        if handler_call_details.method == HEALTH_CHECK:
            return grpc.unary_unary_rpc_method_handler(self._health)
        package, _, method = handler_call_details.method.lstrip("/").rpartition(".")
        if package and not package.startswith("skywalking."):
            # An OTLP exporter that has the wrong port must not believe that its data arrived.
            return None
        return grpc.stream_unary_rpc_method_handler(partial(self._serve, self._readers.get(method)))

    async def _health(self, request: bytes, call: grpc.aio.ServicerContext[bytes, bytes]) -> bytes:
        try:
            return health_of(request, b"skywalking.", is_ready=self._membership.is_ready)
        except NotFoundError as error:
            await call.abort(grpc.StatusCode.NOT_FOUND, error.message)

    async def _serve(
        self,
        read: _Reader | None,
        messages: AsyncIterator[bytes],
        context: grpc.aio.ServicerContext[bytes, bytes],
    ) -> bytes:
        headers = {key: str(value) for key, value in context.invocation_metadata() or ()}
        call = _Call(sender_of(context), headers.get("authentication", "").strip())
        until = asyncio.timeout(None)
        end = partial(until.reschedule, 0)
        try:
            # Reject a wrong token before a message is read, and again whenever one arrives,
            # because a stream can outlive its token.
            await self._check_token(call)
            async with until:
                self._membership.senders[end] = call.token
                try:
                    async for message in messages:
                        is_checked = await self._check_token(call)
                        if read is not None and is_checked:
                            self._read(read, call, message)
                        elif read is not None:
                            self._lose_request("unstored")
                finally:
                    self._membership.senders.pop(end, None)
        except TimeoutError:
            await context.abort(grpc.StatusCode.UNAVAILABLE, _REVOKED)
        except UnauthenticatedError as error:
            self._lose_request("denied")
            why = error.message if call.token else _NO_TOKEN
            await context.abort(grpc.StatusCode.UNAUTHENTICATED, why)
        except PermissionDeniedError as error:
            self._lose_request("denied")
            await context.abort(grpc.StatusCode.PERMISSION_DENIED, error.message)
        return _NO_COMMANDS

    async def _check_token(self, call: _Call) -> bool:
        """Update a call's rights; return False if no node can be asked for them."""
        try:
            call.writable = await self._membership.writable(call.token)
        except UnavailableError:
            return False
        return True

    def _read(self, read: _Reader, call: _Call, message: bytes) -> None:
        try:
            _check_size(len(message), limits.MESSAGE_BYTES_MAX)
            read(call, message)
        except InvalidArgumentError, LimitExceededError:
            self._lose_request("invalid")

    def _lose_request(self, why: str) -> None:
        self._intake.lose(LossName("", "", "requests", why))

    def _add(self, call: _Call, name: AgentName, signal: Signal, body: bytes, items: int) -> None:
        _check_size(items, limits.MESSAGE_ITEMS_MAX)
        self.backlog.add(name, signal, call.sender, body, items)

    def _on_segment(self, call: _Call, body: bytes) -> None:
        segment = decode(pb.SwSegment, body)
        name = call.admitted(segment.service, segment.instance)
        self._add(call, name, "traces", body, len(segment.spans))

    def _on_segment_list(self, call: _Call, body: bytes) -> None:
        segments = decode(pb.SwSegmentList, body).segments
        _check_size(len(segments), limits.MESSAGE_ITEMS_MAX)
        for segment in segments:
            self._on_segment(call, segment)

    def _on_log(self, call: _Call, body: bytes) -> None:
        log = decode(pb.SwLog, body)
        call.names = log.service or call.names[0], log.instance or call.names[1]
        self._add(call, call.admitted(*call.names), "logs", body, 1)

    def _on_jvm_samples(self, call: _Call, body: bytes) -> None:
        jvm = decode(pb.SwJvmSamples, body)
        self._add(call, call.admitted(jvm.service, jvm.instance), "metrics", body, len(jvm.samples))

    def _on_properties(self, call: _Call, body: bytes) -> None:
        given = decode(pb.SwProperties, body)
        self.backlog.agent(call.admitted(given.service, given.instance)).on_properties(given.pairs)

    def _on_other_metrics(self, _call: _Call, _body: bytes) -> None:
        self._intake.lose(LossName("", "", "samples", "ignored"))


def _check_size(size: int, most: int) -> None:
    if size > most:
        raise LimitExceededError("the message is too large", limit=most)
