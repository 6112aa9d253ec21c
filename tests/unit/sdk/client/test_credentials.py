"""Token sources and token file formats."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import cast

import pytest

from ssgovern.errors import (
    InvalidArgumentError,
    SsGovernError,
    UnavailableError,
)
from ssgovern.sdk.client.connections.credentials import ChallengeResponder, Credential, read_token
from ssgovern.transport.channel import Channel
from ssgovern.wire.frames import MessageType
from ssgovern.wire.pb import native_pb2

TOKEN = "ssg_a1_0123456789abcdef"


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
@pytest.mark.parametrize("end", ["", "\n", "\r\n", " \n\n"])
def test_a_file_holds_a_token_however_it_was_saved(encoding: str, end: str, tmp_path: Path) -> None:
    """Byte order marks and newlines in a token file are ignored."""
    file = tmp_path / "token"
    file.write_bytes((TOKEN + end).encode(encoding))
    assert read_token(str(file)) == TOKEN


@pytest.mark.parametrize("content", [b"", b"\n", b"\xef\xbb\xbf", b"\xff\xff"])
def test_a_file_without_a_token_is_named(content: bytes, tmp_path: Path) -> None:
    """A file without a token is an error, not anonymous access."""
    file = tmp_path / "token"
    file.write_bytes(content)
    with pytest.raises(InvalidArgumentError, match=str(file)):
        read_token(str(file))


# --- node credentials -----------------------------------------------------------------------------


class Far:
    """A channel to a node that either issues a challenge or does not support challenges."""

    peer = "n2:7420"

    def __init__(self, node_id: int = 2, refusal: SsGovernError | None = None) -> None:
        self._challenge = native_pb2.ChallengeResponse(nonce=b"n", node_id=node_id)
        self._refusal = refusal

    async def send_request(self, type_: int, _body: bytes, _deadline: float) -> bytes:
        assert type_ == MessageType.CHALLENGE
        if self._refusal is not None:
            raise self._refusal
        return self._challenge.SerializeToString()


def shown_to(far: Far, meant_for: int) -> str:
    """Return the credentials that a node presents to another node."""
    said = ChallengeResponder(
        lambda session_id, nonce, node: f"{session_id!r} {nonce!r} {node}",
    )
    credential = Credential(said, b"s")
    return asyncio.run(credential.show(cast("Channel", far), meant_for, 1.0))


def test_a_node_answers_the_one_it_dialled() -> None:
    """A node answers only the dialled node's challenge, since any other may have been relayed."""
    assert shown_to(Far(), 2) == shown_to(Far(), 0) == "b's' b'n' 2"
    with pytest.raises(UnavailableError, match="expected node 2 at n2:7420, but node 3 answered"):
        shown_to(Far(3), 2)
