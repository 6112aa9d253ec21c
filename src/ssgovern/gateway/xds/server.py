"""Serves xDS resources on a Unix socket, to one Envoy or to the gRPC clients of one program.

`ordering` decides what is pushed when. Invariant: no client is answered before the first `update`,
so a client that has a configuration keeps it until the agent knows a better one.
"""

from __future__ import annotations

import asyncio
import json
import re
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import asynccontextmanager, suppress
from pathlib import Path

import grpc
from google.protobuf.json_format import ParseError

from ssgovern.gateway.xds import c_core
from ssgovern.gateway.xds.encoding import (
    TYPE_PREFIX,
    TableEncoder,
    encode_message,
    message_class,
)
from ssgovern.gateway.xds.ordering import EncodedResource, PushOrder, XdsPush
from ssgovern.gateway.xds.resources import Json, ResourceKey, ResourceKind
from ssgovern.runtime.tasks import cancelled

_SERVICE = "envoy.service.discovery.v3.AggregatedDiscoveryService"
_REQUEST = "envoy.service.discovery.v3.DiscoveryRequest"
_RESPONSE = "envoy.service.discovery.v3.DiscoveryResponse"
_KINDS = {TYPE_PREFIX + kind: kind for kind in ResourceKind}
_REQUEST_BYTES_MAX = 64 << 20
GRPC_APPLYING_S = 0.1
"""How long after its answer a gRPC client counts as having applied a push.

gRPC answers once it has parsed the resources, and another thread then replaces its balancer.
Calls that begin in between still follow the old resources, and nothing tells when that ends.
"""


class _Stream:
    __slots__ = ("confirmed", "is_c_core", "order", "wake")

    def __init__(self, order: PushOrder) -> None:
        self.order = order
        self.wake = asyncio.Event()
        self.is_c_core = False
        self.confirmed = 0
        """The newest generation for which the client has answered in full."""


