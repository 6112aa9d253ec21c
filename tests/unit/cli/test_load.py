"""Load connections of `bench` that outlive the run."""

from __future__ import annotations

import asyncio

from ssgovern.cli.bench.load import LoadConnection, LoadRun, LoadSession, reads, workload
from ssgovern.errors import UnauthenticatedError
from ssgovern.wire.pb import model_pb2


def test_a_connection_may_close_after_the_run_ends() -> None:
    """After a rejected session ends the run, the other connections close without an error."""

    async def program() -> None:
        key = model_pb2.ServiceKey(namespace="bench", group="default", service="orders")
        session = LoadSession(LoadRun(1), workload(key, reads(key)), 1, "")
        connection = LoadConnection(session)
        connection.ready.set_result(None)
        connection.gone.cancel()
        connection.on_closed(UnauthenticatedError("no"))
        assert connection.cause is not None

    asyncio.run(program())
