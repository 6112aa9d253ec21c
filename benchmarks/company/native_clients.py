"""Programs that use our own protocol as the Python SDK does. They never reconnect."""

import asyncio
from contextlib import closing

from benchmarks.company.fleet import Fleet
from benchmarks.company.plan import CompanyProgram
from benchmarks.harness.load import LoadError
from benchmarks.loads.idlers import IdleLink, Idler
from ssgovern.model import DEFAULT_GROUP, ServiceKey
from ssgovern.model.topics import is_service, topic_of
from ssgovern.transport.tls import TlsError
from ssgovern.wire.pb import raw_pb2

_CHECK_S, _RETRY_S = 10.0, 0.5


class _NativeClient(Idler):
    def __init__(self, fleet: Fleet, program: CompanyProgram) -> None:
        own = ServiceKey(program.service.namespace, DEFAULT_GROUP, program.service.name)
        items = [topic_of("config", own._replace(service=item)) for item in program.items]
        callees = [own._replace(service=callee.name) for callee in program.callees]
        super().__init__(fleet.shard_map, own, [*items, *callees])
        self._fleet, self._program = fleet, program

    async def _open(self, link: IdleLink, port: int) -> None:
        link.on_push = self._on_push
        while True:
            try:
                await self._fleet.dial(self._program, port, lambda: link)
                break
            except TlsError as error:
                # An overloaded node refuses the handshake, and the SDK tries again.
                self._fleet.count_failure("connections", error)
                await asyncio.sleep(_RETRY_S)
        await link.greet(self._secret, self._fleet.installation.program_token)

    def _on_push(self, push: raw_pb2.RawSnapshot | raw_pb2.RawDelta) -> None:
        if not is_service(push.service.group):
            self._fleet.items_read += 1


async def native(fleet: Fleet, program: CompanyProgram) -> None:
    """Play one program until cancelled. Raises LoadError if it loses a connection."""
    with closing(_NativeClient(fleet, program)) as client:
        fleet.unserved.add(client)
        await client.register()
        await client.subscribe()
        fleet.unserved.remove(client)
        fleet.subscribed.add(program.number)
        while not (errors := [link.error for link in client.links.values() if link.error]):
            await asyncio.sleep(_CHECK_S)
        raise LoadError(errors[0])
