"""The load of `bench`: what its connections do when the run ends before they do."""

from __future__ import annotations

import asyncio

from ssgovern.cli.bench.load import LoadConnection, LoadRun, LoadSession, reads, workload
from ssgovern.errors import UnauthenticatedError
from ssgovern.wire.pb import model_pb2


def test_a_connection_may_end_after_nobody_waits_for_it() -> None:
    """One session that is refused ends the run; the others' connections close without a fault."""

    async def program() -> None:
        key = model_pb2.ServiceKey(namespace="bench", group="default", service="orders")
        session = LoadSession(LoadRun(1), workload(key, reads(key)), 1, "")
        connection = LoadConnection(session)
        connection.ready.set_result(None)
        connection.gone.cancel()
        connection.on_closed(UnauthenticatedError("no"))
        assert connection.cause is not None

    asyncio.run(program())
