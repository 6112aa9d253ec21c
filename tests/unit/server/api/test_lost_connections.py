"""How a node interprets the end of a client's connection."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import pytest
from support.nodes import Raw, Stage, for_real, simulate
from support.waiting import until

from ssgovern.errors import OverloadedError
from ssgovern.server.api.native.connection import NativeConnection

End = Callable[[Raw, NativeConnection], None]


def _ended_by_client(client: Raw, connection: NativeConnection) -> None:
    client.close()


def _reset(client: Raw, connection: NativeConnection) -> None:
    connection.connection_lost(ConnectionResetError("reset by peer"))


def _refused(client: Raw, connection: NativeConnection) -> None:
    connection.refuse(OverloadedError("too many of you"))


def _aborted(client: Raw, connection: NativeConnection) -> None:
    connection.abort()


def _unanswered(client: Raw, connection: NativeConnection) -> None:
    connection.connection_lost(TimeoutError("nobody acknowledged what was sent"))


@pytest.mark.parametrize("real", [False, True])
@pytest.mark.parametrize(
    ("end", "by_peer"),
    [
        (_ended_by_client, True),
        (_reset, True),
        (_refused, False),
        (_aborted, False),
        (_unanswered, False),
    ],
)
def test_only_a_close_by_the_other_side_is_evidence(
    end: End, by_peer: bool, real: bool, tmp_path: Path
) -> None:
    """Only a close by the peer suggests a dead client; a local close or a timeout does not."""

    async def body(stage: Stage) -> None:
        client = await stage.client("client")
        [connection] = stage.node.server._connections
        session = connection.session
        assert session is not None
        end(client, connection)
        await until(lambda: session.connection is None, 5.0)
        assert session.closed_by_peer is by_peer

    if real:
        for_real(body, tmp_path)
    else:
        simulate(body)