class AdsServer:
    """The aggregated discovery service. Each `update` begins a new generation of resources."""

    def __init__(self, socket: Path, *, is_envoy: bool = True) -> None:
        self.generation = 0
        self.on_progress: Callable[[], object] = lambda: None
        """Called when `confirmed` or `rejections` may have changed."""
        self.on_wanted: Callable[[str], object] = lambda _name: None
        """Called with the name of each listener that a gRPC client asks for."""
        self.on_c_core: Callable[[], object] = lambda: None
        """Called when a client connects whose time-outs are padded (see `c_core.py`)."""
        self.socket = socket
        self._is_envoy = is_envoy
        self._record = socket.with_suffix(".clusters")
        """The clusters that Envoy has, for an agent that takes it over."""
        self._given: dict[ResourceKey, Json] = {}
        self._catalogue: dict[ResourceKind, dict[str, EncodedResource]] = {
            kind: {} for kind in ResourceKind
        }
        self._tables: dict[ResourceKey, TableEncoder] = {}
        self._malformed: dict[ResourceKey, str] = {}
        self._streams: list[_Stream] = []
        self._progress = asyncio.Event()

    def __repr__(self) -> str:
        return f"<AdsServer generation={self.generation} streams={len(self._streams)}>"

    @asynccontextmanager
    async def serving(self, others: Sequence[grpc.GenericRpcHandler] = ()) -> AsyncIterator[None]:
        """Listen during the block. `others` are further gRPC services for the same socket."""
        method: grpc.RpcMethodHandler[bytes, bytes] = grpc.stream_stream_rpc_method_handler(
            self._serve
        )
        own = grpc.method_handlers_generic_handler(_SERVICE, {"StreamAggregatedResources": method})
        options = [("grpc.max_receive_message_length", _REQUEST_BYTES_MAX)]
        server = grpc.aio.server(handlers=[own, *others], options=options)
        server.add_insecure_port(f"unix:{self.socket}")
        await server.start()
        try:
            yield
        finally:
            await server.stop(None)

    def update(self, changes: Mapping[ResourceKey, Json | None]) -> list[ResourceKey]:
        """Add, replace or (with None) remove resources. Return the keys that really changed.

        The server keeps the dicts to compare them later, so the caller must not change them.
        """
        changed = [key for key, change in changes.items() if self._given.get(key) != change]
        for key in changed:
            self._store(key, changes[key])
        self.generation += 1
        for stream in self._streams:
            stream.order.on_changed(key for key in changed if key not in self._malformed)
            stream.wake.set()
        self._note_progress()
        return changed

    def _store(self, key: ResourceKey, resource: Json | None) -> None:
        self._malformed.pop(key, None)
        if resource is None:
            del self._given[key]
            self._tables.pop(key, None)
            self._catalogue[key.kind].pop(key.name, None)
            return
        self._given[key] = resource
        is_empty = key.kind is ResourceKind.ENDPOINTS and not any(
            endpoint.get("lb_endpoints") for endpoint in resource.get("endpoints", ())
        )
        try:
            encoded = EncodedResource(self._encode(key, resource), is_empty)
        except ParseError as error:
            self._malformed[key] = str(error)
        else:
            self._catalogue[key.kind][key.name] = encoded

    def _encode(self, key: ResourceKey, resource: Json) -> bytes:
        if key.kind is ResourceKind.ROUTES:
            return self._tables.setdefault(key, TableEncoder()).encode(resource)
        return encode_message(key.kind, resource)

    @property
    def confirmed(self) -> int:
        """The newest generation that every client has applied or rejected."""
        absent = 0 if self._is_envoy else self.generation
        return min((stream.confirmed for stream in self._streams), default=absent)

    async def wait_confirmed(self) -> None:
        """Wait until every client has answered for the present generation, or else the first."""
        generation = max(self.generation, 1)
        while self.confirmed < generation:
            self._progress.clear()
            await self._progress.wait()

    def rejections(self) -> dict[ResourceKey, str]:
        """Return the resources whose newest version is not in force, with the reasons."""
        found: dict[ResourceKey, str] = {}
        for stream in self._streams:
            found.update(stream.order.rejections())
        return found | self._malformed

    def _note_progress(self) -> None:
        self._progress.set()
        self.on_progress()

    # --- one stream ------------------------------------------------------------------------

    async def _serve(
        self, requests: AsyncIterator[bytes], context: grpc.aio.ServicerContext[bytes, bytes]
    ) -> None:
        while not self.generation:
            self._progress.clear()
            await self._progress.wait()
        loop = asyncio.get_running_loop()
        stream = _Stream(PushOrder(self._catalogue, is_envoy=self._is_envoy))
        self._streams.append(stream)
        reading = asyncio.create_task(self._read(stream, requests))
        reading.add_done_callback(lambda _: stream.wake.set())
        try:
            while not reading.done():
                with suppress(TimeoutError):
                    async with asyncio.timeout_at(stream.order.wake_s):
                        await stream.wake.wait()
                stream.wake.clear()
                pushes = stream.order.pushes(loop.time())
                if stream.order.is_settled and self._is_envoy:
                    self._confirm(stream, self.generation)
                elif stream.order.is_settled:
                    loop.call_later(GRPC_APPLYING_S, self._confirm, stream, self.generation)
                for push in pushes:
                    if self._is_envoy and push.kind is ResourceKind.CLUSTER:
                        self._record_clusters(push.resources)
                    await context.write(_response(push, is_c_core=stream.is_c_core))
        finally:
            self._streams.remove(stream)
            self._note_progress()
            await cancelled(reading)

    def _confirm(self, stream: _Stream, generation: int) -> None:
        if stream in self._streams:
            stream.confirmed = max(stream.confirmed, generation)
            self._note_progress()

    async def _read(self, stream: _Stream, requests: AsyncIterator[bytes]) -> None:
        is_first = True
        async for encoded in requests:
            request = message_class(_REQUEST).FromString(encoded)
            if c_core.is_agent(request.node.user_agent_name) and not stream.is_c_core:
                stream.is_c_core = True
                self.on_c_core()
            if (kind := _KINDS.get(request.type_url)) is None:
                continue
            if is_first and kind is ResourceKind.CLUSTER:
                is_first = False
                if self._is_envoy and request.version_info:
                    stream.order.inherit(self._recorded_clusters())
            is_rejection = request.HasField("error_detail")
            rejection = _reason(request.error_detail.message) if is_rejection else None
            names = request.resource_names[:]
            added = stream.order.on_request(kind, names, request.response_nonce, rejection)
            stream.wake.set()
            for name in added if kind is ResourceKind.LISTENER else ():
                self.on_wanted(name)

    def _record_clusters(self, clusters: Mapping[str, EncodedResource]) -> None:
        staged = self._record.with_suffix(".staged")
        # On a full disk, only a later adoption loses its protection; the push must go out.
        with suppress(OSError):
            staged.write_text(
                json.dumps({name: resource.value.hex() for name, resource in clusters.items()})
            )
            staged.replace(self._record)

    def _recorded_clusters(self) -> dict[str, EncodedResource]:
        try:
            recorded = json.loads(self._record.read_text())
        except FileNotFoundError:
            return {}
        return {name: EncodedResource(bytes.fromhex(encoded)) for name, encoded in recorded.items()}


def _reason(message: str) -> str:
    """Leave out the resource that Envoy quotes: it is long, and may hold a private key."""
    return re.sub(r"(?s)(goo\.gle/debug|\w+: \"|\w+ \{\n).*?\n: (?=Proto constraint)", "", message)


def _response(push: XdsPush, *, is_c_core: bool) -> bytes:
    url = TYPE_PREFIX + push.kind
    values = [resource.value for resource in push.resources.values()]
    if is_c_core and push.kind is ResourceKind.ROUTES:
        values = [*map(c_core.with_padded_timeouts, values)]
    resources = [{"type_url": url, "value": value} for value in values]
    response = message_class(_RESPONSE)(
        type_url=url, version_info=push.nonce, nonce=push.nonce, resources=resources
    )
    return bytes(response.SerializeToString())
